import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.File;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.metadata.placement.UsableBroker;
import org.apache.kafka.tools.reassign.ReassignPartitionsCommand;

/**
 * Runs the placement of `kafka-reassign-partitions --generate` without a cluster. Reads layouts from
 * the first file, and writes the replicas by layout and partition to the second.
 */
public class Generate {
    public static void main(String[] args) throws Exception {
        var calculate = ReassignPartitionsCommand.class
            .getDeclaredMethod("calculateAssignment", Map.class, List.class);
        calculate.setAccessible(true);
        var json = new ObjectMapper();
        var results = new ArrayList<List<?>>();
        for (var layout : json.readTree(new File(args[0]))) {
            var brokers = new ArrayList<UsableBroker>();
            for (var broker : layout.get("brokers")) {
                var rack = Optional.ofNullable(broker.get("rack").textValue());
                brokers.add(new UsableBroker(broker.get("id").asInt(), rack, false));
            }
            var current = new LinkedHashMap<TopicPartition, List<?>>();
            for (var it : layout.get("partitions")) {
                var key = new TopicPartition(it.get("topic").asText(), it.get("partition").asInt());
                current.put(key, json.convertValue(it.get("replicas"), List.class));
            }
            var proposed = (Map<?, ?>) calculate.invoke(null, current, brokers);
            results.add(current.keySet().stream().map(proposed::get).toList());
        }
        json.writeValue(new File(args[1]), results);
    }
}
