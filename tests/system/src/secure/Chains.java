import java.io.ByteArrayInputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.Principal;
import java.security.PrivateKey;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Random;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLEngineResult.HandshakeStatus;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509ExtendedKeyManager;
import javax.net.ssl.X509TrustManager;

/** Prints generated chains as JSON lines, with the results of Java's handshakes in both roles. */
public class Chains {
    static final String HOST = "a.example.com";

    /** The arguments are a directory, a seed, and the number of chains with random variations. */
    public static void main(String[] args) throws Exception {
        boolean revocation = Boolean.getBoolean("com.sun.net.ssl.checkRevocation");
        Path dir = revocation ? Path.of(args[0]) : null;
        Random random = new Random(Long.parseLong(args[1]));
        List<Variations.Variation> all = revocation ? Variations.ofLists() : Variations.ofChains();
        Pki plain = new Pki(0, null);
        List<byte[]> plainChain = plain.issue();
        KeyManager own = new Keys(plain.leaf().key().getPrivate(), parse(plainChain));

        for (int index = 0; index < all.size() + Integer.parseInt(args[2]); index++) {
            boolean isSingle = index < all.size();
            int depth = isSingle ? 2 : random.nextInt(4);
            Pki pki = new Pki(depth, dir == null ? null : dir.resolve("list-" + index));
            List<String> names = new ArrayList<>(List.of("depth " + depth));
            for (int count = isSingle ? 1 : 2 + random.nextInt(2); count > 0; count--) {
                var variation = all.get(isSingle ? index : random.nextInt(all.size()));
                names.add(variation.name() + " at " + variation.apply(pki, isSingle ? null : random));
            }
            List<byte[]> chain = pki.issue();
            PrivateKey key = pki.leaf().key().getPrivate();
            // JDK 17 gives up at a distribution point that fails, but tries the next one from then on.
            if (revocation) accepts(own, key, chain, pki.trusted(), true);
            System.out.printf(
                "{\"name\":\"%s\",\"constrained\":%d,\"client\":%b,\"server\":%b,\"key\":\"%s\",\"chain\":\"%s\",\"trusted\":\"%s\"}%n",
                String.join("; ", names),
                pki.path.stream().skip(1).filter(it -> it.extensions.containsKey("2.5.29.30")).count(),
                accepts(own, key, chain, pki.trusted(), true),
                accepts(own, key, chain, pki.trusted(), false),
                pem("PRIVATE KEY", List.of(key.getEncoded())),
                pem("CERTIFICATE", chain), pem("CERTIFICATE", pki.trusted()));
        }
    }

    static boolean accepts(KeyManager own, PrivateKey key, List<byte[]> chain, List<byte[]> trusted,
            boolean fromClient) throws Exception {
        try {
            KeyStore store = KeyStore.getInstance("PKCS12");
            store.load(null, null);
            for (X509Certificate certificate : parse(trusted)) {
                store.setCertificateEntry("ca" + store.size(), certificate);
            }
            TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
            factory.init(store);
            SSLEngine node = engine(own, factory.getTrustManagers()[0], !fromClient);
            SSLEngine peer = engine(new Keys(key, parse(chain)), new TrustAll(), fromClient);
            if (!fromClient) {
                SSLParameters parameters = node.getSSLParameters();
                parameters.setEndpointIdentificationAlgorithm("HTTPS");
                node.setSSLParameters(parameters);
            }
            node.beginHandshake();
            peer.beginHandshake();
            ByteBuffer toNode = ByteBuffer.allocate(1 << 16);
            ByteBuffer toPeer = ByteBuffer.allocate(1 << 16);
            for (int turn = 0; turn < 30; turn++) {
                step(node, toNode, toPeer);
                step(peer, toPeer, toNode);
            }
            return node.getSession().getPeerCertificates().length > 0;
        } catch (SSLException | CertificateException | RuntimeException refused) {
            return false;
        }
    }

    static SSLEngine engine(KeyManager keys, TrustManager trust, boolean isClient)
            throws GeneralSecurityException {
        SSLContext context = SSLContext.getInstance("TLSv1.3");
        context.init(new KeyManager[] {keys}, new TrustManager[] {trust}, null);
        SSLEngine engine = context.createSSLEngine(HOST, 9093);
        engine.setUseClientMode(isClient);
        engine.setNeedClientAuth(true);
        return engine;
    }

    static void step(SSLEngine engine, ByteBuffer input, ByteBuffer output) throws SSLException {
        HandshakeStatus status = engine.getHandshakeStatus();
        if (status == HandshakeStatus.NEED_TASK) {
            engine.getDelegatedTask().run();
        } else if (status == HandshakeStatus.NEED_WRAP) {
            engine.wrap(ByteBuffer.allocate(0), output);
        } else if (status == HandshakeStatus.NEED_UNWRAP) {
            engine.unwrap(input.flip(), ByteBuffer.allocate(1 << 15));
            input.compact();
        }
    }

    static X509Certificate[] parse(List<byte[]> chain) throws CertificateException {
        List<X509Certificate> parsed = new ArrayList<>();
        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        for (byte[] der : chain) {
            parsed.add((X509Certificate) factory.generateCertificate(new ByteArrayInputStream(der)));
        }
        return parsed.toArray(new X509Certificate[0]);
    }

    /** Line ends are escaped for JSON. */
    static String pem(String label, List<byte[]> values) {
        StringBuilder text = new StringBuilder();
        for (byte[] der : values) {
            String body = Base64.getEncoder().encodeToString(der);
            text.append("-----BEGIN %s-----\\n%s\\n-----END %s-----\\n".formatted(label, body, label));
        }
        return text.toString();
    }

    /** Presents its chain whichever CAs the other side names. */
    static class Keys extends X509ExtendedKeyManager {
        final PrivateKey key;
        final X509Certificate[] chain;

        Keys(PrivateKey key, X509Certificate[] chain) {
            this.key = key;
            this.chain = chain;
        }

        public String chooseEngineClientAlias(String[] types, Principal[] cas, SSLEngine engine) { return "key"; }
        public String chooseEngineServerAlias(String type, Principal[] cas, SSLEngine engine) { return "key"; }
        public String chooseClientAlias(String[] types, Principal[] cas, Socket socket) { return "key"; }
        public String chooseServerAlias(String type, Principal[] cas, Socket socket) { return "key"; }
        public String[] getClientAliases(String type, Principal[] cas) { return new String[] {"key"}; }
        public String[] getServerAliases(String type, Principal[] cas) { return new String[] {"key"}; }
        public X509Certificate[] getCertificateChain(String alias) { return chain; }
        public PrivateKey getPrivateKey(String alias) { return key; }
    }

    static class TrustAll implements X509TrustManager {
        public void checkClientTrusted(X509Certificate[] chain, String type) {}
        public void checkServerTrusted(X509Certificate[] chain, String type) {}
        public X509Certificate[] getAcceptedIssuers() { return new X509Certificate[0]; }
    }
}
