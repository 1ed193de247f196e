//! The test kit applied to the binary under test, with panics instead of errors.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use quorate_testkit::{
    ClusterBuilder, End, Node, NodeSpec, Process, ProcessCluster, complete_lines, run, wait_for,
};
use tempfile::TempDir;

pub(crate) use crate::records::{feature, topic};

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_quorate");

/// The timeout of every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Properties with which a leader stays although the machine stalls. Elections are still quick,
/// because followers notice a stopped leader on their connections.
pub(crate) const STABLE: &str =
    "controller.quorum.election.timeout.ms=200\ncontroller.quorum.fetch.timeout.ms=10000\n";

/// The text that a new leader logs, followed by its epoch.
pub(crate) const LEADER: &str = ": leader epoch=";

pub(crate) fn quorate<S: AsRef<OsStr>>(args: impl IntoIterator<Item = S>) -> Output {
    run(Command::new(BINARY).args(args), TIMEOUT).unwrap()
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("text")
}

/// Returns the stdout of a command, which must have succeeded.
#[track_caller]
pub(crate) fn success(output: &Output) -> String {
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
    text(&output.stdout)
}

/// Returns the stderr of a command, which must have exited with 1 and an empty stdout.
#[track_caller]
pub(crate) fn refusal(output: &Output) -> String {
    assert!(output.status.code() == Some(1) && output.stdout.is_empty(), "{output:?}");
    text(&output.stderr)
}

/// Runs a command with `--json`, which must succeed, and returns its report.
#[track_caller]
pub(crate) fn report(args: &[&str]) -> serde_json::Value {
    serde_json::from_str(&success(&quorate([args, &["--json"]].concat()))).unwrap()
}

/// Takes the piped stdout of a process. Dropping the iterator closes the pipe.
pub(crate) fn stdout(process: &mut Process) -> impl Iterator<Item = String> + use<> {
    complete_lines(process.take_stdout().unwrap())
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    wait_for(what, TIMEOUT, || Ok(holds().then_some(()))).unwrap();
}

/// Plans a cluster of three controllers.
pub(crate) fn three_controllers(dir: &TempDir) -> ClusterBuilder {
    ProcessCluster::builder(Path::new(BINARY), dir.path()).controllers(vec![NodeSpec::quorate(); 3])
}

/// One node in a temporary directory, for tests that format and configure it themselves.
pub(crate) struct Home {
    pub(crate) node: Node,
    _dir: TempDir,
}

impl Home {
    /// Configures node 1 to bootstrap from itself, unless `properties` override that.
    pub(crate) fn new(properties: &str) -> Home {
        let dir = tempfile::tempdir().unwrap();
        let spec = NodeSpec::quorate().properties(properties);
        let node = Node::new(Path::new(BINARY), dir.path(), 1, spec).unwrap();
        node.configure(&format!("controller.quorum.bootstrap.servers={}", node.endpoint()))
            .unwrap();
        Home { node, _dir: dir }
    }

    /// Configures and formats a standalone voter.
    pub(crate) fn formatted(properties: &str) -> Home {
        let home = Home::new(properties);
        home.format(&["-s"]);
        home
    }

    pub(crate) fn format(&self, flags: &[&str]) {
        success(&quorate([&["format", "-t", "cluster", "-c", &self.config()], flags].concat()));
    }

    pub(crate) fn config(&self) -> String {
        self.node.config().display().to_string()
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.node.data()
    }

    pub(crate) fn endpoint(&self) -> String {
        self.node.endpoint()
    }

    /// Returns the stderr of the latest start.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.node.log()).unwrap_or_default()
    }

    /// Starts `quorate run ARGS` with an empty log and a piped stdout.
    pub(crate) fn start(&mut self, args: &[&str]) -> &mut Process {
        fs::write(self.node.log(), "").unwrap();
        self.node
            .start_with(|name, run, log| Process::start_piped(name, run.args(args), log))
            .unwrap()
    }

    /// Starts the node, and waits until it leads.
    #[track_caller]
    pub(crate) fn lead(&mut self) {
        self.start(&[]);
        self.wait_for(LEADER);
    }

    /// Sends SIGTERM, after which the node must exit with status 0.
    #[track_caller]
    pub(crate) fn stop(&mut self) {
        let result = self.node.end(End::Terminate);
        assert!(result.is_ok(), "{result:?}\n{}", self.log());
    }

    pub(crate) fn kill(&mut self) {
        self.node.end(End::Kill).unwrap();
    }

    /// Waits until the log contains `text`.
    #[track_caller]
    pub(crate) fn wait_for(&self, text: &str) {
        let found = wait_for(text, TIMEOUT, || Ok(self.log().find(text)));
        assert!(found.is_ok(), "no {text:?} in\n{}", self.log());
    }

    /// Runs a node that must exit by itself, and returns its exit code and stderr.
    pub(crate) fn refused(&self) -> (Option<i32>, String) {
        let output = quorate(["run", "-c", &self.config()]);
        (output.status.code(), text(&output.stderr))
    }
}
