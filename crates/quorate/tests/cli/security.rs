//! TLS and SASL in `quorate run` and in the commands that connect.

mod commands;
mod findings;
mod outage;
mod providers;
mod raw;
mod refusals;
mod revocation;
mod sessions;

use std::fs;
use std::process::Output;

use quorate_admin::{BlockingConnection, Connector, Endpoint};
use quorate_security::Settings;
use quorate_testkit::free_port;
use quorate_testkit::pki::Authority;
use tempfile::TempDir;

use crate::support::{Home, TIMEOUT, quorate, text, wait_until};

type Pairs = Vec<(String, String)>;

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
const ADMIN_PASSWORD: &str = "admin-9f2c41d7";
const SCRAM_PASSWORD: &str = "scram-77ab03e5";
const TOKEN_KEY: &str = "token-key-5d10c8aa";

/// A standalone controller with an authorizer and a listener for each security protocol. Its super
/// users are `CN=node`, `admin` (PLAIN and OAUTHBEARER) and `carol` (SCRAM).
struct Secured {
    home: Home,
    authority: Authority,
    dir: TempDir,
    /// Requires a client certificate.
    ssl: Endpoint,
    sasl_ssl: Endpoint,
    sasl_plaintext: Endpoint,
    plaintext: Endpoint,
}

impl Secured {
    fn start(more: &str, args: &[&str]) -> Secured {
        let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
        let [ssl, sasl_ssl, sasl_plaintext, plaintext] =
            [(); 4].map(|()| Endpoint::new("127.0.0.1", free_port().unwrap()));
        let mut properties = lines(&authority.settings(dir.path(), "node").unwrap());
        for listener in ["both", "login"] {
            properties += &format!(
                "listener.name.{listener}.plain.sasl.jaas.config={PLAIN_MODULE} \
                 user_admin=\"{ADMIN_PASSWORD}\" user_guest=\"guest\";\n\
                 listener.name.{listener}.scram-sha-256.sasl.jaas.config={SCRAM_MODULE};\n\
                 listener.name.{listener}.oauthbearer.sasl.jaas.config=org.apache.kafka.common.\
                 security.oauthbearer.OAuthBearerLoginModule required \
                 unsecuredLoginStringClaim_sub=\"node\";\n"
            );
        }
        let mut home = Home::new(&format!(
            "{properties}controller.listener.names=CONTROLLER,BOTH,LOGIN,OPEN\n\
             listeners=CONTROLLER://{ssl},BOTH://{sasl_ssl},LOGIN://{sasl_plaintext},OPEN://{plaintext}\n\
             controller.quorum.bootstrap.servers={ssl}\n\
             listener.security.protocol.map=CONTROLLER:SSL,BOTH:SASL_SSL,LOGIN:SASL_PLAINTEXT,OPEN:PLAINTEXT\n\
             ssl.client.auth=required\nsasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:CN=node;User:admin;User:carol\n\
             delegation.token.secret.key={TOKEN_KEY}\nmetadata.max.idle.interval.ms=0\n\
             connection.failed.authentication.delay.ms=0\n{more}"
        ));
        let carol = format!("SCRAM-SHA-256=[name=carol,password={SCRAM_PASSWORD}]");
        home.format(&["-s", "--add-scram", &carol]);
        home.start(args);
        let node = Secured { home, authority, dir, ssl, sasl_ssl, sasl_plaintext, plaintext };
        node.home.wait_for("started");
        wait_until("the controller has registered", || {
            node.metadata()["controllers"].as_array().is_some_and(|all| !all.is_empty())
        });
        node
    }

    /// Returns the client properties of `CN=NAME`.
    fn certificate(&self, name: &str) -> Pairs {
        let dir = self.dir.path().join("clients");
        fs::create_dir_all(&dir).unwrap();
        let mut pairs = self.authority.settings(&dir, name).unwrap();
        pairs.push(("security.protocol".into(), "SSL".into()));
        pairs
    }

    /// Returns the client properties of a login over TLS, without a client certificate.
    fn over_tls(&self, mut login: Pairs) -> Pairs {
        login.extend(self.certificate("none").into_iter().filter(|(key, _)| key.contains("trust")));
        login.push(("security.protocol".into(), "SASL_SSL".into()));
        login
    }

    /// Runs `quorate ARGS` with these client properties.
    fn command(&self, args: &[&str], endpoint: &Endpoint, client: &Pairs) -> Output {
        let file = self.dir.path().join("client.properties");
        fs::write(&file, lines(client)).unwrap();
        let (file, endpoint) = (file.display().to_string(), endpoint.to_string());
        quorate([args, &["--command-config", &file, "--bootstrap-controller", &endpoint]].concat())
    }

    fn metadata(&self) -> serde_json::Value {
        let args = ["metadata", "--all", "--json"];
        let output = self.command(&args, &self.ssl, &self.certificate("node"));
        assert!(output.status.success(), "{}\n{}", text(&output.stderr), self.home.log());
        serde_json::from_slice(&output.stdout).unwrap()
    }
}

fn lines(pairs: &Pairs) -> String {
    pairs.iter().map(|(key, value)| format!("{key}={value}\n")).collect()
}

fn login(mechanism: &str, user: &str, password: &str, options: &str) -> Pairs {
    let module = if mechanism == "PLAIN" { PLAIN_MODULE } else { SCRAM_MODULE };
    let jaas = format!("{module} username=\"{user}\" password=\"{password}\" {options};");
    vec![
        ("security.protocol".into(), "SASL_PLAINTEXT".into()),
        ("sasl.mechanism".into(), mechanism.into()),
        ("sasl.jaas.config".into(), jaas),
    ]
}

fn connect(endpoint: &Endpoint, client: &Pairs) -> quorate_admin::Result<BlockingConnection> {
    let connector = Connector::new(&Settings::new(client.iter().cloned())).unwrap();
    BlockingConnection::open(&connector, endpoint, TIMEOUT)
}

#[test]
fn the_jvms_trust_store_applies_where_none_is_configured() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let mut pairs = authority.settings(dir.path(), "node").unwrap();
    let (_, path) = pairs.pop().unwrap();
    let more = "listener.security.protocol.map=CONTROLLER:SSL\nssl.client.auth=required";
    let mut home = Home::formatted(&(lines(&pairs) + more));
    let options = format!("-Djavax.net.ssl.trustStore={path} -Djavax.net.ssl.trustStoreType=PEM");
    let start = |name: &str, run: &mut std::process::Command, log: &std::path::Path| {
        quorate_testkit::Process::start(name, run.env("KAFKA_OPTS", options), log)
    };
    home.node.start_with(start).unwrap();
    home.wait_for("started");
    let mut client = authority.settings(dir.path(), "client").unwrap();
    client.push(("security.protocol".into(), "SSL".into()));
    let file = dir.path().join("client.properties");
    fs::write(&file, lines(&client)).unwrap();
    let (file, endpoint) = (file.display().to_string(), home.endpoint());
    let args =
        ["quorum", "describe", "--command-config", &file, "--bootstrap-controller", &endpoint];
    crate::support::success(&quorate(args));
}
