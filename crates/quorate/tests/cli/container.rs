//! The container entry point, run as a process.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use quorate_testkit::{End, Process, ProcessCluster, run};

use crate::support::{BINARY, TIMEOUT, quorate, refusal, text, three_controllers};

/// Builds the entry point's command, with the node's whole configuration in variables.
pub(crate) fn entry_point(cluster: &ProcessCluster, id: i32, new_cluster: &str) -> Command {
    let config = cluster.node(id).unwrap().config();
    let mut command = Command::new(BINARY);
    command.env_clear().arg("container");
    command.arg("--mounted-config").arg(config.with_extension("mounted"));
    command.arg("--final-config").arg(config.with_extension("final"));
    for (key, value) in fs::read_to_string(config).unwrap().lines().flat_map(|l| l.split_once('='))
    {
        command.env(format!("KAFKA_{}", key.to_uppercase().replace('.', "_")), value);
    }
    command.env("CLUSTER_ID", cluster.cluster_id()).env("QUORATE_NEW_CLUSTER", new_cluster);
    command
}

pub(crate) fn start(cluster: &mut ProcessCluster, id: i32, new_cluster: &str) {
    let mut command = entry_point(cluster, id, new_cluster);
    let node = cluster.node_mut(id).unwrap();
    fs::write(node.log(), "").unwrap();
    node.start_with(|name, _, log| Process::start(name, &mut command, log)).unwrap();
}

pub(crate) fn replace_volume(cluster: &mut ProcessCluster, id: i32, new_cluster: &str) {
    cluster.end(id, End::Kill).unwrap();
    fs::remove_dir_all(cluster.node(id).unwrap().data()).unwrap();
    start(cluster, id, new_cluster);
}

#[track_caller]
/// Checks that node 3 finishes its repair, and that its vote then counts.
fn assert_repaired(cluster: &mut ProcessCluster) {
    cluster.wait_for_log(3, "joining under repair").unwrap();
    cluster.wait_for_log(3, "the repair is complete").unwrap();
    let before = cluster.wait_for_voters().unwrap();
    cluster.end(before.leader, End::Kill).unwrap();
    assert!(cluster.wait_for_leader(before.epoch).unwrap().high_watermark > before.high_watermark);
    start(cluster, before.leader, "");
    cluster.wait_for_voters().unwrap();
}

#[test]
fn an_idle_container_writes_its_configuration_and_leaves_the_volume_alone() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).unformatted().unwrap();
    let mut command = entry_point(&cluster, 1, "standalone");
    let node = cluster.node_mut(1).unwrap();
    let (config, data) = (node.config().with_extension("final"), node.data());
    node.start_with(|name, _, log| Process::start(name, command.arg("--idle"), log)).unwrap();
    cluster.wait_for_log(1, "the node stays stopped").unwrap();
    let status = quorate(["recover", "status", "--config", config.to_str().unwrap()]);
    assert_eq!(text(&status.stdout), "controller 1, not formatted, no plan\n");
    cluster.end(1, End::Terminate).unwrap();
    assert!(!data.exists());
}

#[test]
fn a_replaced_volume_joins_a_dynamic_quorum_as_an_observer() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).unformatted().unwrap();
    let voters = cluster.controllers().map(|node| {
        format!("{}@{}:{}", node.id, node.endpoint(), text(&quorate(["random-uuid"]).stdout).trim())
    });
    let voters = voters.collect::<Vec<_>>().join(",");
    (1..=3).for_each(|id| start(&mut cluster, id, &voters));
    cluster.wait_for_voters().unwrap();
    replace_volume(&mut cluster, 3, &voters);
    assert_repaired(&mut cluster);

    // Only the voter list leads this node to the others.
    cluster.end(3, End::Kill).unwrap();
    let mut command = entry_point(&cluster, 3, &voters);
    let node = cluster.node_mut(3).unwrap();
    command.env("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", node.endpoint());
    fs::remove_dir_all(node.data()).unwrap();
    fs::write(node.log(), "").unwrap();
    node.start_with(|name, _, log| Process::start(name, &mut command, log)).unwrap();
    assert_repaired(&mut cluster);

    let old = cluster.directory(3).unwrap();
    replace_volume(&mut cluster, 3, "");
    // The leader may still list the old directory as live.
    cluster.wait_for_log(3, "joining as an observer").unwrap();
    cluster.run_quorum_command(&["remove", "3", "--directory", &old]).unwrap();
    cluster.run_quorum_command(&["add", "3"]).unwrap();
    assert_ne!(cluster.directory(3).unwrap(), old);
    assert_eq!(cluster.wait_for_voters().unwrap().voters.len(), 3);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_replaced_volume_starts_under_repair_in_a_static_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).static_voters(true).unformatted().unwrap();
    (1..=3).for_each(|id| start(&mut cluster, id, "static"));
    cluster.wait_for_voters().unwrap();
    for new_cluster in ["", "static"] {
        replace_volume(&mut cluster, 3, new_cluster);
        assert_repaired(&mut cluster);
    }
}

#[test]
fn standalone_creates_no_second_cluster_beside_a_running_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).unformatted().unwrap();
    start(&mut cluster, 1, "standalone");
    cluster.wait_for_leader(0).unwrap();
    cluster.end(1, End::Terminate).unwrap();
    start(&mut cluster, 1, "standalone");
    cluster.wait_for_log(1, "QUORATE_NEW_CLUSTER is still set").unwrap();
    cluster.wait_for_leader(1).unwrap();
    let other = run(entry_point(&cluster, 2, "standalone").env("CLUSTER_ID", "other"), TIMEOUT);
    assert!(text(&other.unwrap().stderr).contains("it belongs to cluster"));
    assert!(!cluster.node(2).unwrap().data().exists());
    start(&mut cluster, 2, "standalone");
    cluster.wait_for_log(2, "joining as an observer").unwrap();
    cluster.run_quorum_command(&["add", "2"]).unwrap();
}

#[test]
fn unanimous_needs_another_controller_to_ask() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = three_controllers(&dir).unformatted().unwrap();
    let mut command = entry_point(&cluster, 1, "unanimous");
    command.env("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", cluster.node(1).unwrap().endpoint());
    let output = run(&mut command, TIMEOUT).unwrap();
    assert!(text(&output.stderr).contains("needs at least two addresses"), "{output:?}");
    assert!(!cluster.node(1).unwrap().data().exists());
}

#[test]
fn variables_override_the_mounted_file_and_the_result_is_private() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).unformatted().unwrap();
    let config = cluster.node(1).unwrap().config();
    let metadata = dir.path().join("metadata");
    let mounted = format!("metadata.log.dir={}\nnode.id=7\\", metadata.display());
    fs::write(config.with_extension("mounted"), mounted).unwrap();
    start(&mut cluster, 1, "standalone");
    assert_eq!(cluster.wait_for_leader(0).unwrap().leader, 1);
    assert!(metadata.join("__cluster_metadata-0").is_dir());
    let mode = fs::metadata(config.with_extension("final")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    cluster.end(1, End::Terminate).unwrap();
    let other = run(entry_point(&cluster, 1, "").env("CLUSTER_ID", "other"), TIMEOUT).unwrap();
    assert!(text(&other.stderr).contains("Invalid cluster.id"), "{other:?}");
}

#[test]
fn wrong_settings_leave_the_volume_empty() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = three_controllers(&dir).unformatted().unwrap();
    for (name, value, error) in [
        ("CLUSTER_ID", "", "CLUSTER_ID is not set"),
        ("QUORATE_NEW_CLUSTER", "static", "does not match the configuration"),
        ("QUORATE_NEW_CLUSTER", "true", "true"),
        ("QUORATE_LAYOUT", "3.9", "3.9"),
        ("KAFKA_NODE_ID", "one", "node.id"),
        ("KAFKA_OPTS", "-Djava.security.manager", "-Djava.security.manager is not applied"),
    ] {
        let output = run(entry_point(&cluster, 1, "standalone").env(name, value), TIMEOUT).unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(text(&output.stderr).contains(error), "{output:?}");
        assert!(!cluster.node(1).unwrap().data().exists());
    }
}

/// Builds the entry point's command without KAFKA_LOG_DIRS, in a namespace whose `/tmp` is `tmp`.
fn with_private_tmp(cluster: &ProcessCluster, tmp: &Path) -> Command {
    // The binary is opened first, because it can be below /tmp.
    let script = r#"exec 3<"$0" && mount --bind "$1" /tmp &&
        exec /proc/self/fd/3 container --mounted-config /tmp/absent --final-config /tmp/final"#;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", script, BINARY]).arg(tmp);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    for (name, value) in entry_point(cluster, 1, "standalone").get_envs() {
        command.env(name, value.unwrap());
    }
    command.env_remove("KAFKA_LOG_DIRS");
    command
}

#[test]
#[ignore = "needs user namespaces; the gate runs it"]
fn the_default_directory_is_formatted_only_if_a_setting_names_it() {
    let dir = tempfile::tempdir().unwrap();
    let tmp = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).unformatted().unwrap();
    let error = refusal(&run(&mut with_private_tmp(&cluster, tmp.path()), TIMEOUT).unwrap());
    assert!(error.contains("KAFKA_LOG_DIRS is not set"), "{error}");
    assert!(!tmp.path().join("kafka-logs").exists());

    // The second start finds the directory formatted, and needs no setting.
    for (epoch, setting) in [(0, Some(("KAFKA_LOG_DIR", "/tmp/kafka-logs"))), (1, None)] {
        let mut command = with_private_tmp(&cluster, tmp.path());
        command.envs(setting);
        let node = cluster.node_mut(1).unwrap();
        node.start_with(|name, _, log| Process::start(name, &mut command, log)).unwrap();
        cluster.wait_for_leader(epoch).unwrap();
        cluster.end(1, End::Terminate).unwrap();
    }
    assert!(tmp.path().join("kafka-logs/__cluster_metadata-0").is_dir());
}
