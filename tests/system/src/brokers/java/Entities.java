import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;

/** Creates, uses and lists the metadata that a migration must preserve. */
final class Entities {
    /** The prefix of topics that are deleted right after their creation. */
    private static final String PROBE = "probe-";
    private static final int ACLS = 200;

    private static int probes;

    private Entities() {}

    /** Creates a topic that is being reassigned, and a user with a quota and ACLs. */
    static void populate(String name, int source, int target) throws Exception {
        Admin admin = Clients.admin();
        var topic = new NewTopic(name, Map.of(0, List.of(source)));
        admin.createTopics(List.of(topic.configs(Map.of("retention.ms", "86400000")))).all().get();
        var move = Optional.of(new NewPartitionReassignment(List.of(target)));
        admin.alterPartitionReassignments(Map.of(new TopicPartition(name, 0), move)).all().get();

        var scram = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096);
        var user = new UserScramCredentialUpsertion(name, scram, name + "-secret");
        admin.alterUserScramCredentials(List.of(user)).all().get();
        var quota = new ClientQuotaAlteration(
            new ClientQuotaEntity(Map.of(ClientQuotaEntity.USER, name)),
            List.of(new ClientQuotaAlteration.Op("producer_byte_rate", 1e6)));
        admin.alterClientQuotas(List.of(quota)).all().get();

        var allow =
            new AccessControlEntry("User:" + name, "*", AclOperation.ALL, AclPermissionType.ALLOW);
        var acls = IntStream.range(0, ACLS)
            .mapToObj(i -> PROBE + name + "-" + i)
            .map(prefix -> new ResourcePattern(ResourceType.TOPIC, prefix, PatternType.PREFIXED))
            .map(pattern -> new AclBinding(pattern, allow));
        admin.createAcls(acls.toList()).all().get();
    }

    /** Logs in with SCRAM. The controller must allow only the topics in the user's ACLs. */
    static void probe(String name, String broker) throws Exception {
        Map<String, Object> config = config("bootstrap.servers", broker);
        config.put("security.protocol", "SASL_PLAINTEXT");
        config.put("sasl.mechanism", "SCRAM-SHA-256");
        config.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule"
            + " required username=\"" + name + "\" password=\"" + name + "-secret\";");
        try (Admin user = Admin.create(config)) {
            String topic = PROBE + name + "-" + probes++;
            user.createTopics(List.of(new NewTopic(topic, 1, (short) 1))).all().get();
            user.deleteTopics(List.of(topic)).all().get();
            try {
                Topics.get(user.createTopics(List.of(new NewTopic("denied", 1, (short) 1))).all());
                throw new IllegalStateException(name + " created a topic without an ACL");
            } catch (TopicAuthorizationException expected) {
                // The user has no ACL for this topic.
            }
        }
    }

    /** Prints one line per entity. The list is incomplete while a broker lags. */
    static void list(String controllers) throws Exception {
        Admin admin = Clients.admin();
        var names = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        List<String> topics = names.stream().filter(name -> !name.startsWith(PROBE)).toList();
        try (Admin direct = Admin.create(config("bootstrap.controllers", controllers))) {
            for (var topic : admin.describeTopics(topics).allTopicNames().get().values()) {
                topic.partitions().forEach(p -> print("partition", topic.name(), p.partition(),
                    ids(p.replicas()), ids(p.isr()), p.leader(), topic.topicId()));
            }
            admin.listPartitionReassignments().reassignments().get()
                .forEach((partition, move) -> print("reassignment", partition, move));
            admin.describeUserScramCredentials().all().get()
                .forEach((name, user) -> print("user", name, user.credentialInfos()));
            admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get()
                .forEach((entity, values) -> print("quota", entity.entries(), values));
            listFrom("broker", admin, topics);
            listFrom("controller", direct, topics);
        } catch (ExecutionException error) {
            if (!(error.getCause() instanceof UnknownTopicOrPartitionException)) {
                throw error;
            }
        }
    }

    /** Lists the entities that both brokers and controllers can describe. */
    private static void listFrom(String role, Admin client, List<String> topics) throws Exception {
        client.describeFeatures().featureMetadata().get().finalizedFeatures()
            .forEach((name, range) -> print(role, "feature", name, range.maxVersionLevel()));
        client.describeAcls(AclBindingFilter.ANY).values().get()
            .forEach(acl -> print(role, "acl", acl.entry().principal(), acl));
        var resources = topics.stream().map(t -> new ConfigResource(ConfigResource.Type.TOPIC, t));
        client.describeConfigs(resources.toList()).all().get().forEach((topic, config) -> {
            for (ConfigEntry entry : config.entries()) {
                if (!entry.isDefault()) {
                    print(role, "config", topic.name(), entry.name(), entry.value(), entry.source());
                }
            }
        });
    }

    private static Map<String, Object> config(String key, String addresses) {
        return new HashMap<>(Map.of(key, addresses, "default.api.timeout.ms", Clients.TIMEOUT_MS));
    }

    private static List<Integer> ids(List<Node> nodes) {
        return nodes.stream().map(Node::id).toList();
    }

    private static void print(Object... fields) {
        Clients.report(Stream.concat(Stream.of("entity"), Stream.of(fields)).toArray());
    }
}
