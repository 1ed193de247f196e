//! `quorate run` with broken output streams, connection limits and SIGHUP.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::process::Command;

use quorate_testkit::{End, Probe, Process, Signal};
use quorate_wire::frame::encode_request;
use quorate_wire::message::ApiVersionsRequest;
use rustix::fs::{OFlags, fcntl_setfl};

use crate::support::{BINARY, Home, LEADER, TIMEOUT, three_controllers, wait_until};

/// Returns a pipe on which the next write blocks.
pub(crate) fn full_pipe() -> (io::PipeReader, OwnedFd) {
    let (reader, mut writer) = io::pipe().unwrap();
    fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
    writer.write_all(&vec![0; 4 << 20]).unwrap_err();
    fcntl_setfl(&writer, OFlags::empty()).unwrap();
    (reader, writer.into())
}

fn start_with_output(home: &Home, output: OwnedFd) -> Process {
    let mut command = home.node.command();
    command.args(["--workload", "rate=200"]).stdout(output.try_clone().unwrap()).stderr(output);
    Process::spawn("node", &mut command).unwrap()
}

fn wait_for_new_commit(home: &Home, node: &mut Process) {
    let (mut probe, mut first) = (Probe::new(home.node.port()), None);
    wait_until("a new commit", || {
        node.check().unwrap();
        let now = probe.describe().ok().flatten().map_or(0, |now| now.high_watermark);
        now > 0 && now > *first.get_or_insert(now)
    });
}

/// Connects and sends ApiVersions.
fn client(endpoint: &str) -> TcpStream {
    let request = encode_request(0, 0, "client", &ApiVersionsRequest::default()).unwrap().concat();
    let mut stream = TcpStream::connect(endpoint).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The node may have closed it already.
    let _ = stream.write_all(&request);
    stream
}

fn is_served(mut client: &TcpStream) -> bool {
    client.read_exact(&mut [0; 4]).is_ok()
}

fn started(properties: &str) -> Home {
    let mut home = Home::formatted(properties);
    home.lead();
    home
}

#[test]
fn closed_failing_or_blocked_output_neither_stops_nor_freezes_a_node() {
    let closed = io::pipe().unwrap().1.into();
    let failing = File::options().write(true).open("/dev/full").unwrap().into();
    let (_reader, blocked) = full_pipe();
    for output in [closed, failing, blocked] {
        let home = Home::formatted("");
        let mut node = start_with_output(&home, output);
        wait_for_new_commit(&home, &mut node);
        assert_eq!(node.end(End::Terminate).unwrap().code(), Some(0));
    }
}

#[test]
fn a_failure_ends_the_process_although_stderr_is_blocked() {
    let (home, (_reader, blocked)) = (Home::formatted(""), full_pipe());
    let _taken = std::net::TcpListener::bind(home.endpoint()).unwrap();
    assert_eq!(start_with_output(&home, blocked).wait(TIMEOUT).unwrap().code(), Some(1));
}

#[test]
fn sighup_stops_a_node_gracefully_except_under_nohup() {
    for (option, stopped_by) in [("--default-signal=HUP", "SIGHUP"), ("nohup", "SIGTERM")] {
        let home = Home::formatted("");
        let mut command = Command::new("env");
        command.args([option, BINARY, "run", "-c", &home.config()]);
        let mut node = Process::start("node", &mut command, &home.node.log()).unwrap();
        home.wait_for(LEADER);
        node.signal(Signal::HUP).unwrap();
        if stopped_by == "SIGTERM" {
            wait_for_new_commit(&home, &mut node);
            node.signal(Signal::TERM).unwrap();
        }
        assert_eq!(node.wait(TIMEOUT).unwrap().code(), Some(0));
        assert!(home.log().contains(&format!("stopping signal={stopped_by:?}")), "{}", home.log());
    }
}

#[test]
fn followers_with_more_clients_than_descriptors_elect_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).format().unwrap();
    for id in 1..=3 {
        let started = cluster.node_mut(id).unwrap().start_with(|name, run, log| {
            let mut command = Command::new("sh");
            command.args(["-c", r#"ulimit -n 160 && exec "$0" "$@""#, BINARY]).args(run.get_args());
            Process::start(name, &mut command, log)
        });
        started.unwrap();
    }
    let before = cluster.wait_for_leader(0).unwrap();
    let mut clients = Vec::new();
    for node in cluster.controllers().filter(|node| node.id != before.leader) {
        clients.extend((0..200).map(|_| client(&node.endpoint())));
    }
    cluster.end(before.leader, End::Terminate).unwrap();
    assert_ne!(cluster.wait_for_leader(before.epoch).unwrap().leader, before.leader);
}

#[test]
fn per_ip_overrides_allow_and_deny() {
    for (default, overrides, is_allowed) in
        [(0, "127.0.0.1:9", true), (0, "127.0.0.2:9", false), (9, "localhost:0", false)]
    {
        let key = "max.connections.per.ip";
        let home = started(&format!("{key}={default}\n{key}.overrides={overrides}"));
        assert_eq!(is_served(&client(&home.endpoint())), is_allowed, "{overrides}");
    }
}

#[test]
fn clients_beyond_a_listener_limit_or_a_creation_rate_wait() {
    for (property, warning) in [
        ("listener.name.controller.max.connections=2", "its max.connections is 2"),
        ("listener.name.controller.max.connection.creation.rate=4", "creation.rate is 4"),
        ("max.connection.creation.rate=5", "creation.rate is 5"),
    ] {
        let home = started(property);
        let clients: Vec<_> = (0..9).map(|_| client(&home.endpoint())).collect();
        home.wait_for(warning);
        let readers: Vec<_> = clients
            .into_iter()
            .map(|client| std::thread::spawn(move || is_served(&client)))
            .collect();
        assert!(readers.into_iter().all(|reader| reader.join().unwrap()), "{property}");
    }
}

#[test]
fn the_startup_line_identifies_the_node_and_shows_an_explicit_connection_limit() {
    let log = started("max.connections=2147483647").log();
    let line = log.lines().find(|line| line.contains(" starting ")).unwrap();
    let open_files = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum.unwrap();
    let limit = format!("max_connections={}", open_files - (open_files / 4).min(1024));
    for part in [env!("CARGO_PKG_VERSION"), "node=1", "cluster=\"cluster\"", "directory=", &limit] {
        assert!(line.contains(part), "no {part} in {line}");
    }
}
