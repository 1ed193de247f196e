//! Logins that fail for a temporary reason.

use std::fs;
use std::net::TcpListener;
use std::time::Duration;

use quorate_testkit::pki::Authority;
use quorate_testkit::{IdentityProvider, run};

use super::{SCRAM_MODULE, connect, lines, login};
use crate::container::entry_point;
use crate::support::{Home, TIMEOUT, quorate, text, three_controllers, wait_until};

#[test]
fn a_node_fetches_its_keys_at_startup_and_is_not_absent_during_an_outage() {
    let provider = IdentityProvider::start(None, Duration::from_secs(3600)).unwrap();
    let own = "listener.name.controller.oauthbearer.sasl";
    let class = "org.apache.kafka.common.security.oauthbearer.OAuthBearer";
    let properties = format!(
        "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=OAUTHBEARER\nsasl.mechanism.controller.protocol=OAUTHBEARER\n\
         {own}.jaas.config={class}LoginModule required clientId=node clientSecret=node-secret;\n\
         {own}.server.callback.handler.class={class}ValidatorCallbackHandler\n\
         {own}.login.callback.handler.class={class}LoginCallbackHandler\n\
         sasl.oauthbearer.jwks.endpoint.url={}\nsasl.oauthbearer.token.endpoint.url={}\n\
         sasl.oauthbearer.expected.issuer={}\n",
        provider.url("/jwks"),
        provider.url("/token"),
        IdentityProvider::ISSUER
    );
    let dir = tempfile::tempdir().unwrap();
    let builder = three_controllers(&dir).static_voters(true).properties(&properties);
    let mut cluster = builder.format().unwrap();
    let config = cluster.node(1).unwrap().config().display().to_string();
    let requests = || ["/jwks", "/token"].map(|path| provider.requests(path).len());
    assert!(quorate(["config", "check", "-c", &config]).status.success());
    assert_eq!(requests(), [0, 0]);
    // Alone, this node neither attempts nor receives a login.
    cluster.start(2).unwrap();
    wait_until("the keys and the token", || !requests().contains(&0));

    provider.set_available(false);
    let data = cluster.node(1).unwrap().data();
    fs::remove_dir_all(&data).unwrap();
    let output = run(&mut entry_point(&cluster, 1, "static"), TIMEOUT).unwrap();
    assert!(text(&output.stderr).contains("cannot tell whether the cluster exists"), "{output:?}");
    assert!(!data.exists());

    let id = format!("--cluster-id={}", cluster.cluster_id());
    assert!(quorate(["format", "--repair", &id, "-c", &config]).status.success());
    let lost = ["--accept-loss", "--lost-voter", "2", "--lost-voter", "3"];
    let output = quorate([&["log", "repair", "-c", &config][..], &lost].concat());
    assert!(!output.status.success(), "{output:?}");
    assert!(text(&output.stderr).contains("does not count as lost"), "{output:?}");
}

#[test]
fn a_controller_that_does_not_finish_the_tls_handshake_is_not_absent() {
    let (dir, silent) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let stores = lines(&Authority::new("ca").unwrap().settings(dir.path(), "node").unwrap());
    let properties = format!("{stores}listener.security.protocol.map=CONTROLLER:SSL");
    let cluster = three_controllers(&dir).properties(&properties).unformatted().unwrap();
    let mut command = entry_point(&cluster, 1, "standalone");
    command
        .env("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", silent.local_addr().unwrap().to_string());
    let error = text(&run(&mut command, TIMEOUT).unwrap().stderr);
    assert!(
        error.contains("cannot tell whether") && error.contains("handshake timed out"),
        "{error}"
    );
}

#[test]
fn a_scram_login_before_there_is_a_quorum_is_logged_with_that_cause() {
    let mut home = Home::new(&format!(
        "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\nsasl.mechanism.controller.protocol=SCRAM-SHA-256\n\
         listener.name.controller.scram-sha-256.sasl.jaas.config={SCRAM_MODULE} username=a password=b;"
    ));
    home.format(&["--no-initial-controllers"]);
    home.start(&[]);
    home.wait_for("started");
    let port = home.endpoint().rsplit_once(':').unwrap().1.parse().unwrap();
    let endpoint = quorate_admin::Endpoint::new("127.0.0.1", port);
    assert!(connect(&endpoint, &login("SCRAM-SHA-256", "a", "b", "")).is_err());
    home.wait_for("cannot form a quorum");
    home.wait_for("no metadata is loaded yet");
}
