import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RetriableException;

/** The transactional workloads. An instance is one transactional id and its present producer. */
final class Transactions {
    static final int PRODUCERS = 2;
    /** Counts the messages of the command "traffic", so that its transactions pause with them. */
    static final Semaphore SENT = new Semaphore(0);
    private static final List<String> PROTOCOLS = List.of("classic", "consumer");
    /** The time for which a transaction can stay open while the cluster is down. */
    private static final int OUTAGE_MS = 600_000;

    static String topic = "transactions";
    private static Transactions open;

    private final Map<String, Object> config;
    private KafkaProducer<String, String> producer;

    private Transactions(Map<String, Object> config) {
        this.config = config;
    }

    /** Begins a transaction, and sends these values to the partitions from 0 on. */
    private void begin(List<?> values) {
        if (producer == null) {
            producer = Clients.producer(config);
            producer.initTransactions();
        }
        producer.beginTransaction();
        for (int partition = 0; partition < values.size(); partition++) {
            producer.send(Clients.message(topic, partition, values.get(partition)));
        }
    }

    /** Drops a failed producer. The next one fences it, and completes its transaction. */
    private void recover(KafkaException error) {
        error.printStackTrace();
        if (producer != null) {
            producer.close(Duration.ZERO);
        }
        producer = null;
    }

    /** Aborts the values 0 to 5, then commits the values 6 to 11. */
    static void abortAndCommit() {
        var writer = new Transactions(Map.of("transactional.id", "transaction"));
        writer.begin(IntStream.range(0, 6).boxed().toList());
        writer.producer.flush();
        writer.producer.abortTransaction();
        writer.begin(IntStream.range(6, 12).boxed().toList());
        writer.producer.commitTransaction();
        writer.producer.close();
    }

    /**
     * Each transaction writes its number to every partition, and every fifth is aborted. The last
     * one is committed, so that none stays open.
     */
    static void writeNumbers(int id) throws InterruptedException {
        var writer = new Transactions(Map.of("transactional.id", "producer-" + id));
        String outcome = "";
        for (int number = PRODUCERS + id; Clients.writing || !outcome.equals("committed");
                number += PRODUCERS) {
            // Until a commit is requested, the transaction can only be aborted.
            outcome = "aborted";
            try {
                writer.begin(Collections.nCopies(Clients.PARTITIONS, number));
                writer.producer.flush();
                Thread.sleep(300);
                if (number % 5 == 0) {
                    writer.producer.abortTransaction();
                } else {
                    outcome = "unknown";
                    writer.producer.commitTransaction();
                    outcome = "committed";
                }
            } catch (KafkaException error) {
                writer.recover(error);
            }
            Clients.report("transaction", number, outcome);
            Thread.sleep(100);
        }
        writer.producer.close();
    }

    static void startConsumer() {
        Map<String, Object> config = Map.of("group.id", "transactions",
            "group.protocol", "consumer", "isolation.level", "read_committed");
        Clients.subscribe(config, List.of(topic), consumer -> {
            try {
                Clients.poll(consumer, "delivered");
            } catch (RetriableException error) {
                error.printStackTrace();
            }
        });
    }

    /** Reports the time of each transaction in nanoseconds, including failed attempts. */
    static void measure() throws InterruptedException {
        var writer = new Transactions(Map.of("transactional.id", "id"));
        long start = System.nanoTime();
        while (true) {
            try {
                writer.begin(Collections.nCopies(Clients.PARTITIONS, "value"));
                writer.producer.commitTransaction();
                System.err.println("% Committed " + (System.nanoTime() - start));
                SENT.drainPermits();
                SENT.acquire(10);
                start = System.nanoTime();
            } catch (KafkaException error) {
                writer.recover(error);
            }
        }
    }

    /** Commits a transaction, aborts one, commits group offsets, and leaves a transaction open. */
    static void open() throws Exception {
        open = new Transactions(Map.of("transactional.id", "id",
            "transaction.timeout.ms", OUTAGE_MS, "max.block.ms", OUTAGE_MS));
        open.beginAndStore("committed");
        open.producer.commitTransaction();
        open.beginAndStore("aborted");
        open.producer.abortTransaction();
        for (String protocol : PROTOCOLS) {
            try (var consumer = member(protocol)) {
                consumer.subscribe(List.of(topic));
                while (consumer.poll(Clients.POLL).isEmpty()) {
                    continue;
                }
                consumer.commitSync(Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(1)));
            }
        }
        open.beginAndStore("open");
    }

    /** Leaves a transaction open that has stored one message in each of these topics. */
    static void beginAcross(List<String> topics) throws Exception {
        open = new Transactions(
            Map.of("transactional.id", "across", "transaction.timeout.ms", OUTAGE_MS));
        open.begin(List.of());
        for (String name : topics) {
            open.producer.send(Clients.message(name, 0, "across")).get();
        }
    }

    static void commitAcross() {
        open.producer.commitTransaction();
    }

    private void beginAndStore(String value) throws Exception {
        begin(List.of());
        producer.send(Clients.message(topic, 0, value)).get();
    }

    /** Commits the open transaction. Prints the groups' offsets and the committed values. */
    static void commitAndRead() {
        open.producer.commitTransaction();
        open.producer.close();
        var partition = new TopicPartition(topic, 0);
        List<String> seen = new ArrayList<>();
        for (String protocol : PROTOCOLS) {
            try (var consumer = member(protocol)) {
                long offset = consumer.committed(Set.of(partition)).get(partition).offset();
                seen.add(protocol + "=" + offset);
            }
        }
        try (var consumer = member("classic")) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            while (!seen.contains("open")) {
                consumer.poll(Clients.POLL).forEach(record -> seen.add(record.value()));
            }
        }
        Clients.report(seen.toArray());
    }

    private static KafkaConsumer<String, String> member(String protocol) {
        return Clients.consumer(Map.of("group.id", protocol, "group.protocol", protocol,
            "enable.auto.commit", false, "isolation.level", "read_committed"));
    }
}
