//! How a new cluster's log begins: with what its directory was formatted with, once.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_wire::batch::{Batch, batches, encode_data};
use quorate_wire::metadata::{FeatureLevelRecord, MetadataRecord};

use crate::repair::segment;
use crate::support::{Home, LEADER, TIMEOUT, quorate, stdout, text, wait_until};

const BEGUN: &str = "the activation records are committed";

/// The batches of data records in a segment or a checkpoint. Routine writes are left out, unless
/// they come before or inside the bootstrap transaction, where they must not be.
fn data_batches(path: &Path) -> Vec<Batch> {
    let bytes = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    // Zeros may be behind the last one.
    let all = batches(bytes.into()).map_while(Result::ok);
    let mut kept = Vec::new();
    let mut in_transaction = false;
    for batch in all.filter(|batch| !batch.is_control()) {
        let records = decoded(&values(&batch));
        if kept.is_empty() || in_transaction || !records.iter().all(is_routine) {
            kept.push(batch);
        }
        for record in records {
            match record {
                MetadataRecord::BeginTransaction(_) => in_transaction = true,
                MetadataRecord::EndTransaction(_) => in_transaction = false,
                _ => {}
            }
        }
    }
    kept
}

/// Tells whether an active controller writes this record by itself. A workload's NoOpRecords differ
/// by their payload.
fn is_routine(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::RegisterController(_))
        || *record == MetadataRecord::NoOp(Default::default())
}

fn values(batch: &Batch) -> Vec<Bytes> {
    let records = batch.records().expect("records").map(|record| record.expect("a record"));
    records.map(|record| Bytes::copy_from_slice(record.value.expect("a value"))).collect()
}

fn all_values(path: &Path) -> Vec<Bytes> {
    data_batches(path).iter().flat_map(values).collect()
}

fn decoded(values: &[Bytes]) -> Vec<MetadataRecord> {
    let decode = |value: &Bytes| MetadataRecord::decode(value.clone()).expect("a record").0;
    values.iter().map(decode).collect()
}

fn names(values: &[Bytes]) -> Vec<&'static str> {
    decoded(values).iter().map(MetadataRecord::name).collect()
}

/// Returns SCRAM users, whose records spread the bootstrap over several batches.
fn scram_users<const N: usize>() -> [String; N] {
    let credential = "saltedpassword=c2VjcmV0,salt=c2FsdA==,iterations=4096";
    std::array::from_fn(|n| format!("SCRAM-SHA-256=[name=user{n},{credential}]"))
}

fn level(level: i16) -> Bytes {
    let record = FeatureLevelRecord {
        name: "metadata.version".to_owned(),
        feature_level: level,
        ..Default::default()
    };
    MetadataRecord::FeatureLevel(record).encode(0).expect("it fits version 0")
}

/// A copy of what Kafka left of node 1 in one of its trees, with other files in place of those that a run added.
fn of_kafka(tree: &str) -> (Home, PathBuf) {
    let source =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/dirs").join(tree).join("n1");
    let home = Home::new("");
    let log = home.node.log_dir();
    fs::create_dir_all(&log).expect("made");
    let checkpoint = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
    for name in ["meta.properties", "bootstrap.checkpoint", checkpoint] {
        let from = source.join(name);
        if from.exists() {
            fs::copy(from, home.data().join(name)).expect("copied");
        }
    }
    (home, source)
}

/// Runs the node until its log has begun, and once more: then it must be as it was.
fn begun(home: &mut Home) -> Vec<Batch> {
    home.start(&[]);
    home.wait_for(BEGUN);
    home.stop();
    let first = data_batches(&segment(&home.node));
    home.start(&[]);
    home.wait_for("this node is the active controller");
    home.stop();
    assert!(!home.log().contains(BEGUN), "{}", home.log());
    assert_eq!(data_batches(&segment(&home.node)), first);
    first
}

#[test]
fn a_log_begins_with_the_records_with_which_kafkas_controller_begins_it() {
    for tree in ["run-plain-4.0.0", "run-plain-4.2.1", "run-plain-4.4.0"] {
        let (mut home, source) = of_kafka(tree);
        let kafkas = source.join("__cluster_metadata-0/00000000000000000000.log");
        let [ours] = &begun(&mut home)[..] else { panic!("{tree}: one batch") };
        let kafkas = &data_batches(&kafkas)[0];
        assert_eq!(values(ours), values(kafkas), "{tree}");
        assert_eq!(ours.base_offset(), kafkas.base_offset(), "{tree}");
    }
}

#[test]
fn all_that_a_directory_was_formatted_with_is_in_the_log_once_and_in_order() {
    for (tree, begin, end) in [
        ("format-4.0.0-standalone", "BeginTransactionRecord", 1),
        ("format-4.0.0-scram", "BeginTransactionRecord", 1),
        ("format-4.2.1-standalone", "BeginTransactionRecord", 2),
        ("format-4.4.0-standalone", "BeginTransactionRecord", 2),
        ("format-4.4.0-scram", "BeginTransactionRecord", 2),
        ("format-4.4.0-feature-levels", "BeginTransactionRecord", 2),
        ("format-4.4.0-release-3.9", "BeginTransactionRecord", 1),
        // It knows no transactions.
        ("format-4.4.0-release-3.3", "FeatureLevelRecord", 0),
    ] {
        let (mut home, source) = of_kafka(tree);
        let kafkas = source.join("bootstrap.checkpoint");
        let checkpoint = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
        let kafkas = if kafkas.exists() { kafkas } else { source.join(checkpoint) };
        let formatted = all_values(&kafkas);
        let [ours] = &begun(&mut home)[..] else { panic!("{tree}: one batch") };
        let ours = values(ours);
        assert_eq!(names(&ours)[0], begin, "{tree}");
        let from = usize::from(end > 0);
        assert_eq!(ours[from..ours.len() - end], formatted, "{tree}");
        let more = &names(&ours)[ours.len() - end..];
        assert_eq!(more, &["ConfigRecord", "EndTransactionRecord"][2 - end..], "{tree}");
    }
}

#[test]
fn a_workload_comes_behind_them() {
    for (flags, level_of, min_insync) in [
        (&["--layout", "4.0"][..], 25, None),
        (&["--layout", "4.0", "--release-version", "4.2"], 29, Some("3")),
        (&["--release-version", "4.2"], 29, Some("3")),
        (&[], 33, Some("3")),
    ] {
        let mut home = Home::new("min.insync.replicas=3");
        let config = home.config();
        let format = ["format", "-t", "cluster", "-s", "-c", &config];
        let output = quorate([&format[..], flags].concat());
        assert!(output.status.success(), "{}", text(&output.stderr));
        let node = home.start(&["--workload", "rate=200"]);
        assert!(stdout(node).next().expect("a line").starts_with("ack "));
        home.stop();
        let values = all_values(&segment(&home.node));
        assert_eq!(values[1], level(level_of), "{flags:?}");
        let configured = decoded(&values).into_iter().find_map(|record| match record {
            MetadataRecord::Config(config) => config.value,
            _ => None,
        });
        assert_eq!(configured.as_deref(), min_insync, "{flags:?}");
        // The registration may share a batch with the workload.
        let mut names = names(&values);
        names.retain(|name| *name != "RegisterControllerRecord");
        let first_no_op = names.iter().position(|name| *name == "NoOpRecord").expect("a workload");
        assert_eq!(names[first_no_op - 1], "EndTransactionRecord", "{names:?}");
    }
}

/// As a leader leaves it that is lost in the middle: the next one takes it back, and begins anew.
#[test]
fn what_a_lost_leader_left_half_done_is_aborted_and_done_whole() {
    let mut home = Home::new("internal.metadata.max.batch.size.in.bytes=1024");
    let users = scram_users::<24>();
    let config = home.config();
    let mut format = vec!["format", "-t", "cluster", "-s", "-c", &config];
    format.extend(users.iter().flat_map(|user| ["--add-scram", user.as_str()]));
    let output = quorate(format);
    assert!(output.status.success(), "{}", text(&output.stderr));
    home.start(&[]);
    wait_for_bootstrap(&home);
    home.stop();
    let whole = data_batches(&segment(&home.node));
    assert!(whole.len() >= 3, "{} batches", whole.len());
    let all = all_values(&segment(&home.node));
    assert_eq!(names(&all).last(), Some(&"EndTransactionRecord"));

    // The log as it was before each of its batches.
    let bytes = fs::read(segment(&home.node)).expect("readable");
    for (index, next) in whole.iter().enumerate() {
        let next = next.bytes();
        let at = bytes.windows(next.len()).position(|window| window == next).expect("it is there");
        fs::write(segment(&home.node), &bytes[..at]).expect("cut");
        // These files describe another log, so this one would count as damaged.
        fs::remove_file(home.data().join("quorate-synced")).unwrap();
        fs::remove_file(home.node.log_dir().join("leader-epoch-checkpoint")).unwrap();
        home.start(&[]);
        wait_for_bootstrap(&home);
        home.stop();
        let left = whole[..index].iter().map(|batch| values(batch).len()).sum();
        let again = all_values(&segment(&home.node));
        assert_eq!(again[..left], all[..left], "what is in the log stays");
        // Of a transaction that was not begun nothing is taken back.
        let aborted = usize::from(left > 0);
        assert_eq!(again[left + aborted..], all, "all of it, once");
        assert!(aborted == 0 || names(&again)[left] == "AbortTransactionRecord", "{index}");
    }
    let users: BTreeSet<_> = all.iter().collect();
    assert_eq!(users.len(), all.len(), "each record is another");
}

fn wait_for_bootstrap(home: &Home) {
    home.wait_for(LEADER);
    wait_until("the bootstrap transaction ends", || has_whole_beginning(home));
}

/// Covers bootstrap files of old and future releases, whether or not the node needs them.
#[test]
#[ignore = "slow; the gate runs it"]
fn a_bootstrap_file_is_refused_where_it_is_needed_and_of_no_use() {
    let written = |home: &Home, content: &[u8]| {
        fs::write(home.data().join("bootstrap.checkpoint"), content).expect("written");
    };
    // Kafka's first formatters wrote the records alone.
    let bare = encode_data(0, 0, 0, &[level(7)]);
    let formatted = |content: &[u8]| {
        let home = Home::new("");
        let format = ["format", "-t", "cluster", "-s", "--layout", "4.0", "-c", &home.config()];
        let output = quorate(format);
        assert!(output.status.success(), "{}", text(&output.stderr));
        let whole = fs::read(home.data().join("bootstrap.checkpoint")).expect("readable");
        match content {
            b"no footer" => written(&home, &whole[..whole.len() - 75]),
            b"none" => fs::remove_file(home.data().join("bootstrap.checkpoint")).expect("gone"),
            content => written(&home, content),
        }
        home
    };
    // What the tools say of a start: the exit codes of `log verify` and `snapshot verify`, and whether it is refused.
    let told = |home: &Home| {
        let dir = home.data().display().to_string();
        let run = |command: &str, task: &str| quorate([command, task, "--json", &dir]);
        let list: serde_json::Value =
            serde_json::from_slice(&run("snapshot", "list").stdout).expect("JSON");
        let codes = ["log", "snapshot"].map(|command| run(command, "verify").status.code());
        (codes, list["atStart"]["refused"].as_bool())
    };
    let sound = ([Some(0); 2], Some(false));
    assert_eq!(told(&formatted(&bare)), sound);
    assert_eq!(
        begun(&mut formatted(&bare)).iter().flat_map(values).collect::<Vec<_>>(),
        [level(7)]
    );
    let without = begun(&mut formatted(b"none"));
    let names = names(&without.iter().flat_map(values).collect::<Vec<_>>());
    assert_eq!(
        names,
        ["BeginTransactionRecord", "FeatureLevelRecord", "EndTransactionRecord"],
        "as Kafka begins without the file"
    );

    let too_old = encode_data(0, 0, 0, &[level(3)]);
    let too_new = encode_data(0, 0, 0, &[level(99)]);
    let no_version = encode_data(0, 0, 0, &[no_op()]);
    let mut bits = bare.to_vec();
    bits[40] ^= 1;
    let mut begun_before = Home::formatted("");
    begun(&mut begun_before);
    for (content, expected) in [
        (&too_old[..], "unsupported metadata.version 3 (known levels: 7 to 34)"),
        (&too_new[..], "unsupported metadata.version 99"),
        (&no_version[..], "there is no metadata.version"),
        (&bits[..], "bootstrap.checkpoint, position 0"),
        (b"", "the file ends without"),
        (b"no footer", "the file ends without a snapshot footer"),
    ] {
        let home = formatted(content);
        // They know the file, and not what the state machine makes of its records.
        let is_damaged = expected.contains("position") || expected.contains("ends without");
        let damaged = ([Some(1); 2], Some(true));
        assert_eq!(told(&home), if is_damaged { damaged } else { sound }, "{expected}");
        let (code, message) = home.refused();
        assert!(code == Some(2) && message.contains(expected), "{code:?} {message}");
        assert!(message.contains("format"), "the next step: {message}");

        if content != b"no footer" {
            written(&begun_before, content);
            let (codes, is_refused) = told(&begun_before);
            assert_eq!((codes[0], is_refused), (Some(i32::from(is_damaged)), Some(false)));
        }
        begun_before.start(&[]);
        begun_before.wait_for(LEADER);
        begun_before.stop();
    }
}

fn no_op() -> Bytes {
    MetadataRecord::NoOp(Default::default()).encode(0).expect("it fits version 0")
}

/// Three voters, whose leader is killed the moment that it leads, again and again.
#[test]
#[ignore = "slow; the gate runs it"]
fn leaders_that_change_in_the_middle_leave_each_record_once() {
    let mut homes: Vec<Home> = (0..3).map(|_| Home::new("")).collect();
    let servers: Vec<String> = homes.iter().map(Home::endpoint).collect();
    let voters: Vec<String> = (1..)
        .zip(&servers)
        .map(|(id, server)| format!("{id}@{server}:QuorateDirOfNode00{id}AAA"))
        .collect();
    for (id, home) in (1..).zip(&homes) {
        let properties = fs::read_to_string(home.config()).expect("readable");
        let more = format!(
            "controller.quorum.bootstrap.servers={}\n\
             internal.metadata.max.batch.size.in.bytes=1024\n",
            servers.join(",")
        );
        let properties = properties.replace("node.id=1\n", &format!("node.id={id}\n"));
        fs::write(home.config(), properties + &more).expect("written");
        let (config, voters) = (home.config(), voters.join(","));
        let users = scram_users::<48>();
        let mut format = vec!["format", "-t", "cluster", "-I", &voters, "-c", &config];
        format.extend(users.iter().flat_map(|user| ["--add-scram", user.as_str()]));
        let output = quorate(format);
        assert!(output.status.success(), "{}", text(&output.stderr));
    }
    for home in &mut homes {
        home.start(&[]);
    }
    for round in 0..6 {
        let leader = leading(&homes);
        // A little later each time.
        sleep(Duration::from_millis(round * 2));
        homes[leader].kill();
        homes[leader].start(&[]);
    }
    // Until the last one that was killed has fetched, its file may have a beginning that was never committed.
    wait_until("all have caught up", || all_have_caught_up(&servers.join(",")));
    wait_until("the bootstrap transaction ends", || homes.iter().all(has_whole_beginning));
    homes.iter_mut().for_each(Home::stop);
    let logs: Vec<Vec<Bytes>> = homes.iter().map(|home| all_values(&segment(&home.node))).collect();
    for (log, home) in logs.iter().zip(&homes) {
        assert!(*log == logs[0], "{:?}, not {:?}\n{}", names(log), names(&logs[0]), home.log());
    }
    let names = names(&logs[0]);
    let count = |name: &str| names.iter().filter(|found| **found == name).count();
    assert_eq!(count("EndTransactionRecord"), 1, "{names:?}");
    assert_eq!(count("BeginTransactionRecord"), 1 + count("AbortTransactionRecord"), "{names:?}");
    // What was not aborted is what the directories were formatted with.
    let begin = names.iter().rposition(|name| *name == "BeginTransactionRecord").expect("one");
    let last = &logs[0][begin + 1..];
    let checkpoint = homes[0].node.log_dir().join("00000000000000000000-0000000000.checkpoint");
    let formatted = all_values(&checkpoint);
    assert_eq!(last[..formatted.len()], formatted);
    assert_eq!(last.len(), formatted.len() + 2, "min.insync.replicas and the end: {names:?}");
}

/// Which of these leads.
fn leading(homes: &[Home]) -> usize {
    let start = Instant::now();
    loop {
        if let Some(leader) = homes.iter().position(|home| home.log().contains(LEADER)) {
            return leader;
        }
        assert!(start.elapsed() < TIMEOUT, "no leader: {}", homes[0].log());
        sleep(Duration::from_millis(1));
    }
}

/// Whether there is a leader, and the logs of all voters end at its high watermark.
fn all_have_caught_up(servers: &str) -> bool {
    let output = quorate(["quorum", "describe", "--json", "--bootstrap-controller", servers]);
    let quorum: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let end = &quorum["highWatermark"];
    let voters = quorum["currentVoters"].as_array();
    end.as_i64() > Some(0)
        && voters.is_some_and(|voters| voters.iter().all(|voter| voter["logEndOffset"] == *end))
}

fn has_whole_beginning(home: &Home) -> bool {
    segment(&home.node).exists()
        && names(&all_values(&segment(&home.node))).contains(&"EndTransactionRecord")
}
