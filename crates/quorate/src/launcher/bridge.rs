//! Runs the JMX bridge, `packaging/jmx-bridge`: a JVM that has the operator's JMX options and agents,
//! and publishes the node's readings as Kafka's MBeans.
//!
//! Only this module's threads wait for the bridge, so its failure cannot affect the node.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, SyncSender};
use std::time::{Duration, Instant};
use std::{env, fs, process, thread};

use quorate_security::JvmOptions;
use quorate_server::Inspector;
use quorate_server::process::{bridge_jar, is_bridged_agent, needs_bridge};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tracing::{info, warn};

use super::command_line::ServerCommand;
use super::real_java;
use crate::commands::run::Started;

const MAIN_CLASS: &str = "QuorateJmxBridge";

/// A small JVM. Without performance data, `jps` does not list it either. A crash writes no report,
/// which would have the passwords.
const OWN_OPTIONS: [&str; 8] = [
    "-Xms8m",
    "-Xmx128m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-XX:+ExitOnOutOfMemoryError",
    "-XX:+SuppressFatalErrorMessage",
    "-XX:-CreateCoredumpOnCrash",
];

/// The options go in this variable. On the command line, other users could read the passwords from
/// an argument file, and scripts that search for "kafka" would take the bridge for the node.
const OPTIONS_VARIABLE: &str = "JAVA_TOOL_OPTIONS";

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a full pipe is reported.
const READ_TIMEOUT: Timespec = Timespec { tv_sec: 10, tv_nsec: 0 };
/// A writable pipe takes this much without blocking.
const CHUNK_BYTES: usize = 4096;

const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// Each start of a JVM costs CPU time. A bridge that ran for this long restarts without delay.
const MAX_BACKOFF: Duration = Duration::from_secs(120);

/// A talkative agent must not fill the log's queue.
const MAX_LINES_PER_MINUTE: usize = 200;
const MAX_LINE_BYTES: u64 = 4096;

/// The bridge's command. It can hold passwords, so there is no `Debug`.
pub(super) struct Bridge {
    class_path: OsString,
    options: String,
}

impl Bridge {
    /// Returns `None` unless the operator has turned the bridge on, and something needs it.
    pub(super) fn new(command: &ServerCommand, options: &JvmOptions) -> Option<Bridge> {
        if !needs_bridge(options) {
            return None;
        }
        // The checks of the JVM options report an invalid value or a missing jar.
        let Ok(Some(jar)) = bridge_jar() else { return None };
        // Login modules for JMX, and the plug-ins of agents, are on Kafka's class path.
        let mut class_path = jar.into_os_string();
        let kafka = command.class_path.clone().map(OsString::from);
        if let Some(kafka) = kafka.or_else(|| env::var_os("CLASSPATH")) {
            class_path.push(":");
            class_path.push(kafka);
        }
        let kept = command.jvm_options.iter().filter(|option| is_kept(option));
        let words: Vec<_> = kept.map(|option| quote(option)).collect();
        Some(Bridge { class_path, options: words.join(" ") })
    }

    /// Keeps the bridge running until this process ends.
    pub(super) fn start(self, started: Started) {
        let thread = thread::Builder::new().name("quorate-jmx".to_owned());
        if let Err(error) = thread.spawn(move || self.supervise(&started)) {
            warn!(%error, "cannot start the JMX bridge");
        }
    }

    /// The kernel kills the bridge when this thread ends, even if the bridge is paused.
    fn supervise(&self, started: &Started) {
        let mut backoff = MIN_BACKOFF;
        loop {
            let began = Instant::now();
            let cause = match real_java::find() {
                Ok(java) => self.run(&java, started).unwrap_or_else(|error| error.to_string()),
                Err(reason) => format!("{reason}; set {}", real_java::HOME_VARIABLE),
            };
            if began.elapsed() >= MAX_BACKOFF {
                backoff = MIN_BACKOFF;
            }
            warn!(
                %cause,
                retry_in_s = backoff.as_secs(),
                "the JMX bridge is not running, so its ports are closed; the node is not affected"
            );
            thread::sleep(backoff);
            backoff = MAX_BACKOFF.min(backoff * 2);
        }
    }

    /// Runs the bridge once, and returns the cause of its end.
    fn run(&self, java: &Path, started: &Started) -> io::Result<String> {
        let (output, writer) = io::pipe()?;
        let echo = format!("Picked up {OPTIONS_VARIABLE}: {}\n", self.options);
        let reader = thread::Builder::new().name("quorate-jmx-log".to_owned());
        let (errors, first_error) = mpsc::sync_channel(1);
        reader.spawn(move || forward(output, echo.as_bytes(), &errors))?;
        let mut child = self.command(java).stdout(writer.try_clone()?).stderr(writer).spawn()?;
        // If memory runs out, the kernel should choose the bridge rather than the node.
        let _ = fs::write(format!("/proc/{}/oom_score_adj", child.id()), "1000");
        info!(pid = child.id(), "starting the JMX bridge");
        let mut input = child.stdin.take().expect("stdin is piped");
        while matches!(child.try_wait(), Ok(None)) {
            let sample = started.get().and_then(Inspector::mbeans).unwrap_or_default();
            if send(&mut input, &sample).is_err() {
                break;
            }
            thread::sleep(SAMPLE_INTERVAL);
        }
        // This does not change the status of a process that is already exiting.
        let _ = child.kill();
        let status = child.wait()?;
        // After a signal, an earlier error in the output is not the cause.
        if status.code().is_some()
            && let Ok(error) = first_error.recv_timeout(SAMPLE_INTERVAL)
        {
            return Ok(format!("{status}: {error}"));
        }
        Ok(status.to_string())
    }

    fn command(&self, java: &Path) -> Command {
        // This program sets the parent death signal, and then becomes Java. Its file can have been
        // replaced by an upgrade.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("quorate").args(["dev", "--child-of", &process::id().to_string(), "--exec"]);
        command.arg(java).args(OWN_OPTIONS).arg(MAIN_CLASS);
        command.env_remove("JDK_JAVA_OPTIONS").env_remove("_JAVA_OPTIONS");
        command.env(OPTIONS_VARIABLE, &self.options).env("CLASSPATH", &self.class_path);
        // A terminal's signals are for the node.
        command.stdin(Stdio::piped()).process_group(0);
        command
    }
}

/// Keeps the system properties, the Java agents and what those need. The rest tunes Kafka's JVM.
fn is_kept(option: &str) -> bool {
    if let Some(agent) = option.strip_prefix("-javaagent:") {
        return is_bridged_agent(agent.split('=').next().unwrap_or(agent));
    }
    // An agent that uses Log4j must not open and rotate Kafka's files.
    if option.starts_with("-Dlog4j") {
        return false;
    }
    let kept = ["-D", "--add-", "--module-path=", "-Xbootclasspath/a:"];
    kept.iter().any(|prefix| option.starts_with(prefix))
}

/// The JVM knows quotes in this variable, but no escapes.
fn quote(option: &str) -> String {
    format!("'{}'", option.replace('\'', "'\"'\"'"))
}

/// Waits for as long as the bridge lives. A slow bridge is not restarted, because it would then be
/// slower still.
fn send(input: &mut ChildStdin, sample: &str) -> io::Result<()> {
    for chunk in sample.as_bytes().chunks(CHUNK_BYTES) {
        let is_stuck =
            poll(&mut [PollFd::new(input, PollFlags::OUT)], Some(&READ_TIMEOUT)) == Ok(0);
        if is_stuck {
            warn!("the JMX bridge does not read its input, so it has no values to serve");
        }
        input.write_all(chunk)?;
        if is_stuck {
            info!("the JMX bridge reads its input again");
        }
    }
    Ok(())
}

/// Logs the bridge's output, except for `echo`, in which the JVM repeats its options and passwords.
fn forward(output: impl Read, echo: &[u8], errors: &SyncSender<String>) {
    let mut output = BufReader::new(output);
    let mut minute = Instant::now();
    let mut count = 0;
    while let Some(line) = next_line(&mut output, echo) {
        if line.contains("rror") || line.contains("Exception") {
            // The channel keeps only the first.
            let _ = errors.try_send(line.trim_end().to_owned());
        }
        if minute.elapsed() >= Duration::from_secs(60) {
            minute = Instant::now();
            count = 0;
        }
        count += 1;
        if count <= MAX_LINES_PER_MINUTE {
            info!("JMX bridge: {}", line.trim_end());
        } else if count == MAX_LINES_PER_MINUTE + 1 {
            warn!("the JMX bridge prints too much; the rest of this minute is left out");
        }
    }
}

/// Returns the next line or part of a long line, unless it belongs to `echo`.
fn next_line(output: &mut impl BufRead, echo: &[u8]) -> Option<String> {
    loop {
        let mut line = Vec::new();
        output.take(MAX_LINE_BYTES).read_until(b'\n', &mut line).ok().filter(|bytes| *bytes > 0)?;
        if !echo.windows(line.len()).any(|part| part == line) {
            return Some(String::from_utf8_lossy(&line).into_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_echo_of_the_options_is_never_logged() {
        for length in [0, 4000, 4096, 20_000] {
            let echo = format!("Picked up: '-Da={}' '-Dpassword=hun\nter2'\n", "é".repeat(length));
            let output = format!("before\n{echo}after\n");
            let mut output = output.as_bytes();
            let lines: Vec<_> =
                std::iter::from_fn(|| next_line(&mut output, echo.as_bytes())).collect();
            assert_eq!(lines, ["before\n", "after\n"]);
        }
    }

    #[test]
    fn the_bridge_gets_no_tuning_and_no_agent_that_quorate_replaces() {
        let kept = "-Dcom.sun.management.jmxremote.port=1 -Djavax.net.ssl.keyStorePassword=a \
                    -javaagent:/jolokia.jar=config=/jmx_exporter --add-opens=a/b=ALL-UNNAMED";
        assert!(kept.split(' ').all(is_kept));
        let omitted = "-Xmx6g -Xms6g -XX:+UseG1GC -XX:MaxRAMPercentage=80 -Xlog:gc:file=gc.log \
                       -agentlib:jdwp=suspend=y -javaagent:/jmx_prometheus_javaagent.jar=1:a \
                       -javaagent:/libs/kafka-agent-1.0.jar -Dlog4j2.configurationFile=a";
        assert!(!omitted.split(' ').any(is_kept));
    }
}
