//! `quorate log dump` and `log verify` on directories that Kafka wrote. `cargo xtask dirs`
//! compares every JSON dump with that of Kafka's tool.

use std::fs;
use std::process::Output;

use quorate_testkit::testdata;
use quorate_wire::batch::encode_data;
use quorate_wire::metadata::{ConfigRecord, MetadataRecord};
use serde_json::{Map, Value};

use crate::support::{quorate, refusal, success, text};

fn expected(tree: &str) -> Value {
    let text = fs::read_to_string(testdata("dirs").join(tree).join("expected.json"))
        .expect("expected.json");
    serde_json::from_str(&text).expect("JSON")
}

fn objects(output: &Output) -> Vec<Map<String, Value>> {
    let text = String::from_utf8(output.stdout.clone()).expect("text");
    let parse = |line: &str| serde_json::from_str(line).expect("an object a line");
    text.lines().map(parse).collect()
}

#[test]
fn the_text_of_a_dump_is_that_of_kafkas_tool() {
    let file = testdata("dirs").join(
        "format-4.2.1-standalone/n1/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint",
    );
    let output = quorate(["log", "dump", &file.display().to_string()]);
    // kafka-dump-log of 4.2.1 --cluster-metadata-decoder on the same file.
    let expected = r#"Snapshot end offset: 0, epoch: 0
baseOffset: 0 lastOffset: 2 count: 3 baseSequence: -1 lastSequence: -1 producerId: -1 producerEpoch: -1 partitionLeaderEpoch: 0 isTransactional: false isControl: true deleteHorizonMs: OptionalLong.empty position: 0 CreateTime: 1795990409125 size: 166 magic: 2 compresscodec: none crc: 1704259510 isvalid: true
| offset: 0 CreateTime: 1795990409125 keySize: 4 valueSize: 11 sequence: -1 headerKeys: [] SnapshotHeader {"version":0,"lastContainedLogTimestamp":1795990409119}
| offset: 1 CreateTime: 1795990409125 keySize: 4 valueSize: 5 sequence: -1 headerKeys: [] KRaftVersion {"version":0,"kRaftVersion":1}
| offset: 2 CreateTime: 1795990409125 keySize: 4 valueSize: 55 sequence: -1 headerKeys: [] KRaftVoters {"version":0,"voters":[{"voterId":1,"voterDirectoryId":"19OsNDoWR_mx2OhTBPFTCw","endpoints":[{"name":"CONTROLLER","host":"127.0.0.1","port":21001}],"kRaftVersionFeature":{"minSupportedVersion":0,"maxSupportedVersion":1}}]}
"#;
    let text = String::from_utf8(output.stdout).expect("text");
    let (first, rest) = text.split_once('\n').expect("lines");
    assert_eq!(first, format!("Dumping {}", file.display()));
    assert!(rest.starts_with(expected), "{rest}");
}

#[test]
fn a_dump_goes_as_far_as_it_can_and_says_so() {
    let segment = |tree: &str| {
        let path = format!("{tree}/n1/__cluster_metadata-0/00000000000000000198.log");
        testdata("dirs").join(path).display().to_string()
    };
    let text = success(&quorate(["log", "dump", &segment("damaged-torn-tail")]));
    assert!(text.ends_with("Found 160 invalid bytes at the end of 00000000000000000198.log\n"));

    // Not as Kafka's tool: a node makes room for more, so zeros behind the last batch end no dump with an error.
    let text = success(&quorate(["log", "dump", &segment("damaged-zero-tail")]));
    let said = "4096 zero bytes at the end of 00000000000000000198.log are preallocated space\n";
    assert!(text.ends_with(said), "{text}");
    let zeros = quorate(["log", "dump", "--json", &segment("damaged-zero-tail")]);
    let last = objects(&zeros).pop().expect("objects");
    assert_eq!(last["lastOffset"], 244);

    let index = segment("damaged-zero-tail").replace(".log", ".index");
    assert!(
        refusal(&quorate(["log", "dump", &index])).contains("is not a log segment or checkpoint")
    );
}

#[test]
fn damage_is_found_where_it_was_put() {
    let mut count = 0;
    for entry in fs::read_dir(testdata("dirs")).expect("the trees").flatten() {
        let tree = entry.file_name().into_string().expect("text");
        let Some(kind) = tree.strip_prefix("damaged-") else { continue };
        count += 1;
        let dir = entry.path().join("n1").display().to_string();
        let output = quorate(["log", "verify", "--json", &dir]);
        let [found] = objects(&output).try_into().expect("one object");
        if kind == "zero-tail" {
            // Its lock file is there, as a killed node leaves it; and what such a node leaves may end with zeros.
            assert_eq!((output.status.code(), found["sound"].as_bool()), (Some(0), Some(true)));
            let remark = found["remarks"][0].as_str().expect("a remark");
            assert!(remark.contains("position 3675: 4096 zero bytes"), "{remark}");
            continue;
        }
        assert_eq!(output.status.code(), Some(1), "{tree}");
        assert_eq!(found["sound"], false);
        let [damage] = &found["damage"].as_array().expect("damage")[..] else {
            panic!("{found:?}")
        };
        let put = &expected(&tree)["damage"];
        let (file, name) =
            (damage["file"].as_str().expect("it"), put["file"].as_str().expect("it"));
        assert!(file.ends_with(name), "{file}");
        let at = put["batch"]["position"].as_u64();
        assert_eq!(damage["position"].as_u64(), at, "{tree}");
        let offset = put["batch"]["baseOffset"].as_i64().or(Some(245));
        assert_eq!(damage["offset"].as_i64(), offset, "{tree}");
        assert_eq!(
            (damage["atStart"].as_str(), damage["endAfterCut"].as_i64()),
            (Some("cut"), offset)
        );
        let readable = match kind {
            "torn-tail" => None,
            _ => Some(245),
        };
        assert_eq!(damage["readableTo"].as_i64(), readable, "{tree}");

        let text = quorate(["log", "verify", &dir]);
        let text = String::from_utf8(text.stdout).expect("text");
        assert!(text.contains("the node will truncate the log to offset "), "{text}");
    }
    assert_eq!(count, 7);
}

#[test]
fn what_kafka_left_is_sound() {
    for dir in
        ["run-full/n1", "run-snapshot-4.4.0/n1", "run-killed-in-roll/n2", "format-4.0.0-none/n1"]
    {
        let dir = testdata("dirs").join(dir).display().to_string();
        let output = quorate(["log", "verify", "--json", &dir]);
        assert!(output.status.success(), "{dir}: {}", String::from_utf8_lossy(&output.stdout));
        assert_eq!(objects(&output)[0]["sound"], true);
    }
    assert_ne!(refusal(&quorate(["log", "verify", "/no/such/directory"])), "");
}

#[test]
fn no_flipped_bit_reveals_a_password() {
    let record = MetadataRecord::Config(ConfigRecord {
        resource_type: 4,
        resource_name: "1".into(),
        name: "plugin.token".into(),
        value: Some("SECRET".into()),
        ..Default::default()
    });
    let batch = encode_data(0, 1, 0, &[record.encode(0).unwrap()]);
    // Each copy has one wrong bit. A damaged header can end a dump, so those copies come last.
    let damaged = (21 * 8..batch.len() * 8).rev().flat_map(|bit| {
        let mut copy = batch.to_vec();
        copy[bit / 8] ^= 1 << (bit % 8);
        copy
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("00000000000000000000.log").display().to_string();
    fs::write(&file, damaged.collect::<Vec<_>>()).unwrap();
    for json in [&[][..], &["--json"]] {
        let dump =
            |flags: &[&str]| text(&quorate([&["log", "dump", &file], json, flags].concat()).stdout);
        let (hidden, shown) = (dump(&[]), dump(&["--show-secrets"]));
        assert!(hidden.matches("--show-secrets").count() >= (batch.len() - 61) * 8, "{hidden}");
        for secret in ["SECRET", "534543524554"] {
            assert!(shown.contains(secret) && !hidden.contains(secret), "{hidden}");
        }
    }
}
