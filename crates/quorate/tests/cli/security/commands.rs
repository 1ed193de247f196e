//! The output of commands with correct and incorrect settings.

use std::fs;
use std::path::Path;

use quorate_testkit::pki::Authority;
use quorate_testkit::{End, NodeSpec, ProcessCluster};

use super::{ADMIN_PASSWORD, PLAIN_MODULE, Secured, lines, login};
use crate::support::{BINARY, Home, quorate, refusal, success, text, wait_until};

#[test]
#[ignore = "slow; the gate runs it"]
fn a_refused_command_names_the_cause_and_does_not_retry() {
    let node = Secured::start("", &[]);
    let plain = |password| login("PLAIN", "admin", password, "");
    let distrusting = {
        let mut client = Authority::new("other").unwrap().settings(node.dir.path(), "x").unwrap();
        client.push(("security.protocol".into(), "SSL".into()));
        client
    };
    for (endpoint, client, expected) in [
        (&node.ssl, vec![], "the listener uses TLS, but this client does not"),
        (&node.plaintext, node.certificate("node"), "the listener does not use TLS"),
        (&node.sasl_plaintext, node.certificate("node"), "the listener does not use TLS"),
        (&node.sasl_plaintext, vec![], "use the security protocol SASL_PLAINTEXT"),
        (&node.sasl_ssl, node.certificate("node"), "use the security protocol SASL_SSL"),
        (&node.plaintext, plain(ADMIN_PASSWORD), "the listener does not use SASL"),
        (&node.sasl_plaintext, plain("wrong"), "Invalid username or password"),
        (&node.sasl_plaintext, login("SCRAM-SHA-512", "a", "b", ""), "use one of: PLAIN"),
        (&node.ssl, distrusting, "TLS failed"),
        (&node.ssl, node.over_tls(plain(ADMIN_PASSWORD)), "TLS failed"),
        (&node.ssl, node.certificate("stranger"), "CLUSTER_AUTHORIZATION_FAILED"),
    ] {
        for command in [&["quorum", "describe"][..], &["quorum", "add", "2"], &["metadata"]] {
            // A retry would outlast the test's own timeout.
            let output =
                node.command(&[command, &["--timeout", "3600"]].concat(), endpoint, &client);
            let error = text(&output.stderr);
            assert_eq!(output.status.code(), Some(1), "{error}");
            assert!(
                error.contains(expected) && error.contains("--command-config"),
                "{expected}: {error}"
            );
        }
    }
}

#[test]
fn a_nodes_file_gives_the_addresses_and_the_credentials() {
    let node = Secured::start("", &[]);
    let own = fs::read_to_string(node.home.config()).unwrap();
    let describe = |more: &str| {
        let file = node.dir.path().join("node.properties");
        fs::write(&file, format!("{own}\n{more}")).unwrap();
        quorate(["quorum", "describe", "--command-config", file.to_str().unwrap()])
    };
    let servers = "controller.quorum.bootstrap.servers";
    // Only the broker's service has these variables.
    let broker = format!(
        "process.roles=broker\nnode.id=${{env:ID}}\nlisteners=CLIENTS://${{env:HOST}}:9092\n\
         listener.name.clients.ssl.key.password=${{env:PASSWORD}}\n\
         {servers}=\ncontroller.quorum.voters=1@{}\n\
         controller.listener.names=BOTH\nsasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.both.plain.sasl.jaas.config={PLAIN_MODULE} username=admin \
         password=\"{ADMIN_PASSWORD}\";\n",
        node.sasl_ssl
    );
    let client = lines(&login("PLAIN", "admin", ADMIN_PASSWORD, ""));
    for more in ["", &broker, &format!("{client}{servers}={}", node.sasl_plaintext)] {
        assert!(success(&describe(more)).contains("LeaderId:"), "{more}");
    }
    let other = Authority::new("other").unwrap().pem().replace('\n', " ");
    let prefix = "listener.name.controller.ssl";
    let distrusting = format!("ssl.truststore.location=\n{prefix}.truststore.certificates={other}");
    for (more, expected) in [
        (distrusting, "TLS failed"),
        (format!("{prefix}.key.password=${{env:PASSWORD}}"), "cannot be resolved"),
        (broker.replace(ADMIN_PASSWORD, "wrong"), "Invalid username or password"),
        (format!("{servers}="), "--bootstrap-controller is required"),
    ] {
        let error = refusal(&describe(&more));
        assert!(error.contains(expected), "{expected}: {error}");
    }
    let mut command = std::process::Command::new(BINARY);
    command.args(["metadata", "--bootstrap-controller", &node.ssl.to_string()]);
    success(&command.env("QUORATE_COMMAND_CONFIG", node.home.config()).output().unwrap());
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_voter_with_a_wrong_password_raises_an_alarm_and_joins_with_the_right_one() {
    let dir = tempfile::tempdir().unwrap();
    let stores = lines(&Authority::new("ca").unwrap().settings(dir.path(), "node").unwrap());
    let spec = |password: &str| {
        NodeSpec::quorate()
            .properties(&format!(
                "{stores}listener.security.protocol.map=CONTROLLER:SASL_SSL\n\
             sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
             connections.max.reauth.ms=1500\n\
             listener.name.controller.plain.sasl.jaas.config={PLAIN_MODULE} username=\"admin\" \
             password=\"{password}\" user_admin=\"{ADMIN_PASSWORD}\";\n"
            ))
            .args(&["--log", "info,quorate_network=debug"])
    };
    let specs = [ADMIN_PASSWORD, ADMIN_PASSWORD, "mistyped"].map(spec);
    let builder = ProcessCluster::builder(Path::new(BINARY), dir.path());
    let mut cluster = builder.controllers(specs.to_vec()).start().unwrap();
    let (client, bootstrap) = (dir.path().join("client.properties"), cluster.bootstrap());
    let admin = lines(&login("PLAIN", "admin", ADMIN_PASSWORD, ""));
    fs::write(&client, format!("{stores}{admin}security.protocol=SASL_SSL")).unwrap();
    let run = |args: &[&str]| {
        let flags =
            ["--bootstrap-controller", &bootstrap, "--command-config", client.to_str().unwrap()];
        text(&quorate([args, &flags].concat()).stdout)
    };
    wait_until("the alarm", || {
        cluster.check().unwrap();
        let shown = run(&["quorum", "describe"]);
        shown.contains("LeaderId:")
            && shown.contains("authentication-failed: node 3 cannot authenticate with")
            && shown.contains("Invalid username or password")
    });

    cluster.end(3, End::Terminate).unwrap();
    let config = cluster.node(3).unwrap().config();
    fs::write(&config, fs::read_to_string(&config).unwrap().replace("mistyped", ADMIN_PASSWORD))
        .unwrap();
    cluster.start(3).unwrap();
    wait_until("all controllers have registered", || {
        let metadata = serde_json::from_str::<serde_json::Value>(&run(&["metadata", "--json"]));
        metadata.is_ok_and(|all| all["controllers"].as_array().unwrap().len() == 3)
    });
    wait_until("no alarm", || !run(&["quorum", "describe"]).contains("authentication-failed"));
    let backup = dir.path().join("metadata.backup");
    assert!(run(&["backup", "--output", backup.to_str().unwrap()]).contains(cluster.cluster_id()));
    let logs =
        || cluster.nodes().map(|node| fs::read_to_string(node.log()).unwrap()).collect::<String>();
    wait_until("a voter renews its session", || logs().contains("is_renewal=true"));
}

#[test]
fn registered_endpoints_carry_their_security_protocol() {
    let node = Secured::start("", &[]);
    let segment = node.home.node.log_dir().join("00000000000000000000.log");
    let output = quorate(["log", "dump", "--json", segment.to_str().unwrap()]);
    let dump = text(&output.stdout);
    for (endpoint, code) in
        [(&node.plaintext, 0), (&node.ssl, 1), (&node.sasl_plaintext, 2), (&node.sasl_ssl, 3)]
    {
        let expected = format!("\"port\":{},\"securityProtocol\":{code}", endpoint.port);
        assert!(dump.contains(&expected), "{expected}: {output:?}");
    }
}

#[test]
fn a_store_that_cannot_be_read_is_reported_before_the_directory_is_opened() {
    let home = Home::formatted(
        "listener.security.protocol.map=CONTROLLER:SSL\nssl.keystore.type=PEM\n\
         listener.name.controller.ssl.keystore.location=/nonexistent/node.pem",
    );
    for command in [&["config", "check"][..], &["migrate", "check"], &["run"]] {
        let output = quorate([command, &["--config", &home.config()]].concat());
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{printed}");
        assert!(
            printed.contains("keystore.location=/nonexistent/node.pem: cannot read"),
            "{printed}"
        );
    }
}
