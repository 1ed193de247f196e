//! `quorate recover` and `quorate restore` with real controllers. `cargo xtask drills` adds brokers.

mod fixture;
mod hosts;
mod install;
mod sources;

use std::fs;
use std::path::Path;

use quorate_admin::Connector;
use quorate_testkit::{End, NodeSpec, ProcessCluster};
use serde_json::Value;

use crate::support::{quorate, report, text, three_controllers, wait_until};

/// Runs a command whose arguments have no spaces, and returns its JSON.
#[track_caller]
fn json(command: &str) -> Value {
    report(&command.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn refused(command: &str, code: i32, reason: &str) {
    let output = quorate(command.split(' '));
    let error = text(&output.stderr);
    assert!(output.status.code() == Some(code) && error.contains(reason), "{command}: {error}");
}

fn voters(cluster: &ProcessCluster) -> String {
    let entries = cluster.controllers().map(|node| format!("{}@{}", node.id, node.endpoint()));
    entries.collect::<Vec<_>>().join(",")
}

fn install(cluster: &ProcessCluster, plan: &Path, id: i32) -> String {
    let config = cluster.node(id).unwrap().config();
    format!("recover install --plan {} --config {}", plan.display(), config.display())
}

/// Starts three controllers with the SCRAM user `alice`, and waits until all have her.
fn started(dir: &tempfile::TempDir, is_static: bool) -> ProcessCluster {
    let user = ["--add-scram", "SCRAM-SHA-256=[name=alice,password=secret]"].map(String::from);
    let builder = three_controllers(dir).static_voters(is_static).format_args(user.into());
    let mut cluster = builder.start().unwrap();
    wait_for_registrations(&cluster);
    cluster.wait_for_voters().unwrap();
    cluster
}

fn wait_for_registrations(cluster: &ProcessCluster) {
    wait_until("three registered controllers", || {
        let output =
            quorate(["metadata", "--json", "--bootstrap-controller", &cluster.bootstrap()]);
        let shown: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        shown["controllers"].as_array().is_some_and(|found| found.len() == 3)
    });
}

fn has_alice(cluster: &ProcessCluster, id: i32) -> bool {
    let log = cluster.node(id).unwrap().log_dir();
    let mut files = fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
    files.any(|path| {
        path.extension().is_some_and(|it| it == "checkpoint")
            && fs::read(path).unwrap().windows(5).any(|it| it == b"alice")
    })
}

/// The nodes about which node `id` has a `retired-voter` alarm.
fn retired(cluster: &ProcessCluster, id: i32) -> Vec<i32> {
    let endpoint = quorate_admin::Endpoint::new("127.0.0.1", cluster.port(id).unwrap());
    let view = quorate_admin::BlockingConnection::open(
        &Connector::plaintext(),
        &endpoint,
        crate::support::TIMEOUT,
    )
    .and_then(|mut connection| connection.describe_replica());
    let alarms = view.ok().and_then(|view| view.diagnostics()).into_iter().flat_map(|it| it.alarms);
    alarms.filter(|alarm| alarm.code == "retired-voter").map(|alarm| alarm.node_id).collect()
}

#[test]
#[ignore = "slow; the gate runs it"]
fn one_survivor_restores_the_quorum_and_a_retired_voter_is_rejected() {
    for is_static in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = started(&dir, is_static);
        let [survivor, second, third] = [1, 2, 3].map(|id| cluster.node(id).unwrap().data());
        let (plan, old_third) = (dir.path().join("plan"), dir.path().join("old-3"));
        let recover =
            format!("recover --source {} --voters {}", survivor.display(), voters(&cluster));
        let write = format!("{recover} --output {} --accept", plan.display());
        refused(&format!("{write} lost-metadata"), 2, "locked by a running process");
        let rehearsal = json(&recover);
        assert_eq!(rehearsal["rehearsal"], true);
        assert_eq!(
            rehearsal["origin"]["comparison"]["sources"][0]["damage"],
            serde_json::json!([])
        );
        let (config, bundle) = (cluster.node(1).unwrap().config(), dir.path().join("bundle"));
        json(&format!("recover inventory -c {} --output {}", config.display(), bundle.display()));
        cluster.end(1, End::Kill).unwrap();
        let old = cluster.wait_for_leader(0).unwrap();
        // An election can hide the leader for a moment.
        wait_until("a refusal", || {
            let output = quorate(format!("{write} damaged-log").split(' '));
            text(&output.stderr).contains("responds as the leader\n  a quorum with a leader")
        });
        cluster.kill_all();
        // The node has stopped since, but what was read from it while it ran makes no plan.
        let all = fixture::ALL_RISKS;
        refused(&format!("{write} {all} --source {}", bundle.display()), 2, "were running");
        fs::remove_dir_all(&second).unwrap();
        fs::rename(&third, &old_third).unwrap();

        let dry_run = json(&recover);
        assert_eq!(dry_run["accept"], "lost-metadata,unchecked-replicas");
        refused(&format!("{write} lost-metadata"), 1, "not accepted: unchecked-replicas");
        assert!(!plan.exists());
        let write = format!("{write} lost-metadata,unchecked-replicas");
        let report = json(&write);
        refused(&write, 1, "already exists");

        assert_eq!(json(&install(&cluster, &plan, 2))["executed"], false);
        assert!(!second.exists());
        for id in 1..=3 {
            let command = format!("{} --execute", install(&cluster, &plan, id));
            assert_eq!(json(&command)["action"], "install-snapshot");
            assert_eq!(json(&command)["action"], "nothing");
            let planned = &report["plan"]["voters"][usize::try_from(id - 1).unwrap()];
            assert_eq!(cluster.directory(id).unwrap(), planned["directoryId"]);
            assert!(has_alice(&cluster, id));
        }
        // The original is still a source.
        let kept = json(&install(&cluster, &plan, 1))["oldLog"].as_str().unwrap().to_owned();
        let again = json(&format!("recover --source {kept} --voters {}", voters(&cluster)));
        assert_eq!(again["base"], dry_run["base"]);

        cluster.start_controllers().unwrap();
        wait_for_registrations(&cluster);
        let new = cluster.wait_for_voters().unwrap();
        assert!(new.epoch > old.epoch + 900_000 && new.high_watermark > 1 << 48);

        // The old voter 3 returns at the address of the new one, after a restart of the others.
        cluster.kill_all();
        fs::rename(&third, dir.path().join("new-3")).unwrap();
        fs::rename(&old_third, &third).unwrap();
        cluster.start_controllers().unwrap();
        wait_until("the new quorum's alarm", || {
            retired(&cluster, 1).contains(&3) || retired(&cluster, 2).contains(&3)
        });
        wait_until("the retired voter's alarm", || retired(&cluster, 3) == [3]);
        let leader = cluster.wait_for_leader(new.epoch).unwrap();
        assert!(leader.leader != 3 && leader.high_watermark > new.high_watermark);

        // It remembers that without the new quorum.
        wait_until("the stored retirement", || {
            cluster.node(3).unwrap().log_dir().join("retired-voter").exists()
        });
        cluster.kill_all();
        cluster.start(3).unwrap();
        wait_until("the alarm after a restart", || retired(&cluster, 3) == [3]);
    }
}

#[test]
fn a_backup_is_restored_unless_it_is_damaged_and_a_second_recovery_follows() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = started(&dir, false);
    let (backup, plan) = (dir.path().join("backup"), dir.path().join("plan"));
    let (from, to) = (cluster.bootstrap(), backup.display());
    json(&format!("backup --bootstrap-controller {from} --output {to}"));
    cluster.kill_all();
    let restore = format!("restore --backup {to} --voters {}", voters(&cluster));
    let shown = text(&quorate(restore.split(' ')).stdout);
    assert!(
        shown.starts_with("This backup is from") && shown.contains("Deleted topics"),
        "{shown}"
    );

    let write =
        format!("{restore} --output {} --accept lost-metadata,unchecked-replicas", plan.display());
    let flip = |path: &Path| {
        let mut bytes = fs::read(path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(path, bytes).unwrap();
    };
    flip(&backup);
    refused(&write, 1, "damaged");
    assert!(!plan.exists());
    flip(&backup);
    json(&write);
    flip(&plan);
    refused(&format!("{} --execute", install(&cluster, &plan, 1)), 1, "damaged");
    flip(&plan);
    for id in 1..=3 {
        fs::remove_dir_all(cluster.node(id).unwrap().data()).unwrap();
        json(&format!("{} --execute", install(&cluster, &plan, id)));
        assert!(has_alice(&cluster, id));
    }
    cluster.start_controllers().unwrap();
    wait_for_registrations(&cluster);

    // A voter that loses its disk again must not get its directory id back.
    cluster.wait_for_voters().unwrap();
    cluster.end(3, End::Kill).unwrap();
    fs::remove_dir_all(cluster.node(3).unwrap().data()).unwrap();
    wait_until("a refusal", || {
        text(&quorate(install(&cluster, &plan, 3).split(' ')).stderr).contains("as a replaced disk")
    });

    // The restored quorum is lost in turn.
    let first = cluster.wait_for_leader(0).unwrap();
    cluster.kill_all();
    let (survivor, second) = (cluster.node(first.leader).unwrap().data(), dir.path().join("2nd"));
    fs::remove_dir_all(cluster.node(3 - first.leader).unwrap().data()).unwrap();
    json(&format!(
        "recover --source {} --voters {} --output {} --accept lost-metadata,unchecked-replicas",
        survivor.display(),
        voters(&cluster),
        second.display()
    ));
    for id in 1..=3 {
        json(&format!("{} --execute", install(&cluster, &second, id)));
        assert!(has_alice(&cluster, id));
        refused(&format!("{} --execute", install(&cluster, &plan, id)), 1, "does not succeed");
    }
    cluster.start_controllers().unwrap();
    wait_for_registrations(&cluster);
    let new = cluster.wait_for_voters().unwrap();
    assert!(new.epoch > first.epoch + 900_000 && new.high_watermark > 2 << 48);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_voter_with_another_plan_is_named_and_the_leader_is_not_blamed() {
    for is_static in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = started(&dir, is_static);
        cluster.kill_all();
        let (source, voters) = (cluster.node(1).unwrap().data(), voters(&cluster));
        let mut plans = ["a", "b"].map(|name| {
            let plan = dir.path().join(name);
            let report = json(&format!(
                "recover --source {} --voters {voters} --output {} --accept {}",
                source.display(),
                plan.display(),
                "lost-metadata,unchecked-replicas"
            ));
            (report["plan"]["start"]["offset"].as_i64().unwrap(), plan)
        });
        plans.sort();
        for (id, (_, plan)) in [(1, &plans[0]), (2, &plans[0]), (3, &plans[1])] {
            fs::remove_dir_all(cluster.node(id).unwrap().data()).unwrap();
            json(&format!("{} --execute", install(&cluster, plan, id)));
        }
        [1, 2].into_iter().for_each(|id| cluster.start(id).unwrap());
        cluster.wait_for_leader(0).unwrap();
        cluster.start(3).unwrap();
        wait_until("the diagnosis", || {
            let at = cluster.bootstrap();
            let output =
                quorate(["doctor", "--timeout=0", "--json", "--bootstrap-controller", &at]);
            let report: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert!(!report.to_string().contains("wipe"), "{report}");
            let findings = report["findings"].as_array().unwrap();
            let is_named = |it: &Value| {
                it["nodeId"] == 3 && it["cause"].as_str().unwrap().contains("has another plan")
            };
            !findings.is_empty() && findings.iter().all(is_named)
        });
    }
}

#[test]
fn an_unfinished_installation_is_repeated_and_a_lost_identity_is_restored() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = started(&dir, false);
    cluster.kill_all();
    let node = cluster.node(1).unwrap();
    let (data, config, plan) = (node.data(), node.config(), dir.path().join("plan"));
    let (meta, run) = (data.join("meta.properties"), format!("run {}", config.display()));
    let identity = || quorate_storage::meta_properties::read(&quorate_storage::RealFs, &data);
    let before = identity().unwrap().unwrap();
    let flags = "--no-initial-controllers --ignore-formatted";
    let format = format!("format {} {flags} --cluster-id={}", config.display(), before.cluster);

    fs::write(&meta, "").unwrap();
    refused(&run, 2, "move only this file aside");
    fs::remove_file(&meta).unwrap();
    refused(&run, 2, &format!("`quorate format {flags}` with its cluster id restores"));
    assert!(quorate(format.split(' ')).status.success());
    assert_eq!(identity().unwrap(), Some(before));

    let (source, voters) = (data.display(), voters(&cluster));
    let accept = "--accept lost-metadata,unchecked-replicas";
    let report = json(&format!(
        "recover --source {source} --voters {voters} --output {} {accept}",
        plan.display()
    ));
    // A directory in the place of its last file makes the installation fail.
    let obstacle = data.join("quorate-recovery.tmp");
    fs::create_dir(&obstacle).unwrap();
    let install = format!("{} --execute", install(&cluster, &plan, 1));
    refused(&install, 2, "repeat this command");
    fs::remove_dir(obstacle).unwrap();
    refused(&run, 2, "`quorate recover install` did not finish here");
    refused(&format, 1, "`quorate recover install` did not finish here");
    assert_eq!(json(&install)["action"], "install-snapshot");
    assert_eq!(cluster.directory(1).unwrap(), report["plan"]["voters"][0]["directoryId"]);
    cluster.start(1).unwrap();
}

#[test]
#[ignore = "slow; the gate runs it"]
fn empty_voters_prove_nothing_and_the_diagnosis_names_the_recovery() {
    for is_static in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = started(&dir, is_static);
        let old = cluster.wait_for_leader(0).unwrap();
        cluster.kill_all();
        for id in (1..=3).filter(|id| *id != old.leader) {
            cluster.replace(id, NodeSpec::quorate().through_launcher()).unwrap();
            cluster.wipe(id).unwrap();
        }
        cluster.start_controllers().unwrap();
        wait_until("the diagnosis", || {
            let at = cluster.bootstrap();
            let output =
                quorate(["doctor", "--timeout=0", "--json", "--bootstrap-controller", &at]);
            text(&output.stdout).contains("too few intact voters are left; use `quorate recover`")
        });
        cluster.end_all().unwrap();
        let sources = cluster.controllers().map(|it| format!(" --source {}", it.data().display()));
        let sources: String = sources.collect();
        let report = json(&format!("recover --voters {}{sources}", voters(&cluster)));
        let item = report["risks"][0]["items"][0].as_str().unwrap();
        assert!(item.ends_with("1 of 3 voters have an intact source"), "{report}");
    }
}
