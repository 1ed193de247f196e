//! Apache Kafka releases: downloading them from Maven Central and running their classes.
//!
//! A release is installed atomically in `kafka/VERSION/libs`. Java and Maven must be on the path.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::workspace_root;

/// The releases that Quorate is tested with, newest first.
pub const VERSIONS: [&str; 3] = ["4.4.0", "4.2.1", "4.0.0"];

/// The oldest supported release. Its clients and tools lack parts of what the other checks use.
pub const LAST_WITH_ZOOKEEPER: &str = "3.9.2";

/// The newest slf4j-simple that is compatible with these releases. It logs to stderr.
const SLF4J: &str = "1.7.36";

/// Includes the version, because Maven would otherwise pick the newest.
const COPY_DEPENDENCIES: &str =
    "org.apache.maven.plugins:maven-dependency-plugin:2.8:copy-dependencies";

/// The environment variable that names a directory of class archives from `.ci/archive-classes`.
const ARCHIVES: &str = "QUORATE_CLASS_ARCHIVES";

/// The class of a controller or broker.
pub const SERVER: &str = "kafka.Kafka";
/// The memory and performance options of Kafka's start script.
pub(crate) const SERVER_OPTIONS: [&str; 9] = [
    "-Xms1g",
    "-Xmx1g",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Djava.awt.headless=true",
];
/// The class of kafka-storage.
pub const STORAGE: &str = "kafka.tools.StorageTool";

/// The class of kafka-dump-log, which moved in 4.3.
pub fn dump_log(version: &str) -> &'static str {
    let old = ["3.", "4.0.", "4.1.", "4.2."].iter().any(|family| version.starts_with(family));
    if old { "kafka.tools.DumpLogSegments" } else { "org.apache.kafka.tools.DumpLogSegments" }
}

fn check_java() -> Result<()> {
    let mut java = Command::new("java");
    java.arg("-version").stdin(Stdio::null());
    let said = java.output().context(
        "java does not start; Apache Kafka needs a JDK of 17 or newer: apt install default-jdk-headless",
    )?;
    let text = String::from_utf8_lossy(&said.stderr).into_owned();
    let major = text
        .split('"')
        .nth(1)
        .and_then(|version| version.split(['.', '-', '+']).next()?.parse::<u32>().ok());
    match major {
        Some(17..) => Ok(()),
        _ => bail!(
            "Apache Kafka needs a JDK of 17 or newer; `java -version` says {}",
            text.lines().next().unwrap_or("nothing")
        ),
    }
}

/// A release of Apache Kafka.
#[derive(Clone, Debug)]
pub struct Release {
    version: String,
}

impl Release {
    /// Returns a release that is already installed.
    pub fn installed(version: &str) -> Result<Release> {
        let release = Release { version: version.to_owned() };
        if !release.is_installed()? {
            bail!("Apache Kafka {version} is not installed: run cargo xtask kafka get {version}");
        }
        check_java()?;
        Ok(release)
    }

    /// Returns a release, downloading it first if it is not installed.
    pub fn install(version: &str) -> Result<Release> {
        check_java()?;
        let release = Release { version: version.to_owned() };
        if !release.is_installed()? {
            release.download(&release.home(), &[format!("org.slf4j:slf4j-simple:{SLF4J}")])?;
        }
        Ok(release)
    }

    /// Installs the release with further Maven artifacts in `kafka/VERSION/NAME/libs`, and returns
    /// that directory. Downloads nothing if the same artifacts are already there.
    ///
    /// An artifact is `GROUP:ARTIFACT:VERSION[:CLASSIFIER]`. One must be an slf4j binding.
    pub fn install_with(version: &str, name: &str, artifacts: &[String]) -> Result<PathBuf> {
        check_java()?;
        let release = Release { version: version.to_owned() };
        let dir = release.home().join(name);
        let libs = dir.join("libs");
        if libs.try_exists()? {
            if fs::read_to_string(dir.join("pom.xml")).ok() == Some(release.pom(artifacts)) {
                return Ok(libs);
            }
            fs::remove_dir_all(&libs).with_context(|| libs.display().to_string())?;
        }
        release.download(&dir, artifacts)?;
        Ok(libs)
    }

    /// Returns the version, such as `4.4.0`.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Returns the major and minor version, such as `4.4`.
    pub fn family(&self) -> &str {
        self.version.rsplit_once('.').map_or(&self.version, |(family, _)| family)
    }

    /// Tells whether its formatter writes the layout of 3.9 to 4.3.
    pub fn has_old_layout(&self) -> bool {
        ["3.9", "4.0", "4.1", "4.2", "4.3"].contains(&self.family())
    }

    pub(crate) fn version_numbers(&self) -> Vec<u32> {
        self.version.split('.').map_while(|part| part.parse().ok()).collect()
    }

    /// Returns the value of `KAFKA_HOME`.
    pub fn home(&self) -> PathBuf {
        workspace_root().join("kafka").join(&self.version)
    }

    /// Returns the directory of the jars.
    pub fn libs(&self) -> PathBuf {
        self.home().join("libs")
    }

    fn is_installed(&self) -> Result<bool> {
        let libs = self.libs();
        libs.try_exists().with_context(|| libs.display().to_string())
    }

    fn download(&self, dir: &Path, artifacts: &[String]) -> Result<()> {
        let partial = dir.join("partial");
        if partial.try_exists()? {
            fs::remove_dir_all(&partial).with_context(|| partial.display().to_string())?;
        }
        fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        let pom = dir.join("pom.xml");
        fs::write(&pom, self.pom(artifacts)).with_context(|| pom.display().to_string())?;
        let mut maven = Command::new("mvn");
        maven.args(["--batch-mode", "--quiet", "--file"]).arg(&pom).stdin(Stdio::null());
        maven.args(["-Dstyle.color=never", "-Dmaven.wagon.http.retryHandler.count=5"]);
        maven.args([COPY_DEPENDENCIES, "-DincludeScope=runtime"]);
        // Kafka 3.9 brings a binding of its own.
        maven.arg("-DexcludeArtifactIds=slf4j-reload4j");
        maven.arg(format!("-DoutputDirectory={}", partial.display()));
        let mut attempt = || match maven.status().context("cannot start mvn")? {
            status if status.success() => Ok(()),
            status => bail!("mvn ended with {status}"),
        };
        // Maven caches its downloads, so a second attempt continues where the first failed.
        attempt().or_else(|_| attempt()).with_context(|| {
            format!(
                "Maven must be on the machine (apt install maven), reach Maven Central, and find \
                 org.apache.kafka:kafka_2.13:{} there",
                self.version
            )
        })?;
        check_bindings(&partial)?;
        let libs = dir.join("libs");
        fs::rename(&partial, &libs).with_context(|| libs.display().to_string())
    }

    fn pom(&self, artifacts: &[String]) -> String {
        let kafka = ["kafka_2.13", "kafka-tools"]
            .map(|name| format!("org.apache.kafka:{name}:{}", self.version));
        let mut dependencies = String::new();
        for artifact in kafka.iter().chain(artifacts) {
            let fields =
                artifact.split(':').zip(["groupId", "artifactId", "version", "classifier"]);
            let xml: String =
                fields.map(|(value, tag)| format!("<{tag}>{value}</{tag}>")).collect();
            dependencies.push_str(&format!("    <dependency>{xml}</dependency>\n"));
        }
        format!(
            "<project xmlns=\"http://maven.apache.org/POM/4.0.0\">\n  \
             <modelVersion>4.0.0</modelVersion>\n  \
             <groupId>quorate</groupId>\n  <artifactId>kafka-libs</artifactId>\n  \
             <version>{}</version>\n  <packaging>pom</packaging>\n  <dependencies>\n{dependencies}  \
             </dependencies>\n</project>\n",
            self.version
        )
    }

    /// Returns a command that runs `class` with a small heap and options for a fast start.
    pub fn java(&self, class: &str) -> Command {
        let mut java = self.jvm();
        java.arg(class);
        java
    }

    /// Like [`Release::java`], but the caller adds the class or source file.
    pub fn jvm(&self) -> Command {
        let mut java =
            self.jvm_with(&["-Xms32m", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
        let archive = |dir| Path::new(&dir).join(format!("{}.jsa", self.version));
        if let Some(file) = std::env::var_os(ARCHIVES).map(archive).filter(|file| file.exists()) {
            java.arg(format!("-XX:SharedArchiveFile={}", file.display()));
        }
        java
    }

    /// Returns a command that runs `class` with the JVM options of Kafka's own start script.
    pub fn server(&self, class: &str) -> Command {
        let mut java = self.jvm_with(&SERVER_OPTIONS);
        java.arg(class);
        java
    }

    fn jvm_with(&self, options: &[&str]) -> Command {
        let mut java = Command::new("java");
        java.args(options);
        java.args(["-XX:-UsePerfData", "-XX:+ExitOnOutOfMemoryError"]);
        java.arg("-Djava.net.preferIPv4Stack=true");
        // Java 25 otherwise warns on stderr when Kafka unmaps an index, and checks take that for a
        // complaint of the tool. Java 17 ignores the property, but would refuse the equivalent flag.
        java.arg("-Dsun.misc.unsafe.memory.access=allow");
        java.arg("-Dorg.slf4j.simpleLogger.showDateTime=true");
        java.arg("-Dorg.slf4j.simpleLogger.dateTimeFormat=yyyy-MM-dd HH:mm:ss.SSS");
        java.arg("-cp").arg(self.libs().join("*"));
        java
    }
}

/// Requires exactly one slf4j binding: with two, it is undefined which one logs.
fn check_bindings(libs: &Path) -> Result<()> {
    let mut bindings = Vec::new();
    for entry in fs::read_dir(libs).with_context(|| libs.display().to_string())? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let families =
            ["slf4j-simple", "slf4j-log4j", "slf4j-reload4j", "log4j-slf4j", "logback-classic"];
        if families.iter().any(|family| name.starts_with(family)) {
            bindings.push(name);
        }
    }
    if bindings.len() != 1 {
        bail!(
            "expected one slf4j binding, found {}: exclude the others in the pom",
            bindings.join(", ")
        );
    }
    Ok(())
}
