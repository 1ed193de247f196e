import java.nio.file.*;
import java.util.*;
import kafka.server.ControllerConfigurationValidator;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.*;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.config.DynamicBrokerConfig;
import org.apache.kafka.server.config.QuotaConfig;
import org.apache.kafka.server.metrics.ClientMetricsConfigs;
import org.apache.kafka.storage.internals.log.LogConfig;

/**
 * Writes Kafka's config definitions for the controller, and validation results for its tests.
 * Regenerate from the repository root:
 *
 * <pre>java -cp 'kafka/4.4.0/libs/*' testdata/configs/Configs.java</pre>
 */
public class Configs {
    static final List<String> catalog = new ArrayList<>(), results = new ArrayList<>();
    static final ControllerConfigurationValidator validator =
            new ControllerConfigurationValidator(new KafkaConfig(Map.of(
                    "process.roles", "controller",
                    "node.id", "1",
                    "listeners", "CONTROLLER://localhost:9093",
                    "controller.listener.names", "CONTROLLER",
                    "controller.quorum.voters", "1@localhost:9093"), false));

    public static void main(String[] args) throws Exception {
        catalog.add("# Generated from Kafka 4.4.0 by testdata/configs/Configs.java.");
        catalog.add("# resource type, name, value type, default, minimum, internal, update mode");
        define(2, LogConfig.configDefCopy());
        define(4, KafkaConfig.configDef());
        define(4, QuotaConfig.brokerQuotaConfigs());
        define(16, ClientMetricsConfigs.configDef());
        define(32, GroupConfig.CONFIG_DEF);
        for (var key : GroupConfig.CONFIG_DEF.configKeys().values()) {
            check(32, key.name, switch (key.type) {
                case INT, LONG -> "-1|1|5000|50000|2000000000|x";
                case BOOLEAN -> "TRUE|1";
                default -> "|a,a|a,,b|__x|sticky|earliest|read_committed";
            });
        }
        for (String time : "P1D pt1h2m3.5s P PT P1DT -PT1S PT1M-1S PT1S1M P1Y PT1.5M PT.5S P999999999999999D".split(" ")) {
            check(32, "share.auto.offset.reset", "by_duration:" + time);
        }
        check(32, "no.such.key", "1");
        check(16, "no.such.key", "1");
        check(16, "interval.ms", "99|100|3600000|3600001|x");
        check(16, "metrics", "|*|a,a|a,,b");
        check(16, "match", "|a=b|client_id|client_id=|client_id=a=|client_id=a=b| client_id = a , client_source_port=1");
        for (String pattern : "a.* * ( [a a** a++ (?i)a (?R)a (?!a).* (?<n>a) (?<n_1>a) (?P<n>a) \\p{Alpha} \\p{Greek} \\d{2} \\U00000041 [a--b] \\b{start}".split(" ")) {
            check(16, "match", "client_id=" + pattern);
        }
        Files.write(Path.of("crates/quorate-controller/src/configs/catalog.tsv"), catalog);
        Files.write(Path.of("testdata/configs/4.4.0.tsv"), results);
    }

    static void define(int type, ConfigDef definitions) {
        for (var key : definitions.configKeys().values()) {
            String value = key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null;
            String range = key.validator instanceof ConfigDef.Range ? key.validator.toString() : "[-,";
            String mode = DynamicBrokerConfig.dynamicConfigUpdateModes().getOrDefault(key.name, "read-only");
            var alone = new Properties();
            alone.put(key.name, "");
            if (!DynamicBrokerConfig.securityConfigsWithoutListenerPrefix(alone).isEmpty()) mode = "per-listener";
            // Replication throttles are described only where they are set, like internal keys.
            boolean throttle = type == 4 && !KafkaConfig.configDef().names().contains(key.name);
            boolean internal = key.internalConfig || throttle;
            catalog.add(String.join("\t", "" + type, key.name, key.type.name(), throttle ? null : value,
                    range.substring(1, range.indexOf(',')), "" + internal, type == 4 ? mode : "-"));
        }
    }

    static void check(int type, String key, String values) {
        var resource = new ConfigResource(ConfigResource.Type.forId((byte) type), "name");
        for (String value : values.split("\\|", -1)) {
            String result = "0";
            try {
                validator.validate(resource, Map.of(key, value), Map.of());
            } catch (RuntimeException error) {
                var kind = error instanceof ConfigException ? Errors.INVALID_CONFIG : Errors.forException(error);
                result = kind.code() + " " + error.getMessage();
            }
            results.add(String.join("\t", "" + type, key, value, result));
        }
    }
}
