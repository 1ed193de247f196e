//! The launcher's `server.log`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_testkit::{End, Process, Signal, run};
use tempfile::TempDir;

use crate::support::{
    BINARY, Home, LEADER, TIMEOUT, quorate, refusal, stdout, success, wait_until,
};

const LOG4J_OPTION: &str = "-Dlog4j2.configurationFile=log4j2.yaml";
const STARTED: &str = "Kafka Server started";

/// Returns a directory with a Log4j configuration that writes `logs/server.log`.
fn installation() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let files = ["server", "controller"]
        .map(|name| format!("  fileName: \"${{sys:kafka.logs.dir}}/{name}.log\"\n"));
    fs::write(dir.path().join("log4j2.yaml"), files.concat()).unwrap();
    fs::create_dir(dir.path().join("logs")).unwrap();
    dir
}

pub(crate) fn launcher(dir: &Path, config: &str) -> Command {
    let java = dir.join("java");
    if !java.exists() {
        std::os::unix::fs::symlink(BINARY, &java).unwrap();
    }
    let mut command = Command::new(java);
    command.current_dir(dir).args(["-Dkafka.logs.dir=logs", LOG4J_OPTION, "kafka.Kafka", config]);
    command
}

#[test]
fn a_discarded_stderr_goes_to_a_file_of_limited_size() {
    let (dir, home) = (tempfile::tempdir().unwrap(), Home::formatted(""));
    let (dir, path) = (dir.path(), dir.path().join("logs/server.log"));
    refusal(&run(&mut launcher(dir, "missing"), TIMEOUT).unwrap());
    assert!(!path.exists());
    assert_eq!(launcher(dir, "missing").stderr(Stdio::null()).status().unwrap().code(), Some(1));

    let mut node =
        Process::spawn("node", launcher(dir, &home.config()).stderr(Stdio::null())).unwrap();
    let log = || fs::read_to_string(&path).unwrap();
    wait_until("a leader", || log().contains(LEADER));
    assert!(log().contains("cannot read missing"));
    File::options().write(true).open(&path).unwrap().set_len(100 << 20).unwrap();
    // A rotation inspects every process, which can take longer than an exit waits for the log.
    node.signal(Signal::QUIT).unwrap();
    wait_until("the rotation", || dir.join("logs/server.log.previous").exists() && path.exists());
    assert!(node.end(End::Terminate).unwrap().success());
    assert!(log().contains("stopped") && !log().contains("cannot read missing"));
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

#[test]
fn log4js_file_keeps_every_run_and_the_words_of_the_start() {
    let dir = installation();
    let home = Home::formatted("");
    let log = || fs::read_to_string(dir.path().join("logs/server.log")).unwrap();
    let message = refusal(&run(&mut launcher(dir.path(), "missing"), TIMEOUT).unwrap());
    assert_eq!(log(), message);
    for _ in 0..2 {
        let mut command = launcher(dir.path(), &home.config());
        let mut node = Process::start_piped("node", &mut command, &home.node.log()).unwrap();
        assert!(stdout(&mut node).next().unwrap().ends_with(STARTED));
        assert!(node.end(End::Terminate).unwrap().success());
    }
    assert_eq!(log().matches(STARTED).count(), 2);
    let sorted = |text: String| BTreeSet::from_iter(text.lines().map(str::to_owned));
    assert_eq!(sorted(log()), sorted(message + &home.log()));
}

#[test]
fn a_stderr_that_is_already_the_file_gets_each_line_once() {
    let dir = installation();
    let home = Home::formatted("");
    let path = dir.path().join("logs/server.log");
    let node = Process::start("node", &mut launcher(dir.path(), &home.config()), &path).unwrap();
    wait_until("a leader", || fs::read_to_string(&path).unwrap().contains(LEADER));
    assert!(node.end(End::Terminate).unwrap().success());
    assert_eq!(fs::read_to_string(&path).unwrap().matches(STARTED).count(), 1);
}

#[test]
fn a_file_that_cannot_be_written_is_reported_once() {
    let dir = installation();
    let home = Home::formatted("");
    let mut fifo = Command::new("mkfifo");
    success(&run(fifo.arg(dir.path().join("logs/server.log")), TIMEOUT).unwrap());
    let mut command = launcher(dir.path(), &home.config());
    let node = Process::start("node", &mut command, &home.node.log()).unwrap();
    home.wait_for(LEADER);
    assert!(node.end(End::Terminate).unwrap().success());
    assert_eq!(home.log().matches("cannot write the log file").count(), 1, "{}", home.log());
}

#[test]
fn a_blocked_stderr_does_not_hold_up_the_file() {
    let dir = installation();
    let home = Home::formatted("");
    let (_reader, mut writer) = io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    while writer.write(&[0; 4096]).is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false).unwrap();
    let mut command = launcher(dir.path(), &home.config());
    let node = Process::spawn("node", command.stdout(Stdio::null()).stderr(writer)).unwrap();
    let log = || fs::read_to_string(dir.path().join("logs/server.log")).unwrap_or_default();
    wait_until("a leader", || log().contains(LEADER));
    assert!(node.end(End::Terminate).unwrap().success());
    assert!(log().contains("stopped"));
}

/// This process stands for a broker that was started from the same installation.
#[test]
fn a_full_file_is_left_to_another_process_that_writes_it() {
    let dir = installation();
    let home = Home::formatted("");
    let path = dir.path().join("logs/server.log");
    let broker = File::create(&path).unwrap();
    broker.set_len(100 << 20).unwrap();
    let mut command = launcher(dir.path(), &home.config());
    let mut node = Process::start("node", &mut command, &home.node.log()).unwrap();
    wait_until("a line in the shared file", || broker.metadata().unwrap().len() > 100 << 20);
    home.wait_for(LEADER);
    fs::rename(&path, dir.path().join("logs/server.log.2027-01-01-00")).unwrap();
    node.signal(Signal::QUIT).unwrap();
    wait_until("the new file", || fs::read_to_string(&path).is_ok_and(|log| log.contains("role=")));
    assert!(!dir.path().join("logs/server.log.previous").exists());
}

#[test]
fn a_rotation_keeps_a_link_to_another_disk() {
    let dir = installation();
    let target = dir.path().join("elsewhere.log");
    File::create(&target).unwrap().set_len(100 << 20).unwrap();
    std::os::unix::fs::symlink(&target, dir.path().join("logs/server.log")).unwrap();
    let home = Home::formatted("");
    let mut command = launcher(dir.path(), &home.config());
    let _node = Process::start("node", &mut command, &home.node.log()).unwrap();
    wait_until("the rotation", || dir.path().join("elsewhere.log.previous").exists());
    wait_until("a leader", || fs::read_to_string(&target).is_ok_and(|log| log.contains(LEADER)));
    assert!(dir.path().join("logs/server.log").is_symlink());
}
