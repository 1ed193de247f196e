import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.Function;

/** The ways in which a generated chain differs from a plain one. */
class Variations extends Pki {
    /** The certificates to which a variation can apply. */
    enum Where { ROOT, ISSUER, LEAF }

    record Variation(String name, Where where, BiConsumer<Pki, Cert> change) {
        /** Returns the level that was changed. Without `random`, an issuer is the first intermediate. */
        int apply(Pki pki, Random random) {
            int last = pki.path.size() - 1;
            int issuer = last == 1 ? 0 : 1 + (random == null ? 0 : random.nextInt(last - 1));
            int level = where == Where.ROOT ? 0 : where == Where.LEAF ? last : issuer;
            change.accept(pki, pki.path.get(level));
            return level;
        }
    }

    static final Where[] ROOT = {Where.ROOT}, ISSUER = {Where.ISSUER}, LEAF = {Where.LEAF},
        CAS = {Where.ROOT, Where.ISSUER}, BELOW = {Where.ISSUER, Where.LEAF}, ANY = Where.values();
    static final String ANY_POLICY = "2.5.29.32.0", ONE = "1.2.3.1", TWO = "1.2.3.2";
    static final List<Variation> ALL = new ArrayList<>();

    private Variations() { super(0, null); }

    static void add(String name, Where[] places, BiConsumer<Pki, Cert> change) {
        for (Where where : places) ALL.add(new Variation(name, where, change));
    }

    static void add(String name, Where[] places, Consumer<Cert> change) {
        add(name, places, (pki, cert) -> change.accept(cert));
    }

    static void add(String name, Where[] places, String oid, boolean isCritical, byte[] value) {
        add(name, places, cert -> cert.set(oid, isCritical, value));
    }

    static List<Variation> ofChains() {
        add("plain", LEAF, cert -> {});
        keysAndSignatures();
        usageAndValidity();
        issuerNames();
        nameConstraints();
        policies();
        shapes();
        return ALL;
    }

    static void keysAndSignatures() {
        for (String type : List.of("EC 384", "EC 521", "RSA 1024", "RSA 2048", "RSA 2304", "RSASSA-PSS 2048",
                "Ed25519", "Ed448", "DSA 2048")) {
            add(type, ANY, cert -> cert.keyType = type);
        }
        for (String type : List.of("EC 256", "EC 384", "EC 521", "RSA 2048")) {
            for (String hash : List.of("SHA-1", "SHA-224", "SHA-384", "SHA-512")) {
                add(hash + " with " + type, LEAF, cert -> { cert.issuer.keyType = type; cert.hash = hash; });
            }
        }
        add("SHA-1", CAS, cert -> cert.hash = "SHA-1");
        for (int salt : new int[] {32, 48, 64, 100}) {
            add("PSS with salt " + salt, BELOW, cert -> {
                cert.issuer.keyType = "RSA 2048";
                cert.salt = salt;
                cert.hash = salt > 64 ? "SHA-256" : "SHA-" + salt * 8;
            });
        }
        add("forged", ANY, cert -> cert.isForged = true);
        add("two algorithms", BELOW, cert -> cert.hasOtherAlgorithm = true);
    }

    static void usageAndValidity() {
        for (int usage : new int[] {0x80, 0x20, 0x04, 0x86}) {
            add("key usage " + usage, ANY, "2.5.29.15", true, bits(3, usage));
        }
        for (String usage : List.of("1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2", "1.3.6.1.5.5.7.3.3", "2.5.29.37.0")) {
            add("extended usage " + usage, ANY, "2.5.29.37", usage.endsWith("2"), seq(oid(usage)));
        }
        for (int type : new int[] {0x80, 0x40, 0xc0}) {
            add("Netscape type " + type, BELOW, "2.16.840.1.113730.1.1", type == 0xc0, bits(3, type));
        }
        add("CA", LEAF, "2.5.29.19", true, seq(TRUE));
        add("not a CA", ANY, "2.5.29.19", false, seq());
        add("no basic constraints", CAS, cert -> cert.extensions.remove("2.5.29.19"));
        add("path length 0", CAS, "2.5.29.19", true, seq(TRUE, integer(0)));
        add("path length 1", CAS, "2.5.29.19", false, seq(TRUE, integer(1)));
        add("v1", ANY, cert -> cert.isV1 = true);
        add("expired", ANY, cert -> cert.until = -60);
        add("not valid yet", ANY, cert -> cert.from = 600);
        add("unknown extension", BELOW, "1.2.3.4", false, NULL);
        add("unknown critical extension", ANY, "1.2.3.4", true, NULL);
        add("malformed critical policies", BELOW, "2.5.29.32", true, NULL);
    }

    static void issuerNames() {
        for (int tag : new int[] {PRINTABLE, T61, IA5, BMP}) {
            add("issuer with tag " + tag, BELOW, cert -> cert.issuerEncoding = tag);
        }
        add("issuer in upper case", BELOW, cert -> cert.issuerSpelling = String::toUpperCase);
        add("issuer with spaces", BELOW, cert -> cert.issuerSpelling = text -> " " + text.replace(" ", "  "));
        add("issuer with a wide letter", BELOW, cert -> cert.issuerSpelling = text -> text.replace('E', '\uff25'));
        add("issuer with a tab", BELOW, cert -> cert.issuerSpelling = text -> text.replace(' ', '\t'));
        add("other issuer", BELOW, cert -> cert.issuerSpelling = text -> text + "x");
        for (int id : new int[] {1, 2}) {
            add("authority key id " + id, BELOW, cert -> identify(cert, id));
            add("authority serial " + id, BELOW, cert -> cert.set("2.5.29.35", false, seq(
                tlv(0xa1, directory("Example", UTF8)), bytes(0x82, cert.issuer.serial + id - 1))));
        }
        add("other key id under the root", ROOT, (pki, root) -> identify(pki.path.get(1), 2));
        add("other serial under the root", ROOT, (pki, root) -> pki.path.get(1).set("2.5.29.35", false,
            seq(tlv(0xa1, directory("Example", UTF8)), bytes(0x82, 9))));
        for (boolean isCritical : new boolean[] {false, true}) {
            add("empty subject " + isCritical, LEAF, cert -> {
                cert.name = cert.organization = null;
                cert.set("2.5.29.17", isCritical, seq(text(0x82, Chains.HOST)));
            });
        }
    }

    static void identify(Cert cert, int id) {
        cert.issuer.set("2.5.29.14", false, bytes(4, 1));
        cert.set("2.5.29.35", false, seq(bytes(0x80, id)));
    }

    static byte[] directory(String organization, int tag) {
        return tlv(0xa4, seq(attribute("2.5.4.10", tag, organization)));
    }

    static void nameConstraints() {
        byte[] other = tlv(0xa0, oid("1.2.3.5"), tlv(0xa0, text(UTF8, "a")));
        Map<String, List<byte[]>> bases = new LinkedHashMap<>(), names = new LinkedHashMap<>();
        bases.put("host", List.of(text(0x82, "example.com"), text(0x82, ".example.com"), text(0x82, "")));
        names.put("host", List.of(text(0x82, "A.example.com"), text(0x82, "*.example.com"), text(0x82, "badexample.com")));
        bases.put("email", List.of(text(0x81, "example.com"), text(0x81, ".example.com"), text(0x81, "a@example.com")));
        names.put("email", List.of(text(0x81, "a@example.com"), text(0x81, "ba@b.example.com")));
        bases.put("URI", List.of(text(0x86, "example.com"), text(0x86, ".example.com")));
        names.put("URI", List.of(text(0x86, "spiffe://example.com/a"), text(0x86, "https://u@b.example.com:1/"), text(0x86, "urn:a:b")));
        bases.put("address", List.of(tlv(0x87, new byte[] {127, 0, 0, 0, -1, 0, 0, 0})));
        names.put("address", List.of(tlv(0x87, new byte[] {127, 0, 0, 1}), tlv(0x87, new byte[16])));
        bases.put("directory", List.of(directory("example", PRINTABLE), directory("Other", UTF8), directory("\uff25xample", UTF8)));
        names.put("directory", List.of(directory("Example", UTF8), directory("Other", BMP)));
        bases.put("other", List.of(other));
        names.put("other", List.of(other));
        bases.forEach((type, list) -> {
            for (int index = 0; index < list.size() * 2; index++) {
                String name = (index % 2 == 0 ? "permit " : "exclude ") + type + " " + index / 2;
                byte[] value = seq(tlv(0xa0 + index % 2, seq(list.get(index / 2))));
                add(name, index < 2 ? CAS : ISSUER, "2.5.29.30", true, value);
                for (byte[] alternative : names.get(type)) {
                    add(name + " for name " + names.get(type).indexOf(alternative), ISSUER, (pki, cert) -> {
                        cert.set("2.5.29.30", true, value);
                        pki.leaf().set("2.5.29.17", false, seq(alternative));
                    });
                }
            }
            add("alternative " + type, BELOW, "2.5.29.17", false, seq(names.get(type).get(0)));
        });
        add("subtree with a maximum", ISSUER, "2.5.29.30", true,
            seq(tlv(0xa0, seq(text(0x82, "example.com"), bytes(0x81, 3)))));
        for (String name : List.of("admin", "Jane Doe", "192.0.2.1", "*.example.com")) {
            add("common name " + name, LEAF, cert -> cert.name = name);
        }
        add("two common names", LEAF, cert -> cert.firstName = "admin");
        add("permit the second of two common names", ISSUER, (pki, cert) -> {
            cert.set("2.5.29.30", true, seq(tlv(0xa0, seq(text(0x82, "example.com")))));
            pki.leaf().firstName = "admin";
        });
        add("email in the subject", LEAF, cert -> cert.email = "a@example.org");
        add("other organization", BELOW, cert -> cert.organization = "Other");
    }

    static void policy(Cert cert, String policy, boolean isCritical) {
        cert.set("2.5.29.32", isCritical, seq(seq(oid(policy))));
    }

    /** Gives every certificate a policy, and has `cert` require one. */
    static void requirePolicy(Pki pki, Cert cert, String ofIssuers, String ofLeaf, byte[] more) {
        pki.path.forEach(each -> policy(each, each == pki.leaf() ? ofLeaf : ofIssuers, false));
        cert.set("2.5.29.36", true, seq(bytes(0x80, 0), more));
    }

    static void policies() {
        byte[] mapping = seq(seq(oid(ONE), oid(TWO)));
        for (String leaf : List.of(ONE, TWO, ANY_POLICY)) {
            add("critical policy " + leaf, BELOW, cert -> policy(cert, leaf, true));
            add("qualified policy " + leaf, BELOW, "2.5.29.32", true,
                seq(seq(oid(leaf), seq(seq(oid("1.3.6.1.5.5.7.2.1"), text(IA5, "urn:a"))))));
            for (String issuers : List.of(ONE, ANY_POLICY)) {
                String name = "require " + issuers + " for " + leaf;
                add(name, ISSUER, (pki, cert) -> requirePolicy(pki, cert, issuers, leaf, NONE));
                for (int skip : new int[] {0, 1, 2}) {
                    add(name + ", inhibit anyPolicy " + skip, ISSUER, (pki, cert) -> {
                        requirePolicy(pki, cert, issuers, leaf, NONE);
                        cert.set("2.5.29.54", true, integer(skip));
                    });
                }
                for (int skip : new int[] {0, 1}) {
                    add(name + ", inhibit mapping " + skip, ISSUER, (pki, cert) -> {
                        requirePolicy(pki, cert, issuers, leaf, bytes(0x81, skip));
                        pki.leaf().issuer.set("2.5.29.33", true, mapping);
                    });
                }
            }
        }
        for (int skip = 0; skip < 4; skip++) {
            add("require a policy after " + skip, BELOW, "2.5.29.36", skip % 2 == 0, seq(bytes(0x80, skip)));
        }
        add("mapping", ISSUER, "2.5.29.33", false, mapping);
        add("no policy", BELOW, cert -> cert.extensions.remove("2.5.29.32"));
    }

    static void shapes() {
        add("with the root", ROOT, (pki, root) -> pki.edits.add(chain -> chain.add(root.der())));
        add("reversed", LEAF, (pki, leaf) -> pki.edits.add(chain -> Collections.reverse(chain.subList(1, chain.size()))));
        add("missing", ISSUER, (pki, cert) -> pki.edits.add(chain -> chain.remove(cert.der())));
        for (int count : new int[] {1, 7, 8}) {
            add(count + " unrelated", LEAF, (pki, leaf) -> pki.edits.add(chain ->
                chain.addAll(1, Collections.nCopies(count, stranger().der()))));
        }
        for (Variation single : List.copyOf(ALL)) {
            if (!single.name().matches("authority .* 2|other .* under the root")) continue;
            add(single.name() + ", out of order", new Where[] {single.where()}, (pki, cert) -> {
                single.change().accept(pki, cert);
                pki.edits.add(chain -> chain.add(1, stranger().der()));
            });
        }
        add("trusted", BELOW, (pki, cert) -> pki.trust.add(cert));
        add("trusted alone", BELOW, (pki, cert) -> pki.trust.set(0, cert));
        add("untrusted", ROOT, (pki, root) -> pki.trust.set(0, stranger()));
        add("trusted namesake", CAS, (pki, cert) -> pki.trust.add(namesake(cert)));
        add("namesake in the chain", CAS, (pki, cert) -> pki.edits.add(chain -> chain.add(namesake(cert).der())));
        add("cross-signed", CAS, (pki, cert) -> pki.edits.add(chain -> chain.add(cert.twin(stranger()).der())));
        for (boolean isFirst : new boolean[] {false, true}) {
            add("expired twin " + isFirst, ISSUER, (pki, cert) -> pki.edits.add(chain -> {
                Cert twin = cert.twin(cert.issuer);
                twin.until = -60;
                chain.add(isFirst ? 1 : chain.size(), twin.der());
            }));
        }
        add("self-issued", BELOW, cert -> {
            cert.name = cert.issuer.name;
            cert.organization = cert.issuer.organization;
        });
    }

    static Cert stranger() {
        Cert cert = new Cert(8, null);
        cert.name = "Stranger";
        cert.set("2.5.29.19", true, seq(TRUE));
        return cert;
    }

    /** Returns a self-signed certificate with the same name and another key. */
    static Cert namesake(Cert cert) {
        Cert twin = cert.twin(null);
        twin.keyNumber = 9;
        return twin;
    }

    static void scope(String name, Function<Cert, byte[]> content) {
        add(name, BELOW, cert -> cert.listExtensions.put("scope", extension("2.5.29.28", true, seq(content.apply(cert)))));
    }

    static void points(String name, Function<Path, byte[]> content) {
        add(name, BELOW, cert -> cert.set("2.5.29.31", false, content.apply(cert.list)));
    }

    static List<Variation> ofLists() {
        add("plain", LEAF, cert -> {});
        add("revoked", BELOW, cert -> cert.revokedAt = -60);
        add("revoked later", BELOW, cert -> cert.revokedAt = 600);
        add("list just expired", BELOW, cert -> cert.listUntil = -1);
        add("list expired", BELOW, cert -> cert.listUntil = -20);
        add("list without an end", BELOW, cert -> cert.listUntil = null);
        add("list valid soon", BELOW, cert -> cert.listFrom = 10);
        add("list not valid yet", BELOW, cert -> cert.listFrom = 600);
        add("list of a namesake", BELOW, cert -> cert.listSigner = namesake(cert.issuer));
        add("list of a stranger", BELOW, cert -> cert.listSigner = stranger());
        add("list with SHA-512", BELOW, cert -> cert.listHash = "SHA-512");
        add("list with SHA-1", LEAF, cert -> cert.listHash = "SHA-1");
        add("delta list", BELOW, cert -> cert.listExtensions.put("delta", extension("2.5.29.27", true, integer(1))));
        add("list with a number", BELOW, cert -> cert.listExtensions.put("number", extension("2.5.29.20", false, integer(2))));
        for (int id : new int[] {1, 2}) {
            add("list with key id " + id, BELOW, cert -> {
                identify(cert, 1);
                cert.listExtensions.put("key", extension("2.5.29.35", false, seq(bytes(0x80, id))));
            });
        }
        scope("list for this point", cert -> point("file:" + cert.list));
        scope("list for another point", cert -> point("file:/absent"));
        scope("list of peers", cert -> bytes(0x81, -1));
        scope("list of CAs", cert -> bytes(0x82, -1));
        scope("list of one reason", cert -> bits(0x83, 0x40));
        scope("indirect list", cert -> bytes(0x84, -1));
        points("absent list", list -> seq(seq(point("file:" + list + ".absent"))));
        points("second point", list -> seq(seq(point("file:" + list + ".absent")), seq(point("file:" + list))));
        points("point of one reason", list -> seq(seq(point("file:" + list), bits(0x81, 0x40))));
        add("no point", BELOW, cert -> cert.extensions.remove("2.5.29.31"));
        add("without cRLSign", CAS, "2.5.29.15", true, bits(3, 0x04));
        add("with cRLSign", CAS, "2.5.29.15", true, bits(3, 0x06));
        add("RSA", CAS, cert -> cert.keyType = "RSA 2048");
        add("CA", LEAF, "2.5.29.19", true, seq(TRUE));
        add("issuer in upper case", BELOW, cert -> cert.issuerSpelling = String::toUpperCase);
        add("trusted alone", BELOW, (pki, cert) -> pki.trust.set(0, cert));
        return ALL;
    }
}
