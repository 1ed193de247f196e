//! Finds the files that a Log4j configuration names.
//!
//! Log4j has four formats. All of them read as a list of keys and values, in which this module
//! searches for paths. It does not check whether a logger uses the file.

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

/// Properties can refer to each other without end.
const MAX_LOOKUPS: usize = 32;

/// The file to which the launcher appends the log.
#[derive(Debug, PartialEq)]
enum Destination {
    /// The configuration's own `server.log`.
    Named(PathBuf),
    /// `server.log` in Kafka's log directory. The configuration has files, but none of that name
    /// whose path is known. Under `-daemon`, the log would otherwise not survive a restart.
    Usual,
    /// The configuration has no files.
    None,
}

/// Returns the `server.log` that the launcher writes with these options.
pub fn server_log(options: &JvmOptions) -> Option<PathBuf> {
    match destination(&words(&configuration(options)?), options) {
        Destination::Named(path) => Some(path),
        Destination::Usual => Some(Path::new(options.get("kafka.logs.dir")?).join(SERVER_LOG)),
        Destination::None => None,
    }
}

pub(super) fn change(options: &JvmOptions) -> Change {
    const REMEDY: &str = "point log collectors at that one log, which has Quorate's own format and \
                          takes its level from QUORATE_LOG; see \"The log\" in the manual";
    let Some(text) = configuration(options) else {
        let message = "Quorate logs to stderr. The launcher also appends to server.log if the Log4j \
                       configuration names it, but writes no other file, such as controller.log";
        return Change { message: message.to_owned(), remedy: REMEDY };
    };
    let words = words(&text);
    let destination = destination(&words, options);
    let also = "Quorate logs to stderr, and under the launcher also to";
    let mut message = match &destination {
        Destination::Named(path) => format!("{also} {}", path.display()),
        Destination::Usual => format!("{also} {SERVER_LOG} in LOG_DIR"),
        Destination::None => "Quorate logs only to stderr, and not to stdout".to_owned(),
    };
    let is_written = |name: &str| match destination {
        Destination::Named(_) => name.ends_with(SERVER_LOG),
        _ => name == SERVER_LOG,
    };
    let names = log_files(&words).filter_map(|path| path.rsplit('/').next());
    let others: BTreeSet<_> = names.filter(|name| !is_written(name)).collect();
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

/// Lists the keys and values outside comments, in their order.
fn words(text: &str) -> Vec<&str> {
    let mut parts = text.split("<!--");
    let start = parts.next().into_iter();
    let outside = start.chain(parts.filter_map(|part| Some(part.split_once("-->")?.1)));
    let mut words = Vec::new();
    for line in outside.flat_map(str::lines).map(str::trim) {
        if line.starts_with(['#', '!']) {
            continue;
        }
        let line = line.split(" #").next().unwrap_or(line);
        if line.contains(['"', '\'', '<']) {
            words.extend(line.split(['"', '\'', '<', '>']));
        } else {
            let entries = line.split(',').map(|entry| entry.trim_start_matches(['-', ' ', '{']));
            words.extend(entries.flat_map(|entry| entry.splitn(2, ['=', ':', ' '])));
        }
    }
    let trimmed = words.into_iter().map(|word| word.trim_matches([' ', '\t', '=', ':', ',']));
    trimmed.filter(|word| !word.is_empty()).collect()
}

fn log_files<'a>(words: &[&'a str]) -> impl Iterator<Item = &'a str> {
    // The names of loggers, such as `kafka.log`, have no directory.
    let is_path = |word: &&str| word.contains(['/', '}']) || word.ends_with(SERVER_LOG);
    let files = words.iter().map(|word| word.trim_end_matches(['}', ' ']));
    files.filter(|word| word.ends_with(".log")).filter(is_path)
}

fn destination(words: &[&str], options: &JvmOptions) -> Destination {
    let named = log_files(words).find(|path| path.ends_with(SERVER_LOG));
    match named.and_then(|path| substitute(path, words, options)) {
        Some(path) => Destination::Named(path.into()),
        None if log_files(words).next().is_some() => Destination::Usual,
        None => Destination::None,
    }
}

/// Replaces each `${NAME}` or `${NAME:-DEFAULT}`, the innermost first.
fn substitute(path: &str, words: &[&str], options: &JvmOptions) -> Option<String> {
    let mut path = path.to_owned();
    for _ in 0..MAX_LOOKUPS {
        let Some((before, rest)) = path.rsplit_once("${") else { return Some(path) };
        let (lookup, after) = rest.split_once('}')?;
        let value = match lookup.split_once(":-") {
            Some((name, default)) => look_up(name, words, options).unwrap_or(default.to_owned()),
            None => look_up(lookup, words, options)?,
        };
        path = [before, &value, after].concat();
    }
    None
}

/// Returns a variable, a system property, or a property of the configuration itself.
fn look_up(name: &str, words: &[&str], options: &JvmOptions) -> Option<String> {
    if let Some(variable) = name.strip_prefix("env:") {
        return env::var(variable).ok();
    }
    let property = name.strip_prefix("sys:").unwrap_or(name);
    match options.get(property) {
        Some(value) => Some(value.to_owned()),
        None if property == "file.separator" => Some("/".to_owned()),
        // Kafka's scripts always set this one. The configuration's fallback never applies.
        None if property == "kafka.logs.dir" => None,
        None => {
            let is_key = |word: &&str| word.strip_prefix("property.").unwrap_or(word) == property;
            let mut following = words.iter().skip(words.iter().position(is_key)? + 1);
            following.find(|word| **word != "value").map(|value| (*value).to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(text: &str) -> Destination {
        destination(&words(text), &JvmOptions::from_words(["-Dkafka.logs.dir=/logs"]))
    }

    #[test]
    fn server_log_is_found_in_each_format() {
        for (text, directory) in [
            ("  fileName: \"${sys:kafka.logs.dir}/server.log\"\r\n", "/logs"),
            (
                "level: INFO # was /old/server.log\n- fileName: /my logs/server.log # main",
                "/my logs",
            ),
            ("- {name: k, fileName: /d/server.log}", "/d"),
            ("log4j.appender.k.File=${kafka.logs.dir}/server.log", "/logs"),
            ("log4j.appender.k.File:/d/server.log", "/d"),
            ("appender.k.fileName = ${sys:kafka.logs.dir}${sys:file.separator}server.log", "/logs"),
            ("<File fileName='/my logs/server.log'/>", "/my logs"),
            ("<FileName>${env:QUORATE_UNSET:-/d}/server.log</FileName>", "/d"),
            ("dir=/d\nlog4j.appender.k.File=${dir}/server.log", "/d"),
            ("property.dir = ${kafka.logs.dir}/d\nfileName = ${dir}/server.log", "/logs/d"),
            ("<Property name=\"dir\">/d</Property><File fileName=\"${dir}/server.log\"/>", "/d"),
            ("<Property name='dir' value='/d'/><File fileName='${dir}/server.log'/>", "/d"),
            ("- name: dir\n  value: \"/d\"\nfileName: \"${dir}/server.log\"", "/d"),
            (r#"{"name": "dir", "value": "/d"}, {"fileName": "${dir}/server.log"}"#, "/d"),
        ] {
            assert_eq!(
                find(text),
                Destination::Named(Path::new(directory).join(SERVER_LOG)),
                "{text}"
            );
        }
    }

    #[test]
    fn only_a_configuration_without_files_gets_no_file() {
        for text in [
            "File=/d/kafka.log",
            "File=/d/${hostName}-server.log",
            "dir=${dir}${dir}\nFile=${dir}/server.log",
        ] {
            assert_eq!(find(text), Destination::Usual, "{text}");
        }
        for text in [
            "# Loggers output to server.log and stdout\nlogger.cleaner.name=kafka.log",
            "<!-- <File\nfileName=\"/a/server.log\"/> --><Console/>",
        ] {
            assert_eq!(find(text), Destination::None, "{text}");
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
