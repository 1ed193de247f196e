import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.InvalidReplicaAssignmentException;
import org.apache.kafka.common.errors.RetriableException;

/**
 * Workloads that outlast an outage of the whole cluster: transactional producers, a read_committed
 * consumer group and a slow CreateTopics loop.
 */
final class Persistent {
    private static final int PRODUCERS = 2;
    private static final int TOPIC_PAUSE_SECONDS = 30;

    private final Clients clients;
    private final List<String> topics = new ArrayList<>();

    Persistent(Clients clients) {
        this.clients = clients;
    }

    /** Returns the threads that write. */
    List<Thread> start() {
        List<Thread> writers = new ArrayList<>(List.of(Clients.spawn(this::createTopics)));
        for (int i = 0; i < PRODUCERS; i++) {
            int id = i;
            writers.add(Clients.spawn(() -> transact(id)));
            Clients.spawn(this::consume);
        }
        return writers;
    }

    /** Prints nothing if the brokers do not respond, or disagree about the topics. */
    void tryDescribe() throws Exception {
        try {
            clients.describe();
        } catch (ExecutionException error) {
            if (!(error.getCause() instanceof RetriableException)) {
                throw error;
            }
        }
    }

    /** Writes one message to each topic of the CreateTopics loop, which must have stopped. */
    void writeToTopics() throws Exception {
        try (var producer = clients.producer(Map.of())) {
            List<Future<?>> results = new ArrayList<>();
            topics.forEach(topic -> results.add(producer.send(new ProducerRecord<>(topic, "0"))));
            for (Future<?> result : results) {
                result.get();
            }
        }
    }

    /**
     * Each transaction writes its number to every partition, and every fifth is aborted. The last
     * one is committed, so that none stays open.
     */
    private void transact(int id) throws InterruptedException {
        KafkaProducer<String, String> producer = null;
        String outcome = "";
        for (int number = PRODUCERS + id; clients.writing || !outcome.equals("committed");
                number += PRODUCERS) {
            // Until a commit is requested, the transaction can only be aborted.
            outcome = "aborted";
            try {
                if (producer == null) {
                    producer = clients.producer(Map.of("transactional.id", "producer-" + id));
                    producer.initTransactions();
                }
                producer.beginTransaction();
                for (int partition = 0; partition < Clients.PARTITIONS; partition++) {
                    String value = Integer.toString(number);
                    producer.send(
                        new ProducerRecord<>(clients.transactions, partition, null, value));
                }
                producer.flush();
                Thread.sleep(300);
                if (number % 5 == 0) {
                    producer.abortTransaction();
                } else {
                    outcome = "unknown";
                    producer.commitTransaction();
                    outcome = "committed";
                }
            } catch (KafkaException error) {
                // The next producer fences this one, and completes its transaction.
                error.printStackTrace();
                if (producer != null) {
                    producer.close(Duration.ZERO);
                }
                producer = null;
            }
            System.out.println("transaction " + number + " " + outcome);
            Thread.sleep(100);
        }
        producer.close();
    }

    private void consume() {
        Map<String, Object> config = Map.of("group.id", "transactions",
            "group.protocol", "consumer", "isolation.level", "read_committed");
        try (var consumer = clients.consumer(config)) {
            consumer.subscribe(List.of(clients.transactions));
            while (true) {
                try {
                    Clients.poll(consumer, "delivered");
                } catch (RetriableException error) {
                    error.printStackTrace();
                }
            }
        }
    }

    private void createTopics() throws Exception {
        while (clients.writing) {
            String name = "topic-" + topics.size();
            try {
                clients.create(new NewTopic(name, Map.of(0, Clients.BROKERS)));
            } catch (RetriableException | InvalidReplicaAssignmentException error) {
                // There is no active controller, or all brokers are fenced.
                error.printStackTrace();
                Thread.sleep(1000);
                continue;
            }
            topics.add(name);
            for (int i = 0; i < TOPIC_PAUSE_SECONDS && clients.writing; i++) {
                Thread.sleep(1000);
            }
        }
    }
}
