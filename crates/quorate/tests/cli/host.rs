//! `quorate run` with broken output streams, few file descriptors and SIGHUP.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::process::Command;

use quorate_testkit::{End, Probe, Process, Signal};
use quorate_wire::frame::encode_request;
use quorate_wire::message::ApiVersionsRequest;
use rustix::fs::{OFlags, fcntl_setfl};

use crate::support::{BINARY, Home, LEADER, TIMEOUT, three_controllers, wait_until};

/// Returns a pipe on which the next write blocks.
fn full_pipe() -> (io::PipeReader, OwnedFd) {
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
    let request = encode_request(0, 0, "idle", &ApiVersionsRequest::default()).unwrap().concat();
    let mut clients = Vec::new();
    for node in cluster.controllers().filter(|node| node.id != before.leader) {
        for _ in 0..200 {
            let mut client = TcpStream::connect(node.endpoint()).unwrap();
            // The node may have closed it already.
            let _ = client.write_all(&request);
            clients.push(client);
        }
    }
    cluster.end(before.leader, End::Terminate).unwrap();
    assert_ne!(cluster.wait_for_leader(before.epoch).unwrap().leader, before.leader);
}
