//! The file formats, and invalid layouts.

use quorate_balance::{Layout, MAX_LAYOUT_BYTES, plan};

const LAYOUT: &str = r#"{"version": 1,
    "brokers": [{"id": 1, "state": "draining"},
        {"id": 2, "rack": null, "state": "active", "capacity": 18446744073709551615}],
    "partitions": [{"topic": "t", "partition": 0, "replicas": [1], "size": 50},
        {"topic": "t", "partition": 1, "replicas": [2], "writeRate": 900}],
    "replicationFactors": {"t": 1}, "repairOnly": false}"#;

#[test]
fn a_layout_file_gives_a_plan_in_kafkas_format() {
    let text = format!("\u{feff}{}", LAYOUT.replace(r#""t""#, r#""t\"""#));
    let layout = Layout::from_json(text.as_bytes()).expect("a layout");
    assert_eq!(
        crate::checked(&layout).to_kafka_json(&layout),
        r#"{"version":1,"partitions":[{"topic":"t\"","partition":0,"replicas":[2]}]}"#
    );
}

#[test]
fn errors_name_the_value() {
    for (old, new, expected) in [
        ("false}", "false", "EOF while parsing an object at line 6"),
        (r#""version": 1"#, r#""version": 2"#, "unsupported version 2"),
        (r#""version": 1,"#, "", "missing field `version`"),
        ("repairOnly", r"x\u001b", "unknown field `x\u{fffd}`"),
        (r#""size": 50"#, r#""pinned": true"#, "unknown field `pinned`"),
        ("draining", "gone", "unknown variant `gone`"),
        (r#""id": 2"#, r#""id": 1"#, "broker 1 is listed twice"),
        (r#""id": 2"#, r#""id": -2"#, "broker id -2 is negative"),
        (r#""partition": 1"#, r#""partition": 0"#, "t-0 is listed twice"),
        (r#""partition": 1"#, r#""partition": -1"#, "negative index"),
        (r#""topic": "t""#, r#""topic": """#, "needs a topic name"),
        ("[1]", "[]", "t-0 has no replicas"),
        ("[1]", "[1, 1]", "t-0 names broker 1 twice"),
        ("[1]", "[7]", "t-0 names unknown broker 7"),
        ("900", "-9", "`-9`, expected a writeRate, size or capacity in whole bytes"),
        ("900", "0.5", "`0.5`, expected a writeRate"),
        ("900", "1e30", "expected a writeRate"),
        ("900", "18446744073709551615", "t-1 has write rate 18446744073709551615 (limit"),
        ("repairOnly", "traffic", "unknown field `traffic`"),
        ("writeRate", "lost", "unknown field `lost`"),
        ("50", "-50", "value `-50`"),
        ("50", "18446744073709551615", "t-0 has size 18446744073709551615"),
        (r#""t": 1"#, r#""u": 1"#, "unknown topic u"),
        (r#""t": 1"#, r#""t": 0"#, "factor of topic t is 0"),
        (r#""t": 1"#, r#""t": 1, "t": 2"#, "topic t is listed twice"),
    ] {
        let error = Layout::from_json(LAYOUT.replace(old, new).as_bytes()).unwrap_err();
        assert!(error.to_string().contains(expected), "{new}: {error}");
    }
}

#[test]
fn oversized_layouts_are_refused() {
    let zeros = vec![0; usize::try_from(MAX_LAYOUT_BYTES).expect("a size") + 1];
    assert!(Layout::from_json(&zeros).unwrap_err().to_string().contains("exceeds"));
    let brokers = (0..10_001).map(|b| crate::generate::broker(b, None)).collect();
    let error = plan(&Layout { brokers, ..Layout::default() }).unwrap_err();
    assert!(error.to_string().contains("too many brokers: 10001 (limit 10000)"), "{error}");
}
