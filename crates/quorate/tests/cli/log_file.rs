//! The launcher's `server.log`.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_testkit::{End, Process, run};

use crate::support::{BINARY, Home, LEADER, TIMEOUT, quorate, refusal, wait_until};

fn launcher(dir: &Path, config: &str) -> Command {
    let java = dir.join("java");
    if !java.exists() {
        std::os::unix::fs::symlink(BINARY, &java).unwrap();
    }
    let mut command = Command::new(java);
    command.current_dir(dir).args(["-Dkafka.logs.dir=logs", "kafka.Kafka", config]);
    command
}

#[test]
fn a_discarded_stderr_goes_to_a_file_of_limited_size() {
    let (dir, home) = (tempfile::tempdir().unwrap(), Home::formatted(""));
    let (dir, path) = (dir.path(), dir.path().join("logs/server.log"));
    refusal(&run(&mut launcher(dir, "missing"), TIMEOUT).unwrap());
    assert!(!path.exists());
    assert_eq!(launcher(dir, "missing").stderr(Stdio::null()).status().unwrap().code(), Some(1));

    let node = Process::spawn("node", launcher(dir, &home.config()).stderr(Stdio::null())).unwrap();
    let log = || fs::read_to_string(&path).unwrap();
    wait_until("a leader", || log().contains(LEADER));
    assert!(log().contains("cannot read missing"));
    File::options().write(true).open(&path).unwrap().set_len(100 << 20).unwrap();
    assert!(node.end(End::Terminate).unwrap().success());
    assert!(log().contains("stopped") && !log().contains("cannot read missing"));
    assert!(dir.join("logs/server.log.previous").exists());
}

#[test]
fn an_unusable_log_directory_stops_nothing() {
    let (dir, home) = (tempfile::tempdir().unwrap(), Home::formatted(""));
    fs::write(dir.path().join("logs"), "").unwrap();
    let mut command = launcher(dir.path(), &home.config());
    let node = Process::spawn("node", command.stderr(Stdio::null())).unwrap();
    wait_until("a leader", || {
        quorate(["quorum", "describe", "--bootstrap-controller", &home.endpoint()]).status.success()
    });
    assert!(node.end(End::Terminate).unwrap().success());
}
