//! Child processes that never outlive this program.

use std::fs::{File, OpenOptions};
use std::io::{BufRead as _, BufReader, Read, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;
use std::{io, thread};

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::wait::{TIMEOUT, wait_for};

/// The way to stop a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// SIGTERM, with time for a graceful shutdown.
    Terminate,
    /// SIGKILL.
    Kill,
}

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(120);

/// A child process. It is killed on drop, and when this program dies.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: Option<PathBuf>,
}

impl Process {
    /// Starts a command, appending its stdout and stderr to `log`.
    pub fn start(name: &str, command: &mut Command, log: &Path) -> Result<Process> {
        Process::logged(name, command.stdin(Stdio::null()).stdout(append(log)?), log)
    }

    /// Starts a command with pipes for stdin and stdout, appending its stderr to `log`.
    pub fn start_piped(name: &str, command: &mut Command, log: &Path) -> Result<Process> {
        Process::logged(name, command.stdin(Stdio::piped()).stdout(Stdio::piped()), log)
    }

    fn logged(name: &str, command: &mut Command, log: &Path) -> Result<Process> {
        let mut process = Process::spawn(name, command.stderr(append(log)?))?;
        process.log = Some(log.to_owned());
        Ok(process)
    }

    /// Starts a command with the standard streams that the caller has set.
    pub fn spawn(name: &str, command: &mut Command) -> Result<Process> {
        static WATCHDOG: LazyLock<io::Result<Child>> = LazyLock::new(start_watchdog);
        let watchdog = WATCHDOG.as_ref().context("cannot start sh")?;
        Process::spawn_watched(name, command, watchdog)
    }

    fn spawn_watched(name: &str, command: &mut Command, watchdog: &Child) -> Result<Process> {
        command.process_group(i32::try_from(watchdog.id())?);
        let child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        Ok(Process { name: name.to_owned(), child, log: None })
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Writes a line to the piped stdin.
    pub fn send_line(&mut self, line: &str) -> Result<()> {
        let stdin = self.child.stdin.as_mut().context("stdin is not an open pipe")?;
        let written = stdin.write_all(format!("{line}\n").as_bytes());
        written.with_context(|| format!("cannot write to {}{}", self.name, self.log_tail()))
    }

    /// Closes the piped stdin.
    pub fn close_stdin(&mut self) {
        self.child.stdin = None;
    }

    /// Takes the piped stdout.
    pub fn take_stdout(&mut self) -> Result<ChildStdout> {
        self.child.stdout.take().context("stdout is not a pipe, or was already taken")
    }

    /// Takes the piped stderr.
    pub fn take_stderr(&mut self) -> Result<ChildStderr> {
        self.child.stderr.take().context("stderr is not a pipe, or was already taken")
    }

    /// Takes the piped stdout and returns a channel of its [complete lines](complete_lines).
    pub fn stdout_lines(&mut self) -> Result<Receiver<String>> {
        let (sender, lines) = mpsc::channel();
        self.forward_stdout(sender)?;
        Ok(lines)
    }

    /// Like [`Process::stdout_lines`], for a channel that several processes share.
    pub fn forward_stdout(&mut self, sender: Sender<String>) -> Result<()> {
        let mut lines = complete_lines(self.take_stdout()?);
        thread::Builder::new().spawn(move || lines.try_for_each(|line| sender.send(line)))?;
        Ok(())
    }

    /// Fails, quoting the end of the log, if the process has exited.
    pub fn check(&mut self) -> Result<()> {
        match self.try_wait()? {
            None => Ok(()),
            Some(status) => bail!("{} ended with {status}{}", self.name, self.log_tail()),
        }
    }

    /// Returns the exit status if the process has exited.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        self.child.try_wait().with_context(|| format!("cannot wait for {}", self.name))
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self, timeout: Duration) -> Result<ExitStatus> {
        let status = wait_for("its exit", timeout, || self.try_wait());
        status.with_context(|| format!("{} is still running{}", self.name, self.log_tail()))
    }

    /// Sends a signal. Fails if the process has already exited.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        self.check()?;
        kill_process(Pid::from_child(&self.child), signal)
            .with_context(|| format!("cannot signal {}", self.name))
    }

    /// Stops the process and waits for it. Fails if it has already exited.
    pub fn end(mut self, how: End) -> Result<ExitStatus> {
        self.signal(if how == End::Kill { Signal::KILL } else { Signal::TERM })?;
        self.wait(SHUTDOWN_TIMEOUT)
    }

    fn log_tail(&self) -> String {
        let Some(log) = &self.log else { return String::new() };
        let lines = matching_lines(log, |_| true).unwrap_or_default();
        let tail = lines[lines.len().saturating_sub(15)..].join("\n");
        format!("; its log {} ends with:\n{tail}", log.display())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if the process is already gone.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a shell that leads a new process group and kills that group when its stdin closes, which
/// happens however this program ends. Unlike a parent death signal, this is not tied to the thread
/// that started a child, and it covers grandchildren. The shell ignores SIGHUP because the kernel
/// sends it to an orphaned group that has a stopped member.
fn start_watchdog() -> io::Result<Child> {
    let mut shell = Command::new("sh");
    shell.args(["-c", "trap '' HUP; read -r _; kill -s KILL -- -$$"]).process_group(0);
    shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

fn append(log: &Path) -> Result<File> {
    let file = OpenOptions::new().create(true).append(true).open(log);
    file.with_context(|| log.display().to_string())
}

/// Runs a command to completion with any exit status, or kills it and fails after `timeout`.
pub fn run(command: &mut Command, timeout: Duration) -> Result<Output> {
    let name = command.get_program().display().to_string();
    // Files rather than pipes, which would fill up and block the command.
    let (stdout, stderr) = (tempfile::tempfile()?, tempfile::tempfile()?);
    command.stdin(Stdio::null()).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
    let status = Process::spawn(&name, command)?.wait(timeout);
    let read = |mut file: File| -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let (stdout, stderr) = (read(stdout)?, read(stderr)?);
    let status = status.with_context(|| format!("{name} printed {:?}", errors(&stderr)))?;
    Ok(Output { status, stdout, stderr })
}

/// Runs a command that must succeed within [`TIMEOUT`], and returns its stdout.
pub fn stdout_of(command: &mut Command) -> Result<String> {
    let Output { status, stdout, stderr } = run(command, TIMEOUT)?;
    if !status.success() {
        bail!("{} ended with {status}: {}", command.get_program().display(), errors(&stderr));
    }
    Ok(String::from_utf8(stdout)?)
}

/// Drops the INFO lines, of which Kafka's tools print many.
fn errors(stderr: &[u8]) -> String {
    let text = String::from_utf8_lossy(stderr);
    text.lines().filter(|line| !line.contains(" INFO ")).collect::<Vec<_>>().join("\n")
}

/// Reads lines until the stream ends. Drops a last line without a newline, which a killed process
/// may leave.
pub fn complete_lines(stream: impl Read) -> impl Iterator<Item = String> {
    let mut stream = BufReader::new(stream);
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        stream.read_until(b'\n', &mut line).ok()?;
        Some(String::from_utf8_lossy(line.strip_suffix(b"\n")?).into_owned())
    })
}

/// Returns the lines of a log file that satisfy `wanted`.
pub fn matching_lines(log: &Path, wanted: impl Fn(&str) -> bool) -> Result<Vec<String>> {
    let bytes = std::fs::read(log).with_context(|| log.display().to_string())?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.lines().filter(|line| wanted(line)).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn an_incomplete_last_line_is_dropped() {
        let lines: Vec<String> = complete_lines(&b"ack 1\n\nack 2\nack 3"[..]).collect();
        assert_eq!(lines, ["ack 1", "", "ack 2"]);
    }

    #[test]
    fn a_command_that_hangs_or_fails_is_an_error() {
        let error = run(Command::new("sleep").arg("600"), Duration::from_millis(50)).unwrap_err();
        assert!(format!("{error:#}").contains("sleep is still running"), "{error:#}");
        assert!(stdout_of(&mut Command::new("false")).is_err());
    }

    #[test]
    fn output_larger_than_a_pipe_is_captured() {
        assert_eq!(stdout_of(Command::new("seq").arg("50000")).unwrap().lines().count(), 50_000);
    }

    #[test]
    fn an_unexpected_exit_is_reported_with_the_log() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut process =
            Process::start("echo", Command::new("echo").arg("oops"), log.path()).unwrap();
        process.wait(TIMEOUT).unwrap();
        assert!(process.end(End::Kill).unwrap_err().to_string().ends_with("\noops"));
    }

    #[test]
    fn children_die_when_the_watchdog_loses_its_pipe() {
        let mut watchdog = start_watchdog().unwrap();
        let mut child =
            Process::spawn_watched("sleep", Command::new("sleep").arg("600"), &watchdog).unwrap();
        child.signal(Signal::STOP).unwrap();
        watchdog.stdin = None;
        assert_eq!(child.wait(TIMEOUT).unwrap().signal(), Some(Signal::KILL.as_raw()));
        watchdog.wait().unwrap();
    }
}
