//! Finds the main class, the JVM options and Kafka's arguments in a Java command line.

use std::ffi::OsString;
use std::path::Path;

use quorate_security::JvmOptions;

use crate::failure::Failure;

/// The options whose value is the next word.
const WITH_VALUE: [&str; 13] = [
    "-cp",
    "-classpath",
    "--class-path",
    "-p",
    "--module-path",
    "--upgrade-module-path",
    "--add-modules",
    "--limit-modules",
    "--add-exports",
    "--add-opens",
    "--add-reads",
    "--patch-module",
    "--enable-native-access",
];

/// The options after which Java runs no class from the class path.
const WITHOUT_CLASS: [&str; 9] =
    ["-jar", "-m", "--module", "-version", "--version", "-help", "--help", "-h", "--dry-run"];

/// A command line that starts a Kafka server. It can hold passwords, so there is no `Debug`.
pub(super) struct ServerCommand {
    /// Includes the options that Java takes from the environment and from argument files.
    pub(super) jvm_options: Vec<String>,
    pub(super) class_path: Option<String>,
    pub(super) file: String,
    pub(super) overrides: Vec<(String, String)>,
}

impl ServerCommand {
    /// Returns `None` for any other command line.
    pub(super) fn parse(
        arguments: &[OsString],
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<ServerCommand>, Failure> {
        let from_variable = |name| JvmOptions::split_variable(&variable(name).unwrap_or_default());
        let mut jvm_options = from_variable("JAVA_TOOL_OPTIONS");
        // The next word is last, so that an argument file can be expanded in place.
        let mut words = from_variable("JDK_JAVA_OPTIONS");
        words.extend(arguments.iter().map(|word| word.to_string_lossy().into_owned()));
        words.reverse();
        // Argument files do not nest.
        let mut unexpanded = words.len();
        let mut class_path = None;
        loop {
            let Some(word) = words.pop() else { return Ok(None) };
            let is_original = words.len() < unexpanded;
            unexpanded = unexpanded.min(words.len());
            if let Some(path) = word.strip_prefix('@').filter(|_| is_original) {
                let content = super::read(Path::new(path)).map_err(|reason| {
                    Failure::new(format!("cannot read the argument file {path}: {reason}"))
                })?;
                words.extend(
                    JvmOptions::split(&String::from_utf8_lossy(&content)).into_iter().rev(),
                );
            } else if WITH_VALUE.contains(&&*word) {
                let value = words.pop().unwrap_or_default();
                if matches!(&*word, "-cp" | "-classpath" | "--class-path") {
                    class_path = Some(value);
                } else {
                    let name = if word == "-p" { "--module-path" } else { &word };
                    jvm_options.push(format!("{name}={value}"));
                }
            } else if WITHOUT_CLASS.contains(&&*word) {
                return Ok(None);
            } else if word.starts_with('-') {
                jvm_options.push(word);
            } else if matches!(&*word, "kafka.Kafka" | "kafka/Kafka") {
                break;
            } else {
                return Ok(None);
            }
        }
        jvm_options.extend(from_variable("_JAVA_OPTIONS"));
        let only_prints = words.iter().any(|word| word == "--help" || word == "--version");
        let Some(file) = words.pop().filter(|_| !only_prints) else { return Ok(None) };
        let mut overrides = Vec::new();
        while let Some(word) = words.pop() {
            let pair = match &*word {
                "--override" | "-override" => words.pop(),
                _ => word.strip_prefix("--override=").map(str::to_owned),
            };
            // The argument may be a secret, so the message does not quote it.
            let pair = pair.ok_or_else(|| {
                Failure::new(format!("an argument after {file} is not --override KEY=VALUE"))
                    .next("kafka.Kafka takes no other arguments")
            })?;
            let (key, value) = pair.split_once('=').unwrap_or((&pair, ""));
            overrides.push((key.to_owned(), value.to_owned()));
        }
        Ok(Some(ServerCommand { jvm_options, class_path, file, overrides }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Option<ServerCommand>, Failure> {
        let arguments: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        ServerCommand::parse(&arguments, |name| Some(format!("-Dfrom='{name} '")))
    }

    #[test]
    fn only_the_server_class_with_a_file_is_a_server() {
        for line in [
            "",
            "-version",
            "-version kafka.Kafka f",
            "-cp kafka.Kafka kafka.tools.StorageTool kafka.Kafka f",
            "-jar kafka.Kafka f",
            "kafka.Kafka",
            "kafka.Kafka f --version",
        ] {
            assert!(parse(line).unwrap().is_none(), "{line}");
        }
        let error = parse("kafka.Kafka f password=secret").err().unwrap();
        assert!(!error.message.contains("secret"));
    }

    #[test]
    fn options_come_from_variables_arguments_and_files_in_javas_order() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "# -Dno\n-Db=\"x \\\" y\" -cp lib\r\nkafka.Kafka").unwrap();
        let line = format!("-Da @{} f --override a=b=c --override=d", file.path().display());
        let command = parse(&line).unwrap().unwrap();
        let expected = [
            "-Dfrom=JAVA_TOOL_OPTIONS ",
            "-Dfrom=JDK_JAVA_OPTIONS ",
            "-Da",
            "-Db=x \" y",
            "-Dfrom=_JAVA_OPTIONS ",
        ];
        assert_eq!(command.jvm_options, expected);
        assert_eq!(command.class_path.as_deref(), Some("lib"));
        assert_eq!(command.file, "f");
        assert_eq!(command.overrides, [("a".into(), "b=c".into()), ("d".into(), String::new())]);

        std::fs::write(&file, format!("@{}", file.path().display())).unwrap();
        assert!(parse(&line).unwrap().is_none(), "a file that names itself is not read again");
    }
}
