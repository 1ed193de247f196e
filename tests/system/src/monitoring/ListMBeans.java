import java.util.Map;
import javax.management.JMException;
import javax.management.MBeanAttributeInfo;
import javax.management.MBeanServerConnection;
import javax.management.ObjectName;
import javax.management.remote.JMXConnector;
import javax.management.remote.JMXConnectorFactory;
import javax.management.remote.JMXServiceURL;

/**
 * Prints each attribute of Kafka's MBeans, with its declared type and the class of its value.
 *
 * <p>The arguments are the JMX URL, the user and the password.
 */
public final class ListMBeans {
    private ListMBeans() {}

    public static void main(String[] args) throws Exception {
        Map<String, Object> login = Map.of(JMXConnector.CREDENTIALS, new String[] {args[1], args[2]});
        try (JMXConnector connector = JMXConnectorFactory.connect(new JMXServiceURL(args[0]), login)) {
            MBeanServerConnection server = connector.getMBeanServerConnection();
            for (ObjectName name : server.queryNames(new ObjectName("kafka.*:*"), null)) {
                try {
                    print(server, name);
                } catch (JMException e) {
                    System.err.println(name + ": " + e);
                }
            }
        }
    }

    private static void print(MBeanServerConnection server, ObjectName name) throws Exception {
        for (MBeanAttributeInfo attribute : server.getMBeanInfo(name).getAttributes()) {
            Object value = server.getAttribute(name, attribute.getName());
            String actual = value == null ? "null" : value.getClass().getName();
            System.out.println(name + " " + attribute.getName() + "\t" + attribute.getType() + " " + actual);
        }
    }
}
