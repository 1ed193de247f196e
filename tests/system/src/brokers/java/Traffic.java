import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Semaphore;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Sends each line KEY:VALUE of stdin to the next partition, and reports deliveries as kcat does.
 * A consumer group reads these messages, and another producer commits transactions.
 *
 * <p>The arguments are the bootstrap servers, the topic for transactions and the two topics for
 * messages. Reports number the partitions of these two alternately.
 */
public final class Traffic {
    private static final int PER_TOPIC = 6;
    private static final StringSerializer TEXT = new StringSerializer();
    /** Counts the messages, so that the transactions pause with them. */
    private static final Semaphore SENT = new Semaphore(0);

    private Traffic() {}

    public static void main(String[] args) throws Exception {
        List<String> topics = List.of(args[2], args[3]);
        spawn(() -> consume(args[0], topics));
        spawn(() -> transact(args[0], args[1]));
        Map<String, Object> config =
            Map.of("bootstrap.servers", args[0], "acks", "all", "enable.idempotence", true);
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (var producer = new KafkaProducer<>(config, TEXT, TEXT)) {
            int sent = 0;
            for (String line = in.readLine(); line != null; line = in.readLine()) {
                String[] fields = line.split(":", 2);
                int partition = sent++ % (2 * PER_TOPIC);
                String topic = topics.get(partition % 2);
                var message = new ProducerRecord<>(topic, partition / 2, fields[0], fields[1]);
                producer.send(message, (stored, error) -> {
                    if (error != null) {
                        fail(error);
                    }
                    System.err.println("% Message delivered to partition " + partition
                        + " (offset " + stored.offset() + ")");
                });
                SENT.release();
                // The first batch of each partition goes alone, as in Clients.java.
                if (sent == 2 * PER_TOPIC) {
                    producer.flush();
                }
            }
        }
    }

    private static Void consume(String brokers, List<String> topics) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", brokers, "group.id", "group", "auto.offset.reset", "earliest");
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(config, text, text)) {
            consumer.subscribe(topics);
            while (true) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    String[] words = record.value().split(" ", 3);
                    if (words[0].equals("java")) {
                        System.err.println("% Consumed " + words[1]);
                    }
                }
            }
        }
    }

    /** Reports the time of each transaction in nanoseconds, including failed attempts. */
    private static Void transact(String brokers, String topic) throws InterruptedException {
        Map<String, Object> config = Map.of("bootstrap.servers", brokers, "transactional.id", "id");
        long start = System.nanoTime();
        while (true) {
            var producer = new KafkaProducer<>(config, TEXT, TEXT);
            try {
                producer.initTransactions();
                while (true) {
                    producer.beginTransaction();
                    for (int partition = 0; partition < PER_TOPIC; partition++) {
                        producer.send(new ProducerRecord<>(topic, partition, null, "value"));
                    }
                    producer.commitTransaction();
                    System.err.println("% Committed " + (System.nanoTime() - start));
                    SENT.drainPermits();
                    SENT.acquire(10);
                    start = System.nanoTime();
                }
            } catch (KafkaException error) {
                // The next producer fences this one, and completes its transaction.
                error.printStackTrace();
                producer.close(Duration.ZERO);
            }
        }
    }

    private static void spawn(Callable<Void> task) {
        Thread thread = new Thread(() -> {
            try {
                task.call();
            } catch (Throwable error) {
                fail(error);
            }
        });
        thread.setDaemon(true);
        thread.start();
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
