import static java.nio.charset.StandardCharsets.UTF_16BE;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.math.BigInteger;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.Signature;
import java.security.spec.MGF1ParameterSpec;
import java.security.spec.PSSParameterSpec;
import java.time.ZoneOffset;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;

/** A chain with its trust store and revocation lists. It encodes whatever it is told, valid or not. */
class Pki {
    static final int UTF8 = 12, PRINTABLE = 19, T61 = 20, IA5 = 22, BMP = 30, DAY = 24 * 60;
    static final byte[] TRUE = {1, 1, -1}, NULL = {5, 0}, NONE = {};
    static final Map<String, KeyPair> KEYS = new HashMap<>();

    /** From the root to the leaf. */
    final List<Cert> path = new ArrayList<>();
    final List<Cert> trust = new ArrayList<>();
    /** Changes to the encoded chain, which starts with the leaf. */
    final List<Consumer<List<byte[]>>> edits = new ArrayList<>();

    /** Each certificate gets a revocation list whose file name starts with `lists`, unless it is null. */
    Pki(int depth, Path lists) {
        for (int level = 0; level <= depth + 1; level++) {
            Cert cert = new Cert(level, level == 0 ? null : path.get(level - 1));
            cert.name = level == 0 ? "Root CA" : level <= depth ? "Sub CA " + level : Chains.HOST;
            if (level <= depth) cert.set("2.5.29.19", true, seq(TRUE));
            if (level > 0 && lists != null) {
                cert.list = Path.of(lists + "-" + level);
                cert.set("2.5.29.31", false, seq(seq(point("file:" + cert.list))));
            }
            path.add(cert);
        }
        trust.add(path.get(0));
    }

    Cert leaf() { return path.get(path.size() - 1); }

    List<byte[]> trusted() { return trust.stream().map(Cert::der).toList(); }

    List<byte[]> issue() throws Exception {
        List<byte[]> chain = new ArrayList<>();
        for (Cert cert : path.subList(1, path.size())) {
            chain.add(cert.der());
            if (cert.list != null) Files.write(cert.list, cert.revocationList());
        }
        Collections.reverse(chain);
        edits.forEach(edit -> edit.accept(chain));
        return chain;
    }

    static class Cert {
        final Map<String, byte[]> extensions = new LinkedHashMap<>(), listExtensions = new LinkedHashMap<>();
        int keyNumber, serial, issuerEncoding = UTF8, from = -DAY, until = 365 * DAY, salt = -1;
        Cert issuer, listSigner;
        String name, firstName, organization = "Example", email, keyType = "EC 256", hash = "SHA-256", listHash = hash;
        UnaryOperator<String> issuerSpelling = text -> text;
        boolean isV1, isForged, hasOtherAlgorithm;
        /** The list that covers this certificate. Times are in minutes from now. */
        Path list;
        Integer revokedAt, listFrom = -DAY, listUntil = DAY;
        byte[] der;

        Cert(int number, Cert issuer) {
            keyNumber = number;
            serial = 126 + number;
            this.issuer = issuer == null ? this : issuer;
        }

        /** Returns another certificate with this one's name, key and extensions. */
        Cert twin(Cert issuer) {
            Cert twin = new Cert(keyNumber, issuer);
            twin.name = name;
            twin.organization = organization;
            twin.keyType = keyType;
            twin.serial = serial + 20;
            twin.extensions.putAll(extensions);
            return twin;
        }

        void set(String oid, boolean isCritical, byte[] value) {
            extensions.put(oid, extension(oid, isCritical, value));
        }

        KeyPair key() {
            return KEYS.computeIfAbsent(keyType + "/" + keyNumber, unused -> {
                try {
                    String[] parts = keyType.split(" ");
                    KeyPairGenerator generator = KeyPairGenerator.getInstance(parts[0]);
                    if (parts.length > 1) generator.initialize(Integer.parseInt(parts[1]));
                    return generator.generateKeyPair();
                } catch (GeneralSecurityException error) {
                    throw new IllegalStateException(error);
                }
            });
        }

        byte[] subject(int encoding, UnaryOperator<String> spelling) {
            return seq(
                organization == null ? NONE : attribute("2.5.4.10", encoding, spelling.apply(organization)),
                name == null ? NONE : tlv(0x31,
                    firstName == null ? NONE : seq(oid("2.5.4.3"), text(UTF8, firstName)),
                    seq(oid("2.5.4.3"), text(encoding, spelling.apply(name)))),
                email == null ? NONE : attribute("1.2.840.113549.1.9.1", IA5, email));
        }

        byte[] der() {
            if (der != null) return der;
            byte[] algorithm = issuer.algorithm(hasOtherAlgorithm ? "SHA-384" : hash, salt);
            byte[] signed = seq(
                isV1 ? NONE : tlv(0xa0, integer(2)), integer(serial), algorithm,
                issuer.subject(issuerEncoding, issuerSpelling), seq(time(from), time(until)),
                subject(UTF8, text -> text), key().getPublic().getEncoded(),
                isV1 ? NONE : wrap(0xa3, extensions));
            return der = issuer.sign(signed, hash, salt, isForged);
        }

        byte[] revocationList() {
            Cert signer = listSigner == null ? issuer : listSigner;
            byte[] entry = revokedAt == null ? NONE : seq(integer(serial), time(revokedAt));
            byte[] signed = seq(
                integer(1), signer.algorithm(listHash, -1), signer.subject(UTF8, issuerSpelling),
                time(listFrom), listUntil == null ? NONE : time(listUntil),
                seq(seq(integer(7), time(-DAY)), entry), wrap(0xa0, listExtensions));
            return signer.sign(signed, listHash, -1, false);
        }

        /** With a salt length, an RSA key signs with PSS. */
        int saltLength(int salt) {
            return keyType.startsWith("RSASSA") && salt < 0 ? 32 : keyType.startsWith("RSA") ? salt : -1;
        }

        byte[] algorithm(String hash, int salt) {
            int index = List.of("SHA-256", "SHA-384", "SHA-512", "SHA-224", "SHA-1").indexOf(hash);
            if (saltLength(salt) >= 0) {
                byte[] digest = seq(oid(index == 4 ? "1.3.14.3.2.26" : "2.16.840.1.101.3.4.2." + (index + 1)), NULL);
                return seq(oid("1.2.840.113549.1.1.10"), seq(tlv(0xa0, digest),
                    tlv(0xa1, seq(oid("1.2.840.113549.1.1.8"), digest)), tlv(0xa2, integer(saltLength(salt)))));
            }
            return switch (keyType.split(" ")[0]) {
                case "RSA" -> seq(oid("1.2.840.113549.1.1." + (index == 4 ? 5 : 11 + index)), NULL);
                case "EC" -> seq(oid("1.2.840.10045.4." + List.of("3.2", "3.3", "3.4", "3.1", "1").get(index)));
                case "DSA" -> seq(oid("2.16.840.1.101.3.4.3.2"));
                default -> seq(oid(keyType.equals("Ed25519") ? "1.3.101.112" : "1.3.101.113"));
            };
        }

        byte[] sign(byte[] signed, String hash, int salt, boolean isForged) {
            try {
                String type = keyType.split(" ")[0], prefix = hash.replace("-", "") + "with";
                Signature signature = Signature.getInstance(saltLength(salt) >= 0 ? "RSASSA-PSS"
                    : type.equals("RSA") ? prefix + "RSA" : type.equals("EC") ? prefix + "ECDSA"
                    : type.equals("DSA") ? "SHA256withDSA" : type);
                if (saltLength(salt) >= 0) {
                    // A short key has no room for a long salt. The signature is then invalid.
                    int length = keyType.endsWith("1024") ? Math.min(saltLength(salt), 32) : saltLength(salt);
                    signature.setParameter(new PSSParameterSpec(hash, "MGF1", new MGF1ParameterSpec(hash), length, 1));
                }
                signature.initSign(key().getPrivate());
                signature.update(isForged ? NONE : signed);
                return seq(signed, algorithm(hash, salt), tlv(3, new byte[1], signature.sign()));
            } catch (GeneralSecurityException error) {
                throw new IllegalStateException(error);
            }
        }
    }

    static byte[] tlv(int tag, byte[]... parts) {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        out.write(tag);
        if (length > 127) out.write(length > 255 ? 0x82 : 0x81);
        if (length > 255) out.write(length >> 8);
        out.write(length);
        Arrays.stream(parts).forEach(out::writeBytes);
        return out.toByteArray();
    }

    static byte[] oid(String dotted) {
        int[] arcs = Arrays.stream(dotted.split("\\.")).mapToInt(Integer::parseInt).toArray();
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        out.write(arcs[0] * 40 + arcs[1]);
        for (int arc : Arrays.copyOfRange(arcs, 2, arcs.length)) {
            for (int shift = 21; shift > 0; shift -= 7) {
                if (arc >> shift > 0) out.write(arc >> shift | 0x80);
            }
            out.write(arc & 0x7f);
        }
        return tlv(6, out.toByteArray());
    }

    static byte[] time(int minutes) {
        var time = ZonedDateTime.now(ZoneOffset.UTC).plusMinutes(minutes);
        return text(23, time.format(DateTimeFormatter.ofPattern("yyMMddHHmmss'Z'")));
    }

    static byte[] wrap(int tag, Map<String, byte[]> extensions) {
        return extensions.isEmpty() ? NONE : tlv(tag, seq(extensions.values().toArray(new byte[0][])));
    }

    static byte[] extension(String oid, boolean isCritical, byte[] value) {
        return seq(oid(oid), isCritical ? TRUE : NONE, tlv(4, value));
    }

    static byte[] seq(byte[]... parts) { return tlv(0x30, parts); }
    static byte[] integer(int value) { return tlv(2, BigInteger.valueOf(value).toByteArray()); }
    static byte[] bytes(int tag, int value) { return tlv(tag, BigInteger.valueOf(value).toByteArray()); }
    static byte[] bits(int tag, int first) { return tlv(tag, new byte[] {(byte) Integer.numberOfTrailingZeros(first), (byte) first}); }
    static byte[] text(int tag, String text) { return tlv(tag, text.getBytes(tag == BMP ? UTF_16BE : UTF_8)); }
    static byte[] attribute(String oid, int tag, String value) { return tlv(0x31, seq(oid(oid), text(tag, value))); }
    static byte[] point(String url) { return tlv(0xa0, tlv(0xa0, text(0x86, url))); }
}
