//! The signals that a JVM survives.

use std::fs;
use std::process::Command;

use quorate_testkit::{End, NodeSpec, Process, ProcessCluster, Signal, run};

use crate::log_file::launcher;
use crate::support::{BINARY, Home, LEADER, TIMEOUT, success};

fn send_all(node: &Process) {
    for signal in ["USR2", "PIPE", "XFSZ", "62", "QUIT"] {
        let script = format!("kill -{signal} {}", node.id());
        success(&run(Command::new("sh").args(["-c", &script]), TIMEOUT).unwrap());
    }
}

#[test]
fn sigquit_logs_the_state_at_any_log_level() {
    let mut home = Home::formatted("");
    home.start(&["--log", "off,quorate_node=info"]);
    home.wait_for(LEADER);
    let node = home.node.take_process().unwrap();
    send_all(&node);
    home.wait_for("threads: ");
    let log = home.log();
    for part in
        ["no JVM to dump", "`quorate doctor`", "role=leader", "high_watermark=", "waiting: "]
    {
        assert!(log.contains(part), "{part}: {log}");
    }
    assert!(node.end(End::Terminate).unwrap().success());
}

/// A shell ignores SIGQUIT for what it starts in the background, and Java handles it all the same.
#[test]
fn a_daemon_responds_to_sigquit_too() {
    let dir = tempfile::tempdir().unwrap();
    let home = Home::formatted("");
    let launcher = launcher(dir.path(), &home.config());
    let mut shell = Command::new("sh");
    shell.args(["-c", "trap '' QUIT; exec \"$@\"", "sh"]);
    shell.arg(launcher.get_program()).args(launcher.get_args());
    let node = Process::start("node", &mut shell, &home.node.log()).unwrap();
    home.wait_for(LEADER);
    send_all(&node);
    home.wait_for("role=leader");
    assert!(node.end(End::Terminate).unwrap().success());
}

#[test]
fn a_launcher_that_waits_for_its_peers_survives_and_says_what_it_waits_for() {
    let dir = tempfile::tempdir().unwrap();
    let launched = NodeSpec::quorate().through_launcher();
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path());
    let mut cluster =
        builder.controllers(vec![launched.clone(); 2]).initial_voters(1).format().unwrap();
    let peer =
        format!("controller.quorum.bootstrap.servers=localhost:{}", cluster.port(2).unwrap());
    cluster.replace(1, launched.properties(&peer)).unwrap();
    cluster.start(1).unwrap();
    cluster.wait_for_log(1, "s for the bootstrap servers").unwrap();
    send_all(cluster.process(1).unwrap());
    cluster.wait_for_log(1, "waiting: the node is starting").unwrap();
    cluster.start(2).unwrap();
    cluster.wait_for_leader(0).unwrap();
}

#[test]
fn a_node_without_a_quorum_has_started_and_waits_for_an_election() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = vec![NodeSpec::quorate().through_launcher(); 3];
    let mut cluster =
        ProcessCluster::builder(BINARY.as_ref(), dir.path()).controllers(nodes).format().unwrap();
    cluster.start(1).unwrap();
    cluster.wait_for_log(1, "[KafkaRaftServer nodeId=1] Kafka Server started").unwrap();
    std::net::TcpStream::connect(cluster.node(1).unwrap().endpoint()).unwrap();
    cluster.process(1).unwrap().signal(Signal::QUIT).unwrap();
    cluster.wait_for_log(1, "threads: ").unwrap();
    let log = fs::read_to_string(cluster.node(1).unwrap().log()).unwrap();
    assert!(log.contains("waiting: the election of a leader"), "{log}");
    assert_eq!(log.matches("Kafka Server started").count(), 1, "{log}");
}
