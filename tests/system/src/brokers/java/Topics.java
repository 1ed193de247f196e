import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.errors.InvalidReplicaAssignmentException;
import org.apache.kafka.common.errors.InvalidReplicationFactorException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;

/** Creates, describes and deletes topics. */
final class Topics {
    /** Each permit lets {@link #createSteadily} skip one pause. */
    static final Semaphore BURST = new Semaphore(0);
    private static final Map<Integer, List<Integer>> ALL_BROKERS = Map.of(0, List.of(11, 12, 13));
    private static final int SLOW_PAUSE_SECONDS = 30;
    private static final List<String> SLOW_TOPICS = new ArrayList<>();
    private static final int STEP = 10;
    /** With 12 KB of configs each, ninety topics exceed the size limit of a Fetch request. */
    private static final Map<String, String> LARGE_CONFIGS =
        Map.of("leader.replication.throttled.replicas", "0:1" + ",0:1".repeat(3100));

    private static Map<Integer, List<Integer>> slowAssignment = ALL_BROKERS;

    private Topics() {}

    /** Creates a topic with one replica on each bootstrap server. */
    static void create(String name, int partitions) throws Exception {
        create(new NewTopic(name, partitions, (short) Clients.bootstrap.split(",").length));
    }

    private static void create(NewTopic topic) throws Exception {
        topic.configs(Map.of("min.insync.replicas", Clients.bootstrap.contains(",") ? "2" : "1"));
        try {
            var id = get(Clients.admin().createTopics(List.of(topic)).topicId(topic.name()));
            Clients.report("created", topic.name(), id);
        } catch (TopicExistsException error) {
            // The caller created it, or the request was retried after its response was lost.
            Clients.report("exists", topic.name());
        }
    }

    static void createSteadily() throws Exception {
        for (int number = 0; Clients.writing; number++) {
            try {
                create("topic-" + number, 1);
            } catch (InvalidReplicationFactorException error) {
                // Automatic placement skips a broker in controlled shutdown, which leaves two.
                create(new NewTopic("topic-" + number, ALL_BROKERS));
            }
            BURST.tryAcquire(1, TimeUnit.SECONDS);
        }
    }

    static void createSlowly() throws Exception {
        while (Clients.writing) {
            String name = "topic-" + SLOW_TOPICS.size();
            try {
                synchronized (Topics.class) {
                    create(new NewTopic(name, slowAssignment));
                }
            } catch (RetriableException | InvalidReplicaAssignmentException error) {
                // There is no active controller, or all brokers are fenced.
                error.printStackTrace();
                Thread.sleep(1000);
                continue;
            }
            SLOW_TOPICS.add(name);
            for (int i = 0; i < SLOW_PAUSE_SECONDS && Clients.writing; i++) {
                Thread.sleep(1000);
            }
        }
    }

    /** Sets the brokers of the next topics of {@link #createSlowly}, after any pending request. */
    static synchronized void assign(List<String> brokers) {
        slowAssignment = Map.of(0, brokers.stream().map(Integer::valueOf).toList());
    }

    /** Writes one message to each topic of {@link #createSlowly}, which must have stopped. */
    static void writeToEach() throws Exception {
        try (var producer = Clients.producer(Map.of())) {
            var results = SLOW_TOPICS.stream().map(it -> producer.send(Clients.message(it, 0, 0)));
            for (var result : results.toList()) {
                result.get();
            }
        }
    }

    /** Prints each topic with its id and the size of its smallest ISR, or 0 without a leader. */
    static void describe() throws Exception {
        var admin = Clients.admin();
        var names = get(admin.listTopics(new ListTopicsOptions().listInternal(true)).names());
        for (var topic : get(admin.describeTopics(names).allTopicNames()).values()) {
            int isr = topic.partitions().stream()
                .mapToInt(p -> p.leader() == null ? 0 : p.isr().size()).min().orElse(0);
            Clients.report("described", topic.name(), topic.topicId(), isr);
        }
    }

    /** Prints nothing if the brokers do not respond, or disagree about the topics. */
    static void tryDescribe() throws Exception {
        try {
            describe();
        } catch (RetriableException error) {
            error.printStackTrace();
        }
    }

    /**
     * Creates large topics ("make"), deletes topics that must exist ("delete"), or creates and then
     * deletes them ("churn"). Reports the count after each request, which has ten topics.
     */
    static void change(String verb, String prefix, int from, int count) throws Exception {
        var admin = Clients.admin();
        var names = IntStream.range(from, from + count).mapToObj(i -> prefix + "-" + i).toList();
        for (int done = 0; done < count && !verb.equals("delete"); done += STEP) {
            var topics = names.stream().skip(done).limit(STEP)
                .map(name -> new NewTopic(name, 2, (short) 1).configs(LARGE_CONFIGS)).toList();
            repeat(() -> admin.createTopics(topics).values(), TopicExistsException.class);
            Clients.report("created", done + topics.size());
        }
        for (int done = 0; done < count && !verb.equals("make"); done += STEP) {
            var topics = names.stream().skip(done).limit(STEP).toList();
            if (verb.equals("delete")) {
                admin.deleteTopics(topics).all().get();
            } else {
                repeat(() -> admin.deleteTopics(topics).topicNameValues(),
                    UnknownTopicOrPartitionException.class);
            }
            Clients.report("deleted", done + topics.size());
        }
    }

    /** Repeats a request until each topic succeeds, or has the error of an earlier success. */
    private static void repeat(Supplier<Map<String, KafkaFuture<Void>>> request, Class<?> isDone)
            throws Exception {
        while (true) {
            boolean isComplete = true;
            for (KafkaFuture<Void> result : request.get().values()) {
                try {
                    get(result);
                } catch (TopicExistsException | RetriableException
                        | InvalidReplicationFactorException error) {
                    // The factor is invalid while a busy machine has the only broker fenced.
                    isComplete &= isDone.isInstance(error);
                }
            }
            if (isComplete) {
                return;
            }
            Thread.sleep(200);
        }
    }

    /** Waits for a result, and throws Kafka's own exception if the request has failed. */
    static <T> T get(KafkaFuture<T> result) throws Exception {
        try {
            return result.get();
        } catch (ExecutionException error) {
            throw error.getCause() instanceof Exception cause ? cause : error;
        }
    }
}
