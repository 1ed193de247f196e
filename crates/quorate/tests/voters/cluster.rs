//! Nodes of one cluster, some of them voters from the start.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::Value;

pub(crate) use super::home::text;
use super::home::{Home, LEADER, PATIENCE, Running, quorate};

/// Short enough that a lost leader costs a test little.
pub(crate) const TIMES: &str =
    "controller.quorum.election.timeout.ms=200\ncontroller.quorum.fetch.timeout.ms=1000\n";

/// A node and its process.
pub(crate) struct Node {
    pub(crate) home: Home,
    pub(crate) process: Option<Running>,
    /// In milliseconds since 1970.
    pub(crate) started_ms: i64,
}

impl Node {
    /// The first voter of a cluster, alone.
    pub(crate) fn first() -> Node {
        let node = Node::start(Home::formatted(TIMES));
        node.home.wait_for(LEADER);
        node
    }

    /// A node that follows the quorum that it finds there.
    pub(crate) fn observer(id: i32, servers: &str, more: &str) -> Node {
        let home = Home::new(&format!(
            "node.id={id}\ncontroller.quorum.bootstrap.servers={servers}\n{TIMES}{more}"
        ));
        format_empty(&home);
        Node::start(home)
    }

    pub(crate) fn start(home: Home) -> Node {
        let process = home.start(&[]);
        Node { home, process: Some(process), started_ms: now_ms() }
    }

    pub(crate) fn restart(&mut self) {
        self.stop();
        self.process = Some(self.home.start(&[]));
        self.started_ms = now_ms();
    }

    pub(crate) fn stop(&mut self) {
        if let Some(process) = self.process.take() {
            assert_eq!(process.stop(), Some(0), "{}", self.home.log());
        }
    }

    pub(crate) fn kill(&mut self) {
        self.process.take().expect("it runs").kill();
    }
}

/// Voters that are configured, as clusters had them before kraft.version 1.
pub(crate) fn static_quorum(size: i32, more: &str) -> Vec<Node> {
    let homes: Vec<Home> = (1..=size).map(|_| Home::new("")).collect();
    let voters = (1..).zip(&homes).map(|(id, home): (i32, _)| format!("{id}@{}", home.endpoint()));
    let voters = voters.collect::<Vec<_>>().join(",");
    let start = |(id, home): (i32, Home)| {
        let more = format!("node.id={id}\ncontroller.quorum.voters={voters}\n{TIMES}{more}");
        let properties = fs::read_to_string(home.config()).expect("readable");
        let kept = properties.lines().filter(|line| !line.contains("bootstrap.servers"));
        let kept: Vec<&str> = kept.collect();
        fs::write(home.config(), format!("{}\n{more}", kept.join("\n"))).expect("written");
        let output = quorate(["format", "-t", "cluster", "-c", &home.config()]);
        assert!(output.status.success(), "{}", text(&output.stderr));
        Node::start(home)
    };
    (1..).zip(homes).map(start).collect()
}

/// For a node that is no voter yet.
pub(crate) fn format_empty(home: &Home) {
    let output = quorate(["format", "-t", "cluster", "-N", "-c", &home.config()]);
    assert!(output.status.success(), "{}", text(&output.stderr));
}

fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    i64::try_from(since.as_millis()).expect("not so late")
}

/// The addresses of these, as `--bootstrap-controller` takes them.
pub(crate) fn addresses(nodes: &[&Node]) -> String {
    nodes.iter().map(|node| node.home.endpoint()).collect::<Vec<_>>().join(",")
}

/// `quorate quorum ...`: its exit code, stdout and stderr.
pub(crate) fn quorum(command: &str, through: &str) -> (Option<i32>, String, String) {
    let words = command.split_whitespace();
    let args = ["quorum"].into_iter().chain(words).chain(["--bootstrap-controller", through]);
    let output = quorate(args);
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

/// A command that succeeds.
pub(crate) fn done(command: &str, through: &str) -> String {
    let (code, out, err) = quorum(command, through);
    assert_eq!(code, Some(0), "{command}: {out}{err}");
    out
}

/// A command that succeeds and prints one object.
pub(crate) fn object(command: &str, through: &str) -> Value {
    let out = done(&format!("{command} --json"), through);
    serde_json::from_str(&out).unwrap_or_else(|error| panic!("{command}: {error}: {out}"))
}

/// A command that fails, and says nothing on stdout.
pub(crate) fn refused(command: &str, through: &str) -> String {
    let (code, out, err) = quorum(command, through);
    assert_eq!((code, out.as_str()), (Some(1), ""), "{command}: {err}");
    assert!(err.lines().count() >= 2, "what, and the next step: {err}");
    err
}

/// The voters as the leader has them.
pub(crate) fn voters(through: &str) -> Vec<i64> {
    let described = object("describe", through);
    let voters = described["currentVoters"].as_array().expect("a list").iter();
    voters.filter_map(|voter| voter["replicaId"].as_i64()).collect()
}

pub(crate) fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is_so() {
        assert!(start.elapsed() < PATIENCE, "not in time: {what}");
        sleep(Duration::from_millis(50));
    }
}
