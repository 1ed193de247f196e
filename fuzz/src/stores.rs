//! Key stores, trust stores, certificate chains and revocation lists, through the public API.
//!
//! After a first byte of 0 or 1, the rest is a store without or with a password. After 2, it has
//! counted parts: a trusted certificate, a revocation list that may be empty, and a client's chain.

use std::sync::{Arc, LazyLock};
use std::{env, fs, process};

use quorate_security::Settings;
use quorate_security::rustls::client::ResolvesClientCert;
use quorate_security::rustls::sign::CertifiedKey;
use quorate_security::rustls::{
    ClientConfig, ClientConnection, Connection, ServerConnection, SignatureScheme,
};
use quorate_security::tls::{ClientTls, ServerTls};

use crate::source::{Source, within_bounds};

/// A self-signed certificate for `localhost`. The clients in the corpus have its key too.
const OWN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testdata/tls/cheap-plain.p12");
/// Mostly the memory that scrypt may take.
const FIXED_BYTES: u64 = 72 << 20;

/// Runs one input.
pub fn run(data: &[u8]) {
    within_bounds(data.len(), FIXED_BYTES, || match data {
        [has_password @ (0 | 1), rest @ ..] => store(rest, *has_password == 1),
        [2, rest @ ..] => peer(&mut Source::new(rest)),
        _ => {}
    });
}

/// A file that is deleted when this value is dropped.
struct File(String);

impl File {
    fn new(name: &str, content: &[u8]) -> File {
        let path = format!("{}/quorate-fuzz-{}-{name}", env::temp_dir().display(), process::id());
        fs::write(&path, content).expect("a temporary file");
        File(path)
    }
}

impl Drop for File {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Loads the store in both roles. An error names the file, and never a password.
fn store(content: &[u8], has_password: bool) {
    let (file, password) = (File::new("store", content), has_password.then_some("store-secret"));
    for (key_store, trust_store) in [(&*file.0, OWN), (OWN, &*file.0)] {
        let mut pairs = vec![
            ("ssl.keystore.location", key_store),
            ("ssl.truststore.location", trust_store),
            ("ssl.key.password", "key-secret"),
            ("ssl.client.auth", "required"),
        ];
        for key in ["ssl.keystore.password", "ssl.truststore.password"] {
            pairs.extend(password.map(|password| (key, password)));
        }
        match ServerTls::new(&Settings::new(pairs).for_listener("fuzz")) {
            Ok(server) => drop((server.reload(), server.expiries())),
            Err(error) => {
                let text = error.to_string();
                assert!(text.contains(".location=") && !text.contains("-secret"), "{text}");
            }
        }
    }
}

/// Presents a chain to a listener. A client that completes the handshake has a principal.
fn peer(source: &mut Source<'_>) {
    let (trusted, list) = (source.take_counted(), source.take_counted());
    let (trust_store, list_file) = (File::new("trust", &jks(trusted)), File::new("list", list));
    let pairs = [
        ("ssl.keystore.location", OWN),
        ("ssl.truststore.location", &trust_store.0),
        ("ssl.client.auth", "required"),
        ("quorate.ssl.crl.location", if list.is_empty() { "" } else { &list_file.0 }),
        // Certificates name hosts, which the fuzzer must never contact.
        ("quorate.ssl.crl.fetch.enable", "false"),
    ];
    let Ok(server) = ServerTls::new(&Settings::new(pairs).for_listener("fuzz")) else { return };
    server.reload();
    let chain = std::iter::from_fn(|| (!source.is_empty()).then(|| source.take_counted().to_vec()));
    let mut from = Connection::from(client(chain.take(12).collect()));
    let mut to = Connection::from(ServerConnection::new(server.config()).expect("a connection"));
    for _flight in 0..3 {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).expect("it writes to memory");
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            if to.read_tls(&mut rest).is_err() || to.process_new_packets().is_err() {
                return;
            }
        }
        std::mem::swap(&mut from, &mut to);
    }
    assert!(!from.is_handshaking() && from.peer_certificates().is_some());
    server.principal(from.peer_certificates()).expect("the default rule maps every name");
}

/// A JKS store of version 1 with one trusted certificate.
fn jks(certificate: &[u8]) -> Vec<u8> {
    let length = u32::try_from(certificate.len()).expect("a short input");
    let head = [0xfeed_feed_u32, 1, 1, 2].map(u32::to_be_bytes).concat();
    [&head[..], &[0; 10], &length.to_be_bytes(), certificate, &[0; 20]].concat()
}

fn client(chain: Vec<Vec<u8>>) -> ClientConnection {
    static OWN_TLS: LazyLock<ClientTls> = LazyLock::new(|| {
        let pairs = [
            ("ssl.keystore.location", OWN),
            ("ssl.truststore.location", OWN),
            ("quorate.ssl.crl.fetch.enable", "false"),
        ];
        ClientTls::new(&Settings::new(pairs)).expect("the test data is valid")
    });
    let mut config = ClientConfig::clone(&OWN_TLS.config());
    let schemes = [SignatureScheme::ECDSA_NISTP256_SHA256];
    let own = config.client_auth_cert_resolver.resolve(&[], &schemes).expect("a key");
    let mut presented = CertifiedKey::clone(&own);
    presented.cert = chain.into_iter().map(Into::into).collect();
    config.client_auth_cert_resolver = Arc::new(Presented(Arc::new(presented)));
    let name = OWN_TLS.server_name("localhost").expect("a host name");
    ClientConnection::new(Arc::new(config), name).expect("a connection")
}

#[derive(Debug)]
struct Presented(Arc<CertifiedKey>);

impl ResolvesClientCert for Presented {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
