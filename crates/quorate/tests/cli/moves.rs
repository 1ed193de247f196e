//! The commands that plan and control moves. Fake brokers never finish one.

use std::fs;

use quorate_testkit::FakeBroker;
use serde_json::{Value, json};

use crate::broker::one_voter;
use crate::support::*;

#[test]
fn a_layout_is_planned_without_a_cluster_and_a_bad_one_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let [input, output] = ["layout", "plan"].map(|it| dir.path().join(it).display().to_string());
    let layout = r#"{"version": 1, "brokers": [{"id": 1, "state": "draining"}, {"id": 2, "state": "active", "capacity": 1000}],
        "partitions": [{"topic": "t", "partition": 0, "replicas": [1], "size": 800}]}"#;
    let run = |text: &str, output: &str| {
        fs::write(&input, text).unwrap();
        quorate(["rebalance", "--layout", &input, "--dry-run", "--output", output])
    };
    for (from, to) in [("800", "900"), ("active", "dead"), ("[1]", "[7]"), ("]}", "")] {
        refusal(&run(&layout.replace(from, to), &output));
        assert!(!fs::exists(&output).unwrap());
    }
    assert!(refusal(&run(layout, &input)).contains("would overwrite"));
    assert!(success(&run(layout, &output)).contains("1 move, 1 new replica, 800 bytes to copy"));
    let plan: Value = serde_json::from_slice(&fs::read(output).unwrap()).unwrap();
    assert_eq!(
        plan,
        json!({"version": 1, "partitions": [{"topic": "t", "partition": 0, "replicas": [2]}]})
    );
}

#[test]
fn a_plan_is_stored_shown_paused_and_cancelled() {
    let (dir, port) = (tempfile::tempdir().unwrap(), quorate_testkit::free_port().unwrap());
    let (cluster, _brokers) =
        one_voter(&dir, &format!("min.insync.replicas=2\nquorate.http.listener=127.0.0.1:{port}"));
    let run = |line: &str| {
        quorate(line.split(' ').chain(["--bootstrap-controller", &cluster.bootstrap()]))
    };
    let object = |line: &str| -> Value {
        serde_json::from_str(&success(&run(&format!("{line} --json")))).unwrap()
    };
    let before = object("metadata configs")["configs"].clone();
    let mut third = FakeBroker::start(&cluster, 13).unwrap();
    for (line, expected) in [
        ("broker drain 12", "not confirmed"),
        ("broker drain 13", "not confirmed"),
        ("broker drain 99 --yes", "broker 99 is not registered"),
        ("broker drain 12 13 --yes", "shared"),
        ("broker drain 11 --yes", "--topic alone --add-config min.insync.replicas=1"),
        ("topic replicas shared --factor 1 --yes", "too few copies"),
        ("topic replicas shared --factor 4 --yes", "shared"),
        ("topic replicas other --factor 2 --yes", "topic other does not exist"),
        ("moves rate 5MiB", "no plan is stored"),
        ("rebalance --rate 5", "50MiB"),
    ] {
        let output = run(line);
        let is_explained = String::from_utf8_lossy(&output.stderr).contains(expected);
        assert!(output.status.code() == Some(1) && is_explained, "{line}: {output:?}");
    }
    assert!(object("rebalance --dry-run")["warnings"].to_string().contains("alone-0"));
    assert_eq!(object("metadata configs")["configs"], before);

    assert_eq!(object("broker drain 12 --yes")["storedMoves"], 3);
    wait_until("running moves", || object("moves")["plan"]["running"] == 3);
    assert!(refusal(&run("rebalance --yes")).contains("another plan (drain) is running"));
    let confirmation = String::from_utf8(run("moves rate 4MiB").stderr).unwrap();
    assert!(confirmation.contains("set the rate to 4.0 MiB/s"), "{confirmation}");
    assert_eq!(object("moves rate 5MiB")["plan"]["rate"], 5 << 20);
    third.leave(false).unwrap();
    wait_until("a reason", || success(&run("moves")).contains("the fenced broker 13"));
    assert!(
        String::from_utf8_lossy(&run("doctor --timeout=0").stdout)
            .contains("0 of 3 moves done; shared-")
    );
    wait_until("the metric", || {
        crate::exporters::scrape(port).contains("waiting_moves{reason=\"receiver\"} 3")
    });
    assert_eq!(object("moves pause")["plan"]["state"], "paused");
    assert!(refusal(&run("moves --wait")).contains("the plan is paused"));
    assert_eq!(object("moves resume")["plan"]["state"], "running");
    assert_eq!(success(&run("moves cancel")), "the plan has ended: 0 of 3 moves done\n");
    assert_eq!(object("broker list")["brokers"][1]["draining"], true);
    object("broker undrain 12");
    // The result does not depend on the time of the question.
    let late = run("moves --wait");
    assert!(!late.status.success() && text(&late.stderr).contains("3 of 3 moves were cancelled"));
    assert!(success(&run("moves")).contains("(drain), has ended: 0 of 3 moves done"));
    assert_eq!(object("moves")["ended"]["total"], 3);
    assert_eq!(object("rebalance --repair-only --yes")["moves"], 0);
    assert_eq!(success(&run("moves --wait")), "no plan is stored\n");
    assert_eq!(object("metadata configs")["configs"], before);
    crate::broker::create(&cluster, "wide", &[&[11, 12, 13]]);
    assert!(refusal(&run("topic replicas wide --factor 2 --yes")).contains("impaired broker 13"));
}

#[test]
fn a_rebalance_has_a_scope_and_its_preview_shows_the_risks() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("layout").display().to_string();
    let partitions = (0..12).map(|it| json!({"topic": (["busy", "idle"][it / 6]), "partition": it, "replicas": [1 + it % 2, 2 - it % 2], "size": 10, "writeRate": it % 2 * 4096}));
    let brokers = [1, 2]
        .map(|id| json!({"id": id, "state": "active", "rack": id.to_string(), "capacity": 240}));
    let layout =
        json!({"version": 1, "brokers": brokers, "partitions": Value::from_iter(partitions)});
    let run = |layout: &Value, flags: &str| {
        fs::write(&file, layout.to_string()).unwrap();
        let output = quorate(
            ["rebalance", "--layout", &file, "--dry-run"]
                .into_iter()
                .chain(flags.split_whitespace()),
        );
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let (mut drained, mut negative) = (layout.clone(), layout.clone());
    drained["brokers"]
        .as_array_mut()
        .unwrap()
        .push(json!({"id": 3, "state": "active", "rack": "1"}));
    (drained["brokers"][1]["state"], negative["partitions"][0]["writeRate"]) =
        (json!("draining"), json!(-1));
    for (layout, flags, expected) in [
        (&layout, "", "nothing to move"),
        (&layout, "", "50 % -> 50 %"),
        (&layout, "--traffic", "writes as leader 100 % -> 0 %"),
        (&layout, "--exclude-topics bsy", "'bsy' matches no topic"),
        (&drained, "", "will span fewer racks"),
        (&drained, "--topics b*", "\n6 moves"),
        (&drained, "--topics * --exclude-topics b*,idle", "nothing to move"),
        (&drained, "--rate 5KiB", "it needs --rate 8KiB"),
        (&negative, "", "writeRate"),
    ] {
        let printed = run(layout, flags);
        assert!(printed.contains(expected), "{flags}: {printed}");
    }
}

#[test]
fn mixed_racks_need_an_override_and_an_unreadable_client_file_is_only_a_note() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "quorate.broker.client.config=/nonexistent/client");
    let run = |line: &str| {
        quorate(line.split(' ').chain(["--bootstrap-controller", &cluster.bootstrap()]))
    };
    let _third = FakeBroker::start_at(
        &cluster,
        13,
        ("127.0.0.1", quorate_testkit::free_port().unwrap()),
        Some("a"),
    )
    .unwrap();
    let output = run("rebalance --yes");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && printed.contains("others have none (11, 12)"), "{printed}");
    success(&run("rebalance --dry-run"));
    success(&run("rebalance --yes --allow-mixed-racks"));
    wait_until("a note", || success(&run("moves")).contains("/nonexistent/client"));
    assert!(success(&run("doctor")).contains("were not checked for moves"));
}

#[test]
fn layouts_and_rates_are_read_as_people_write_them() {
    let dir = tempfile::tempdir().unwrap();
    let run = |second_broker: &str, flags: &str| {
        let partitions = [0, 1].map(|it| format!(r#"{{"topic": "t", "partition": {it}, "replicas": [1], "log_dirs": ["any"], "size": 4e12}}"#));
        let layout = format!(
            r#"{{"version": 1, "partitions": [{}],
            "brokers": [{{"id": 1, "state": "active"}}, {{"id": 2, "state": "active", {second_broker}}}]}}"#,
            partitions.join(",")
        );
        fs::write(dir.path().join("layout"), layout).unwrap();
        let mut command = std::process::Command::new(BINARY);
        command.current_dir(&dir).args(["rebalance", "--layout", "layout", "--dry-run"]);
        quorate_testkit::run(command.args(flags.split_whitespace()), TIMEOUT).unwrap()
    };
    let large = r#""capacity": 1e13"#;
    for (rate, expected) in [
        ("10MiB", "3.6 TiB to copy: about 4.4 days"),
        ("50M", "22.2 hours"),
        ("50mb", "22.2 hours"),
        ("50Mi", "at 50.0 MiB/s"),
        ("50MiB/s", "at 50.0 MiB/s"),
        ("1.5GiB", "41 min at 1.5 GiB/s"),
    ] {
        let printed = success(&run(large, &format!("--rate {rate}")));
        assert!(printed.contains(expected), "{printed}");
    }
    for flags in ["--output -", "--output - --json"] {
        let output = run(large, flags);
        let plan: Value = serde_json::from_str(&success(&output)).unwrap();
        assert_eq!(plan["partitions"][0]["replicas"], json!([2]));
        assert!(text(&output.stderr).contains("imbalance") && !dir.path().join("-").exists());
    }
    let output = run(r#""capacity": 1000"#, "");
    assert!(success(&output).contains("full brokers") && text(&output.stderr).contains("are full"));
    let rack = |length| format!(r#""rack": "{}""#, "x".repeat(length));
    success(&run(&rack(32_767), ""));
    for length in [32_768, 70_000] {
        assert!(refusal(&run(&rack(length), "")).contains("the rack of broker 2"));
    }
}

#[test]
fn default_controllers_are_not_taken_for_the_cluster_of_a_silent_broker() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "");
    let _third = FakeBroker::start(&cluster, 13).unwrap();
    let silent = format!("--bootstrap-server 127.0.0.1:{}", quorate_testkit::free_port().unwrap());
    let run = |line: &str| {
        let mut command = std::process::Command::new(BINARY);
        command.env("QUORATE_BOOTSTRAP_CONTROLLER", cluster.bootstrap()).args(line.split(' '));
        quorate_testkit::run(&mut command, TIMEOUT).unwrap()
    };
    success(&run("broker drain 12 --yes"));
    for command in ["moves", "moves --wait", "moves pause", "moves cancel"] {
        let output = run(&format!("{command} {silent}"));
        assert_eq!(output.status.code(), Some(1), "{command}");
        assert!(text(&output.stderr).contains("omit --bootstrap-server"), "{output:?}");
    }
    assert!(success(&run("moves")).contains("(drain) is running"));
    wait_until("a running move", || success(&run("moves")).contains("3 running"));
    let output = run(&format!("moves {silent} --bootstrap-controller {}", cluster.bootstrap()));
    assert!(output.status.success() && text(&output.stderr).contains("gaps are not measured"));
    let named = format!("moves cancel {silent} --bootstrap-controller {}", cluster.bootstrap());
    let output = run(&named);
    assert!(output.status.success() && text(&output.stderr).contains("no broker responds"));
}

#[test]
fn an_address_that_several_brokers_advertise_is_never_read() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, mut brokers) = one_voter(&dir, "quorate.broker.probes.enable=false");
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let shared = ("127.0.0.1", listener.local_addr().unwrap().port());
    let _sharing = [13, 14].map(|id| FakeBroker::start_at(&cluster, id, shared, None).unwrap());
    for broker in &mut brokers {
        broker.leave(false).unwrap();
    }
    for command in ["topic elect --yes", "rebalance --disks --yes"] {
        let output =
            quorate(command.split(' ').chain(["--bootstrap-controller", &cluster.bootstrap()]));
        assert!(refusal(&output).contains("other brokers also advertise"), "{output:?}");
    }
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
}

#[test]
fn a_drain_uses_a_demoted_broker_only_if_it_must() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "");
    let run = |line: &str| {
        success(&quorate(line.split(' ').chain(["--bootstrap-controller", &cluster.bootstrap()])))
    };
    let preview =
        || -> Value { serde_json::from_str(&run("broker drain 12 --dry-run --json")).unwrap() };
    let _demoted = FakeBroker::start(&cluster, 13).unwrap();
    run("broker demote 13");
    let report = preview();
    assert_eq!(report["brokers"][2]["after"]["replicas"], 3);
    assert!(report["warnings"].to_string().contains("demoted brokers can gain"));
    let _other = FakeBroker::start(&cluster, 14).unwrap();
    assert_eq!(preview()["brokers"][2]["after"]["replicas"], 0);
}
