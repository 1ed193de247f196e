package kafka.server;

import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.lang.reflect.Modifier;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.internals.Topic;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.DescribeQuorumRequest;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.QuorumController;
import org.apache.kafka.image.publisher.ControllerRegistrationsPublisher;
import org.apache.kafka.metadata.KafkaConfigSchema;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.raft.RaftLog;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.common.ApiMessageAndVersion;
import org.mockito.MockMakers;
import org.mockito.Mockito;
import org.mockito.stubbing.Answer;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import quorate.MetadataLog;

/**
 * Replaces Kafka's class of this name, so that its test harnesses start an external controller on
 * the directory and port that they prepared. Calls into the controller become requests, signals
 * or reads of its log where possible. All other calls throw or fail to link.
 */
public final class ControllerServer {
    public static final String COMBINED_MODE = "combined mode needs the controller in a broker's JVM";

    private static final Logger LOG = LoggerFactory.getLogger(ControllerServer.class);
    private static final int TIMEOUT_MS = 120_000;
    private static final int POLL_MS = 20;
    private static final Object SPAWN_LOCK = new Object();
    private static List<String> command;

    private final SharedServer shared;
    private final CompletableFuture<Integer> port = new CompletableFuture<>();
    private Process process;
    private Path output;
    private boolean hasStarted;

    public ControllerServer(SharedServer shared, KafkaConfigSchema schema, BootstrapMetadata data) {
        this.shared = shared;
        if (config().processRoles().size() > 1) throw new IllegalStateException(COMBINED_MODE);
    }

    public static void setCommand(String[] words) {
        command = List.of(words);
    }

    public synchronized void startup() throws IOException, InterruptedException {
        shared.raftManager_$eq(raftManager());
        String listener = config().controllerListenerNames().get(0);
        var address = new InetSocketAddress("localhost", port.getNow(0));
        try (var reserved = shared.socketFactory().openServerSocket(listener, address, 1, -1)) {
            port.complete(reserved.socket().getLocalPort());
        }
        hasStarted = false;
        writeDirectoryId();
        var words = new ArrayList<>(command);
        words.add(writeProperties().toString());
        output = Files.createTempFile("controller", ".log");
        // A child holds copies of all reserved sockets until start() returns. Without the lock,
        // another controller's child could accept the connection that shows this one to be up.
        synchronized (SPAWN_LOCK) {
            process = new ProcessBuilder(words)
                .redirectErrorStream(true).redirectOutput(output.toFile()).start();
        }
        for (int waited = 0; process.isAlive() && waited < TIMEOUT_MS; waited += POLL_MS) {
            try {
                new Socket("localhost", port.join()).close();
                hasStarted = true;
                return;
            } catch (ConnectException notYet) {
                Thread.sleep(POLL_MS);
            }
        }
        process.destroyForcibly().waitFor();
        process = null;
        throw new IllegalStateException("the controller did not start: " + Files.readString(output));
    }

    public synchronized void shutdown() throws IOException, InterruptedException {
        if (process == null) return;
        boolean crashed = !process.isAlive();
        process.destroy();
        boolean hung = !process.waitFor(TIMEOUT_MS, TimeUnit.MILLISECONDS);
        int status = process.destroyForcibly().waitFor();
        process = null;
        LOG.warn("Output of controller {}:\n{}", config().nodeId(), Files.readString(output));
        // A JVM exits with 143 after SIGTERM. The harness interrupts a startup when another fails.
        if (hasStarted && (crashed || hung || (status != 0 && status != 143))) {
            // The harnesses swallow exceptions here, but fail a test after a fault.
            throw shared.faultHandlerFactory().build("controller", true, () -> {})
                .handleFault("the controller crashed or hung; exit status " + status);
        }
    }

    public void awaitShutdown() {}

    public SharedServer sharedServer() {
        return shared;
    }

    public KafkaConfig config() {
        return shared.controllerConfig();
    }

    public String clusterId() {
        return shared.clusterId();
    }

    public CompletableFuture<Integer> socketServerFirstBoundPortFuture() {
        return port;
    }

    public SocketServer socketServer() {
        return proxy(SocketServer.class, Map.of(
            "boundPort", call -> port.get(),
            "config", call -> config()));
    }

    public Controller controller() {
        return proxy(QuorumController.class, Map.of(
            // The harness then waits for the same condition in the brokers' metadata caches.
            "waitForReadyBrokers", call -> CompletableFuture.completedFuture(null),
            "incrementalAlterConfigs", call -> alterConfigs(call.getArgument(1)),
            "findAllTopicIds", call -> CompletableFuture.completedFuture(log().topicIds()),
            "isActive", call -> isLeader(),
            "nodeId", call -> config().nodeId()));
    }

    public ControllerRegistrationsPublisher registrationsPublisher() {
        return proxy(ControllerRegistrationsPublisher.class, Map.of(
            "controllers", call -> log().image().cluster().controllers()));
    }

    @SuppressWarnings("unchecked") // A class literal has no type arguments.
    public KafkaRaftManager<ApiMessageAndVersion> raftManager() {
        Answer<?> stop = call -> {
            shutdown();
            return null;
        };
        return proxy(KafkaRaftManager.class, Map.of(
            "raftLog", call -> proxy(RaftLog.class, Map.of("endOffset", end -> log().end())),
            "client", call -> proxy(call.getMethod().getReturnType(), Map.of("shutdown", stop)),
            "shutdown", stop));
    }

    public scala.Option<Plugin<Authorizer>> authorizerPlugin() {
        String key = "authorizer.class.name";
        if (config().getString(key).isEmpty()) return scala.Option.empty();
        var authorizer = proxy(Authorizer.class, Map.of("acls", call -> {
            try (var admin = admin()) {
                return admin.describeAcls(call.getArgument(0)).values().get();
            }
        }));
        return scala.Option.apply(Plugin.wrapInstance(authorizer, null, key));
    }

    /** The harness expects the id that it holds in memory, but formats observers with another. */
    private void writeDirectoryId() throws IOException {
        String dir = config().metadataLogDir();
        if (Files.exists(Path.of(dir, "__cluster_metadata-0", "quorum-state"))) return;
        try (var stream = Files.newOutputStream(Path.of(dir, "meta.properties"))) {
            shared.metaPropsEnsemble().logDirProps().get(dir).toProperties().store(stream, null);
        }
    }

    private Path writeProperties() throws IOException {
        var properties = new Properties();
        config().originals().forEach((key, value) -> {
            List<?> items = value instanceof List<?> list ? list : List.of(String.valueOf(value));
            properties.put(key, String.join(",", items.stream().map(String::valueOf).toList()));
        });
        for (String key : List.of("listeners", "controller.quorum.voters")) {
            properties.computeIfPresent(key,
                (name, value) -> value.toString().replaceFirst("localhost:0", address()));
        }
        properties.put("log.dirs", config().metadataLogDir());
        Path file = Files.createTempFile("controller", ".properties");
        try (var stream = Files.newOutputStream(file)) {
            properties.store(stream, null);
        }
        return file;
    }

    private String address() {
        return "localhost:" + port.join();
    }

    private Admin admin() {
        return Admin.create(Map.of("bootstrap.controllers", address()));
    }

    private CompletableFuture<Void> alterConfigs(
        Map<ConfigResource, Map<String, Map.Entry<AlterConfigOp.OpType, String>>> changes
    ) {
        var request = new HashMap<ConfigResource, Collection<AlterConfigOp>>();
        changes.forEach((resource, configs) -> configs.forEach((key, change) ->
            request.computeIfAbsent(resource, absent -> new ArrayList<>())
                .add(new AlterConfigOp(new ConfigEntry(key, change.getValue()), change.getKey()))));
        try (var admin = admin()) {
            var result = admin.incrementalAlterConfigs(request).all();
            return result.toCompletionStage().toCompletableFuture();
        }
    }

    /** Sends DescribeQuorum, which succeeds only on the leader. An admin client would redirect. */
    private boolean isLeader() throws IOException {
        var data = DescribeQuorumRequest.singletonRequest(Topic.CLUSTER_METADATA_TOPIC_PARTITION);
        var request = new DescribeQuorumRequest.Builder(data).build();
        var header = new RequestHeader(request.apiKey(), request.version(), "harness", 0);
        try (var socket = new Socket("localhost", port.join())) {
            socket.setSoTimeout(TIMEOUT_MS);
            byte[] frame = Utils.toArray(request.serializeWithHeader(header));
            var out = new DataOutputStream(socket.getOutputStream());
            out.writeInt(frame.length);
            out.write(frame);
            var in = new DataInputStream(socket.getInputStream());
            var response = ByteBuffer.wrap(in.readNBytes(in.readInt()));
            var errors = AbstractResponse.parseResponse(response, header).errorCounts();
            return errors.keySet().stream().allMatch(Errors.NONE::equals);
        } catch (ConnectException stopped) {
            return false;
        }
    }

    private MetadataLog log() {
        return new MetadataLog(config().metadataLogDir());
    }

    /** Returns an instance that has only the given methods. */
    private static <T> T proxy(Class<T> type, Map<String, Answer<?>> methods) {
        // The default maker rewrites a class, which would slow down the brokers' instances too.
        var settings = Mockito.withSettings().stubOnly();
        if (!Modifier.isFinal(type.getModifiers())) settings.mockMaker(MockMakers.SUBCLASS);
        return Mockito.mock(type, settings.defaultAnswer(call -> {
            String name = call.getMethod().getName();
            if (methods.containsKey(name)) return methods.get(name).answer(call);
            throw new UnsupportedOperationException(
                "needs " + type.getSimpleName() + "." + name + " inside the controller");
        }));
    }
}
