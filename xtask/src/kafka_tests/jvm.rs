//! The JVMs that run the tests, and their confinement.

use std::ffi::OsString;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use quorate_testkit::kafka::SERVER;
use quorate_testkit::{Process, Release};
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use super::CHECK;
use super::lists::{self, Test, source};
use super::results::{Outcome, Variants};
use crate::confine;
use crate::step::{step, succeed};

/// The release whose internal classes the shim is written for.
const VERSION: &str = "4.4.0";

pub(super) const JAVA: &str = "java";

/// The time limit for all variants of one method.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Options that minimize the CPU time of short-lived clusters.
const JVM_OPTIONS: [&str; 7] = [
    "-XX:TieredStopAtLevel=1",
    "-XX:ReservedCodeCacheSize=160m",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-XX:+ExitOnOutOfMemoryError",
    "-Djava.net.preferIPv4Stack=true",
    "-Dlog4j2.disable.jmx=true",
];

/// Installs the jars unless they are present, and returns their directory.
pub(super) fn download() -> Result<PathBuf> {
    let artifacts = lists::read("artifacts.txt")?;
    let artifacts: Vec<_> = artifacts.iter().map(|line| line.replace("KAFKA", VERSION)).collect();
    let mut libs = PathBuf::new();
    step(CHECK, "download", || {
        libs = Release::install_with(VERSION, "tests", &artifacts)?;
        Ok(String::new())
    })?;
    Ok(libs)
}

/// A controller implementation.
pub(super) struct Controller {
    pub(super) name: &'static str,
    /// The hash of Quorate's binary.
    pub(super) build: u64,
    /// The start command, without the properties file.
    command: Vec<OsString>,
}

/// Kafka's tests with the compiled shim.
pub(super) struct Harness {
    dir: PathBuf,
    mockito: PathBuf,
    class_path: OsString,
    /// The class path without the shim and the tests, as a real controller has it.
    runtime_class_path: OsString,
}

impl Harness {
    pub(super) fn compile(libs: &Path, dir: &Path) -> Result<Harness> {
        let classes = dir.join("classes");
        step(CHECK, "compile", || {
            let mut javac = Command::new("javac");
            javac.args(JVM_OPTIONS.map(|option| format!("-J{option}")));
            javac.args(["-Xlint:all", "-Werror", "-proc:none", "-cp"]).arg(libs.join("*"));
            javac.arg("-d").arg(&classes);
            succeed(
                javac
                    .args(["ControllerServer.java", "MetadataLog.java", "Runner.java"].map(source)),
            )?;
            Ok(String::new())
        })?;
        fs::create_dir_all(dir.join("tmp"))?;
        let mut runtime = vec![source("resources")];
        let mut mockito = None;
        for jar in fs::read_dir(libs)? {
            let jar = jar?;
            let name = jar.file_name().to_string_lossy().into_owned();
            if name.starts_with("mockito-core-") {
                mockito = Some(jar.path());
            } else if !name.contains("-test") {
                runtime.push(jar.path());
            }
        }
        let harness = Harness {
            dir: dir.to_owned(),
            mockito: mockito.context("artifacts.txt lacks mockito-core")?,
            class_path: env::join_paths([classes, source("resources"), libs.join("*")])?,
            runtime_class_path: env::join_paths(runtime)?,
        };
        confine::check(&dir.join("tmp"))?;
        Ok(harness)
    }

    /// Copies the binary, so that a build during the run does not change it.
    pub(super) fn quorate(&self, binary: &Path) -> Result<Controller> {
        let copy = self.dir.join("quorate-under-test");
        if copy.canonicalize().ok().as_deref() != Some(binary) {
            fs::copy(binary, &copy).with_context(|| format!("cannot copy {}", binary.display()))?;
        }
        let mut hasher = DefaultHasher::new();
        hasher.write(&fs::read(&copy)?);
        let command = vec![copy.into(), "run".into(), "--config".into()];
        Ok(Controller { name: "quorate", build: hasher.finish(), command })
    }

    pub(super) fn java(&self) -> Controller {
        let words = ["java", "-Xmx512m"].into_iter().chain(JVM_OPTIONS);
        let mut command: Vec<_> = words.map(OsString::from).collect();
        command.extend(["-cp".into(), self.runtime_class_path.clone(), SERVER.into()]);
        Controller { name: JAVA, build: 0, command }
    }

    /// Returns the test methods of the classes.
    pub(super) fn discover(&self, classes: &[String]) -> Result<Vec<Test>> {
        let mut jvm = self.start(&self.java())?;
        let mut tests = Vec::new();
        for class in classes {
            let methods: Vec<String> =
                jvm.request(class).with_context(|| format!("cannot list the tests of {class}"))?;
            ensure!(!methods.is_empty(), "{class} has no tests");
            tests.extend(methods.into_iter().map(|method| Test { class: class.clone(), method }));
        }
        Ok(tests)
    }

    pub(super) fn start(&self, controller: &Controller) -> Result<Jvm> {
        let mut java = confine::command("java", &self.dir.join("tmp"));
        java.args(JVM_OPTIONS).args(["-ea", "-Xms1g", "-Xmx2g", "-Xss4m"]);
        // With two mock makers in use, an assertion in Mockito depends on the order of a hash map.
        java.arg("-da:org.mockito...");
        // Verifying the SASL harness would load a Kerberos server that no listed test starts.
        java.args(["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"]);
        // Attaching at run time uses a socket named after the process id, which is 1 in every job.
        java.arg(format!("-javaagent:{}", self.mockito.display()));
        // The JVM's warnings must stay out of the responses.
        java.args(["-XX:+DisplayVMOutputToStderr", "-Xlog:disable"]);
        java.arg(format!("-Djava.io.tmpdir={}", self.dir.join("tmp").display()));
        java.arg("-cp").arg(&self.class_path).arg("quorate.Runner").args(&controller.command);
        let dir = TempDir::with_prefix_in("job-", &self.dir)?;
        let mut process = Process::start_piped("the JVM", &mut java, &dir.path().join("log"))?;
        Ok(Jvm { responses: process.stdout_lines()?, process, dir, is_usable: true })
    }
}

/// A running `Runner.java`.
pub(super) struct Jvm {
    process: Process,
    responses: Receiver<String>,
    dir: TempDir,
    is_usable: bool,
}

impl Jvm {
    /// Runs a test. If the JVM exits or hangs, the test has failed.
    pub(super) fn run(&mut self, test: &Test) -> Variants {
        self.request(&format!("{} {}", test.class, test.method)).unwrap_or_else(|error| {
            self.is_usable = false;
            Variants::from([(test.method.clone(), Outcome::Failed(format!("{error:#}")))])
        })
    }

    pub(super) fn is_usable(&self) -> bool {
        self.is_usable
    }

    /// Moves the output so far to a file.
    pub(super) fn move_log(&self, to: &Path) -> Result<()> {
        let log = self.dir.path().join("log");
        fs::copy(&log, to).with_context(|| to.display().to_string())?;
        Ok(fs::write(log, "")?)
    }

    fn request<T: DeserializeOwned>(&mut self, request: &str) -> Result<T> {
        self.process.send_line(request)?;
        let response = self.responses.recv_timeout(TIMEOUT);
        self.process.check()?;
        let response = response.context("the JVM exited or did not respond in time")?;
        serde_json::from_str(&response).with_context(|| format!("the JVM printed {response:?}"))
    }
}
