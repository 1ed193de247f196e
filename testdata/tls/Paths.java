import java.io.ByteArrayInputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/** Prints the verdicts of Java's trust manager on the chains that paths.sh has made. */
public class Paths {
    public static void main(String[] args) throws Exception {
        for (String line : Files.readAllLines(Path.of("cases"))) {
            String[] fields = line.split("\\|", -1);
            String chain = Files.readString(Path.of(fields[0] + ".chain"));
            String trusted = Files.readString(Path.of(fields[0] + ".trusted"));
            System.out.printf(
                "{\"name\":\"%s\",\"client\":%b,\"server\":%b,\"cause\":\"%s\",\"chain\":\"%s\",\"trusted\":\"%s\"}%n",
                fields[0], accepts(chain, trusted, true), accepts(chain, trusted, false), fields[1],
                chain.replace("\n", "\\n"), trusted.replace("\n", "\\n"));
        }
    }

    static boolean accepts(String chain, String trusted, boolean isClient) throws Exception {
        KeyStore store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        store.setCertificateEntry("ca", parse(trusted)[0]);
        TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
        factory.init(store);
        X509TrustManager manager = (X509TrustManager) factory.getTrustManagers()[0];
        X509Certificate[] certificates = parse(chain);
        try {
            if (isClient) {
                manager.checkClientTrusted(certificates, "EC");
            } else {
                manager.checkServerTrusted(certificates, "UNKNOWN");
            }
            return true;
        } catch (CertificateException refused) {
            return false;
        }
    }

    static X509Certificate[] parse(String pem) throws CertificateException {
        return CertificateFactory.getInstance("X.509")
            .generateCertificates(new ByteArrayInputStream(pem.getBytes()))
            .toArray(new X509Certificate[0]);
    }
}
