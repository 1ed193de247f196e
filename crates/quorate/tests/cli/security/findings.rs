//! The one list of security findings, in both checks, the startup log, `doctor` and the launcher.

use std::fs;
use std::process::{Command, Output};
use std::sync::mpsc;
use std::time::Duration;

use quorate_testkit::pki::{Authority, Leaf};
use quorate_testkit::{HttpStub, IdentityProvider, Process, run};
use serde_json::Value;

use super::{Pairs, lines};
use crate::support::{BINARY, Home, LEADER, TIMEOUT, quorate, refusal, success, text};

const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const ANY_ISSUER: &str = "sasl.oauthbearer.allow.unverified.issuer";

type Variables<'a> = &'a [(&'a str, &'a str)];

/// A node whose first listener is open. The second has TLS and verifies tokens.
fn secured(stores: &Pairs, key_set: &str, more: &str) -> Home {
    let [open, secure] = [(); 2].map(|()| quorate_testkit::free_port().unwrap());
    Home::formatted(&format!(
        "{}controller.listener.names=CONTROLLER,SECURE\n\
         listeners=CONTROLLER://127.0.0.1:{open},SECURE://127.0.0.1:{secure}\n\
         controller.quorum.bootstrap.servers=127.0.0.1:{open}\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,SECURE:SASL_SSL\n\
         sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url={key_set}\n\
         listener.name.secure.oauthbearer.sasl.server.callback.handler.class=\
         {PACKAGE}.OAuthBearerValidatorCallbackHandler\n{more}",
        lines(stores)
    ))
}

fn check(home: &Home, command: &str, variables: Variables<'_>) -> (Output, Value) {
    let mut check = Command::new(BINARY);
    check.args([command, "check", "--json", &home.config()]).envs(variables.iter().copied());
    let output = run(&mut check, TIMEOUT).unwrap();
    let report = serde_json::from_slice(&output.stdout).unwrap();
    (output, report)
}

fn messages(list: &Value) -> Vec<&str> {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item.as_str().or(item["message"].as_str()).unwrap()).collect()
}

fn start(home: &mut Home, variables: Variables<'_>) {
    let start = |name: &str, run: &mut Command, log: &std::path::Path| {
        Process::start(name, run.envs(variables.iter().copied()), log)
    };
    home.node.start_with(start).unwrap();
    home.wait_for(LEADER);
}

/// Asserts that the start and both checks refuse a node for this reason. Returns all their output.
#[track_caller]
fn assert_refused(home: &Home, variables: Variables<'_>, reason: &str) -> String {
    let mut printed = String::new();
    for command in ["config", "migrate"] {
        let (output, report) = check(home, command, variables);
        let problems = messages(&report["problems"]);
        let count = problems.iter().filter(|problem| problem.contains(reason)).count();
        assert!(output.status.code() == Some(1) && count == 1, "{command}: {report:#}");
        assert!(!report["warnings"].to_string().contains(reason), "{command}: {report:#}");
        printed += &report.to_string();
    }
    let output = run(home.node.command().envs(variables.iter().copied()), TIMEOUT).unwrap();
    let error = refusal(&output);
    assert!(error.contains(reason), "{error}");
    printed + &error
}

#[test]
fn a_listener_that_verifies_tokens_needs_an_issuer_but_no_audience() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let stores = authority.settings(dir.path(), "node").unwrap();
    let provider = IdentityProvider::start(None, TIMEOUT).unwrap();
    let url = provider.url("/jwks");
    for refused in [
        String::new(),
        format!("{ISSUER}="),
        format!("{ANY_ISSUER}=false"),
        format!("listener.name.controller.{ISSUER}=a"),
        "sasl.oauthbearer.allow.unverified.audience=true".to_owned(),
    ] {
        let home = secured(&stores, &url, &refused);
        let printed = assert_refused(&home, &[], "expected.issuer: not set");
        assert!(printed.contains(&format!("{ANY_ISSUER}=true")), "{printed}");
    }
    for accepted in [
        format!("listener.name.secure.{ISSUER}=a"),
        format!("listener.name.secure.oauthbearer.{ANY_ISSUER}=true"),
    ] {
        start(&mut secured(&stores, &url, &accepted), &[]);
    }
}

#[test]
fn an_option_that_restricts_java_stops_the_node_unless_it_is_accepted() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let stores = authority.settings(dir.path(), "node").unwrap();
    let tls = lines(&stores) + "listener.security.protocol.map=CONTROLLER:SSL";
    let file = dir.path().join("java.security");
    fs::write(&file, "ocsp.enable=true").unwrap();
    let with_file = format!("-Djava.security.properties={}", file.display());
    for (variable, option, name) in [
        ("KAFKA_OPTS", "-Djdk.tls.server.protocols=TLSv1.3", "jdk.tls.server.protocols"),
        ("JAVA_TOOL_OPTIONS", &with_file, "ocsp.enable"),
        ("_JAVA_OPTIONS", "-Djdk.tls.notInventedYet=1", "notInventedYet"),
    ] {
        let mut home = Home::formatted(&tls);
        let printed = assert_refused(&home, &[(variable, option)], name);
        assert!(printed.contains("QUORATE_IGNORE_JVM_OPTIONS"), "{printed}");
        let accepted = [(variable, option), ("QUORATE_IGNORE_JVM_OPTIONS", name)];
        success(&check(&home, "migrate", &accepted).0);
        start(&mut home, &accepted);
        // Without TLS, the option has nothing to restrict.
        start(&mut Home::formatted(""), &[(variable, option)]);
    }

    let for_other_programs = "-javaagent:a.jar -agentlib:jdwp -Djava.net.useSystemProxies=true";
    start(&mut Home::formatted(&tls), &[("JAVA_TOOL_OPTIONS", for_other_programs)]);
}

#[test]
fn no_output_has_the_password_or_the_query_of_a_url() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let stores = authority.settings(dir.path(), "node").unwrap();
    let provider = IdentityProvider::start(None, TIMEOUT).unwrap();
    let issuer = format!("{ISSUER}=a\n");
    let with_query = provider.url("/jwks?token=hunter2");
    let with_password = provider.url("/jwks").replace("://", "://user:hunter2@");

    provider.set_available(false);
    let mut home = secured(&stores, &with_query, &issuer);
    let mut printed = success(&quorate(["config", "check", "--all", &home.config()]));
    assert!(printed.contains("jwks.endpoint.url=[hidden]"), "{printed}");
    let allowed = "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:/other";
    printed += &assert_refused(&home, &[("KAFKA_OPTS", allowed)], "jwks.endpoint.url");
    start(&mut home, &[("QUORATE_LOG", "trace")]);
    home.wait_for("/jwks responded with HTTP");
    printed += &home.log();

    for url in [&with_password, "file:/absent?token=hunter2"] {
        printed += &assert_refused(&secured(&stores, url, &issuer), &[], "jwks.endpoint.url");
    }
    assert!(!printed.contains("hunter2"), "{printed}");
}

#[test]
fn no_error_quotes_a_password_that_follows_a_stray_backslash() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let stores = authority.settings(dir.path(), "node").unwrap();
    let absorbed = "\\\nssl.key.password=hunter2\n";
    let more = format!(
        "{ANY_ISSUER}=true{absorbed}config.providers=file\nconfig.providers.file.class=a{absorbed}"
    );
    let printed = assert_refused(&secured(&stores, "file:/absent", &more), &[], ANY_ISSUER);
    assert!(!printed.contains("hunter2"), "{printed}");
}

#[test]
fn a_path_or_a_listener_name_that_has_absorbed_a_password_is_refused() {
    for (key, value) in [("log.dirs", "data"), ("controller.listener.names", "CONTROLLER")] {
        let home = Home::new(&format!("{key}={value}\\\nssl.key.password=hunter2\n"));
        for command in [&["config", "check"][..], &["info"], &["run"]] {
            let output = quorate([command, &["--config", &home.config()]].concat());
            let printed = text(&output.stdout) + &text(&output.stderr);
            assert_eq!(output.status.code(), Some(1), "{printed}");
            assert!(printed.contains(key) && printed.contains("backslash"), "{printed}");
            assert!(!printed.contains("hunter2"), "{printed}");
        }
    }
}

#[test]
fn the_checks_the_log_and_doctor_report_the_same_findings() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let stores = authority.settings(dir.path(), "node").unwrap();
    let (_, key_store) = stores.iter().find(|(key, _)| key == "ssl.keystore.location").unwrap();
    fs::write(key_store, authority.sign(&Leaf::new("node").expired()).unwrap().pem()).unwrap();
    let provider = IdentityProvider::start(None, Duration::from_secs(60)).unwrap();
    let more = format!("{ISSUER}=a\nssl.secure.random.implementation=x");
    let mut home = secured(&stores, &provider.url("/jwks"), &more);
    let variables = [
        ("KAFKA_OPTS", "-Djava.net.useSystemProxies=true"),
        ("KAFKA_JMX_OPTS", "-Djavax.net.ssl.keyStorePassword=hunter2"),
        ("JAVA_TOOL_OPTIONS", "-Djavax.net.ssl.trustStore=/absent"),
    ];

    let (output, config) = check(&home, "config", &variables);
    success(&output);
    let (output, migration) = check(&home, "migrate", &variables);
    assert_eq!(output.status.code(), Some(1));
    start(&mut home, &variables);
    let (all, log) = (messages(&config["warnings"]), home.log());
    let expected = [
        ("add the line sasl.oauthbearer.expected.audience=", "problems"),
        ("-Djava.net.useSystemProxies is not applied", "problems"),
        ("\"CN=node\" expired", "problems"),
        ("-Djavax.net.ssl.keyStorePassword is not applied", "warnings"),
        ("-Djavax.net.ssl.trustStore is not applied", "warnings"),
        ("ssl.secure.random.implementation: ignored", "warnings"),
        ("the identity provider is reached without TLS", "warnings"),
    ];
    assert_eq!(all.len(), expected.len(), "{all:#?}");
    for (part, list) in expected {
        let finding = all.iter().find(|finding| finding.contains(part)).expect(part);
        assert!(messages(&migration[list]).contains(finding), "{part}: {migration:#}");
        let logged: Vec<_> = log.lines().filter(|line| line.ends_with(finding)).collect();
        let level = if list == "problems" { "ERROR" } else { "WARN" };
        assert!(matches!(logged[..], [line] if line.contains(level)), "{part}: {log}");
    }
    assert!(!format!("{config}{migration}{log}").contains("hunter2"));

    let settings = config["settings"].as_array().unwrap();
    let servers = settings.iter().find(|it| it["key"] == "controller.quorum.bootstrap.servers");
    let servers = servers.unwrap()["value"].as_str().unwrap();
    let doctor = quorate(["doctor", "--timeout", "0", "--bootstrap-controller", servers]);
    let printed = text(&doctor.stdout);
    assert!(doctor.status.code() == Some(1) && printed.contains("Warning: weak-security: node 1"));
    assert!(printed.contains(expected[0].0), "{printed}");
    success(&quorate(["quorum", "describe", "--bootstrap-controller", servers]));
}

#[test]
fn accepted_differences_are_warnings_and_the_key_set_comes_through_the_proxy() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let (sender, requests) = mpsc::channel();
    let proxy = HttpStub::start(None, move |url, _, _| {
        let _ = sender.send(url.to_owned());
        (503, String::new())
    });
    let (proxy, provider) = (proxy.unwrap(), IdentityProvider::start(None, TIMEOUT).unwrap());
    let allowed = "sasl.oauthbearer.allow.unverified.issuer=true\n\
        sasl.oauthbearer.allow.unverified.audience=true";
    let url = provider.url("/jwks");
    let mut home = secured(&authority.settings(dir.path(), "node").unwrap(), &url, allowed);
    let options = format!(
        "-Dhttp.proxyHost=127.0.0.1 -Dhttp.proxyPort={} -Dhttp.nonProxyHosts= \
         -Djdk.tls.namedGroups=x25519",
        proxy.address().port()
    );

    let java = dir.path().join("java");
    std::os::unix::fs::symlink(BINARY, &java).unwrap();
    let mut launcher = Command::new(java);
    launcher.args(options.split(' ')).args(["kafka.Kafka", &home.config()]);
    let error = refusal(&run(launcher.env("_JAVA_OPTIONS", "-javaagent:a.jar"), TIMEOUT).unwrap());
    assert!(error.contains("-Djdk.tls.namedGroups is not applied"), "{error}");
    assert!(error.contains("-javaagent:a.jar") && !error.contains("proxy"), "{error}");

    let variables = [("KAFKA_OPTS", &*options), ("QUORATE_IGNORE_JVM_OPTIONS", "namedGroups")];
    let (output, report) = check(&home, "migrate", &variables);
    assert!(success(&output).contains("-Djdk.tls.namedGroups") && report["ready"] == true);
    start(&mut home, &variables);
    assert_eq!(requests.recv_timeout(TIMEOUT).unwrap(), url);
    assert_eq!(provider.requests("/jwks"), [""; 0]);
}

#[test]
fn a_default_trust_store_that_cannot_be_loaded_stops_only_a_node_that_needs_it() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca").unwrap());
    let mut stores = authority.settings(dir.path(), "node").unwrap();
    let file = dir.path().join("default.p12");
    fs::write(&file, "damaged").unwrap();
    let options = format!("-Djavax.net.ssl.trustStore={}", file.display());
    let variables = [("KAFKA_OPTS", &*options), ("QUORATE_IGNORE_JVM_OPTIONS", "trustStore")];
    let tls = "listener.security.protocol.map=CONTROLLER:SSL\nssl.client.auth=required";
    start(&mut Home::formatted(&(lines(&stores) + tls)), &variables);

    stores.retain(|(key, _)| !key.starts_with("ssl.truststore."));
    let home = Home::formatted(&(lines(&stores) + tls));
    let error = refusal(&run(home.node.command().envs(variables), TIMEOUT).unwrap());
    assert!(error.contains("cannot load the default trust store"), "{error}");
    for command in ["config", "migrate"] {
        assert_eq!(check(&home, command, &variables).0.status.code(), Some(1));
    }
}

#[test]
fn the_migration_check_and_the_launcher_agree_on_every_agent() {
    let dir = tempfile::tempdir().unwrap();
    let java = dir.path().join("java");
    std::os::unix::fs::symlink(BINARY, &java).unwrap();
    for (agent, starts) in [
        ("-javaagent:/opt/jolokia-jvm-1.7.2.jar", true),
        ("-javaagent:opentelemetry-javaagent.jar", true),
        ("-javaagent:/opt/dd-java-agent.jar", true),
        ("-javaagent:/otel-auto-instrumentation-java/javaagent.jar", true),
        ("-javaagent:/opt/jolokia/policy.jar", false),
        ("-agentlib:jdwp", false),
    ] {
        let home = Home::formatted("");
        let (output, report) = check(&home, "migrate", &[("KAFKA_OPTS", agent)]);
        assert_eq!(output.status.success(), starts, "{report:#}");
        let mut launcher = Command::new(&java);
        launcher.args([agent, "kafka.Kafka", &home.config()]);
        let log = if starts {
            let _node = Process::start("node", &mut launcher, &home.node.log()).unwrap();
            home.wait_for(LEADER);
            home.log()
        } else {
            refusal(&run(&mut launcher, TIMEOUT).unwrap())
        };
        assert!(log.contains(agent) && report.to_string().contains(agent), "{log}");
    }
}

#[test]
fn the_migration_check_names_every_change_that_the_launcher_logs() {
    let dir = tempfile::tempdir().unwrap();
    let java = dir.path().join("java");
    std::os::unix::fs::symlink(BINARY, &java).unwrap();
    let jar = dir.path().join("bridge.jar");
    std::fs::write(&jar, "").unwrap();
    let port = "-Dcom.sun.management.jmxremote.port=9999";
    for (bridge, expected) in [
        ("", "the JMX port is closed"),
        ("yes please", "write true, false or the path"),
        ("/absent.jar", "there is no file /absent.jar"),
        (jar.to_str().unwrap(), "the JMX bridge serves the JMX port"),
    ] {
        let home = Home::formatted("");
        let variables = [("JMX_PORT", "9999"), ("QUORATE_JMX_BRIDGE", bridge)];
        let (output, report) = check(&home, "migrate", &variables);
        let text = report.to_string();
        assert!(output.status.success() && text.contains(expected), "{report:#}");
        assert!(text.contains("pgrep -f kafka.Kafka") && text.contains("controller.log"));

        // Without a Java, the bridge opens no port.
        let mut launcher = Command::new(&java);
        launcher.args([port, "kafka.Kafka", &home.config()]).envs(variables);
        launcher.env("QUORATE_JAVA_HOME", dir.path().join("absent"));
        let _node = Process::start("node", &mut launcher, &home.node.log()).unwrap();
        home.wait_for(LEADER);
        for warning in report["warnings"].as_array().unwrap() {
            let message = warning["message"].as_str().unwrap();
            // The second is a machine without Java, which the node reports below.
            let is_other =
                message.contains("fewer than three") || message.contains("would not start");
            assert!(is_other || home.log().contains(message), "{message}");
        }
        if expected.contains("serves") {
            home.wait_for("its ports are closed; the node is not affected cause=exit status: 1: error: cannot run");
            let no_java = [variables[0], variables[1], ("QUORATE_JAVA_HOME", "/absent")];
            let report = check(&home, "migrate", &no_java).1.to_string();
            assert!(
                report.contains("would not start: there is no file /absent/bin/java"),
                "{report}"
            );
        }
    }
    let defaults = "-Dcom.sun.management.jmxremote=true -Dcom.sun.management.jmxremote.ssl=false";
    let (_, report) = check(&Home::formatted(""), "migrate", &[("KAFKA_JMX_OPTS", defaults)]);
    assert!(!report.to_string().contains("JMX"), "{report:#}");
}
