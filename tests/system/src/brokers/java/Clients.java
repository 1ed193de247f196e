import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidReplicationFactorException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * A producer, a consumer group and a CreateTopics loop in one JVM.
 *
 * <p>Reads one command per line from stdin and prints "done" after each. Every observation is one
 * line on stdout, which the caller checks. An unexpected exception ends the process.
 */
public final class Clients {
    static final List<Integer> BROKERS = List.of(11, 12, 13);
    static final int PARTITIONS = 6;
    static final int TIMEOUT_MS = 170_000;
    private static final Duration POLL = Duration.ofMillis(200);

    private String messages = "messages";
    String transactions = "transactions";
    private final String bootstrap;
    /** Settings that override those of every client. */
    private final Properties overrides = new Properties();
    private final Admin admin;
    private final Entities entities;
    private final Persistent persistent = new Persistent(this);
    /** The replication factor: one replica on each bootstrap server. */
    private final short replicas;
    /** Each permit lets the CreateTopics loop skip one pause. */
    private final Semaphore burst = new Semaphore(0);
    volatile boolean writing = true;
    private final List<Thread> writers = new ArrayList<>();

    private Clients(String bootstrap, Path properties) throws IOException {
        this.bootstrap = bootstrap;
        try (var reader = Files.newBufferedReader(properties)) {
            overrides.load(reader);
        }
        admin = Admin.create(config(Map.of("default.api.timeout.ms", TIMEOUT_MS)));
        entities = new Entities(admin);
        replicas = (short) bootstrap.split(",").length;
    }

    public static void main(String[] args) {
        spawn(() -> {
            Clients clients = new Clients(args[0], Path.of(args[1]));
            var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
            for (String line = in.readLine(); line != null; line = in.readLine()) {
                clients.execute(line);
                System.out.println("done");
            }
            System.exit(0);
        });
    }

    private void execute(String command) throws Exception {
        String[] words = command.split(" ");
        switch (words[0]) {
            case "start" -> start();
            case "start-messages" -> startMessages();
            case "start-persistent" -> startPersistent(words[1], words[2]);
            case "try-describe" -> persistent.tryDescribe();
            case "write-to-topics" -> persistent.writeToTopics();
            case "burst" -> burst.release(4);
            case "stop" -> stop();
            case "read" -> read(messages, "stored");
            case "transact" -> transact();
            case "read-transactions" -> read(transactions, "committed");
            case "describe" -> describe();
            case "populate" ->
                entities.populate(words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]));
            case "probe" -> entities.probe(words[1], words[2]);
            case "list" -> entities.list(words[1]);
            default -> throw new IllegalArgumentException("unknown command: " + command);
        }
    }

    private void start() throws Exception {
        for (String topic : List.of(transactions, "kcat")) {
            create(new NewTopic(topic, PARTITIONS, replicas));
        }
        startMessages();
        writers.add(spawn(this::createTopics));
    }

    private void startMessages() throws Exception {
        create(new NewTopic(messages, PARTITIONS, replicas));
        writers.add(spawn(this::produce));
        spawn(this::consume);
        spawn(this::consume);
    }

    private void startPersistent(String messages, String transactions) throws Exception {
        this.messages = messages;
        this.transactions = transactions;
        create(new NewTopic(transactions, PARTITIONS, replicas));
        startMessages();
        writers.addAll(persistent.start());
    }

    private void stop() throws InterruptedException {
        writing = false;
        for (Thread writer : writers) {
            writer.join();
        }
    }

    private void produce() throws InterruptedException {
        int sent = 0;
        try (var producer = producer(Map.of())) {
            while (writing) {
                for (int i = 0; i < 5 * PARTITIONS; i++) {
                    int value = sent++;
                    producer.send(message(messages, value), (metadata, error) -> {
                        if (error != null) {
                            fail(error);
                        }
                        report("acknowledged", metadata.partition(), metadata.offset(), value);
                    });
                    // A broker takes any sequence number as a producer's first. If it refuses the
                    // first batch of a new partition and takes the second, the first stays refused.
                    if (sent == PARTITIONS) {
                        producer.flush();
                    }
                }
                Thread.sleep(100);
            }
        }
        System.out.println("sent " + sent);
    }

    private void consume() {
        try (var consumer = consumer(Map.of("group.id", "group"))) {
            consumer.subscribe(List.of(messages));
            while (true) {
                poll(consumer, "consumed");
            }
        }
    }

    private void createTopics() throws Exception {
        for (int number = 0; writing; number++) {
            String name = "topic-" + number;
            try {
                create(new NewTopic(name, 1, replicas));
            } catch (InvalidReplicationFactorException error) {
                // Automatic placement skips a broker in controlled shutdown, which leaves two.
                create(new NewTopic(name, Map.of(0, BROKERS)));
            }
            burst.tryAcquire(1, TimeUnit.SECONDS);
        }
    }

    void create(NewTopic topic) throws Exception {
        topic.configs(Map.of("min.insync.replicas", replicas > 1 ? "2" : "1"));
        try {
            var id = admin.createTopics(List.of(topic)).topicId(topic.name()).get();
            System.out.println("created " + topic.name() + " " + id);
        } catch (ExecutionException error) {
            if (!(error.getCause() instanceof TopicExistsException)) {
                throw error.getCause() instanceof Exception cause ? cause : error;
            }
            // The caller created it, or the request was retried after its response was lost.
            System.out.println("exists " + topic.name());
        }
    }

    /** Aborts the values 0 to 5, then commits the values 6 to 11. */
    private void transact() {
        try (var producer = producer(Map.of("transactional.id", "transaction"))) {
            producer.initTransactions();
            producer.beginTransaction();
            IntStream.range(0, 6).forEach(value -> producer.send(message(transactions, value)));
            producer.flush();
            producer.abortTransaction();
            producer.beginTransaction();
            IntStream.range(6, 12).forEach(value -> producer.send(message(transactions, value)));
            producer.commitTransaction();
        }
    }

    /** Reads a topic from its beginning to its last stable offset. */
    private void read(String topic, String event) {
        List<TopicPartition> partitions =
            IntStream.range(0, PARTITIONS).mapToObj(i -> new TopicPartition(topic, i)).toList();
        try (var consumer = consumer(Map.of("isolation.level", "read_committed"))) {
            consumer.assign(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(p -> consumer.position(p) < ends.get(p))) {
                poll(consumer, event);
            }
        }
    }

    /** Prints each topic with its id and the size of its smallest ISR, or 0 without a leader. */
    void describe() throws Exception {
        var options = new ListTopicsOptions().listInternal(true);
        Set<String> names = admin.listTopics(options).names().get();
        for (TopicDescription topic : admin.describeTopics(names).allTopicNames().get().values()) {
            int isr = topic.partitions().stream()
                .mapToInt(p -> p.leader() == null ? 0 : p.isr().size()).min().orElse(0);
            System.out.println("described " + topic.name() + " " + topic.topicId() + " " + isr);
        }
    }

    KafkaProducer<String, String> producer(Map<String, Object> extra) {
        Map<String, Object> config = new HashMap<>(extra);
        config.put("acks", "all");
        config.put("enable.idempotence", true);
        config.put("delivery.timeout.ms", TIMEOUT_MS);
        config.put("max.block.ms", TIMEOUT_MS);
        return new KafkaProducer<>(config(config), new StringSerializer(), new StringSerializer());
    }

    KafkaConsumer<String, String> consumer(Map<String, Object> extra) {
        Map<String, Object> config = config(extra);
        config.put("auto.offset.reset", "earliest");
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private Map<String, Object> config(Map<String, Object> extra) {
        Map<String, Object> config = new HashMap<>(extra);
        config.put("bootstrap.servers", bootstrap);
        overrides.forEach((key, value) -> config.put((String) key, value));
        return config;
    }

    private static ProducerRecord<String, String> message(String topic, int value) {
        return new ProducerRecord<>(topic, value % PARTITIONS, null, Integer.toString(value));
    }

    static void poll(KafkaConsumer<String, String> consumer, String event) {
        for (ConsumerRecord<String, String> record : consumer.poll(POLL)) {
            report(event, record.partition(), record.offset(), Integer.parseInt(record.value()));
        }
    }

    private static void report(String event, int partition, long offset, int value) {
        System.out.println(event + " " + partition + " " + offset + " " + value);
    }

    interface Task {
        void run() throws Exception;
    }

    static Thread spawn(Task task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (Throwable error) {
                fail(error);
            }
        });
        thread.start();
        return thread;
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
