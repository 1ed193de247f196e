//! `quorate backup` against running nodes. `cargo xtask drills` restores such files.

use std::fs;
use std::io::{self, Read as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::mpsc;
use std::thread;

use quorate_testkit::closed_port;
use serde_json::{Value, json};

use crate::support::{
    BINARY, Home, TIMEOUT, quorate, refusal, report, three_controllers, wait_until,
};

#[track_caller]
fn backup(args: &[&str]) -> Value {
    report(&[&["backup"], args].concat())
}

#[track_caller]
fn refused(args: &[&str], reason: &str) {
    let error = refusal(&quorate([&["backup"], args].concat()));
    assert!(error.contains(reason), "{error}");
}

/// Waits until the committed metadata has at least this many entries in a section.
fn wait_for_rows(controllers: &str, section: &str, rows: usize) {
    wait_until(section, || {
        let output =
            quorate(["metadata", section, "--json", "--bootstrap-controller", controllers]);
        let shown: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        shown[section].as_array().is_some_and(|found| found.len() >= rows)
    });
}

#[test]
fn a_backup_is_private_verifiable_and_never_replaced_silently() {
    for is_static in [false, true] {
        let (dir, backups) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut cluster = three_controllers(&dir).static_voters(is_static).start().unwrap();
        let (controllers, file) = (cluster.bootstrap(), backups.path().join("a.backup"));
        wait_for_rows(&controllers, "controllers", 3);
        let committed = cluster.wait_for_leader(0).unwrap().high_watermark;
        let path = file.to_str().unwrap();
        let take = ["--bootstrap-controller", &controllers, "--output", path];

        let report = backup(&take);
        assert_eq!(report["clusterId"], cluster.cluster_id());
        assert_eq!(report["voters"], json!([1, 2, 3]));
        assert_eq!(report["kraftVersion"], i32::from(!is_static));
        assert!(report["endOffset"].as_i64().unwrap() >= committed, "{report}");
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(backup(&["--verify", path]), report);

        fs::write(&file, "precious").unwrap();
        refused(&take, "already exists");
        assert_eq!(fs::read(&file).unwrap(), b"precious");
        refused(&["--verify", path], "is not a backup");
        let replaced = backup(&[&take[..], &["--force"]].concat());
        assert_eq!(backup(&["--verify", path]), replaced);
        assert_eq!(fs::read_dir(&backups).unwrap().count(), 1);
    }
}

#[test]
fn a_failed_backup_leaves_the_directory_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    fs::write(path("old"), "precious").unwrap();
    let nobody = format!("127.0.0.1:{}", closed_port());
    let take = ["--bootstrap-controller", &nobody, "--timeout", "0", "--force", "--output"];
    for (name, reason) in [
        ("old", &nobody[..]),
        ("new", &nobody[..]),
        ("missing/new", "cannot write"),
        ("", "is not a regular file"),
    ] {
        refused(&[&take[..], &[&path(name)]].concat(), reason);
    }
    refused(&[&take[..], &["-"]].concat(), &nobody);
    refused(&["--verify", &path("")], "is not a regular file");
    refused(&["--verify", &path("new")], "cannot read");
    assert_eq!(fs::read(path("old")).unwrap(), b"precious");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
}

#[test]
fn stdout_gets_only_the_backup_and_needs_no_temporary_directory() {
    let (mut home, dir) = (Home::formatted(""), tempfile::tempdir().unwrap());
    home.lead();
    wait_for_rows(&home.endpoint(), "controllers", 1);
    let mut command = Command::new(BINARY);
    command.args(["backup", "--json", "--command-config", &home.config(), "--output", "-"]);
    let output = command.current_dir(&dir).env("TMPDIR", "absent").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    let file = dir.path().join("a.backup");
    fs::write(&file, output.stdout).unwrap();
    let mut verified = backup(&["--verify", file.to_str().unwrap()]);
    verified["file"] = json!("-");
    assert_eq!(serde_json::from_slice::<Value>(&output.stderr).unwrap(), verified);

    for (device, reason) in [("/dev/full", "cannot write to stdout"), ("/dev/ptmx", "a terminal")] {
        let device = fs::File::options().write(true).open(device).unwrap();
        let error = refusal(&command.stdout(device).output().unwrap());
        assert!(error.contains(reason), "{error}");
    }
}

/// Starts a proxy that holds the first large response halfway, and signals that. The connection is
/// closed when the receiver takes a second signal.
fn stalling_proxy(target: String) -> (String, mpsc::Receiver<()>) {
    const STALL_AT: u64 = 100_000;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, signals) = mpsc::sync_channel(0);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(&target) else { continue };
            let sender = sender.clone();
            let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
            thread::spawn(move || {
                let copied = io::copy(&mut (&server).take(STALL_AT), &mut &client);
                if copied.ok() == Some(STALL_AT) && sender.send(()).and(sender.send(())).is_err() {
                    let _ = io::copy(&mut &server, &mut &client);
                }
                client.shutdown(Shutdown::Both)
            });
        }
    });
    (address, signals)
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_backup_survives_a_new_leader_and_a_new_snapshot_halfway() {
    let mut home = Home::formatted("");
    let endpoint = home.endpoint();
    home.start(&["--workload", "keys=50,size=30000,rate=100"]);
    wait_for_rows(&endpoint, "configs", 51);
    let (proxy, signals) = stalling_proxy(endpoint.clone());
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.backup").display().to_string();
    let running = thread::spawn(move || backup(&["--bootstrap-controller", &proxy, "-o", &file]));

    signals.recv_timeout(TIMEOUT).unwrap();
    home.kill();
    home.lead();
    let create = ["snapshot", "create", "--bootstrap-controller", &endpoint];
    wait_until("a snapshot", || quorate(create).status.success());
    signals.recv_timeout(TIMEOUT).unwrap();
    drop(signals);

    let report = running.join().unwrap();
    assert!(report["epoch"].as_i64().unwrap() > 1, "{report}");
    assert!(report["bytes"].as_u64().unwrap() > 50 * 30_000, "{report}");
}
