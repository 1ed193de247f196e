//! Stores, handshakes and reloads, with the files that keytool and openssl write.

mod damage;
mod handshakes;
mod java;
mod reload;
mod revocation;
mod stores;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_security::Settings;
use quorate_security::rustls::pki_types::ServerName;
use quorate_security::rustls::{
    ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection,
};
use quorate_security::tls::{ClientTls, ServerTls, explain};

type Pairs = Vec<(String, String)>;

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/tls").join(name)
}

fn with(mut pairs: Pairs, more: &[(&str, &str)]) -> Pairs {
    pairs.extend(more.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())));
    pairs
}

/// Mutual TLS with two files of the test data.
fn stores(keystore: &str, truststore: &str) -> Pairs {
    let mut pairs = Vec::new();
    for (store, name) in [("keystore", keystore), ("truststore", truststore)] {
        pairs.push((format!("ssl.{store}.location"), data(name).display().to_string()));
        if !name.ends_with(".pem") && !name.ends_with(".crt") {
            pairs.push((format!("ssl.{store}.password"), "store-secret".to_owned()));
        }
    }
    if keystore.starts_with("key-") || keystore == "tutorial.jks" {
        pairs = with(pairs, &[("ssl.key.password", "key-secret")]);
    }
    mutual(pairs)
}

fn mutual(pairs: Pairs) -> Pairs {
    with(pairs, &[("ssl.client.auth", "required"), ("listener.security.protocol.map", "NODE:SSL")])
}

fn listener(pairs: &Pairs) -> Settings {
    Settings::new(pairs.clone()).for_listener("NODE")
}

fn server(pairs: &Pairs) -> ServerTls {
    ServerTls::new(&listener(pairs)).unwrap()
}

fn tool(pairs: &Pairs) -> ClientTls {
    ClientTls::new(&Settings::new(pairs.clone())).unwrap()
}

/// Runs a handshake in memory, and returns the server's side. The error is the first one of either.
fn handshake(client: &ClientTls, server: &ServerTls, host: &str) -> Result<Connection, String> {
    exchange(client.config(), server.config(), client.server_name(host).unwrap())
}

fn exchange(
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    name: ServerName<'static>,
) -> Result<Connection, String> {
    let mut from = Connection::from(ClientConnection::new(client, name).unwrap());
    let mut to = Connection::from(ServerConnection::new(server).unwrap());
    for _flight in 0..7 {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).unwrap();
        }
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets().map_err(|error| explain(&error))?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    assert!(
        matches!(from, Connection::Server(_)) && !from.is_handshaking() && !to.is_handshaking()
    );
    Ok(from)
}

/// The client's principal.
fn connect(client: &ClientTls, server: &ServerTls) -> Result<String, String> {
    let connection = handshake(client, server, "localhost")?;
    let group = connection.negotiated_key_exchange_group().unwrap().name();
    assert_eq!(
        group,
        quorate_security::rustls::NamedGroup::X25519,
        "P-384 is several times slower"
    );
    server.principal(connection.peer_certificates()).map_err(|error| error.to_string())
}

/// Starts both sides of a node, and connects them.
fn start(pairs: &Pairs) -> Result<String, String> {
    let server = ServerTls::new(&listener(pairs)).map_err(|error| format!("startup: {error}"))?;
    let client = ClientTls::new(&listener(pairs)).map_err(|error| format!("startup: {error}"))?;
    connect(&client, &server)
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, String>, parts: &[&str]) {
    let error = result.expect_err(parts[0]);
    assert!(parts.iter().all(|part| error.contains(part)), "{parts:?} are not all in: {error}");
    assert!(!error.contains("-secret"), "{error}");
}
