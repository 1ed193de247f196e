import java.io.ByteArrayInputStream;
import java.io.File;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.Map;
import java.util.Properties;

/**
 * Prints what Java reads from each hexadecimal line of the first argument, and then the keys of the
 * Kafka releases whose library directories follow.
 */
public class Reference {
    public static void main(String[] args) throws Exception {
        for (String file : Files.readAllLines(Path.of(args[0]))) {
            System.out.println("file" + load(HexFormat.of().parseHex(file)));
        }
        for (int i = 1; i < args.length; i++) {
            printKeys(new File(args[i]));
        }
    }

    private static String load(byte[] file) throws Exception {
        var pairs = new StringBuilder();
        @SuppressWarnings("serial")
        var properties = new Properties() {
            @Override
            public Object put(Object key, Object value) {
                pairs.append(' ').append(hex(key)).append('=').append(hex(value));
                return null;
            }
        };
        try {
            properties.load(new ByteArrayInputStream(file));
            return pairs.toString();
        } catch (IllegalArgumentException malformed) {
            return " error";
        }
    }

    /** Replaces unpaired surrogates, which a Rust string cannot hold. */
    private static String hex(Object text) {
        var valid = new StringBuilder();
        text.toString().codePoints()
            .forEach(c -> valid.appendCodePoint(c >= 0xd800 && c <= 0xdfff ? 0xfffd : c));
        return HexFormat.of().formatHex(valid.toString().getBytes(StandardCharsets.UTF_8));
    }

    private static void printKeys(File libs) throws Exception {
        var jars = new ArrayList<URL>();
        for (File jar : libs.listFiles()) {
            jars.add(jar.toURI().toURL());
        }
        var loader = new URLClassLoader(jars.toArray(new URL[0]));
        Thread.currentThread().setContextClassLoader(loader);
        Object definition = loader.loadClass("org.apache.kafka.server.config.AbstractKafkaConfig")
            .getField("CONFIG_DEF").get(null);
        var keys = (Map<?, ?>) definition.getClass().getMethod("configKeys").invoke(definition);
        for (var key : keys.entrySet()) {
            Object type = key.getValue().getClass().getField("type").get(key.getValue());
            System.out.println("key " + key.getKey() + " " + type);
        }
    }
}
