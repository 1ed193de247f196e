//! Finds Apache Kafka and Java.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::failure::Failure;

const GET_KAFKA: &str = "unpack a binary release of Kafka 3.9 or later from \
    https://kafka.apache.org/downloads, and set KAFKA_HOME to its directory";
const GET_JAVA: &str = "install Java 17 or later, for example with `apt install default-jre-headless`, \
    or set JAVA_HOME";

/// A small heap and a quick start. Log4j 2 reads the level.
const OPTIONS: [&str; 7] = [
    "-Xms64m",
    "-Xmx512m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-XX:+ExitOnOutOfMemoryError",
    "-Dlog4j2.level=INFO",
];

/// Kafka 3.9 logs nothing without such a file.
const LOG4J: &str = "\
log4j.rootLogger=INFO, out
log4j.appender.out=org.apache.log4j.ConsoleAppender
log4j.appender.out.Target=System.err
log4j.appender.out.layout=org.apache.log4j.PatternLayout
log4j.appender.out.layout.ConversionPattern=[%d] %p %m%n
";

/// The jars of a Kafka release, and a Java that can run them.
pub(super) struct Kafka {
    java: PathBuf,
    libs: PathBuf,
    /// The major and minor version.
    pub(super) version: (u32, u32),
}

/// Reads the first two numbers of a version.
pub(super) fn version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split('.').map(|it| it.parse().ok());
    numbers.next()?.zip(numbers.next()?)
}

impl Kafka {
    pub(super) fn find() -> Result<Kafka, Failure> {
        let missing = |problem: String| {
            Failure::new(format!("--brokers needs Apache Kafka, but {problem}"))
                .next(GET_KAFKA)
                .next("in a clone of Quorate, `cargo xtask demo` downloads it with Maven")
        };
        let home = variable("KAFKA_HOME").ok_or_else(|| missing("KAFKA_HOME is not set".into()))?;
        let libs = home.join("libs");
        let jars =
            libs.read_dir().map_err(|error| missing(format!("{}: {error}", libs.display())))?;
        // For example kafka_2.13-4.4.0.jar.
        let version = jars.flatten().find_map(|it| {
            version(it.file_name().to_str()?.strip_prefix("kafka_")?.split_once('-')?.1)
        });
        let version =
            version.ok_or_else(|| missing(format!("{} has no kafka_*.jar", libs.display())))?;
        if version < (3, 9) {
            return Err(missing(format!("KAFKA_HOME has release {}.{}", version.0, version.1)));
        }
        Ok(Kafka { java: find_java(if version.0 < 4 { 11 } else { 17 })?, libs, version })
    }

    /// Returns the command of a class. `dir` can get a logging configuration.
    pub(super) fn command(&self, class: &str, dir: &Path) -> Result<Command, Failure> {
        let (mut java, mut classes) =
            (Command::new(&self.java), self.libs.join("*").into_os_string());
        if self.version.0 < 4 {
            super::write(&dir.join("log4j.properties"), LOG4J)?;
            classes.extend([":".as_ref(), dir.as_os_str()]);
        }
        java.args(OPTIONS).arg("-cp").arg(classes).arg(class);
        Ok(java)
    }
}

fn variable(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from)
}

/// Returns the JVM itself. The child of a wrapper script would outlive this process.
fn find_java(least: u32) -> Result<PathBuf, Failure> {
    let java = variable("JAVA_HOME").map_or("java".into(), |it| it.join("bin/java"));
    let failed = |problem: String| {
        Failure::new(format!("--brokers needs Java, but `{}` {problem}", java.display()))
            .next(GET_JAVA)
    };
    let mut command = Command::new(&java);
    for variable in quorate_security::JvmOptions::VARIABLES {
        command.env_remove(variable);
    }
    let output =
        command.args(["-XshowSettings:properties", "-version"]).stdin(Stdio::null()).output();
    let output = output.map_err(|error| failed(format!("does not start: {error}")))?;
    let text = String::from_utf8_lossy(&output.stderr);
    let property =
        |name| text.lines().find_map(|it| it.trim().strip_prefix(name)?.strip_prefix(" = "));
    match property("java.home").zip(property("java.specification.version")) {
        Some((home, version)) if version.parse().is_ok_and(|it: u32| it >= least) => {
            Ok(Path::new(home).join("bin/java"))
        }
        Some((_, version)) => Err(failed(format!("has version {version}"))),
        None => Err(failed(format!("prints {:?}", text.lines().next().unwrap_or_default()))),
    }
}
