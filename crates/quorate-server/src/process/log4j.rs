//! Finds the files that a Log4j configuration names.
//!
//! Log4j has four formats. A plain search for file names serves all of them, and its errors are
//! harmless: at worst, a node writes a `server.log` that no logger used.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};

use quorate_security::JvmOptions;

use super::Change;
use crate::config::properties::read_limited;
use crate::text::{abbreviate, escape};

const SERVER_LOG: &str = "server.log";

/// The system properties that name a configuration, for Log4j 2 and for Log4j 1.
const PROPERTIES: [&str; 3] =
    ["log4j2.configurationFile", "log4j.configurationFile", "log4j.configuration"];
const VARIABLE: &str = "LOG4J_CONFIGURATION_FILE";

/// Returns the `server.log` that Java would write with these options.
pub fn server_log(options: &JvmOptions) -> Option<PathBuf> {
    find_server_log(&configuration(options)?, options)
}

pub(super) fn change(options: &JvmOptions) -> Change {
    const REMEDY: &str = "point log collectors at that one log, which has Quorate's own format and \
                          takes its level from QUORATE_LOG; see \"The log\" in the manual";
    let Some(text) = configuration(options) else {
        let message = "Quorate logs to stderr. The launcher also appends to server.log if the Log4j \
                       configuration names it, but writes no other file, such as controller.log";
        return Change { message: message.to_owned(), remedy: REMEDY };
    };
    let mut message = match find_server_log(&text, options) {
        Some(path) => {
            format!("Quorate logs to stderr, and under the launcher also to {}", path.display())
        }
        None => "Quorate logs only to stderr, and not to stdout".to_owned(),
    };
    let names = log_files(&text).filter_map(|path| path.rsplit(['/', '}']).next());
    let others: BTreeSet<_> = names.filter(|name| !name.ends_with(SERVER_LOG)).collect();
    if !others.is_empty() {
        message += &format!(". It does not write {}", Vec::from_iter(others).join(", "));
    }
    Change { message: escape(&abbreviate(&message)).into_owned(), remedy: REMEDY }
}

/// Returns the text of the configuration files, if any is readable.
fn configuration(options: &JvmOptions) -> Option<String> {
    let property = PROPERTIES.iter().find_map(|name| options.get(name));
    let list = property.map(str::to_owned).or_else(|| env::var(VARIABLE).ok())?;
    let texts = list.split(',').filter_map(|url| {
        let path = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")).unwrap_or(url);
        // Opening a named pipe could block forever.
        let path = Some(Path::new(path)).filter(|path| path.is_file())?;
        Some(String::from_utf8_lossy(&read_limited(path).ok()?).into_owned())
    });
    texts.reduce(|all, text| all + "\n" + &text)
}

/// Lists the paths that end in `.log`, outside comments.
fn log_files(text: &str) -> impl Iterator<Item = &str> {
    let mut parts = text.split("<!--");
    let start = parts.next().into_iter();
    let outside = start.chain(parts.filter_map(|part| Some(part.split_once("-->")?.1)));
    let lines = outside.flat_map(str::lines).map(str::trim);
    let lines = lines.filter(|line| !line.starts_with(['#', '!']));
    let words = lines.flat_map(|line| {
        // Only a quoted path can have spaces.
        let has_quotes = line.contains(['"', '\'']);
        line.split(move |c: char| "\"'=<>,".contains(c) || (c.is_whitespace() && !has_quotes))
    });
    // The names of loggers, such as `kafka.log`, have no directory.
    let is_path = |word: &&str| word.contains('/') || word.ends_with(SERVER_LOG);
    words.filter(|word| word.ends_with(".log")).filter(is_path)
}

fn find_server_log(text: &str, options: &JvmOptions) -> Option<PathBuf> {
    let path = log_files(text).find(|path| path.ends_with(SERVER_LOG))?;
    // A property of the configuration itself most likely stands for Kafka's log directory.
    let usual = || Some(Path::new(options.get("kafka.logs.dir")?).join(path.rsplit('/').next()?));
    substitute(path, options).map(PathBuf::from).or_else(usual)
}

/// Replaces `${sys:NAME}`, `${NAME}` and `${env:NAME}`, each with an optional `:-DEFAULT`.
fn substitute(path: &str, options: &JvmOptions) -> Option<String> {
    let mut parts = path.split("${");
    let mut result = parts.next()?.to_owned();
    for part in parts {
        let (lookup, rest) = part.split_once('}')?;
        let (name, default) = match lookup.split_once(":-") {
            Some((name, default)) => (name, Some(default.to_owned())),
            None => (lookup, None),
        };
        let value = match name.strip_prefix("env:") {
            Some(variable) => env::var(variable).ok(),
            None => options.get(name.strip_prefix("sys:").unwrap_or(name)).map(str::to_owned),
        };
        result += &value.or(default)?;
        result += rest;
    }
    Some(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_log_is_found_in_each_format() {
        let options = JvmOptions::from_words(["-Dkafka.logs.dir=/logs"]);
        for (text, path) in [
            ("  fileName: \"${sys:kafka.logs.dir}/server.log\"\r\n", "/logs/server.log"),
            ("fileName: /var/log/kafka/server.log # main", "/var/log/kafka/server.log"),
            ("log4j.appender.k.File=${kafka.logs.dir}/server.log", "/logs/server.log"),
            ("appender.k.fileName = /var/kafka-server.log", "/var/kafka-server.log"),
            ("<File fileName='/my logs/server.log'/>", "/my logs/server.log"),
            ("<FileName>${env:QUORATE_UNSET:-/d}/server.log</FileName>", "/d/server.log"),
            (r#"{"name": "k", "fileName": "${baseDir}/server.log"}"#, "/logs/server.log"),
        ] {
            assert_eq!(find_server_log(text, &options), Some(path.into()), "{text}");
        }
        for text in [
            "# Loggers output to server.log and stdout\nrootLogger.appenderRef=STDOUT",
            "<!-- <File\nfileName=\"/a/server.log\"/> --><Console/>",
            "filePattern: \"/a/server.log.%d\"",
        ] {
            assert_eq!(find_server_log(text, &options), None, "{text}");
        }
    }

    #[test]
    fn the_files_that_stay_empty_are_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "a: /l/server.log\nb: /l/controller.log\nlogger: kafka.log\n";
        std::fs::write(&file, text).unwrap();
        let option = format!("-Dlog4j.configuration=file:{}", file.path().display());
        let message = change(&JvmOptions::from_words([option.as_str()])).message;
        assert!(
            message.ends_with("to /l/server.log. It does not write controller.log"),
            "{message}"
        );
    }
}
