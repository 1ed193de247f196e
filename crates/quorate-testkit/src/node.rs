//! One controller or broker: its configuration, its directory and its process.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use quorate_admin::Endpoint;

use crate::kafka::{Release, SERVER, SERVER_OPTIONS};
use crate::ports::free_port;
use crate::process::{End, Process};

/// Properties that disable automatic snapshots, so that the log always starts at offset 0.
pub const NO_SNAPSHOTS: &str = "metadata.log.max.snapshot.interval.ms=0\n\
    metadata.log.max.record.bytes.between.snapshots=9223372036854775807\n";

/// A property that stops the active controller from appending a NoOpRecord twice a second.
pub const NO_IDLE_WRITES: &str = "metadata.max.idle.interval.ms=0\n";

/// Properties for a Java node on a busy machine: fewer threads, and more time for a restarted
/// broker, which has to wait for its previous session to expire.
pub const SMALL_JVM: &str = "num.network.threads=1\nnum.io.threads=2\nbackground.threads=2\n\
    initial.broker.registration.timeout.ms=180000\n";

/// The kinds of option that Kafka's start script adds to [`SERVER_OPTIONS`].
const SCRIPT_OPTIONS: [&str; 6] = [
    "-Xlog:gc*:file=logs/kafkaServer-gc.log:time,tags:filecount=10,filesize=100M",
    "-Dcom.sun.management.jmxremote=true",
    "-Dkafka.logs.dir=logs",
    "-Dlog4j2.configurationFile=config/log4j2.yaml",
    "-cp",
    "libs/*",
];

/// The program that a node runs.
#[derive(Clone, Debug)]
pub enum Implementation {
    /// Apache Kafka.
    Java(Release),
    /// The binary under test, with extra arguments to `quorate run`.
    Quorate(Vec<String>),
}

/// A node's program and its own properties. All other settings keep their defaults.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    pub(crate) implementation: Implementation,
    properties: String,
    host: &'static str,
    port: Option<u16>,
    kafka_opts: String,
    uses_launcher: bool,
    /// The program and the arguments that run the node in another network namespace.
    outer: Vec<OsString>,
}

impl NodeSpec {
    /// Specifies a Quorate node.
    pub fn quorate() -> NodeSpec {
        NodeSpec {
            implementation: Implementation::Quorate(Vec::new()),
            properties: String::new(),
            host: "127.0.0.1",
            port: None,
            kafka_opts: String::new(),
            uses_launcher: false,
            outer: Vec::new(),
        }
    }

    /// Specifies an Apache Kafka node.
    pub fn java(release: &Release) -> NodeSpec {
        NodeSpec { implementation: Implementation::Java(release.clone()), ..NodeSpec::quorate() }
    }

    /// Adds arguments to `quorate run`.
    ///
    /// # Panics
    /// If this is a Java node.
    pub fn args(mut self, more: &[&str]) -> NodeSpec {
        let Implementation::Quorate(args) = &mut self.implementation else {
            panic!("a Java node takes no arguments: {more:?}");
        };
        args.extend(more.iter().map(|arg| (*arg).to_owned()));
        self
    }

    /// Sets the listener's host name, which must resolve to 127.0.0.1.
    pub fn host(self, host: &'static str) -> NodeSpec {
        NodeSpec { host, ..self }
    }

    /// Sets the port of a new node, which must have a network namespace of its own.
    pub fn port(self, port: u16) -> NodeSpec {
        NodeSpec { port: Some(port), ..self }
    }

    /// Runs the node through `outer`, which enters a network namespace that the test has made. The
    /// cluster's admin client then uses the node's [host](NodeSpec::host), which resolves to there.
    pub fn within(self, outer: &Command) -> NodeSpec {
        let words = [outer.get_program()].into_iter().chain(outer.get_args());
        NodeSpec { outer: words.map(OsString::from).collect(), ..self }
    }

    /// Adds JVM options, which Quorate gets in `KAFKA_OPTS`.
    pub fn kafka_opts(mut self, options: &str) -> NodeSpec {
        self.kafka_opts.extend([options, " "]);
        self
    }

    /// Starts the node as `kafka-server-start.sh` does when `JAVA_HOME` names Quorate's launcher.
    /// The launcher passes a Java broker on to Java.
    pub fn through_launcher(self) -> NodeSpec {
        NodeSpec { uses_launcher: true, ..self }
    }

    /// Adds lines to the configuration. The last value of a key wins.
    pub fn properties(mut self, lines: &str) -> NodeSpec {
        self.properties.extend([lines.trim_end(), "\n"]);
        self
    }
}

/// A controller or broker that runs as a child process.
#[derive(Debug)]
pub struct Node {
    /// The value of `node.id`.
    pub id: i32,
    pub(crate) spec: NodeSpec,
    pub(crate) is_broker: bool,
    pub(crate) process: Option<Process>,
    binary: PathBuf,
    port: u16,
    dir: PathBuf,
}

impl Node {
    /// Reserves a port for a controller, and creates `dir` for its configuration, data and log.
    pub fn new(binary: &Path, dir: &Path, id: i32, spec: NodeSpec) -> Result<Node> {
        fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        let (binary, dir) = (binary.to_owned(), dir.to_owned());
        let port = spec.port.map_or_else(free_port, Ok)?;
        Ok(Node { id, spec, is_broker: false, process: None, binary, port, dir })
    }

    /// Selects another `quorate` for the next start, unless the node uses the launcher.
    pub fn set_binary(&mut self, binary: &Path) {
        self.binary = binary.to_owned();
    }

    /// Writes the configuration: the required keys, then `shared`, then the node's own properties.
    /// `shared` must say where the quorum is.
    pub fn configure(&self, shared: &str) -> Result<()> {
        let (role, listener) =
            if self.is_broker { ("broker", "PLAINTEXT") } else { ("controller", "CONTROLLER") };
        let properties = format!(
            "process.roles={role}\nnode.id={}\ncontroller.listener.names=CONTROLLER\n\
             listeners={listener}://{}\nlog.dirs={}\n{shared}\n{}",
            self.id,
            self.endpoint(),
            self.data().display(),
            self.spec.properties
        );
        if self.spec.uses_launcher && !self.launcher().exists() {
            std::os::unix::fs::symlink(fs::canonicalize(&self.binary)?, self.launcher())?;
        }
        fs::write(self.config(), properties).with_context(|| self.config().display().to_string())
    }

    /// Returns a name such as `3 (Quorate)` or `broker 13 (Java 4.4.0)`.
    pub fn name(&self) -> String {
        let role = if self.is_broker { "broker " } else { "" };
        match self.implementation() {
            Implementation::Java(release) => {
                format!("{role}{} (Java {})", self.id, release.version())
            }
            Implementation::Quorate(_) => format!("{role}{} (Quorate)", self.id),
        }
    }

    /// Returns the program that the node runs.
    pub fn implementation(&self) -> &Implementation {
        &self.spec.implementation
    }

    /// Tells whether the node runs Apache Kafka.
    pub fn is_java(&self) -> bool {
        matches!(self.implementation(), Implementation::Java(_))
    }

    /// Tells whether the node was started and has not been stopped since.
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the listener's port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Switches to another listener's port, which the node's own properties must configure.
    pub fn set_port(&mut self, port: u16) {
        self.port = port;
    }

    /// Returns the listener's `host:port`.
    pub fn endpoint(&self) -> String {
        format!("{}:{}", self.spec.host, self.port)
    }

    /// Returns the directory in `log.dirs`.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Returns the directory of the metadata log.
    pub fn log_dir(&self) -> PathBuf {
        self.data().join("__cluster_metadata-0")
    }

    /// Returns the file that collects the output of every run.
    pub fn log(&self) -> PathBuf {
        self.dir.join("node.log")
    }

    /// Returns the configuration file.
    pub fn config(&self) -> PathBuf {
        self.dir.join("node.properties")
    }

    /// Returns the path under which a node that uses the launcher starts the binary.
    pub fn launcher(&self) -> PathBuf {
        self.dir.join("java")
    }

    /// Returns the command that runs the node.
    pub fn command(&self) -> Command {
        let mut command;
        match self.implementation() {
            Implementation::Java(release) => {
                command = release.jvm();
                if self.spec.uses_launcher {
                    let jvm = std::mem::replace(&mut command, Command::new(self.launcher()));
                    command.args(jvm.get_args());
                }
                command.args(self.spec.kafka_opts.split_whitespace());
                command.arg(SERVER).arg(self.config());
            }
            Implementation::Quorate(args) if self.spec.uses_launcher => {
                command = Command::new(self.launcher());
                command.env("NO_COLOR", "1").args(SERVER_OPTIONS).args(SCRIPT_OPTIONS);
                command.args(self.spec.kafka_opts.split_whitespace());
                command.arg(SERVER).arg(self.config()).args(args);
            }
            Implementation::Quorate(args) => {
                command = Command::new(&self.binary);
                command
                    .env("NO_COLOR", "1")
                    .env("KAFKA_OPTS", &self.spec.kafka_opts)
                    .args(["run", "--config"])
                    .arg(self.config())
                    .args(args);
            }
        }
        let [program, args @ ..] = &self.spec.outer[..] else { return command };
        let mut outer = Command::new(program);
        outer.args(args).arg(command.get_program()).args(command.get_args());
        outer.envs(command.get_envs().filter_map(|(key, value)| Some((key, value?))));
        outer
    }

    /// Returns the address at which the test reaches the listener.
    pub(crate) fn address(&self) -> Endpoint {
        let host = if self.spec.outer.is_empty() { "127.0.0.1" } else { self.spec.host };
        Endpoint::new(host, self.port)
    }

    /// Starts the node with `launch`, which gets its name, command and log file. Pass
    /// [`Process::start`], [`Process::start_piped`], or a closure that changes the command first.
    pub fn start_with(
        &mut self,
        launch: impl FnOnce(&str, &mut Command, &Path) -> Result<Process>,
    ) -> Result<&mut Process> {
        self.check_stopped()?;
        let process = launch(&self.name(), &mut self.command(), &self.log())?;
        Ok(self.process.insert(process))
    }

    /// Takes over the running process. The node counts as stopped from then on.
    pub fn take_process(&mut self) -> Result<Process> {
        self.process.take().with_context(|| format!("{} is not running", self.name()))
    }

    /// Stops the node. After SIGTERM, Quorate must exit with status 0.
    pub fn end(&mut self, how: End) -> Result<()> {
        let status = self.take_process()?.end(how)?;
        if how == End::Terminate && !self.is_java() && !status.success() {
            bail!(
                "{} ended with {status} after SIGTERM, see {}",
                self.name(),
                self.log().display()
            );
        }
        Ok(())
    }

    pub(crate) fn check_stopped(&self) -> Result<()> {
        ensure!(!self.is_running(), "{} is running", self.name());
        Ok(())
    }
}
