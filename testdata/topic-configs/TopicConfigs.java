import java.util.*;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.server.config.ServerTopicConfigSynonyms;
import org.apache.kafka.storage.internals.log.LogConfig;

/**
 * Prints Kafka's topic config defaults, synonyms and validation results as tab-separated lines.
 * Regenerate from the repository root:
 *
 * <pre>java -cp 'kafka/4.4.0/libs/*' testdata/topic-configs/TopicConfigs.java > testdata/topic-configs/4.4.0.tsv</pre>
 */
public class TopicConfigs {
    public static void main(String[] args) {
        for (var key : new TreeMap<>(LogConfig.configKeys()).values()) {
            if (!key.internalConfig) {
                print("default", key.name, ConfigDef.convertToString(key.defaultValue, key.type));
            }
            var synonyms = ServerTopicConfigSynonyms.ALL_TOPIC_CONFIG_SYNONYMS;
            for (var synonym : synonyms.getOrDefault(key.name, List.of())) {
                print("synonym", key.name, synonym.name(), synonym.converter().apply("1"));
            }
            String values = switch (key.type) {
                case INT -> "-200000|0| +9 |2147483647|2147483648";
                case LONG -> "-3|x|2147483648";
                case DOUBLE -> "-1|2|1e10|-1e-5|0.5f| .5 |inf|Infinity|x|";
                case BOOLEAN -> " FALSE |1";
                case STRING -> " zstd |ZSTD|LogAppendTime|";
                default -> "| compact , delete|delete,delete|delete,|x|*|0:1, 1:2|0:1,,|0:1,0:1|*,0:1|1:";
            };
            for (String value : values.split("\\|", -1)) check(false, key.name + "=" + value);
        }
        check(false, "no.such.key=1");
        check(false, "min.compaction.lag.ms=2;max.compaction.lag.ms=1");
        String remote = "remote.storage.enable=true;";
        check(false, remote);
        for (String policy : List.of("compact", "compact,delete", "delete", "")) {
            check(true, remote + "cleanup.policy=" + policy);
        }
        for (String unit : List.of("ms", "bytes")) {
            for (String configs : List.of(
                    "retention.U=5;local.retention.U=-1",
                    "retention.U=5;local.retention.U=6",
                    "retention.U=5;local.retention.U=5",
                    "retention.U=-1;local.retention.U=6",
                    "retention.U=5;local.retention.U=4;remote.log.copy.disable=true",
                    "retention.U=5;remote.log.copy.disable=true",
                    "retention.U=5;remote.copy.lag.U=6",
                    "retention.U=0;remote.copy.lag.U=6",
                    "retention.U=-1;remote.copy.lag.U=6",
                    "retention.U=5;local.retention.U=3;remote.copy.lag.U=4",
                    "retention.U=5;local.retention.U=3;remote.copy.lag.U=3")) {
                check(true, remote + configs.replace("U", unit));
            }
            check(true, "retention.U=5;local.retention.U=6;remote.copy.lag.U=7".replace("U", unit));
        }
    }

    static void check(boolean remoteStorage, String configs) {
        var map = new HashMap<String, String>();
        for (String pair : configs.split(";")) map.put(pair.split("=")[0], pair.split("=", 2)[1]);
        String result = "ok";
        try {
            LogConfig.validate(Map.of(), map, Map.of("preallocate", false), remoteStorage);
        } catch (RuntimeException error) {
            result = error.getMessage();
        }
        print(remoteStorage ? "remote" : "local", configs, result);
    }

    static void print(String... fields) {
        System.out.println(String.join("\t", fields));
    }
}
