package quorate;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import kafka.server.ControllerServer;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.TestSource;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs JUnit tests on request. The input line {@code CLASS} lists the test methods of a class, and
 * {@code CLASS METHOD} runs every variant of a method. Each response is one line of JSON.
 */
public final class Runner {
    private static final Launcher LAUNCHER = LauncherFactory.create();

    private Runner() {}

    /** The arguments are the command that starts a controller, without its properties file. */
    public static void main(String[] command) throws IOException {
        ControllerServer.setCommand(command);
        var requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var responses = System.out;
        System.setIn(InputStream.nullInputStream());
        System.setOut(System.err);
        var json = new ObjectMapper();
        for (String line = requests.readLine(); line != null; line = requests.readLine()) {
            String[] words = line.split(" ", 2);
            var request = LauncherDiscoveryRequestBuilder.request()
                .selectors(DiscoverySelectors.selectClass(words[0]));
            Object response = words.length == 1 ? list(request) : run(request, words[1]);
            responses.println(json.writeValueAsString(response));
        }
    }

    private static Set<String> list(LauncherDiscoveryRequestBuilder request) {
        var plan = LAUNCHER.discover(request.build());
        return plan.getRoots().stream()
            .flatMap(root -> plan.getDescendants(root).stream())
            .flatMap(test -> methodName(test.getSource()).stream())
            .collect(Collectors.toCollection(TreeSet::new));
    }

    private static Map<String, Object> run(LauncherDiscoveryRequestBuilder request, String method) {
        PostDiscoveryFilter filter = test ->
            FilterResult.includedIf(methodName(test.getSource()).equals(Optional.of(method)));
        var recorder = new Recorder();
        LAUNCHER.execute(request.filters(filter).build(), recorder);
        return recorder.outcomes;
    }

    private static Optional<String> methodName(Optional<TestSource> source) {
        return source.map(it -> it instanceof MethodSource method ? method.getMethodName() : null);
    }

    private static final class Recorder implements TestExecutionListener {
        final Map<String, Object> outcomes = new TreeMap<>();

        @Override
        public void executionSkipped(TestIdentifier test, String reason) {
            add(test, Map.of("Skipped", reason));
        }

        @Override
        public void executionFinished(TestIdentifier test, TestExecutionResult result) {
            Throwable error = result.getThrowable().orElse(null);
            if (error == null) {
                if (test.isTest()) add(test, "Passed");
            } else if (ControllerServer.COMBINED_MODE.equals(error.getMessage())) {
                executionSkipped(test, ControllerServer.COMBINED_MODE);
            } else {
                error.printStackTrace();
                var causes = Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(8);
                String text = causes.map(Throwable::toString).collect(Collectors.joining("; "));
                add(test, Map.of("Failed", text));
            }
        }

        private void add(TestIdentifier test, Object outcome) {
            // Drop the index, because the order of the cluster types varies between JVMs.
            String name = test.getDisplayName().replaceFirst("\\[\\d+\\] ", "");
            String unique = name;
            for (int n = 2; outcomes.containsKey(unique); n++) unique = name + " #" + n;
            outcomes.put(unique, outcome);
        }
    }

    /** Skips a combined-mode variant before its harness spends time on generating keys. */
    public static final class SkipCombinedMode implements ExecutionCondition {
        @Override
        public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
            return context.getDisplayName().contains("Type=Raft-Combined")
                ? ConditionEvaluationResult.disabled(ControllerServer.COMBINED_MODE)
                : ConditionEvaluationResult.enabled("separate controllers");
        }
    }
}
