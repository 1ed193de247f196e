//! Compares Quorate's handshakes with the JDK's, for generated chains and revocation lists.
//!
//! Quorate may accept nothing that Java refuses. What only Java accepts must be a difference that
//! the manual lists, and that `migrate check` names on a node with these stores.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use quorate_security::Settings;
use quorate_security::rustls::pki_types::pem::PemObject;
use quorate_security::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use quorate_security::rustls::sign::{CertifiedKey, SingleCertAndKey};
use quorate_security::rustls::{ClientConnection, Connection, ServerConnection};
use quorate_security::tls::{ClientTls, ServerTls, explain};
use quorate_testkit::pki::{Authority, Identity, Leaf};
use quorate_testkit::{NodeSpec, Release, run as output_of};
use serde_json::Value;

use super::pki::{self, Stores};
use crate::brokers::clients::java_program;
use crate::case::Stage;

const HOST: &str = "a.example.com";
/// The chains with several variations. Each variation also has a chain of its own.
const RANDOM_CHAINS: usize = 600;
/// The limit for generating the keys and running Java's handshakes, which takes minutes.
const GENERATION: Duration = Duration::from_secs(1200);
const MANUAL: &str = include_str!("../../../../docs/operating/certificates.md");
const SOURCES: [(&str, &str); 3] = [
    ("Chains.java", include_str!("Chains.java")),
    ("Pki.java", include_str!("Pki.java")),
    ("Variations.java", include_str!("Variations.java")),
];
/// Quorate keeps the limit of Java 17, which Kafka supports. Java 25 allows a client only eight.
const CHAIN_LIMIT: &str = "-Djdk.tls.server.maxInboundCertificateChainLength=10";
const REVOCATION: &str =
    "-Dcom.sun.net.ssl.checkRevocation=true -Dcom.sun.security.enableCRLDP=true";

/// A part of Quorate's error, the manual's words for it, and a part of the finding of `migrate
/// check`. The stores do not reveal the content of a revocation list.
const DIFFERENCES: [(&str, &str, Option<&str>); 14] = [
    ("RSA key of 1024 bits", "smaller RSA key", Some("RSA key of 1024 bits")),
    ("fewer than 2048 bits", "smaller RSA key", Some("fewer than 2048 bits")),
    ("a DSA key", "DSA", Some("a DSA key")),
    ("an Ed448 key", "Ed448", Some("Ed448")),
    ("an RSASSA-PSS key", "RSASSA-PSS key", Some("an RSASSA-PSS key")),
    ("salt length", "salt", Some("salt length")),
    ("is signed with", "SHA-1 or SHA-224", Some("is signed with")),
    ("has expired", "stops working when it expires", Some("expired on")),
    ("is not valid yet", "stops working when it expires", Some("is not valid yet")),
    (
        "constraints of the trusted CA",
        "constraints of a CA in the trust store",
        Some("name constraints"),
    ),
    (
        "not for \"a.example.com\"",
        "constraints of a CA in the trust store",
        Some("name constraints"),
    ),
    (
        "CN=Root CA,O=Example\", whose name constraints are malformed",
        "constraints of a CA in the trust store",
        Some("name constraints"),
    ),
    ("with a supported algorithm", "signed with SHA-1", None),
    ("delta or indirect list", "indirect", None),
];

/// A difference only for chains in which several intermediate CAs have name constraints.
const MERGED_CONSTRAINTS: (&str, &str, Option<&str>) =
    ("name constraints", "when it merges", Some("name constraints"));

pub(super) fn run(stage: &Stage, release: &Release) -> Result<String> {
    let (cluster, ca) = pki::format(super::builder(stage), &stage.dir, vec![NodeSpec::quorate()])?;
    let own = ca.sign(&Leaf::new(HOST).hosts(&[HOST]))?;
    let (mut faults, mut counts) = (Vec::new(), [0; 4]);
    for (options, count) in [("", RANDOM_CHAINS), (REVOCATION, RANDOM_CHAINS / 4)] {
        let mut java = java_program(release, &stage.dir, &SOURCES)?;
        java.arg(CHAIN_LIMIT).args(options.split_whitespace()).arg("Chains").arg(&stage.dir);
        let output = output_of(java.args(["1", &count.to_string()]), GENERATION)?;
        ensure!(output.status.success(), "Chains: {}", String::from_utf8_lossy(&output.stderr));
        for line in String::from_utf8(output.stdout)?.lines() {
            let case: Value = serde_json::from_str(line)?;
            counts[0] += 1;
            for role in ["client", "server"] {
                let result = connect(&case, role, &own, &ca, !options.is_empty());
                let fault = match (case[role] == true, result) {
                    (true, Ok(())) => {
                        counts[1] += 1;
                        None
                    }
                    (false, Err(_)) => {
                        counts[2] += 1;
                        None
                    }
                    (false, Ok(())) => Some("only Quorate accepts it".to_owned()),
                    (true, Err(error)) => {
                        counts[3] += 1;
                        let config = cluster.node(1)?.config();
                        let checked =
                            check_difference(stage, &config, &case, &format!("{error:#}"));
                        checked.err().map(|fault| format!("{fault:#}"))
                    }
                };
                faults.extend(fault.map(|fault| format!("{} as a {role}: {fault}", case["name"])));
            }
        }
    }
    faults.iter().for_each(|fault| println!("{}: {fault}", stage.name));
    ensure!(faults.is_empty(), "{} handshakes differ from Java's", faults.len());
    let [chains, accepted, refused, differing] = counts;
    ensure!(accepted.min(refused) > chains / 2, "the generator is one-sided: {counts:?}");
    Ok(format!(
        "{chains} chains in both roles: {accepted} handshakes succeed and {refused} fail as in \
         Java; {differing} succeed only in Java, each by a documented difference"
    ))
}

fn text<'a>(case: &'a Value, field: &str) -> &'a str {
    case[field].as_str().unwrap_or_default()
}

/// Runs a handshake in memory between a node, and a peer with the case's chain in this role.
fn connect(case: &Value, role: &str, own: &Identity, ca: &Authority, fetches: bool) -> Result<()> {
    let settings = |trusted, fetches: bool| {
        Settings::new([
            ("ssl.keystore.key", own.key_pem()),
            ("ssl.keystore.certificate.chain", own.chain_pem()),
            ("ssl.truststore.certificates", trusted),
            ("ssl.client.auth", "required"),
            ("quorate.ssl.crl.fetch.enable", &fetches.to_string()),
        ])
    };
    let (node, peer) = (settings(text(case, "trusted"), fetches), settings(ca.pem(), false));
    let (client, server) = if role == "client" { (&peer, &node) } else { (&node, &peer) };
    let mut client = Arc::unwrap_or_clone(ClientTls::new(client)?.config());
    let mut server = Arc::unwrap_or_clone(ServerTls::new(server)?.config());

    // A key that cannot be loaded is replaced, so that the node gets to judge the chain.
    let keys = server.crypto_provider().key_provider;
    let load = |pem: &str| -> Result<_> {
        Ok(keys.load_private_key(PrivateKeyDer::from_pem_slice(pem.as_bytes())?)?)
    };
    let key = load(text(case, "key")).or_else(|_| load(own.key_pem()))?;
    let chain = CertificateDer::pem_slice_iter(text(case, "chain").as_bytes());
    let presented = CertifiedKey::new(chain.collect::<Result<_, _>>()?, key);
    let presented = Arc::new(SingleCertAndKey::from(presented));
    match role {
        "client" => client.client_auth_cert_resolver = presented,
        _ => server.cert_resolver = presented,
    }

    let mut from = Connection::from(ClientConnection::new(client.into(), HOST.try_into()?)?);
    let mut to = Connection::from(ServerConnection::new(server.into())?);
    for _flight in 0..4 {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes)?;
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            to.read_tls(&mut rest)?;
            to.process_new_packets().map_err(|error| anyhow!(explain(&error)))?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    ensure!(!from.is_handshaking() && !to.is_handshaking(), "the handshake is incomplete");
    Ok(())
}

fn check_difference(stage: &Stage, config: &Path, case: &Value, error: &str) -> Result<()> {
    let merged = (case["constrained"].as_u64() > Some(1)).then_some(&MERGED_CONSTRAINTS);
    let known = DIFFERENCES.iter().chain(merged).find(|(part, ..)| error.contains(part));
    let (_, words, finding) = known.with_context(|| format!("only Java accepts it: {error}"))?;
    ensure!(MANUAL.contains(words), "the manual lacks {words:?}");
    let Some(finding) = finding else { return Ok(()) };
    let stores = Stores::of(&stage.dir, 1);
    fs::write(&stores.keys, [text(case, "key"), text(case, "chain")].concat())?;
    fs::write(&stores.trust, text(case, "trusted"))?;
    let output =
        Command::new(&stage.binary).args(["migrate", "check", "--json"]).arg(config).output()?;
    let report = String::from_utf8_lossy(&output.stdout);
    ensure!(report.contains(finding), "{error}, but migrate check says: {report}");
    Ok(())
}
