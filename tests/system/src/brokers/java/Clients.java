import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * All Java clients of a test, in one JVM.
 *
 * <p>The arguments are the bootstrap servers, a file with properties that override those of every
 * client, and optionally a first command. Reads further commands from stdin, one per line, and
 * prints "done" after each. Every observation is one line of output, which the caller checks. An
 * unexpected exception ends the process.
 */
public final class Clients {
    static final int PARTITIONS = 6;
    static final int TIMEOUT_MS = 170_000;
    static final Duration POLL = Duration.ofMillis(200);
    private static final BufferedReader STDIN =
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    private static final Properties OVERRIDES = new Properties();
    private static final List<Thread> WRITERS = new ArrayList<>();

    static String bootstrap;
    static volatile boolean writing = true;
    private static String messages = "messages";
    private static Admin admin;

    private Clients() {}

    public static void main(String[] args) {
        spawn(() -> {
            bootstrap = args[0];
            try (var reader = Files.newBufferedReader(Path.of(args[1]))) {
                OVERRIDES.load(reader);
            }
            if (args.length > 2) {
                execute(Arrays.copyOfRange(args, 2, args.length));
            }
            for (String line = STDIN.readLine(); line != null; line = STDIN.readLine()) {
                execute(line.split(" "));
                report("done");
            }
            System.exit(0);
        });
    }

    private static void execute(String[] words) throws Exception {
        switch (words[0]) {
            case "start" -> start();
            case "start-messages" -> startMessages();
            case "start-persistent" -> startPersistent(words[1], words[2]);
            case "traffic" -> traffic(words[1], List.of(words[2], words[3]));
            case "stop" -> stop();
            case "read" -> read(messages, "stored");
            case "read-transactions" -> read(Transactions.topic, "committed");
            case "transact" -> Transactions.abortAndCommit();
            case "open-transaction" -> Transactions.open();
            case "commit-transaction" -> Transactions.commitAndRead();
            case "begin-across" -> Transactions.beginAcross(List.of(words[1].split(",")));
            case "commit-across" -> Transactions.commitAcross();
            case "burst" -> Topics.BURST.release(4);
            case "describe" -> Topics.describe();
            case "try-describe" -> Topics.tryDescribe();
            case "assign-topics" -> Topics.assign(List.of(words[1].split(",")));
            case "write-to-topics" -> Topics.writeToEach();
            case "make", "delete", "churn" -> Topics.change(
                words[0], words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]));
            case "populate" ->
                Entities.populate(words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]));
            case "probe" -> Entities.probe(words[1], words[2]);
            case "list" -> Entities.list(words[1]);
            default -> throw new IllegalArgumentException("unknown command: " + words[0]);
        }
    }

    /** Starts the messages and a CreateTopics loop. */
    private static void start() throws Exception {
        Topics.create(Transactions.topic, PARTITIONS);
        Topics.create("kcat", PARTITIONS);
        startMessages();
        WRITERS.add(spawn(Topics::createSteadily));
    }

    /** Starts a producer and a group of two consumers. */
    private static void startMessages() throws Exception {
        Topics.create(messages, PARTITIONS);
        WRITERS.add(spawn(Clients::produce));
        for (int i = 0; i < 2; i++) {
            subscribe(Map.of("group.id", "group"), List.of(messages), it -> poll(it, "consumed"));
        }
    }

    /** Starts the messages, and workloads that outlast an outage of the whole cluster. */
    private static void startPersistent(String topic, String transactions) throws Exception {
        messages = topic;
        Transactions.topic = transactions;
        Topics.create(transactions, PARTITIONS);
        startMessages();
        WRITERS.add(spawn(Topics::createSlowly));
        for (int i = 0; i < Transactions.PRODUCERS; i++) {
            int id = i;
            WRITERS.add(spawn(() -> Transactions.writeNumbers(id)));
            Transactions.startConsumer();
        }
    }

    private static void stop() throws InterruptedException {
        writing = false;
        for (Thread writer : WRITERS) {
            writer.join();
        }
    }

    private static void produce() throws InterruptedException {
        int sent = 0;
        try (var producer = producer(Map.of())) {
            while (writing) {
                for (int i = 0; i < 5 * PARTITIONS; i++) {
                    int value = sent++;
                    producer.send(message(messages, value, value), (stored, error) -> {
                        check(error);
                        report("acknowledged", stored.partition(), stored.offset(), value);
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
        report("sent", sent);
    }

    /**
     * Sends each remaining line KEY:VALUE of stdin to the next partition, and reports deliveries as
     * kcat does. Reports number the partitions of the two topics alternately. A consumer group reads
     * these messages, and another producer commits transactions.
     */
    private static void traffic(String transactions, List<String> topics) throws Exception {
        subscribe(Map.of("group.id", "group"), topics, consumer -> {
            for (var record : consumer.poll(Duration.ofMillis(100))) {
                String[] words = record.value().split(" ", 3);
                if (words[0].equals("java")) {
                    System.err.println("% Consumed " + words[1]);
                }
            }
        });
        Transactions.topic = transactions;
        spawn(Transactions::measure);
        try (var producer = producer(Map.of())) {
            int sent = 0;
            for (String line = STDIN.readLine(); line != null; line = STDIN.readLine()) {
                String[] fields = line.split(":", 2);
                int partition = sent++ % (2 * PARTITIONS);
                String topic = topics.get(partition % 2);
                var message = new ProducerRecord<>(topic, partition / 2, fields[0], fields[1]);
                producer.send(message, (stored, error) -> {
                    check(error);
                    System.err.println("% Message delivered to partition " + partition
                        + " (offset " + stored.offset() + ")");
                });
                Transactions.SENT.release();
                // The first batch of each partition goes alone, as in produce().
                if (sent == 2 * PARTITIONS) {
                    producer.flush();
                }
            }
        }
    }

    /** Reads a topic from its beginning to its last stable offset. */
    private static void read(String topic, String event) {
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

    /** Starts a group member that polls until the process ends. */
    static void subscribe(Map<String, Object> config, List<String> topics,
            Consumer<KafkaConsumer<String, String>> poll) {
        spawn(() -> {
            var consumer = consumer(config);
            consumer.subscribe(topics);
            while (true) {
                poll.accept(consumer);
            }
        });
    }

    static void poll(KafkaConsumer<String, String> consumer, String event) {
        consumer.poll(POLL).forEach(it -> report(event, it.partition(), it.offset(), it.value()));
    }

    /** Connects at the first call, so that a measured workload has no admin client beside it. */
    static synchronized Admin admin() {
        if (admin == null) {
            admin = Admin.create(config(Map.of("default.api.timeout.ms", TIMEOUT_MS)));
        }
        return admin;
    }

    static KafkaProducer<String, String> producer(Map<String, Object> extra) {
        Map<String, Object> config = config(extra);
        config.put("acks", "all");
        config.put("enable.idempotence", true);
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    static KafkaConsumer<String, String> consumer(Map<String, Object> extra) {
        Map<String, Object> config = config(extra);
        config.put("auto.offset.reset", "earliest");
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    private static Map<String, Object> config(Map<String, Object> extra) {
        Map<String, Object> config = new HashMap<>(extra);
        config.put("bootstrap.servers", bootstrap);
        OVERRIDES.forEach((key, value) -> config.put((String) key, value));
        return config;
    }

    static ProducerRecord<String, String> message(String topic, int index, Object value) {
        return new ProducerRecord<>(topic, index % PARTITIONS, null, value.toString());
    }

    static void report(Object... fields) {
        System.out.println(String.join(" ", Arrays.stream(fields).map(String::valueOf).toList()));
    }

    interface Task {
        void run() throws Exception;
    }

    private static Thread spawn(Task task) {
        Thread thread = new Thread(() -> {
            try {
                task.run();
            } catch (Throwable error) {
                check(error);
            }
        });
        thread.start();
        return thread;
    }

    /** Ends the process if there is an error. */
    private static void check(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
