//! Real `kv` processes, driven over their sockets.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Command;

use quorate_testkit::{
    End, Process, Signal, TIMEOUT, free_ports, matching_lines, stdout_of, wait_for,
};
use tempfile::TempDir;

const KV: &str = env!("CARGO_BIN_EXE_kv");

/// Nodes 0 to 4, of which the first few are voters.
struct Cluster {
    dir: TempDir,
    ports: Vec<u16>,
    /// More arguments of `kv run`.
    flags: Vec<String>,
}

impl Cluster {
    fn format(voters: usize) -> Cluster {
        let cluster = Cluster {
            dir: TempDir::new().unwrap(),
            ports: free_ports(10).unwrap(),
            flags: Vec::new(),
        };
        let list: Vec<_> = (0..voters).map(|id| format!("{id}@{}", cluster.raft(id))).collect();
        for id in 0..5 {
            let role = format!("--voters={}", list.join(","));
            let mut format = cluster.command("format", id);
            format.args(["--cluster", "test", "--id", &id.to_string()]);
            stdout_of(format.arg(if id < voters { &role } else { "--joining" })).unwrap();
        }
        cluster
    }

    fn command(&self, verb: &str, id: usize) -> Command {
        let mut command = Command::new(KV);
        command.arg(verb).arg(self.dir.path().join(id.to_string()));
        command
    }

    fn raft(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[5 + id])
    }

    fn start(&self, id: usize, timeout_ms: u32) -> (Process, Client) {
        let listen = format!("127.0.0.1:{}", self.ports[id]);
        let peers: Vec<_> = (0..3).map(|id| self.raft(id)).collect();
        let mut run = self.command("run", id);
        run.args(["--listen", &listen, "--raft", &self.raft(id), "--peers", &peers.join(",")]);
        run.args(["--snapshot-bytes=4096", &format!("--timeout-ms={timeout_ms}")]);
        run.args(&self.flags);
        let log = self.dir.path().join(format!("{id}.log"));
        (Process::start("kv", &mut run, &log).unwrap(), self.connect(id))
    }

    fn connect(&self, id: usize) -> Client {
        let connect = || Ok(TcpStream::connect(("127.0.0.1", self.ports[id])).ok());
        let stream = wait_for("the listener", TIMEOUT, connect).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Client(BufReader::new(stream))
    }
}

struct Client(BufReader<TcpStream>);

fn request(command: &str) -> String {
    let words: Vec<_> = command.split(' ').map(|w| format!("${}\r\n{w}\r\n", w.len())).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}

impl Client {
    fn call(&mut self, command: &str) -> String {
        self.send(&request(command))
    }

    /// Sends bytes, and returns the next response: a bulk string's content, or else its line.
    fn send(&mut self, bytes: &str) -> String {
        self.0.get_mut().write_all(bytes.as_bytes()).unwrap();
        let mut text = String::new();
        self.0.read_line(&mut text).unwrap();
        if let Some(Ok(length)) = text.trim_end().strip_prefix('$').map(str::parse::<usize>) {
            text.clear();
            while text.len() < length + 2 {
                assert_ne!(self.0.read_line(&mut text).unwrap(), 0);
            }
        }
        text.trim_end().to_owned()
    }

    fn wait_for(&mut self, command: &str, part: &str) {
        let seen = || Ok(self.call(command).contains(part).then_some(()));
        wait_for(&format!("{part:?} from {command}"), TIMEOUT, seen).unwrap();
    }

    fn leader(&mut self) -> Option<usize> {
        self.call("INFO").lines().find_map(|line| line.strip_prefix("leader:")?.parse().ok())
    }
}

#[test]
fn every_node_serves_and_the_data_outlives_them_all() {
    let cluster = Cluster::format(3);
    let (nodes, mut clients): (Vec<_>, Vec<_>) = (0..4).map(|id| cluster.start(id, 60_000)).unzip();
    assert_eq!(clients[0].call("SET lock a NX PX 50"), "+OK");
    clients[1].wait_for("SET lock b NX EX 100000", "+OK");
    for count in 1..=100 {
        assert_eq!(clients[count % 4].call("INCR n"), format!(":{count}"));
        assert_eq!(clients[(count + 1) % 4].call("GET n"), count.to_string());
    }
    clients[0].wait_for(&format!("ADDVOTER 3 {}", cluster.raft(3)), "+OK");
    // Another voter wins if node 3 is slow.
    wait_for("node 3 to lead", TIMEOUT, || {
        let is_done = clients[0].call("TRANSFER 3") == "+OK" && clients[1].leader() == Some(3);
        Ok(is_done.then_some(()))
    })
    .unwrap();
    assert_eq!(clients[1].call("INCR n"), ":101");
    assert!(clients[3].call("TRANSFER 9").starts_with("-FAILED "));
    clients[3].wait_for("REMOVEVOTER 0", "+OK");
    clients[1].wait_for("INFO", "voters:1,2,3\r\n");

    // This kills them.
    drop(nodes);
    let (_nodes, mut clients): (Vec<_>, Vec<_>) =
        (1..3).map(|id| cluster.start(id, 60_000)).unzip();
    assert_eq!(clients[0].call("GET n"), "101");
    assert_eq!(clients[1].call("SET lock c NX"), "$-1");
    clients[0].wait_for("TTL lock", ":99");
}

#[test]
fn spares_outlive_the_three_first_voters() {
    let mut cluster = Cluster::format(3);
    let pool = Vec::from_iter((0..5).map(|id| format!("{id}@{}", cluster.raft(id))));
    cluster.flags = vec![format!("--pool={}", pool.join(",")), "--replace-after-ms=3000".into()];
    let mut nodes = Vec::from_iter((0..5).map(|id| Some(cluster.start(id, 60_000))));
    let mut client = cluster.connect(4);
    assert_eq!(client.call("INCR n"), ":1");
    let leader = client.leader().unwrap_or(0);
    for turn in 0..3 {
        let id = (leader + turn) % 3;
        nodes[id] = None;
        // No spare is left for the third.
        if turn < 2 {
            let is_replaced = |ids: &str| ids.len() == 5 && !ids.contains(&id.to_string());
            wait_for("a spare to replace the voter", TIMEOUT, || {
                let info = client.call("INFO");
                let voters = info.lines().find_map(|line| line.strip_prefix("voters:"));
                Ok(voters.is_some_and(is_replaced).then_some(()))
            })
            .unwrap();
        }
        assert_eq!(client.call("INCR n"), format!(":{}", turn + 2));
    }
}

#[test]
fn commands_follow_redis_and_bad_input_changes_nothing() {
    let cluster = Cluster::format(1);
    let (node, mut client) = cluster.start(0, 60_000);
    for (command, response) in [
        ("ping", "+PONG"),
        ("GET a", "$-1"),
        ("CAS a x y", ":0"),
        ("SET a x", "+OK"),
        ("CAS a w y", ":0"),
        ("CAS a x y", ":1"),
        ("INCR a", "-ERR value is not an integer or out of range"),
        ("SET b 9223372036854775807", "+OK"),
        ("INCR b", "-ERR value is not an integer or out of range"),
        ("SET c 999999999999999998", "+OK"),
        ("INCR c", ":999999999999999999"),
        ("DEL b c b d", ":2"),
        ("SET a z NX", "$-1"),
        ("TTL a", ":-1"),
        ("TTL e", ":-2"),
        ("SET e 1 ex 1000 nx", "+OK"),
        ("SET e 2", "+OK"),
        ("TTL e", ":-1"),
        ("SET a z PX 0", "-ERR invalid expire time '0'; use a positive integer"),
        ("SET a z EX", "-ERR invalid expire time ''; use a positive integer"),
        ("SET a z EX 1 PX 1", "-ERR syntax error at 'PX'; use NX, and EX or PX"),
        ("TRANSFER \r\n", "-ERR '\\r\\n' is not a node id"),
    ] {
        assert_eq!(client.call(command), response, "{command}");
    }
    assert!(client.call("GET a z").starts_with("-ERR cannot run 'GET' with 2 arguments"));

    let pipeline = ["INCR p", "INCR p", "GET p"].map(request).concat();
    let (first, rest) = pipeline.split_at(pipeline.len() - 5);
    assert_eq!([client.send(first), client.send(""), client.send(rest)], [":1", ":2", "2"]);

    let too_large = request(&format!("SET a {}", "z".repeat(1 << 20)));
    let nested = "*1\r\n".repeat(100_000);
    let wrong_length = "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nzzz\r\n";
    for bytes in [&too_large, &nested, wrong_length, "*99999999999\r\n", "*1\r\n$-7\r\n", "HI\r\n"]
    {
        let response = cluster.connect(0).send(bytes);
        assert!(response.starts_with("-ERR Protocol error: "), "{response}");
    }
    assert_eq!(client.call("GET a"), "y");
    assert!(node.end(End::Terminate).unwrap().success());
}

#[test]
fn errors_tell_not_applied_from_unknown() {
    let cluster = Cluster::format(2);
    let (mut nodes, mut survivor) = (vec![cluster.start(0, 500)], 0);
    for command in ["SET never 1", "GET never"] {
        let response = nodes[0].1.call(command);
        assert!(response.starts_with("-NOTAPPLIED "), "{response}");
    }
    // A write is not even appended if the node stalls, or has stopped leading.
    wait_for("a write with an unknown outcome", TIMEOUT, || {
        nodes.push(cluster.start(usize::from(survivor == 0), 500));
        nodes[0].1.wait_for("SET ready 1", "+OK");
        nodes[0].1.wait_for("GET never", "$-1");
        if let Some(leader) = nodes[0].1.leader().filter(|leader| *leader != survivor) {
            nodes.swap(0, 1);
            survivor = leader;
        }
        nodes.remove(1).0.end(End::Kill)?;
        let response = nodes[0].1.call("SET never 1");
        assert!(response.starts_with("-UNKNOWN ") || response.starts_with("-NOTAPPLIED "));
        Ok(response.starts_with("-UNKNOWN ").then_some(()))
    })
    .unwrap();
}

#[test]
fn a_client_of_protocol_3_takes_and_releases_a_lock() {
    let cluster = Cluster::format(1);
    let (_node, mut client) = cluster.start(0, 60_000);
    assert!(client.call("HELLO 4").starts_with("-NOPROTO "));
    assert_eq!([client.call("GET lock"), client.call("hello 3")], ["$-1", "%3"]);
    assert_eq!([(); 6].map(|()| client.send(""))[4..], ["proto", ":3"]);
    for (command, response) in [
        ("SET lock a NX EX 9000", "+OK"),
        ("SET lock b NX", "_"),
        ("DELEX lock IFEQ b", ":0"),
        ("DELEX lock IFEQ a", ":1"),
        ("GET lock", "_"),
    ] {
        assert_eq!(client.call(command), response, "{command}");
    }
}

impl Cluster {
    fn wait_for_log(&self, id: usize, text: &str) {
        let log = self.dir.path().join(format!("{id}.log"));
        let seen = || Ok(matching_lines(&log, |line| line.contains(text))?.pop());
        wait_for(&format!("{text:?} from node {id}"), TIMEOUT, seen).unwrap();
    }

    fn log_dir(&self, id: usize) -> std::path::PathBuf {
        self.dir.path().join(id.to_string()).join("__cluster_metadata-0")
    }

    /// Leaves node 0 with acknowledged writes that the other two lack, after node 1 was restored
    /// from a copy. Returns the three nodes, once node 0 has found that out.
    fn fork(&self) -> Vec<(Process, Client)> {
        let mut nodes = Vec::from_iter((0..3).map(|id| self.start(id, 1000)));
        let mut first = self.connect(0);
        first.wait_for("SET k shared", "+OK");
        nodes.drain(1..).for_each(|(process, _)| _ = process.end(End::Terminate).unwrap());
        let (dir, copy) = (self.dir.path().join("1"), self.dir.path().join("copy"));
        stdout_of(Command::new("cp").arg("-a").arg(&dir).arg(&copy)).unwrap();
        let second = self.start(1, 1000);
        (0..100).for_each(|key| first.wait_for(&format!("SET key{key} value"), "+OK"));
        first.wait_for("SET k lost", "+OK");

        nodes[0].0.signal(Signal::STOP).unwrap();
        drop(second);
        fs::remove_dir_all(&dir).unwrap();
        fs::rename(&copy, &dir).unwrap();
        // Each election raises the epoch, until it is above that of node 0.
        for _ in 0..3 {
            nodes.truncate(1);
            nodes.extend((1..3).map(|id| self.start(id, 1000)));
            nodes[2].1.wait_for("SET k newer", "+OK");
        }
        nodes[0].0.signal(Signal::CONT).unwrap();
        self.wait_for_log(0, "This node has stopped voting and fetching");
        // The log line comes first. A node that is killed in between has never met the leader.
        let marker = self.log_dir(0).join("two-histories");
        wait_for("the stored contradiction", TIMEOUT, || Ok(marker.exists().then_some(())))
            .unwrap();
        nodes
    }
}

#[test]
fn a_node_with_another_history_serves_no_read() {
    let cluster = Cluster::format(3);
    let mut nodes = cluster.fork();
    nodes[2].1.wait_for("SET k newest", "+OK");
    for command in ["GET k", "SET k forwarded"] {
        let response = nodes[0].1.call(command);
        assert!(response.starts_with('-'), "{command}: {response}");
    }
    nodes[2].1.wait_for("GET k", "newest");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_restart_keeps_the_only_copy_after_the_leaders_retention() {
    let cluster = Cluster::format(3);
    let mut nodes = cluster.fork();
    drop(nodes.remove(0));
    let segment = format!("{:020}.log", 0);
    let log = fs::read(cluster.log_dir(0).join(&segment)).unwrap();
    assert!(log.windows(4).any(|bytes| bytes == b"lost"));
    (0..150).for_each(|key| nodes[1].1.wait_for(&format!("SET key{key} other"), "+OK"));
    let large = request(&format!("SET large {}", "x".repeat(1 << 15)));
    wait_for("the retention", 5 * TIMEOUT, || {
        nodes[1].1.send(&large);
        Ok((1..3).all(|id| !cluster.log_dir(id).join(&segment).exists()).then_some(()))
    })
    .unwrap();

    let (_node, mut client) = cluster.start(0, 1000);
    cluster.wait_for_log(0, "starts too late to compare it");
    assert!(client.call("GET k").starts_with('-'));
    assert!(log.starts_with(&fs::read(cluster.log_dir(0).join(&segment)).unwrap()));
}
