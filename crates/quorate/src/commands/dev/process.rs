//! A child process that ends with this one, however this one ends.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::failure::{Exit, Failure};

/// The part of a log in which to look for the cause of an exit.
const TAIL_BYTES: u64 = 64 << 10;

/// A program that can be started repeatedly, and its log.
pub(super) struct Process {
    pub(super) log: PathBuf,
    child: Option<Child>,
    /// How it ended last.
    pub(super) status: Option<ExitStatus>,
    /// The same as text, with the cause.
    pub(super) ended: Option<String>,
}

/// Becomes `command` in the child. The signal outlasts the `exec`.
pub(super) fn exec(parent: i32, command: &[OsString]) -> Result<(), Failure> {
    crate::commands::run::die_with(parent)?;
    crate::memory::restore_huge_pages();
    let (program, arguments) = command.split_first().ok_or_else(|| Failure::new("no program"))?;
    let error = Command::new(program).args(arguments).exec();
    Err(Failure::new(format!("cannot run {}: {error}", program.display())))
}

/// Returns a command that runs this program.
pub(super) fn quorate() -> Result<Command, Failure> {
    let failed =
        |error| Failure::new(format!("cannot find this program: {error}")).exit(Exit::Internal);
    std::env::current_exe().map(Command::new).map_err(failed)
}

/// Sends SIGTERM to all, and SIGKILL to those that take too long.
pub(super) fn stop_all<'a>(all: impl Iterator<Item = &'a mut Process>, timeout: Duration) {
    let (mut all, deadline) = (Vec::from_iter(all), Instant::now() + timeout);
    all.iter().for_each(|it| it.signal(Signal::TERM));
    while Instant::now() < deadline && all.iter_mut().any(|it| it.is_running()) {
        std::thread::sleep(Duration::from_millis(20));
    }
    all.into_iter().for_each(Process::kill);
}

impl Process {
    pub(super) fn new(log: PathBuf) -> Process {
        Process { log, child: None, status: None, ended: None }
    }

    /// Call it on the main thread: the child ends with the thread that starts it. Without `stdout`,
    /// that goes to the log too.
    pub(super) fn start(
        &mut self,
        command: &Command,
        stdout: Option<Stdio>,
    ) -> Result<Option<ChildStdout>, Failure> {
        let cannot = |error: io::Error| {
            Failure::new(format!("cannot start the process of {}: {error}", self.log.display()))
                .exit(Exit::Internal)
        };
        let log = || {
            OpenOptions::new()
                .create(true)
                .append(true)
                .open(&self.log)
                .map(Stdio::from)
                .map_err(cannot)
        };
        let mut outer = quorate()?;
        outer.args(["dev", "--child-of", &std::process::id().to_string(), "--exec"]);
        outer.arg(command.get_program()).args(command.get_args());
        // The children would compete for the port of a JMX exporter, or use another cluster's login.
        for variable in quorate_security::JvmOptions::VARIABLES {
            outer.env_remove(variable);
        }
        outer.env_remove(crate::client::CONFIG_VARIABLE);
        outer.stdin(Stdio::null()).stdout(stdout.map_or_else(log, Ok)?).stderr(log()?);
        // Ctrl-C is for this process, which stops the children in order.
        let child = outer.process_group(0).spawn().map_err(cannot)?;
        (self.status, self.ended) = (None, None);
        Ok(self.child.insert(child).stdout.take())
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Also records how the process has ended.
    pub(super) fn is_running(&mut self) -> bool {
        if let Some(status) = self.child.as_mut().and_then(|it| it.try_wait().ok()?) {
            // Only a process that gave up by itself has said why.
            let cause = status.code().and_then(|code| self.last_message(code == 1));
            let cause = cause.map_or_else(String::new, |it| format!(": {it}"));
            (self.child, self.status, self.ended) =
                (None, Some(status), Some(format!("{status}{cause}")));
        }
        self.child.is_some()
    }

    /// Returns `true` once for each exit.
    pub(super) fn has_just_ended(&mut self) -> bool {
        self.child.is_some() && !self.is_running()
    }

    pub(super) fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            // A child that is not waited for keeps its id, so this can be no other process.
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    /// Sends SIGKILL, and waits.
    pub(super) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            (self.status, self.ended) = (child.wait().ok(), Some("killed".to_owned()));
        }
    }

    /// Returns the last line of the log or, after a failure, its last error or Java exception.
    pub(super) fn last_message(&self, has_failed: bool) -> Option<String> {
        let (mut file, mut tail) = (File::open(&self.log).ok()?, Vec::new());
        file.seek(SeekFrom::Start(file.metadata().ok()?.len().saturating_sub(TAIL_BYTES))).ok()?;
        file.take(TAIL_BYTES).read_to_end(&mut tail).ok()?;
        let tail = String::from_utf8_lossy(&tail);
        let is_error = |line: &&str| line.starts_with("error: ") || line.contains("Exception: ");
        let error = tail.lines().rfind(is_error).filter(|_| has_failed);
        error.or_else(|| tail.lines().rfind(|line| !line.trim().is_empty())).map(str::to_owned)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
