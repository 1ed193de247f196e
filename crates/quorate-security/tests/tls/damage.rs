//! Damaged and hostile stores. A panic at a reload would end every controller that has the file.

use super::*;

/// PKCS12 stores without a MAC, which would hide the damage from the rest of the reader.
const SEEDS: [&str; 6] = [
    "cheap-plain.p12",
    "cheap-aes.p12",
    "cheap-legacy.p12",
    "cheap-mac.p12",
    "cheap-scrypt.pem",
    "tutorial.jks",
];
const MUTATIONS: usize = 250;

/// Xorshift, so that a failure repeats.
fn below(state: &mut u64, limit: usize) -> usize {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    usize::try_from(*state % limit as u64).unwrap()
}

fn mutate(state: &mut u64, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let (at, other) = (below(state, bytes.len()), below(state, bytes.len()));
    match below(state, 8) {
        0 => bytes.truncate(at),
        1 => drop(bytes.splice(at..at, bytes[other..].to_vec())),
        2..5 => bytes[at] = [0, 1, 0x24, 0x30, 0x7f, 0x80, 0x84, 0xff][below(state, 8)],
        _ => bytes[at] ^= 1 << below(state, 8),
    }
    bytes
}

fn tlv(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    match u8::try_from(content.len()) {
        Ok(length @ ..0x80) => [&[tag, length], &content[..]].concat(),
        _ => [&[tag, 0x84], &content.len().to_be_bytes()[size_of::<usize>() - 4..], &content]
            .concat(),
    }
}

/// A listener whose key store and trust store are one file.
fn listener_on(file: &Path, content: &[u8]) -> (Pairs, ServerTls) {
    std::fs::write(file, content).unwrap();
    let path = file.to_str().unwrap();
    let mut pairs = with(Vec::new(), &[("ssl.key.password", "key-secret")]);
    for store in ["keystore", "truststore"] {
        pairs.push((format!("ssl.{store}.location"), path.to_owned()));
        // Without a password, no checksum hides the damage in a JKS store.
        if content[0] == 0x30 {
            pairs.push((format!("ssl.{store}.password"), "store-secret".to_owned()));
        }
    }
    let pairs = mutual(pairs);
    let server = server(&pairs);
    (pairs, server)
}

#[test]
fn a_listener_survives_mutated_stores() {
    let (file, mut state) = (tempfile::NamedTempFile::new().unwrap(), 0x9e37_79b9_7f4a_7c15);
    for seed in SEEDS {
        let content = std::fs::read(data(seed)).unwrap();
        let (pairs, server) = listener_on(file.path(), &content);
        let mut rejections = 0;
        for _ in 0..MUTATIONS {
            let mut blocks = pem::parse_many(&content).unwrap();
            let mutated = match blocks.len() {
                0 => mutate(&mut state, &content),
                count => {
                    let block = &mut blocks[below(&mut state, count)];
                    *block = pem::Pem::new(block.tag(), mutate(&mut state, block.contents()));
                    pem::encode_many(&blocks).into_bytes()
                }
            };
            std::fs::write(&file, mutated).unwrap();
            let notices = server.reload();
            rejections += usize::from(notices.iter().any(|it| it.to_string().contains("not rel")));
        }
        assert!(rejections > 10, "{seed}: {rejections}");
        std::fs::write(&file, content).unwrap();
        server.reload();
        assert!(connect(&tool(&pairs), &server).is_ok(), "{seed}");
    }
}

#[test]
fn a_store_cannot_ask_for_unlimited_work() {
    let oid =
        |text: &str| tlv(6, &[pkcs5::der::asn1::ObjectIdentifier::new_unwrap(text).as_bytes()]);
    let typed = |kind: &str, value: &[u8]| tlv(0x30, &[&oid(kind), &tlv(0xa0, &[value])]);
    let plain = |list: &[u8]| typed("1.2.840.113549.1.7.1", &tlv(4, &[&tlv(0x30, &[list])]));
    let store = |bags: &[u8]| tlv(0x30, &[&[2, 1, 3], &plain(&plain(bags))]);
    let algorithm = |name: &str, parts: &[&[u8]]| tlv(0x30, &[&oid(name), &tlv(0x30, parts)]);
    let block = tlv(4, &[&[0; 16]]);
    let key = |how: &[u8]| typed("1.2.840.113549.1.12.10.1.2", &tlv(0x30, &[how, &block]));
    let aes = tlv(0x30, &[&oid("2.16.840.1.101.3.4.1.42"), &block]);
    let pbes2 = |kdf: &[u8]| key(&algorithm("1.2.840.113549.1.5.13", &[kdf, &aes]));
    let scrypt = |cost: &[u8]| {
        pbes2(&algorithm("1.3.6.1.4.1.11591.4.11", &[&block, cost, &[2, 1, 8], &[2, 1, 1]]))
    };
    let (zero, huge): (&[u8], &[u8]) = (&[2, 1, 0], &[2, 4, 0x40, 0, 0, 0]);
    let jks_entry = [&[0, 0, 0, 2][..], &[0; 14]].concat();
    let jks_head = [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 1, 0, 1, 0, 0];

    let file = tempfile::NamedTempFile::new().unwrap();
    let (pairs, _) = listener_on(file.path(), &std::fs::read(data(SEEDS[0])).unwrap());
    let pairs = with(pairs, &[("ssl.truststore.location", data("trust.jks").to_str().unwrap())]);
    for (content, cause) in [
        (store(&scrypt(zero)), "damaged"),
        (store(&scrypt(&[2, 3, 0x10, 0, 0])), "needs more than"),
        (store(&pbes2(&algorithm("1.2.840.113549.1.5.12", &[&block, huge]))), "needs more than"),
        (store(&key(&algorithm("1.2.840.113549.1.12.1.3", &[&block, huge]))), "needs more than"),
        (store(&scrypt(zero).repeat(101)), "needs more than"),
        ([0x30, 0x80].repeat(1 << 20), "damaged"),
        (tlv(0x30, &[&[5, 0].repeat(1 << 20)]), "damaged"),
        ([&jks_head[..], &jks_entry.repeat(1 << 16), &[0; 20]].concat(), "more than 10000 entries"),
    ] {
        // The first bytes of a short store would not identify its format.
        let content = match content[..] {
            [0x30, ..0x80, ..] => [&[0x30, 0x81], &content[1..]].concat(),
            _ => content,
        };
        std::fs::write(&file, content).unwrap();
        assert_fails(start(&pairs), &["startup: ssl.keystore.location", cause]);
    }
}
