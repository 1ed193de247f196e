//! Files: listed, verified and printed, whole and damaged.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_storage::{SnapshotContent, checkpoint};
use quorate_testkit::{copy_dir, testdata};
use quorate_wire::batch::encode_control;
use quorate_wire::control::{ControlRecord, KRaftVersionRecord};
use quorate_wire::crc::crc32c;
use serde_json::Value;
use tempfile::TempDir;

use super::{object, refused};
use crate::support::{BINARY, quorate, report, success, text};

const TREE: &str = "run-snapshot-4.4.0";
const LATEST: &str = "00000000000000000334-0000000001.checkpoint";
const EARLIER: &str = "00000000000000000292-0000000001.checkpoint";

/// A copy of Kafka's directory, which may be damaged.
struct Copy {
    place: TempDir,
}

impl Copy {
    fn new() -> Copy {
        let place = tempfile::tempdir().expect("a directory");
        copy_dir(&testdata("dirs").join(TREE).join("n1"), place.path()).unwrap();
        Copy { place }
    }

    fn dir(&self) -> String {
        self.place.path().display().to_string()
    }

    fn log_dir(&self) -> PathBuf {
        self.place.path().join("__cluster_metadata-0")
    }

    fn file(&self, name: &str) -> String {
        self.log_dir().join(name).display().to_string()
    }

    /// Returns the output of `snapshot verify`, which must exit with 1.
    #[track_caller]
    fn problems(&self) -> String {
        let output = quorate(["snapshot", "verify", &self.dir()]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        text(&output.stdout)
    }

    /// Changes the bytes of a file. What it is then has the name nevertheless.
    fn edit(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let path = self.log_dir().join(name);
        let mut bytes = fs::read(&path).expect("read");
        change(&mut bytes);
        fs::write(&path, bytes).expect("written");
    }
}

fn list(dir: &str) -> Value {
    report(&["snapshot", "list", dir])
}

/// Name and kind of each that is listed.
fn kinds(list: &Value) -> Vec<(&str, &str)> {
    let snapshots = list["snapshots"].as_array().expect("a list").iter();
    snapshots
        .map(|entry| (entry["name"].as_str().expect("text"), entry["kind"].as_str().expect("text")))
        .collect()
}

#[test]
fn a_list_has_what_is_there_and_what_a_start_takes() {
    let copy = Copy::new();
    fs::write(copy.file("00000000000000000400-0000000001-7.checkpoint.part"), "half").unwrap();
    let listed = list(&copy.dir());
    let latest = &listed["snapshots"][2];
    assert_eq!(
        (latest["name"].as_str(), latest["offset"].as_i64(), latest["epoch"].as_i64()),
        (Some(LATEST), Some(334), Some(1))
    );
    assert_eq!((latest["bytes"].as_i64(), latest["records"].as_i64()), (Some(1591), Some(17)));
    assert_eq!(latest["lastContainedLogTimestamp"].as_i64(), Some(1_795_991_482_982));
    assert_eq!(listed["atStart"]["snapshot"], LATEST);
    assert_eq!(listed["logStartOffset"], 223);
    let kinds = kinds(&listed);
    assert_eq!(kinds.iter().filter(|(_, kind)| *kind == "snapshot").count(), 3);
    assert_eq!(kinds.iter().filter(|(_, kind)| *kind == "deleted").count(), 7);
    let part = kinds.iter().find(|(_, kind)| *kind == "part").expect("the part");
    assert!(part.0.starts_with("00000000000000000400"), "{part:?}");
    assert_eq!(list(&copy.file(""))["atStart"], listed["atStart"], "the log directory alone");

    let quick = object(&quorate(["snapshot", "list", "--quick", "--json", &copy.dir()]));
    assert_eq!(
        quick["snapshots"][2]["lastContainedLogTimestamp"].as_i64(),
        Some(1_795_991_482_982)
    );
    assert_eq!(
        (&quick["snapshots"][2]["records"], &quick["atStart"]),
        (&Value::Null, &Value::Null)
    );

    let shown = text(&quorate(["snapshot", "list", &copy.dir()]).stdout);
    let line = shown.lines().find(|line| line.starts_with(LATEST)).expect("its line");
    assert!(line.contains("2026-11-29T22:31:22.982Z") && line.ends_with("loaded at startup"));
    assert!(shown.ends_with("startup loads snapshot 334@1; the log has offsets 223 to 355\n"));
}

#[test]
fn a_damaged_snapshot_is_listed_and_found_and_a_start_takes_another() {
    let copy = Copy::new();
    assert_eq!(report(&["snapshot", "verify", &copy.dir()])["whole"], true);

    // The second batch: the log has all that is in it, too.
    let at = 300;
    copy.edit(LATEST, |bytes| bytes[at] ^= 1);
    let listed = list(&copy.dir());
    assert_eq!(kinds(&listed)[2], (LATEST, "damaged"));
    let position = listed["snapshots"][2]["damage"]["position"].as_u64().expect("a position");
    assert!(position > 0 && position < 300, "{position}");
    assert_eq!(listed["atStart"]["snapshot"], EARLIER);

    let said = copy.problems();
    let damage = format!("damage: {}, position {position}: ", copy.file(LATEST));
    let line = said.lines().find(|line| line.starts_with(&damage)).expect("the damage");
    assert!(line.contains("the node will quarantine it at startup"), "{line}");
    assert!(said.ends_with("3 checkpoints, DAMAGED: 1\n"), "{said}");
    let output = quorate(["snapshot", "verify", "--json", &copy.file(LATEST)]);
    assert_eq!(output.status.code(), Some(1), "the file alone");
    let found = object(&output);
    assert_eq!((&found["file"], &found["directory"]), (&copy.file(LATEST).into(), &Value::Null));
    assert_eq!(found["snapshots"][0]["position"], position);
    assert!(found["snapshots"][0]["next"].as_str().is_some_and(|next| !next.is_empty()));

    // Without any the log has no beginning.
    for name in [EARLIER, "00000000000000000250-0000000001.checkpoint"] {
        copy.edit(name, |bytes| bytes.truncate(1000));
    }
    let listed = list(&copy.dir());
    assert_eq!(listed["atStart"]["refused"], true);
    let said = copy.problems();
    assert!(said.contains("copy the file of this name, or a later snapshot"), "{said}");
    assert!(said.contains("the node will refuse to start"), "{said}");
}

#[test]
fn a_directory_may_be_told_by_a_dot() {
    let copy = Copy::new();
    let listed = list(&copy.dir());
    for (place, dot) in [(copy.place.path(), "."), (&copy.log_dir(), "."), (&copy.log_dir(), "..")]
    {
        for args in [["snapshot", "list"], ["snapshot", "verify"], ["log", "verify"]] {
            let mut command = Command::new(BINARY);
            let output = command.args(args).args(["--json", dot]).current_dir(place).output();
            let output = output.expect("the command runs");
            assert_eq!(output.status.code(), Some(0), "{args:?} {dot}: {}", text(&output.stderr));
            if args == ["snapshot", "list"] {
                assert_eq!(object(&output)["snapshots"], listed["snapshots"], "{dot}");
            }
        }
    }
}

#[test]
fn a_file_with_another_name_is_told_but_not_read() {
    let copy = Copy::new();
    fs::write(copy.file("hello.checkpoint"), "x").expect("written");
    let listed = list(&copy.dir());
    assert!(kinds(&listed).contains(&("hello.checkpoint", "misnamed")), "{listed}");
    let said = success(&quorate(["snapshot", "verify", &copy.dir()]));
    let remark =
        format!("remark: {} has an invalid checkpoint name", copy.file("hello.checkpoint"));
    assert!(said.contains(&remark) && said.ends_with(": 3 checkpoints, all valid\n"), "{said}");
    let output = object(&quorate(["snapshot", "verify", "--json", &copy.dir()]));
    assert_eq!(output["misnamed"][0], copy.file("hello.checkpoint"));
}

#[test]
fn what_is_no_directory_of_a_log_is_refused() {
    let empty = tempfile::tempdir().expect("a directory");
    let dir = empty.path().display().to_string();
    for name in ["file", "0.log", "a.properties"] {
        fs::write(format!("{dir}/{name}"), "").expect("written");
    }
    let not_a_checkpoint = "is not a checkpoint file\n  specify a file";
    for (commands, path, reason) in [
        (
            &["list", "verify"][..],
            "",
            "has no __cluster_metadata-0\n  specify the metadata.log.dir",
        ),
        (&["list", "list --quick"], "/file", "is a file\n  specify the metadata.log.dir"),
        (&["list", "verify"], "/none", "does not exist\n  "),
        (&["verify"], "/none/a.checkpoint", "does not exist\n  "),
        (&["verify", "dump"], "/0.log", not_a_checkpoint),
        (&["verify", "dump"], "/a.properties", not_a_checkpoint),
        (&["dump"], "", "is a directory\n  specify a checkpoint file"),
        (&["dump"], "/00000000000000000000.log", "is not a checkpoint file"),
        (&["dump"], "/none.checkpoint", "none.checkpoint"),
    ] {
        let path = format!("{dir}{path}");
        for command in commands {
            let args = ["snapshot"].into_iter().chain(command.split(' ')).chain([&*path]);
            let said = refused(&args.collect::<Vec<_>>());
            assert!(said.contains(reason), "{command} {path}: {said}");
        }
    }
}

#[test]
fn a_whole_snapshot_is_printed_as_log_dump_prints_it() {
    let trees =
        [(TREE, LATEST), ("run-snapshot-4.0.0", "00000000000000000285-0000000001.checkpoint")];
    for (name, file) in trees {
        let file = testdata("dirs")
            .join(name)
            .join("n1/__cluster_metadata-0")
            .join(file)
            .display()
            .to_string();
        for json in [&[][..], &["--json"]] {
            let dump = |command: &str| {
                let output =
                    quorate([command, "dump", &file].into_iter().chain(json.iter().copied()));
                assert!(output.status.success() && output.stderr.is_empty(), "{command} {file}");
                text(&output.stdout)
            };
            let dumped = dump("snapshot");
            assert_eq!(dumped, dump("log"));
            assert!(dumped.contains("SnapshotHeader") && dumped.contains("FEATURE_LEVEL_RECORD"));
        }
    }
}

#[test]
fn of_a_damaged_snapshot_all_is_printed_that_can_be_read() {
    let batches =
        |output: &str| output.lines().filter(|line| line.starts_with("baseOffset")).count();
    let whole = Copy::new();
    let of_whole = text(&quorate(["snapshot", "dump", &whole.file(LATEST)]).stdout);
    let size = fs::read(whole.file(LATEST)).expect("read").len();
    let footer = of_whole.lines().rfind(|line| line.starts_with("baseOffset")).expect("batches");
    let footer = footer.split(" position: ").nth(1).and_then(|rest| rest.split(' ').next());
    let footer: usize = footer.and_then(|position| position.parse().ok()).expect("its position");
    for (what, change, shown, position) in [
        (
            "a bit flipped",
            Box::new(|bytes: &mut Vec<u8>| bytes[300] ^= 1) as Box<dyn Fn(&mut _)>,
            3,
            None,
        ),
        ("no footer", Box::new(move |bytes: &mut Vec<u8>| bytes.truncate(footer)), 2, Some(footer)),
        ("cut short", Box::new(|bytes: &mut Vec<u8>| bytes.truncate(400)), 1, None),
        ("more behind", Box::new(|bytes: &mut Vec<u8>| bytes.extend([7; 100])), 3, Some(size)),
        ("empty", Box::new(|bytes: &mut Vec<u8>| bytes.clear()), 0, Some(0)),
    ] {
        let copy = Copy::new();
        copy.edit(LATEST, change);
        let output = quorate(["snapshot", "dump", &copy.file(LATEST)]);
        assert_eq!(output.status.code(), Some(1), "{what}");
        let printed = text(&output.stdout);
        let said = text(&output.stderr);
        assert!(
            said.starts_with(&format!("error: {}, position ", copy.file(LATEST))),
            "{what}: {said}"
        );
        assert!(said.lines().count() == 2, "{what}: {said}");
        assert_eq!(batches(&printed), shown, "{what}: {printed}");
        if what == "a bit flipped" {
            assert!(printed.contains("isvalid: false") && printed.contains("SnapshotFooter"));
        } else if shown > 0 {
            assert!(of_whole.lines().nth(1) == printed.lines().nth(1), "{what}");
        }
        let output = quorate(["snapshot", "dump", "--json", &copy.file(LATEST)]);
        let last = text(&output.stdout).lines().last().map(str::to_owned).expect("an object");
        let last: Value = serde_json::from_str(&last).expect("JSON");
        assert!(last["damage"].as_str().is_some(), "{what}: {last}");
        if let Some(position) = position {
            assert_eq!(last["position"], position, "{what}");
        }
    }
}

#[test]
fn records_of_unknown_types_are_shown_as_bytes_on_request() {
    let id = OffsetAndEpoch::new(Offset(7), Epoch(2));
    let content = SnapshotContent { id, last_contained_log_timestamp: 5, control: Vec::new() };
    let records = [&b"\x01\x14\x00\x00"[..], b"\x01\xc8\x01\x03\xab\xcd"].map(Bytes::from_static);
    let batches: Vec<Bytes> =
        content.batches(records, || 5).collect::<Result<_, _>>().expect("a snapshot");
    let place = tempfile::tempdir().expect("a directory");
    let file = place.path().join(checkpoint::file_name(id));
    fs::write(&file, batches.concat()).expect("written");
    let file = file.display().to_string();
    let hidden = text(&quorate(["snapshot", "dump", &file]).stdout);
    assert!(hidden.contains("unknown type 200, version 3, 2 bytes [hidden]"), "{hidden}");
    let hidden = text(&quorate(["snapshot", "dump", "--json", &file]).stdout);
    assert!(hidden.contains(r#""bytes":"[hidden]""#), "{hidden}");
    let output = quorate(["snapshot", "dump", "--show-secrets", &file]);
    assert_eq!((output.status.code(), text(&output.stderr)), (Some(0), String::new()));
    let printed = text(&output.stdout);
    assert!(printed.contains("payload: unknown type 200, version 3, 2 bytes abcd"), "{printed}");
    let output = quorate(["snapshot", "dump", "--json", "--show-secrets", &file]);
    let data = text(&output.stdout).lines().nth(1).map(str::to_owned).expect("the second batch");
    let data: Value = serde_json::from_str(&data).expect("JSON");
    assert_eq!(data["records"][1]["unknownType"], 200);
    assert_eq!(data["records"][1]["bytes"], "abcd");

    // A control record that later versions may have: it is printed, though no start of ours would load it.
    let mut batches = batches;
    let unknown = control_batch(3, 2, 9);
    let footer = batches.pop().expect("the footer");
    batches.push(unknown);
    batches.push(at_offset(&footer, 4));
    fs::remove_file(&file).expect("removed");
    fs::write(&file, batches.concat()).expect("written");
    let output = quorate(["snapshot", "dump", &file]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).contains("position "), "{}", text(&output.stderr));
    let printed = text(&output.stdout);
    assert!(printed.contains("controlType: UNKNOWN(9), 5 bytes [hidden]"), "{printed}");
    assert_eq!(quorate(["snapshot", "verify", &file]).status.code(), Some(1));
}

/// A control batch of one record of this type, with the value of a KRaftVersion record: two numbers and no tags.
fn control_batch(offset: i64, epoch: i32, kind: u8) -> Bytes {
    let record = ControlRecord::KRaftVersion(KRaftVersionRecord::default());
    let mut bytes = encode_control(offset, epoch, 5, &[record]).expect("it encodes").to_vec();
    // Behind the type are the length of the value, its five bytes, and the number of headers.
    let at = bytes.len() - 8;
    assert_eq!(bytes[at], 5, "the type");
    bytes[at] = kind;
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

/// The same batch at another offset: the checksum does not cover it.
fn at_offset(batch: &Bytes, offset: i64) -> Bytes {
    let mut bytes = batch.to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes.into()
}

#[test]
fn whole_snapshots_that_a_start_refuses_do_not_pass() {
    let copy = Copy::new();
    let other = LATEST.replace("-00", "-07");
    std::fs::copy(copy.file(LATEST), copy.file(&other)).expect("copied");
    let said = copy.problems();
    assert!(said.contains("contradicts it") && said.contains("will REFUSE"), "{said}");
    let found = object(&quorate(["snapshot", "verify", "--json", &copy.dir()]));
    assert_eq!(found["refusals"][0]["file"], copy.file(&other));
}
