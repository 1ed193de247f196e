//! `quorate run`, `quorum describe` and `dev` as scripts meet them: exit codes, lines, and what stops what.

mod bootstrap;

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use rustix::process::Pid;
use serde_json::Value;

use crate::support::{BINARY, Home, LEADER, TIMEOUT, quorate, stdout, text, wait_until};
use quorate_testkit::{End, NO_IDLE_WRITES, Process, free_port, wait_for};

#[test]
fn a_controller_leads_acknowledges_and_hands_over() {
    let mut home = Home::formatted("");
    let mut last_epoch = 0;
    for _ in 1..=2 {
        let lines = stdout(home.start(&["--workload", "inflight=8,size=100,rate=200"]));
        home.wait_for(LEADER);
        let log = home.log();
        let epoch = log.split_once(LEADER).and_then(|(_, rest)| rest.lines().next()).expect("it");
        let acks: Vec<String> = lines.take(20).collect();
        let mut ids = Vec::new();
        let mut offsets = Vec::new();
        for ack in &acks {
            let words: Vec<&str> = ack.split(' ').collect();
            let ["ack", id, offset, acknowledged_in] = words[..] else { panic!("{ack}") };
            assert_eq!((id.len(), acknowledged_in), (32, epoch), "{ack}");
            ids.push(id.to_owned());
            offsets.push(offset.parse::<i64>().expect("an offset"));
        }
        assert!(offsets.is_sorted_by(|a, b| a < b), "{offsets:?}");
        assert!(ids.is_sorted_by(|a, b| a < b), "{ids:?}");

        let output = quorate(["quorum", "describe", "--bootstrap-controller", &home.endpoint()]);
        assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
        let status = text(&output.stdout);
        assert!(
            status.starts_with("ClusterId:              cluster\nLeaderId:               1\n"),
            "{status}"
        );
        home.stop();
        let epoch = epoch.parse().expect("a number");
        assert!(epoch > last_epoch, "{epoch} after {last_epoch}");
        last_epoch = epoch;
    }
}

#[test]
fn a_workload_without_a_reader_ends_and_the_node_goes_on() {
    let mut home = Home::formatted("");
    let node = home.start(&["--workload", "inflight=8,rate=0"]);
    drop(stdout(node));
    home.wait_for("stdout is closed");
    home.stop();
}

#[test]
fn a_measured_workload_prints_its_marks_and_one_report_and_the_node_goes_on() {
    // Idle writes would add to the syncs that are counted below.
    let mut home = Home::formatted(NO_IDLE_WRITES);
    // The window is empty if the machine stalls throughout.
    wait_until("a measurement with commits", || {
        if home.node.is_running() {
            home.stop();
        }
        let node = home.start(&["--workload", "inflight=4,size=100,seconds=0.3,warmup=0.1"]);
        let lines: Vec<String> = stdout(node).take(3).collect();
        let [begins, ends, report] = &lines[..] else { panic!("{lines:?}") };
        assert_eq!((begins.as_str(), ends.as_str()), ("begins", "ends"));
        let report: Value = serde_json::from_str(report).expect("JSON");
        let count = |name: &str| report[name].as_u64().unwrap_or_else(|| panic!("{report}"));
        assert_eq!(count("records"), 4 * count("appends"), "{report}");
        // Each append was synced before it was committed: there is one voter.
        assert!(count("durable_groups").abs_diff(count("appends")) <= 2, "{report}");
        assert_eq!(["not_appended", "unknown", "unfinished"].map(count), [0; 3], "{report}");
        let latency = |name: &str| report["latency_us"][name].as_f64().expect(name);
        assert!(latency("p50") <= latency("max"), "{report}");
        count("records") > 0 && latency("p50") > 0.0
    });
    home.wait_for("the measurement is complete");
    let output = quorate(["quorum", "describe", "--bootstrap-controller", &home.endpoint()]);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    home.stop();
}

#[test]
fn a_directory_that_is_not_this_nodes_is_refused_with_its_own_code() {
    let unformatted = Home::new("");
    let (code, message) = unformatted.refused();
    assert!(code == Some(2) && message.contains("is not formatted"), "{code:?} {message}");

    let mut home = Home::formatted("");
    home.lead();
    let (code, message) = home.refused();
    assert!(code == Some(2) && message.contains("is locked"), "{code:?} {message}");
    home.stop();

    let properties = fs::read_to_string(home.config()).expect("readable");
    fs::write(home.config(), properties.replace("node.id=1", "node.id=2")).expect("written");
    let (code, message) = home.refused();
    assert!(
        code == Some(2) && message.contains("node.id is 1, but 2 is expected"),
        "{code:?} {message}"
    );
    fs::write(home.config(), properties).expect("written");

    let state = home.data().join("__cluster_metadata-0/quorum-state");
    // Without this file the directory may be a bad copy, and is refused instead of repaired.
    fs::remove_file(home.data().join("quorate-synced")).expect("removed");
    fs::write(&state, "{").expect("written");
    let (code, message) = home.refused();
    assert!(code == Some(2) && message.contains("quorum-state"), "{code:?} {message}");
    assert_eq!(
        fs::read_to_string(&state).expect("readable"),
        "{",
        "a damaged file is not replaced"
    );
}

#[test]
fn a_bad_configuration_is_refused_as_such() {
    for (more, expected) in [
        ("process.roles=broker,controller", "Quorate runs only the controller role"),
        (
            "controller.quorum.fetch.timeout.ms=2s",
            "controller.quorum.fetch.timeout.ms=2s is not an integer",
        ),
    ] {
        let home = Home::new(more);
        let (code, message) = home.refused();
        assert!(code == Some(1) && message.contains(expected), "{more}: {code:?} {message}");
        assert!(!home.data().exists());
    }
    let home = Home::formatted("");
    let _taken =
        TcpListener::bind((Ipv4Addr::LOCALHOST, home.node.port())).expect("free until now");
    let (code, message) = home.refused();
    assert!(code == Some(1) && message.contains(&home.endpoint()), "{code:?} {message}");
    assert_eq!(
        quorate(["run", "-c", &home.config(), "--workload", "speed=1"]).status.code(),
        Some(1)
    );
}

#[test]
fn without_a_leader_the_nodes_say_why() {
    let mut home = Home::new("controller.quorum.election.timeout.ms=100");
    let silent = free_port().unwrap();
    let voters = format!(
        "1@127.0.0.1:{}:QuorateDirOfNode001AAA,2@127.0.0.1:{silent}:QuorateDirOfNode002AAA",
        home.node.port()
    );
    home.format(&["-I", &voters]);
    quorate_testkit::end_empty_wait(&quorate_storage::RealFs, &home.data(), 1).unwrap();
    home.start(&[]);
    home.wait_for("election round");
    let describe = ["quorum", "describe", "--timeout", "0", "--bootstrap-controller"];
    // A round that has just begun has no responses yet.
    let with_refusal = |flags: &[&str]| {
        let endpoint = home.endpoint();
        let output = wait_for("a round with a refusal", TIMEOUT, || {
            let output = quorate([&describe[..], &[&endpoint], flags].concat());
            let out = text(&output.stdout);
            let is_refused = out.contains("failed: connection-refused")
                || out.replace(' ', "").contains(r#""kind":"connection-refused""#);
            Ok(is_refused.then_some(output))
        });
        output.unwrap()
    };
    let output = with_refusal(&[]);
    assert_eq!(output.status.code(), Some(1));
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    assert!(err.starts_with("error: there is no leader"), "{err}");
    for expected in [
        "There is no leader: 1 of 2 voters can be reached, and 2 are needed.\n".to_owned(),
        format!("node 1 ({}): ", home.endpoint()),
        "request to node 2 failed: connection-refused\n".to_owned(),
        format!("\nnode 2 (127.0.0.1:{silent}): Connection refused"),
    ] {
        assert!(out.contains(&expected), "no {expected:?} in\n{out}");
    }
    let output = with_refusal(&["--json"]);
    let json: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!((output.status.code(), &json["leaderId"]), (Some(1), &Value::from(-1)));
    assert_eq!(json["replicas"][0]["lastRound"]["answers"][0]["kind"], "connection-refused");
    home.stop();

    let nobody = quorate(describe.iter().copied().chain([home.endpoint().as_str()]));
    assert_eq!(nobody.status.code(), Some(1));
    assert!(text(&nobody.stderr).starts_with("error: cannot reach any controller: "));
}

/// `dev --json` in a directory, until it has a leader.
fn dev(dir: &Path) -> (Process, Vec<Value>) {
    let mut command = Command::new(BINARY);
    command.args(["dev", "--json", "--dir"]).arg(dir).stdin(Stdio::null());
    let mut dev = Process::spawn("quorate dev", command.stdout(Stdio::piped())).unwrap();
    let mut seen = Vec::new();
    let start = Instant::now();
    for line in stdout(&mut dev) {
        let value: Value = serde_json::from_str(&line).expect("JSON");
        let leads = value["leaderId"].as_i64().is_some_and(|id| id > 0);
        seen.push(value);
        if leads {
            break;
        }
        assert!(start.elapsed() < TIMEOUT, "no leader: {seen:?}");
    }
    (dev, seen)
}

/// The processes that run with a configuration in this directory.
fn nodes_in(dir: &Path) -> Vec<Pid> {
    let dir = dir.display().to_string();
    let entries = fs::read_dir("/proc").expect("/proc").flatten();
    entries
        .filter_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let command = fs::read(entry.path().join("cmdline")).ok()?;
            let command = String::from_utf8_lossy(&command).into_owned();
            (command.contains("\0run\0") && command.contains(&dir)).then(|| Pid::from_raw(pid))?
        })
        .collect()
}

/// Whether a process is gone, or a zombie, whose files are closed: its command line is gone before its locks are. It shows as a
/// zombie already while another of its threads is in a sync, and holds them.
fn has_ended(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    let state = stat.ok().and_then(|stat| stat.rsplit(") ").next()?.chars().next());
    let threads =
        fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero())).map_or(0, Iterator::count);
    threads <= 1 && state.is_none_or(|state| matches!(state, 'Z' | 'X'))
}

#[test]
fn dev_has_a_leader_goes_on_in_its_directory_and_leaves_no_orphans() {
    let place = tempfile::tempdir().expect("a directory");
    let dir = place.path().canonicalize().expect("it exists").join("quorum");
    let (first, seen) = dev(&dir);
    assert_eq!(seen[0]["bootstrapControllers"].as_array().map(Vec::len), Some(3));
    let nodes = nodes_in(&dir);
    assert_eq!(nodes.len(), 3);
    let files = || {
        let names = ["quorum.json", "broker.properties", "node1/controller.properties"];
        names.map(|name| fs::metadata(dir.join(name)).unwrap().modified().unwrap())
    };
    let before = files();
    let refused = quorate(["dev", "--dir", dir.to_str().unwrap()]);
    assert_eq!((refused.status.code(), text(&refused.stdout).len()), (Some(1), 0));
    assert!(text(&refused.stderr).contains("is in use by a running quorum"));
    assert_eq!(files(), before);
    first.end(End::Kill).unwrap();
    wait_until("no orphans", || nodes.iter().all(|pid| has_ended(*pid)));

    let (second, again) = dev(&dir);
    assert_eq!(again[0], seen[0], "the same addresses");
    let epoch = |seen: &[Value]| seen.last().and_then(|last| last["leaderEpoch"].as_i64());
    assert!(epoch(&again) > epoch(&seen), "a new epoch of the same log");
    assert_eq!(second.end(End::Terminate).unwrap().code(), Some(0));
    assert_eq!(nodes_in(&dir), []);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn dev_runs_spares_and_its_directory_keeps_them() {
    let dir = tempfile::tempdir().expect("a directory");
    for flag in ["--spares=2", "--spares=0"] {
        let mut command = Command::new(BINARY);
        command.args(["dev", flag, "--dir"]).arg(dir.path()).stdin(Stdio::null());
        let mut dev = Process::spawn("quorate dev", command.stdout(Stdio::piped())).unwrap();
        let (lines, start) = (dev.stdout_lines().unwrap(), Instant::now());
        let mut in_time = lines.iter().take_while(|_| start.elapsed() < TIMEOUT);
        assert!(in_time.any(|it| it.contains("=leader(") && it.matches("=spare(").count() == 2));
        let config = std::fs::read_to_string(dir.path().join("node5/controller.properties"));
        assert!(config.unwrap().contains("quorate.voters.pool=1@"));
        assert_eq!(dev.end(End::Terminate).unwrap().code(), Some(0));
    }
}

#[test]
fn dev_says_how_to_get_kafka_and_java() {
    let dir = tempfile::tempdir().unwrap();
    let (home, data) = (dir.path().to_str().unwrap(), dir.path().join("data"));
    let said = |kafka: &str| {
        let mut dev = Command::new(BINARY);
        dev.args(["dev", "--brokers", "3", "--dir"])
            .arg(&data)
            .env("KAFKA_HOME", kafka)
            .env("JAVA_HOME", home);
        crate::support::refusal(&quorate_testkit::run(&mut dev, TIMEOUT).unwrap())
    };
    assert!(said("").contains("is not set") && said(home).contains("kafka.apache.org"));
    std::fs::create_dir(dir.path().join("libs")).unwrap();
    for (version, expected) in [("3.8.1", "has release 3.8"), ("3.9.0", "install Java 17")] {
        let jar = dir.path().join(format!("libs/kafka_2.13-{version}.jar"));
        std::fs::write(&jar, "").unwrap();
        assert!(said(home).contains(expected) && !data.exists());
        std::fs::remove_file(jar).unwrap();
    }
}
