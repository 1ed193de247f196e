//! The listeners for Kafka's metrics, as an operator configures them.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::{Command, Output};

use quorate_testkit::{NodeSpec, Process, ProcessCluster, free_port, run};

use crate::support::{BINARY, Home, TIMEOUT, success, text, wait_until};

const AGENT: &str = "-javaagent:/none/jmx_prometheus_javaagent.jar";
const RULES: &str = "rules: [{pattern: 'name=ActiveControllerCount', name: active}]\nusername: a";

pub(crate) fn scrape(port: u16) -> String {
    get(port, "/metrics")
}

/// Returns the response with its headers, which is empty if the port is closed.
pub(crate) fn get(port: u16, path: &str) -> String {
    let mut response = String::new();
    if let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) {
        let _ = stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes());
        let _ = stream.read_to_string(&mut response);
    }
    response
}

fn with_agent(home: &Home, command: &[&str], arguments: &str) -> Output {
    let (mut quorate, agent) = (Command::new(BINARY), format!("{AGENT}={arguments}"));
    match command {
        ["java"] => quorate.arg0("java").args([&agent, "kafka.Kafka"]),
        _ => quorate.args(command).env("KAFKA_OPTS", agent),
    };
    run(quorate.arg(home.config()), TIMEOUT).unwrap()
}

#[test]
fn the_key_replaces_the_agent_and_unsupported_keys_are_named() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port().unwrap());
    let rules = dir.path().join("rules.yml");
    fs::write(&rules, RULES).unwrap();
    let mut home =
        Home::formatted(&format!("quorate.jmx.exporter=127.0.0.1:{port}:{}", rules.display()));
    let checked = with_agent(&home, &["config", "check"], "unusable");
    success(&checked);
    assert!(text(&checked.stderr).contains("username is not supported"), "{checked:?}");
    home.node.start_with(Process::start).unwrap();
    wait_until("the active controller", || scrape(port).contains("\nactive 1.0\n"));
    home.wait_for("username is not supported");
    let page = scrape(port);
    assert!(page.contains("\nprocess_open_fds ") && !page.contains("jvm_"), "{page}");
    home.stop();
}

#[test]
fn a_bad_agent_gives_one_error_in_the_check_and_at_startup() {
    let (dir, mut home) = (tempfile::tempdir().unwrap(), Home::formatted(""));
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let agent = |name: &str, contents: Option<&str>| {
        let path = dir.path().join(name);
        contents.inspect(|contents| fs::write(&path, contents).unwrap());
        format!("{}:{}", taken.local_addr().unwrap(), path.display())
    };
    for (arguments, expected) in [
        (agent("absent.yml", None), "absent.yml: No such file"),
        (agent("bad.yml", Some("rules: {")), "bad.yml: it is not YAML or JSON"),
        (agent("tls.yml", Some("httpServer: {ssl: {}}")), "httpServer.ssl is not supported"),
        ("rules.yml".to_owned(), "=rules.yml has no port or no rule file"),
    ] {
        for command in [&["config", "check"][..], &["java"]] {
            let output = with_agent(&home, command, &arguments);
            let stderr = text(&output.stderr);
            assert!(!output.status.success() && stderr.matches(expected).count() == 1, "{stderr}");
        }
        // The tools that do not run the node ignore the agent.
        success(&with_agent(&home, &["info", "-c"], &arguments));
    }
    let stderr = text(&with_agent(&home, &["java"], &agent("good.yml", Some(RULES))).stderr);
    assert!(stderr.contains("cannot listen on -javaagent=127.0.0.1:"), "{stderr}");

    // Earlier releases of `quorate run` ignored the option, so it must not stop them now.
    for arguments in [agent("good.yml", None), agent("absent.yml", None)] {
        let option = format!("{AGENT}={arguments}");
        fs::write(home.node.log(), "").unwrap();
        home.node
            .start_with(|name, run, log| Process::start(name, run.env("KAFKA_OPTS", option), log))
            .unwrap();
        home.wait_for("Kafka's metrics are not served");
        home.wait_for("started");
        home.stop();
    }
}

#[test]
fn bad_settings_of_the_strimzi_reporter_are_refused() {
    let class = "metric.reporters=io.strimzi.kafka.metrics.prometheus.ServerKafkaMetricsReporter";
    for (line, expected) in [
        ("listener=https://127.0.0.1:0", "is not http://HOST:PORT"),
        ("allowlist=kafka_.*,(", "has an invalid or unsupported pattern"),
    ] {
        let prefix = "prometheus.metrics.reporter";
        let home =
            Home::new(&format!("{class}\n{prefix}.listener=http://127.0.0.1:0\n{prefix}.{line}"));
        let (_, stderr) = home.refused();
        assert!(stderr.contains(&format!("{line} {expected}")), "{stderr}");
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn the_logins_of_outbound_connections_are_counted() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), [(); 3].map(|()| free_port().unwrap()));
    let specs = ports.iter().zip(["right", "right", "wrong"]).map(|(port, password)| {
        NodeSpec::quorate().properties(&format!(
            "quorate.jmx.exporter=127.0.0.1:{port}:/dev/null\n\
             listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT\nconnections.max.reauth.ms=3000\n\
             sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
             listener.name.controller.plain.sasl.jaas.config=\
             org.apache.kafka.common.security.plain.PlainLoginModule required \
             username=node password={password} user_node=right;"
        ))
    });
    let _cluster =
        ProcessCluster::builder(BINARY.as_ref(), dir.path()).controllers(specs).start().unwrap();
    let is_positive = |node: usize, name: &str| {
        let start = format!("\nkafka_server_raft_channel_metrics_{name} ");
        scrape(ports[node]).split_once(&start).is_some_and(|(_, value)| !value.starts_with('0'))
    };
    for name in ["successful_authentication", "successful_reauthentication"] {
        wait_until(name, || is_positive(0, name) || is_positive(1, name));
    }
    wait_until("a failed login", || is_positive(2, "failed_authentication"));
    assert!(
        !is_positive(2, "successful_authentication") && !is_positive(0, "failed_authentication")
    );
}

#[test]
fn every_port_has_quorates_own_metrics_once_whatever_the_rules_say() {
    let dir = tempfile::tempdir().unwrap();
    let [own, exporter, reporter] = [(); 3].map(|()| free_port().unwrap());
    let rules = dir.path().join("rules.yml");
    let file = "excludeJvmMetrics: true\nrules:\n\
        - {pattern: 'name=ActiveControllerCount', name: active_total}\n\
        - {pattern: '<>current-epoch', name: quorate_ready, value: 9}";
    fs::write(&rules, file).unwrap();
    let mut home = Home::formatted(&format!(
        "quorate.http.listener=127.0.0.1:{own}\n\
         metric.reporters=io.strimzi.kafka.metrics.prometheus.ServerKafkaMetricsReporter\n\
         prometheus.metrics.reporter.listener=http://127.0.0.1:{reporter}\n\
         prometheus.metrics.reporter.allowlist=nothing"
    ));
    let arguments = |port| format!("127.0.0.1:{port}:{}", rules.display());
    for command in [&["java"][..], &["migrate", "check"]] {
        let output = with_agent(&home, command, &arguments(own));
        let printed = text(&output.stdout) + &text(&output.stderr);
        let step = "give quorate.http.listener another port, or remove it";
        assert!(!output.status.success() && printed.contains(step), "{printed}");
    }

    let option = format!("{}={}", AGENT.replace(".jar", "-0.20.0.jar"), arguments(exporter));
    home.node
        .start_with(|name, run, log| Process::start(name, run.env("KAFKA_OPTS", option), log))
        .unwrap();
    let families = |port, prefix: &str| {
        let page = scrape(port);
        let names = page.lines().filter_map(|it| it.strip_prefix("# TYPE ")?.split(' ').next());
        let mut names: Vec<_> =
            names.filter(|it| it.starts_with(prefix)).map(String::from).collect();
        names.sort();
        names
    };
    for port in [exporter, reporter] {
        wait_until("a ready node", || scrape(port).contains("\nquorate_ready 1"));
        wait_until("the same families", || families(port, "quorate_") == families(own, "quorate_"));
        let all = families(port, "");
        assert!(all.is_sorted_by(|a, b| a < b), "a family appears twice: {all:?}");
    }
    assert_eq!(families(exporter, "active"), ["active", "active_total"]);
    assert_eq!(families(exporter, "process_"), ["process_start_time_seconds"]);
}
