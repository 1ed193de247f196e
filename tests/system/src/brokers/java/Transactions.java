import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Commits group offsets and leaves a transaction open, and prints "open". After a line on stdin, it
 * commits that transaction, and prints what it then reads.
 */
public final class Transactions {
    private static final TopicPartition PARTITION = new TopicPartition("transactions", 0);
    private static final List<String> PROTOCOLS = List.of("classic", "consumer");
    private static final Duration POLL = Duration.ofMillis(200);
    private static final int TIMEOUT_MS = 600_000;

    private Transactions() {}

    public static void main(String[] args) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "transactional.id", "id",
            "transaction.timeout.ms", TIMEOUT_MS, "max.block.ms", TIMEOUT_MS);
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            begin(producer, "committed");
            producer.commitTransaction();
            begin(producer, "aborted");
            producer.abortTransaction();
            for (String protocol : PROTOCOLS) {
                try (var consumer = consumer(args[0], protocol)) {
                    consumer.subscribe(List.of(PARTITION.topic()));
                    while (consumer.poll(POLL).isEmpty()) {
                        continue;
                    }
                    consumer.commitSync(Map.of(PARTITION, new OffsetAndMetadata(1)));
                }
            }
            begin(producer, "open");
            System.out.println("open");
            new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8)).readLine();
            producer.commitTransaction();
        }
        List<String> seen = new ArrayList<>();
        for (String protocol : PROTOCOLS) {
            try (var consumer = consumer(args[0], protocol)) {
                seen.add(protocol + "=" + consumer.committed(Set.of(PARTITION)).get(PARTITION).offset());
            }
        }
        try (var consumer = consumer(args[0], "classic")) {
            consumer.assign(List.of(PARTITION));
            consumer.seek(PARTITION, 0);
            while (!seen.contains("open")) {
                consumer.poll(POLL).forEach(record -> seen.add(record.value()));
            }
        }
        System.out.println(String.join(" ", seen));
    }

    private static void begin(KafkaProducer<String, String> producer, String value) throws Exception {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(PARTITION.topic(), 0, null, value)).get();
    }

    private static KafkaConsumer<String, String> consumer(String brokers, String protocol) {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", brokers,
            "group.id", protocol, "group.protocol", protocol, "enable.auto.commit", false));
        config.put("auto.offset.reset", "earliest");
        config.put("isolation.level", "read_committed");
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }
}
