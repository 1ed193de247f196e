//! A node of a test: its configuration, its directory and its process.

#[path = "../../../quorate-node/tests/ports/mod.rs"]
mod ports;

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

pub(crate) use ports::free_port;

/// How long anything may take.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// What a node logs when it becomes leader, with the epoch behind it.
pub(crate) const LEADER: &str = ": leader epoch=";

pub(crate) fn quorate<S: AsRef<std::ffi::OsStr>>(args: impl IntoIterator<Item = S>) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate")).args(args).output().expect("the command runs")
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("text")
}

/// A node's configuration in a place of its own.
pub(crate) struct Home {
    place: TempDir,
    pub(crate) port: u16,
}

impl Home {
    pub(crate) fn new(more: &str) -> Home {
        let home = Home { place: tempfile::tempdir().expect("a directory"), port: free_port() };
        let (port, data) = (home.port, home.data());
        let properties = format!(
            "process.roles=controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
             listeners=CONTROLLER://127.0.0.1:{port}\n\
             controller.quorum.bootstrap.servers=127.0.0.1:{port}\nlog.dirs={}\n{more}\n",
            data.display()
        );
        fs::write(home.config(), properties).expect("written");
        home
    }

    pub(crate) fn formatted(more: &str) -> Home {
        let home = Home::new(more);
        let output = quorate(["format", "-t", "cluster", "-s", "-c", &home.config()]);
        assert!(output.status.success(), "{}", text(&output.stderr));
        home
    }

    pub(crate) fn config(&self) -> String {
        self.place.path().join("controller.properties").display().to_string()
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.place.path().join("data")
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.place.path().join("log")).unwrap_or_default()
    }

    pub(crate) fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(crate) fn start(&self, more: &[&str]) -> Running {
        let log = File::create(self.place.path().join("log")).expect("created");
        let child = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["run", "-c", &self.config()])
            .args(more)
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn();
        Running(child.expect("the command runs"))
    }

    pub(crate) fn wait_for(&self, line: &str) {
        let start = Instant::now();
        while !self.log().contains(line) {
            assert!(start.elapsed() < PATIENCE, "no {line:?} in\n{}", self.log());
            sleep(Duration::from_millis(20));
        }
    }

    /// Runs the node, which must end by itself.
    pub(crate) fn refused(&self) -> (Option<i32>, String) {
        let output = quorate(["run", "-c", &self.config()]);
        (output.status.code(), text(&output.stderr))
    }
}

/// A process that does not outlive its test.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    /// The first line of its stdout.
    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        let stdout = self.0.stdout.take().expect("a pipe, and nobody has read it");
        BufReader::new(stdout).read_line(&mut line).expect("text");
        line
    }

    /// SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.0.kill().expect("it runs");
        self.0.wait().expect("it ends");
    }

    pub(crate) fn stop(mut self) -> Option<i32> {
        kill_process(self.pid(), Signal::TERM).expect("it runs");
        self.0.wait().expect("it ends").code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
