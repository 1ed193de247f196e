import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import javax.management.Attribute;
import javax.management.AttributeList;
import javax.management.AttributeNotFoundException;
import javax.management.DynamicMBean;
import javax.management.JMException;
import javax.management.MBeanAttributeInfo;
import javax.management.MBeanInfo;
import javax.management.MBeanServer;
import javax.management.ObjectName;
import javax.management.ReflectionException;

/**
 * Publishes the readings of a Quorate controller as Kafka's MBeans.
 *
 * <p>The launcher starts this program with the operator's JMX options and agents, which open the
 * ports. The readings arrive on stdin; crates/quorate-server/src/http/jmx.rs describes the format.
 * The program ends when stdin does. It needs Java 11 or newer, and no library.
 */
public final class QuorateJmxBridge {
    /** The age at which a sample is withdrawn, so that an old value cannot hide an outage. */
    private static final long MAX_AGE_MS = 5000;

    private static final long EXPIRY_INTERVAL_MS = 500;

    private final MBeanServer server = ManagementFactory.getPlatformMBeanServer();
    private final Set<ObjectName> registered = new HashSet<>();
    private volatile Sample sample = new Sample(Map.of(), 0);

    private QuorateJmxBridge() {}

    /** Serves the samples on stdin until it is closed. */
    public static void main(String[] args) {
        int status = 1;
        try {
            new QuorateJmxBridge().run();
            status = 0;
        } catch (IOException | JMException | RuntimeException e) {
            e.printStackTrace();
        } finally {
            // The threads and shutdown hooks of agents must not keep the ports open.
            Runtime.getRuntime().halt(status);
        }
    }

    private void run() throws IOException, JMException {
        Executors.newSingleThreadScheduledExecutor()
                .scheduleWithFixedDelay(this::register, 0, EXPIRY_INTERVAL_MS, TimeUnit.MILLISECONDS);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (Sample next = Sample.read(input); next != null; next = Sample.read(input)) {
            sample = next;
            register();
        }
    }

    /** Registers exactly the MBeans that have current values. */
    private synchronized void register() {
        Set<ObjectName> current = sample.current().keySet();
        try {
            for (ObjectName name : Set.copyOf(registered)) {
                if (!current.contains(name)) {
                    registered.remove(name);
                    server.unregisterMBean(name);
                }
            }
            for (ObjectName name : current) {
                if (registered.add(name)) {
                    server.registerMBean(new Bean(name), name);
                }
            }
        } catch (JMException e) {
            // Only an agent that uses Kafka's names can cause this. The next call skips that name.
            e.printStackTrace();
        }
    }

    /** The attributes of all MBeans at one moment. */
    private static final class Sample {
        private final Map<ObjectName, Map<String, Reading>> beans;
        private final long expiresAtNanos;

        Sample(Map<ObjectName, Map<String, Reading>> beans, long takenAtMs) {
            this.beans = beans;
            // A sample can have waited in the pipe. Only that wait is measured by the wall clock.
            long ageMs = Math.min(Math.max(System.currentTimeMillis() - takenAtMs, 0), MAX_AGE_MS);
            expiresAtNanos = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(MAX_AGE_MS - ageMs);
        }

        /** Returns null at the end of the input. */
        static Sample read(BufferedReader input) throws IOException, JMException {
            Map<ObjectName, Map<String, Reading>> beans = new HashMap<>();
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] fields = line.split("\t", 5);
                if (fields.length == 1) {
                    return new Sample(beans, Long.parseLong(line));
                }
                beans.computeIfAbsent(new ObjectName(fields[0]), name -> new TreeMap<>())
                        .put(fields[1], new Reading(fields[2], fields[3], fields[4]));
            }
            return null;
        }

        /** Returns no MBeans once the sample has expired. */
        Map<ObjectName, Map<String, Reading>> current() {
            return System.nanoTime() - expiresAtNanos < 0 ? beans : Map.of();
        }
    }

    /** The value of an attribute, and the type that Kafka declares for it. */
    private static final class Reading {
        private final String declaredType;
        private final Object value;

        Reading(String declaredType, String valueClass, String text) {
            this.declaredType = declaredType;
            value = parse(valueClass, text);
        }

        private static Object parse(String valueClass, String text) {
            switch (valueClass) {
                case "Short":
                    return (short) Double.parseDouble(text);
                case "Integer":
                    return (int) Double.parseDouble(text);
                case "Long":
                    return (long) Double.parseDouble(text);
                case "Double":
                    return Double.valueOf(text);
                case "TimeUnit":
                    return TimeUnit.valueOf(text);
                default:
                    return text;
            }
        }
    }

    /** A read-only MBean that looks up its attributes in the current sample. */
    private final class Bean implements DynamicMBean {
        private final ObjectName name;

        Bean(ObjectName name) {
            this.name = name;
        }

        private Map<String, Reading> readings() {
            return sample.current().getOrDefault(name, Map.of());
        }

        @Override
        public Object getAttribute(String attribute) throws AttributeNotFoundException {
            Reading reading = readings().get(attribute);
            if (reading == null) {
                throw new AttributeNotFoundException(name + " has no current value of " + attribute);
            }
            return reading.value;
        }

        @Override
        public AttributeList getAttributes(String[] attributes) {
            Map<String, Reading> readings = readings();
            AttributeList list = new AttributeList();
            for (String attribute : attributes) {
                if (readings.containsKey(attribute)) {
                    list.add(new Attribute(attribute, readings.get(attribute).value));
                }
            }
            return list;
        }

        @Override
        public MBeanInfo getMBeanInfo() {
            MBeanAttributeInfo[] attributes = readings().entrySet().stream()
                    .map(entry -> new MBeanAttributeInfo(
                            entry.getKey(), entry.getValue().declaredType, entry.getKey(), true, false, false))
                    .toArray(MBeanAttributeInfo[]::new);
            return new MBeanInfo(getClass().getName(), "Read from Quorate", attributes, null, null, null);
        }

        @Override
        public void setAttribute(Attribute attribute) throws AttributeNotFoundException {
            throw new AttributeNotFoundException(name + " has no writable attributes");
        }

        @Override
        public AttributeList setAttributes(AttributeList attributes) {
            return new AttributeList();
        }

        @Override
        public Object invoke(String operation, Object[] arguments, String[] signature) throws ReflectionException {
            throw new ReflectionException(new NoSuchMethodException(operation), name + " has no operations");
        }
    }
}
