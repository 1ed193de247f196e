//! The binary under the name `java`.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::{Command, Output};

use quorate_admin::block_on;
use quorate_storage::{RealFs, repair};
use quorate_testkit::{End, NodeSpec, ProcessCluster, run};
use tempfile::TempDir;

use crate::container;
use crate::repair::{BUSY, batches_below, log, log_repair};
use crate::support::{BINARY, TIMEOUT, refusal, success, wait_until};

/// A launcher, and a script that stands for the real Java.
struct Host(TempDir);

impl Host {
    fn new(script: &str) -> Host {
        let host = Host(tempfile::tempdir().unwrap());
        for home in ["quorate/bin", "jdk/bin"] {
            fs::create_dir_all(host.path(home)).unwrap();
        }
        symlink(BINARY, host.path("quorate/bin/java")).unwrap();
        // Executing a file fails while a child of another test thread holds it open for writing.
        let mut write = Command::new("sh");
        write.args(["-c", "printf '#!/bin/sh\\n%s\\n' \"$1\" >jdk/bin/java", "sh", script]);
        success(&run(write.current_dir(&host.0), TIMEOUT).unwrap());
        fs::set_permissions(host.path("jdk/bin/java"), fs::Permissions::from_mode(0o755)).unwrap();
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn java(&self, variables: &[(&str, &str)], line: &str) -> Output {
        let mut java = Command::new(self.path("quorate/bin/java"));
        java.current_dir(&self.0).env_clear().env("PATH", "quorate/bin:jdk/bin");
        run(java.envs(variables.iter().copied()).args(line.split(' ')), TIMEOUT).unwrap()
    }
}

#[test]
fn brokers_and_tools_get_the_real_java_with_the_same_arguments() {
    let host = Host::new("echo \"$@\"");
    let broker = "process.roles=${env:ROLE}\nnode.id=${other:id}\nconfig.providers=env\n\
        config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider";
    fs::write(host.path("broker"), broker).unwrap();
    fs::write(host.path("controller"), "process.roles=controller\n").unwrap();
    for line in [
        "-version",
        "-cp libs kafka.tools.StorageTool format -c controller",
        "-javaagent:any.jar kafka.Kafka broker",
        "kafka.Kafka controller --override process.roles=broker",
    ] {
        assert_eq!(success(&host.java(&[("ROLE", "broker")], line)), format!("{line}\n"));
    }
    assert_eq!(
        success(&host.java(&[("PATH", "none"), ("QUORATE_JAVA_HOME", "jdk")], "-h")),
        "-h\n"
    );
}

#[test]
fn java_keeps_the_huge_page_setting_of_the_caller() {
    let setting = |status: &str| status.lines().find(|it| it.starts_with("THP")).map(str::to_owned);
    let host = Host::new("while IFS= read -r line; do echo \"$line\"; done </proc/$$/status");
    let own = fs::read_to_string("/proc/self/status").unwrap();
    assert_eq!(setting(&success(&host.java(&[], "-version"))), setting(&own));
}

#[test]
fn java_gets_the_signal_dispositions_of_the_caller() {
    let host = Host::new("while IFS= read -r line; do echo \"$line\"; done </proc/$$/status");
    for trap in ["", "trap '' QUIT USR2 HUP;"] {
        let masks = ["quorate", "jdk"].map(|home| {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", &format!("{trap} exec {home}/bin/java -version")]);
            let output = run(shell.current_dir(&host.0).env("PATH", "jdk/bin"), TIMEOUT).unwrap();
            let is_mask = |line: &&str| line.starts_with("SigIgn") || line.starts_with("SigBlk");
            success(&output).lines().filter(is_mask).collect::<String>()
        });
        assert!(masks[0].contains("SigIgn"));
        assert_eq!(masks[0], masks[1]);
    }
}

#[test]
fn nothing_falls_back_to_java_and_the_launcher_never_runs_itself() {
    let host = Host::new("exec quorate/bin/java \"$@\"");
    fs::write(host.path("combined"), "process.roles=broker, controller\n").unwrap();
    fs::write(host.path("controller"), "process.roles=controller\n").unwrap();
    for (variables, line, reason) in [
        (&[][..], "kafka.Kafka combined", "Leave combined mode"),
        (&[], "kafka.Kafka missing", "cannot read missing"),
        (&[], "kafka.Kafka controller", "node.id is missing"),
        (&[], "-version", "jdk/bin/java leads back to Quorate's launcher"),
        (&[("PATH", "quorate/bin")], "-version", "PATH has no other `java`"),
        (&[("QUORATE_JAVA_HOME", "quorate")], "-version", "names the launcher itself"),
        (&[("QUORATE_JAVA_HOME", "none")], "-version", "cannot run none/bin/java"),
    ] {
        let message = refusal(&host.java(variables, line));
        assert!(message.contains(reason), "{line}: {message}");
    }
}

fn launched(dir: &TempDir, count: usize) -> quorate_testkit::ClusterBuilder {
    let nodes = vec![NodeSpec::quorate().through_launcher(); count];
    ProcessCluster::builder(BINARY.as_ref(), dir.path()).controllers(nodes).properties(BUSY)
}

fn has_marker(cluster: &ProcessCluster, id: i32) -> bool {
    repair::status(&RealFs, &cluster.node(id).unwrap().data()).unwrap().is_some()
}

fn wait_until_all_vote(cluster: &mut ProcessCluster) {
    cluster.wait_for_voters().unwrap();
    wait_until("no finding", || {
        let described = block_on(cluster.admin().describe());
        let is_sound = |id: &i32| !has_marker(cluster, *id);
        described.is_ok_and(|(survey, quorum)| survey.findings(quorum.as_ref()).is_empty())
            && cluster.running().iter().all(is_sound)
    });
}

#[test]
#[ignore = "slow; the gate runs it"]
fn empty_voters_wait_for_each_other_and_never_outvote_a_voter_with_records() {
    for is_static in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = launched(&dir, 3).static_voters(is_static).format().unwrap();
        [1, 2].into_iter().for_each(|id| cluster.start(id).unwrap());
        cluster.wait_for_log(1, "it has no records; waiting for the voters 3").unwrap();
        assert!(cluster.describe().unwrap().is_none() && !has_marker(&cluster, 1));
        cluster.start(3).unwrap();
        wait_until_all_vote(&mut cluster);
        let end = cluster.wait_for_voters().unwrap().high_watermark;
        cluster.end_all().unwrap();
        let committed = batches_below(cluster.node(3).unwrap(), end);

        // One lost volume is repaired.
        cluster.wipe(1).unwrap();
        cluster.start_controllers().unwrap();
        wait_until_all_vote(&mut cluster);
        cluster.end_all().unwrap();
        assert_eq!(batches_below(cluster.node(1).unwrap(), end), committed);

        // Two lost volumes would be a majority for an empty log.
        [1, 2].into_iter().for_each(|id| cluster.wipe(id).unwrap());
        cluster.start_controllers().unwrap();
        wait_until("a diagnosis", || {
            let is_waiting = |id| log_repair(cluster.node(id).unwrap(), &[]).0 == 1;
            is_waiting(1) && is_waiting(2)
        });
        cluster.end(1, End::Terminate).unwrap();
        assert_eq!(log_repair(cluster.node(1).unwrap(), &["--accept-loss"]).0, 0);
        cluster.start(1).unwrap();
        cluster.wait_for_voters().unwrap();
        assert_eq!(batches_below(cluster.node(2).unwrap(), end), committed);
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_sole_voter_starts_but_joins_its_grown_quorum_after_it_lost_its_volume() {
    let dir = tempfile::tempdir().unwrap();
    let builder = launched(&dir, 3).properties("controller.quorum.auto.join.enable=true");
    let mut cluster = builder.initial_voters(1).start().unwrap();
    wait_until("three voters", || cluster.wait_for_voters().unwrap().voters.len() == 3);
    let before = cluster.wait_for_voters().unwrap();
    cluster.end_all().unwrap();
    let committed = batches_below(cluster.node(2).unwrap(), before.high_watermark);

    let node = cluster.node(1).unwrap();
    fs::remove_dir_all(node.data()).unwrap();
    let mut format = Command::new(BINARY);
    format.args(["format", "--standalone", "-t", cluster.cluster_id(), "-c"]).arg(node.config());
    success(&run(&mut format, TIMEOUT).unwrap());
    fs::write(node.log(), "").unwrap();
    cluster.start(1).unwrap();
    cluster.wait_for_log(1, "s for the bootstrap servers").unwrap();
    cluster.start_controllers().unwrap();
    cluster.wait_for_log(1, "the repair is complete").unwrap();
    assert_eq!(batches_below(cluster.node(1).unwrap(), before.high_watermark), committed);
    let directory = cluster.directory(1).unwrap();
    wait_until("the new directory among the voters", || {
        let voters = block_on(cluster.admin().leader()).unwrap().partition.current_voters;
        voters.iter().any(|voter| voter.replica_directory_id.to_string() == directory)
    });
    assert_eq!(cluster.wait_for_voters().unwrap().voters.len(), 3);
}

#[test]
fn an_empty_sole_voter_waits_for_its_only_bootstrap_server_unless_that_is_itself() {
    for server in [1, 2] {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = launched(&dir, 2).initial_voters(1).format().unwrap();
        let port = cluster.port(server).unwrap();
        let servers = format!("controller.quorum.bootstrap.servers=localhost:{port}");
        cluster.replace(1, NodeSpec::quorate().through_launcher().properties(&servers)).unwrap();
        cluster.start(1).unwrap();
        if server == 2 {
            cluster.wait_for_log(1, &format!("the bootstrap servers localhost:{port}")).unwrap();
            cluster.start(2).unwrap();
        }
        cluster.wait_for_leader(0).unwrap();
        let log = log(cluster.node(1).unwrap());
        assert_eq!(log.contains("This sole voter is empty"), server == 2, "{log}");
        assert!(!log.contains("creates a cluster, although"), "{log}");
    }
}

#[test]
fn empty_initial_voters_wait_for_the_spares() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = launched(&dir, 4).initial_voters(3).format().unwrap();
    let pool = cluster.controllers().map(|node| format!("{}@{}", node.id, node.endpoint()));
    let pool = Vec::from_iter(pool).join(",");
    let pool = format!("quorate.voters.pool={pool}\nquorate.voters.count=3");
    for id in 1..=3 {
        cluster.replace(id, NodeSpec::quorate().through_launcher().properties(&pool)).unwrap();
        cluster.start(id).unwrap();
        cluster.wait_for_log(id, "the spares may have the cluster").unwrap();
    }
    cluster.start(4).unwrap();
    cluster.wait_for_leader(0).unwrap();
}

fn with_password(password: &str) -> NodeSpec {
    NodeSpec::quorate().through_launcher().properties(&format!(
        "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n\
         listener.name.controller.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=node password={password} user_node=right;"
    ))
}

#[test]
fn an_empty_node_does_not_take_its_own_forwarder_for_another_controller() {
    // A forwarder closes each connection while nothing listens behind it.
    let forwarder = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = forwarder.local_addr().unwrap();
    std::thread::spawn(move || forwarder.incoming().for_each(drop));
    let spec = with_password("right").properties(&format!(
        "advertised.listeners=CONTROLLER://{address}\ncontroller.quorum.bootstrap.servers={address}"
    ));
    let dir = tempfile::tempdir().unwrap();
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path()).controllers([spec]);
    let mut cluster = builder.start().unwrap();
    cluster.wait_for_log(1, "leader epoch=1").unwrap();
    container::replace_volume(&mut cluster, 1, "standalone");
    cluster.wait_for_log(1, "leader epoch=1").unwrap();
}

#[test]
fn an_empty_sole_voter_creates_no_cluster_beside_a_controller_that_refuses_its_login() {
    let dir = tempfile::tempdir().unwrap();
    let specs = ["stale", "right"].map(with_password);
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path()).controllers(specs);
    let mut cluster = builder.initial_voters(1).format().unwrap();
    cluster.start(2).unwrap();
    cluster.wait_for_log(2, "started").unwrap();
    let message = refusal(&run(&mut cluster.node(1).unwrap().command(), TIMEOUT).unwrap());
    assert!(message.contains("cannot tell whether the cluster exists"), "{message}");
}
