import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Sends each line KEY:VALUE of stdin to the next partition, and reports deliveries as kcat does.
 *
 * <p>The arguments are the bootstrap servers, the topic and its number of partitions.
 */
public final class Producer {
    private Producer() {}

    public static void main(String[] args) throws Exception {
        Map<String, Object> config =
            Map.of("bootstrap.servers", args[0], "acks", "all", "enable.idempotence", true);
        int partitions = Integer.parseInt(args[2]);
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(config, text, text)) {
            int sent = 0;
            for (String line = in.readLine(); line != null; line = in.readLine()) {
                String[] fields = line.split(":", 2);
                var message = new ProducerRecord<>(args[1], sent++ % partitions, fields[0], fields[1]);
                producer.send(message, (stored, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        Runtime.getRuntime().halt(1);
                    }
                    System.err.println("% Message delivered to partition " + stored.partition()
                        + " (offset " + stored.offset() + ")");
                });
                // The first batch of each partition goes alone, as in Clients.java.
                if (sent == partitions) {
                    producer.flush();
                }
            }
        }
    }
}
