//! Nodes that run: a snapshot is asked for, and a download is watched.

use quorate_admin::{BlockingConnection, Connector};
use quorate_core::Endpoint;
use quorate_testkit::{End, NO_IDLE_WRITES, Signal, free_port, wait_for};
use quorate_wire::message::DescribeClusterRequest;
use serde_json::Value;

use super::{object, refused};
use crate::support::{Home, TIMEOUT, quorate, text, wait_until};

fn connect(home: &Home) -> BlockingConnection {
    BlockingConnection::open(
        &Connector::plaintext(),
        &Endpoint::new("127.0.0.1", home.node.port()),
        TIMEOUT,
    )
    .unwrap()
}

/// What a node says of itself.
fn describe(home: &Home) -> Value {
    let args = ["quorum", "describe", "--json", "--timeout", "0", "--bootstrap-controller"];
    object(&quorate(args.into_iter().chain([home.endpoint().as_str()])))
}

/// Has a node make a snapshot; nothing, and why, if it makes none now.
fn create(home: &Home) -> Result<Value, String> {
    let endpoint = home.endpoint();
    let output = quorate(["snapshot", "create", "--json", "--bootstrap-controller", &endpoint]);
    match output.status.success() {
        true => Ok(object(&output)),
        false => Err(text(&output.stderr)),
    }
}

#[test]
fn a_node_that_has_applied_nothing_creates_no_snapshot() {
    let mut home = Home::new("");
    home.format(&["-N"]);
    home.start(&[]);
    home.wait_for("started");
    let message = create(&home).unwrap_err();
    assert!(message.contains("nothing has been applied yet\n  "), "{message}");
}

#[test]
fn a_node_makes_a_snapshot_when_it_is_asked_to() {
    let mut home = Home::formatted(NO_IDLE_WRITES);
    let endpoint = home.endpoint();
    home.lead();
    // Without idle writes, the node's own registration is the last record.
    let mut connection = connect(&home);
    let controllers = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    wait_until("the node is registered", || {
        connection.send(&controllers).unwrap().brokers.len() == 1
    });
    let (made, again) = (create(&home).unwrap(), create(&home).unwrap());
    assert!(made["isNew"] == true && again["isNew"] == false, "{made} {again}");
    let name = made["name"].as_str().expect("a name");
    let file = home.data().join("__cluster_metadata-0").join(name);
    let bytes = std::fs::metadata(&file).expect("it is there").len();
    assert_eq!(made["bytes"].as_u64(), Some(bytes));
    let listed = quorate(["snapshot", "list", "--json", &home.data().display().to_string()]);
    let listed = object(&listed);
    let entry = listed["snapshots"].as_array().expect("a list").last().expect("it");
    assert_eq!((&entry["name"], &entry["offset"]), (&made["name"], &made["offset"]));
    assert_eq!(listed["atStart"]["snapshot"], made["name"]);
    assert_eq!(entry["records"], made["records"], "one counts as the other");
    // Without the voters a log that begins here would have none; by the time its age is counted.
    let dumped = text(&quorate(["snapshot", "dump", &file.display().to_string()]).stdout);
    assert!(dumped.contains("KRaftVersion {") && dumped.contains("KRaftVoters {"), "{dumped}");
    assert!(entry["lastContainedLogTimestamp"].as_i64() > Some(1_600_000_000_000), "{entry}");

    // What is asked for is there.
    assert_eq!((&again["name"], &again["bytes"]), (&made["name"], &made["bytes"]));
    let output = quorate(["snapshot", "create", "--bootstrap-controller", &endpoint]);
    let said = format!("{name}: {bytes} bytes, already up to date\n");
    assert_eq!((output.status.code(), text(&output.stdout)), (Some(0), said));

    let view = &describe(&home)["replicas"][0];
    assert_eq!(view["latestSnapshot"]["endOffset"], made["offset"]);
    assert_eq!(view["latestSnapshot"]["size"], made["bytes"]);
    assert_eq!((&view["download"], view["logStartOffset"].as_i64()), (&Value::Null, Some(0)));
    let status = text(&quorate(["quorum", "describe", "--bootstrap-controller", &endpoint]).stdout);
    let line = status.lines().last().expect("lines");
    assert!(line.starts_with("Snapshots:              node 1: log starts at 0, latest "), "{line}");
    home.stop();

    let said = refused(&["snapshot", "create", "--bootstrap-controller", &endpoint]);
    assert_eq!(said.matches(&endpoint).count(), 1, "{said}");
    assert!(said.contains("check --bootstrap-controller"), "{said}");
    let said = refused(&["snapshot", "create", "--bootstrap-controller", "c1"]);
    assert!(said.contains("not HOST:PORT"), "{said}");
    let said = format!("127.0.0.1:{}", free_port().unwrap());
    assert!(refused(&["snapshot", "create", "--bootstrap-controller", &said]).contains("refused"));
}

#[test]
fn a_download_shows_while_it_goes_on() {
    let mut leader = Home::new("");
    // Users make the snapshot so long that it takes minutes at a byte a chunk.
    let users = (0..20).map(|n| {
        format!(
            "--add-scram=SCRAM-SHA-256=[name=user-{n:020000},salt=MWx2NHBkbnc0ZndxN25vdGN4bTB5Y3M2,\
             saltedpassword=mT0yyUUxnlJaC99HXgRTSYlbuqa4FSGtJCJfTMvjYCE=]"
        )
    });
    let args = ["format", "-t", "cluster", "-s", "-c"].map(str::to_owned).into_iter();
    let output = quorate(args.chain([leader.config()]).chain(users));
    assert!(output.status.success(), "{}", text(&output.stderr));
    leader.start(&[]);
    let mut process = leader.node.take_process().unwrap();
    leader.wait_for("the activation records are committed");
    create(&leader).unwrap();

    // A byte at a time, and a leader that stands still in the middle.
    let more = format!(
        "node.id=2\ncontroller.quorum.bootstrap.servers={}\ncontroller.quorum.fetch.snapshot.max.bytes=1\n\
         controller.quorum.fetch.timeout.ms=20000\ncontroller.quorum.request.timeout.ms=20000",
        leader.endpoint()
    );
    let mut follower = Home::new(&more);
    follower.format(&["-N"]);
    follower.start(&[]);
    follower.wait_for("started");
    let mut connection = connect(&follower);
    let seen = wait_for("the download", TIMEOUT, || {
        Ok(connection.describe_replica()?.download.filter(|download| download.position > 100))
    });
    let seen = seen.unwrap();
    process.signal(Signal::STOP).unwrap();
    // Both at once: each waits for the leader, and meanwhile the pace falls to nothing.
    let (described, shown) = std::thread::scope(|scope| {
        let described = scope.spawn(|| describe(&follower));
        let args = ["quorum", "describe", "--timeout", "0", "--bootstrap-controller"];
        let shown = text(&quorate(args.into_iter().chain([follower.endpoint().as_str()])).stdout);
        (described.join().expect("it is described"), shown)
    });
    let own = described["replicas"].as_array().expect("views");
    let own = own.iter().find(|view| view["nodeId"] == 2).expect("its own");
    let download = &own["download"];
    assert_eq!(download["endOffset"].as_i64(), Some(seen.end_offset), "{own}");
    let (position, size) = (download["position"].as_i64(), download["size"].as_i64());
    assert!(position >= Some(seen.position) && position < size, "{download}");
    assert_eq!(size, Some(seen.size));
    let percent = position.zip(size).map(|(position, size)| position * 100 / size);
    assert_eq!(download["percent"].as_i64(), percent);
    assert!(download["bytesPerSecond"].as_i64() > Some(0), "{download}");
    assert!(download["leftMs"].as_i64() > Some(0), "{download}");
    assert!(shown.starts_with("The leader, node 1, does not respond"), "{shown}");
    let line = shown.lines().find(|line| line.starts_with("  downloading")).expect("its line");
    assert!(line.contains(" %), ") && line.contains("/s, "), "{line}");

    process.signal(Signal::CONT).unwrap();
    assert_eq!(describe(&follower)["leaderId"], 1, "found through a node that knows no voters");
    follower.stop();
    follower.start(&["--override", "controller.quorum.fetch.snapshot.max.bytes=100000"]);
    follower.wait_for("a snapshot replaced the log");
    let log = follower.log();
    let begins = log.find("receiving a snapshot from the leader").expect("logged at its begin");
    let ends = log.find("verifying the received snapshot").expect("and at its end");
    assert!(begins < ends && log[ends..].contains(&format!("bytes={}", seen.size)), "{log}");
    let installed = describe(&follower);
    let own = installed["replicas"].as_array().expect("views").iter();
    let own = own.clone().find(|view| view["nodeId"] == 2).expect("its own");
    assert_eq!(own["download"], Value::Null);
    assert_eq!(own["latestSnapshot"]["endOffset"].as_i64(), Some(seen.end_offset));
    assert_eq!(own["logStartOffset"].as_i64(), Some(seen.end_offset));
    follower.stop();
    assert_eq!(process.end(End::Terminate).unwrap().code(), Some(0));
}
