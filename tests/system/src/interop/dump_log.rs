//! Runs kafka-dump-log on a log directory.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result};
use quorate_testkit::kafka::dump_log;
use quorate_testkit::{Release, logs};

/// What kafka-dump-log says of a directory.
#[derive(Debug)]
pub(super) struct Dump {
    /// What it complains of, without the directory's path.
    pub(super) complaints: Vec<String>,
    /// The lines of batches and records of the log.
    pub(super) records: Vec<String>,
    /// How many records each checkpoint has, by the name of its file.
    pub(super) checkpoints: BTreeMap<String, u64>,
}

/// Runs kafka-dump-log over all files of a log directory that it knows.
pub(super) fn dump(release: &Release, log_dir: &Path) -> Result<Dump> {
    let known = [".log", ".checkpoint", ".index", ".timeindex"];
    let mut files = logs::files(log_dir)?;
    files.retain(|file| known.iter().any(|suffix| file.name().ends_with(suffix)));
    let list: Vec<String> = files.iter().map(|file| file.path.display().to_string()).collect();
    let mut java = release.java(dump_log(release.version()));
    java.args(["--cluster-metadata-decoder", "--files", &list.join(",")]);
    let output = java.stdin(Stdio::null()).output().context("java does not start")?;
    let (stdout, stderr) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let mut dump =
        Dump { complaints: Vec::new(), records: Vec::new(), checkpoints: BTreeMap::new() };
    if !output.status.success() {
        dump.complaints.push(format!("it ended with {}", output.status));
    }
    let without_path = |line: &str| line.replace(&log_dir.display().to_string(), "");
    let mut in_log = false;
    let mut checkpoint = None;
    for line in stdout.lines() {
        if let Some(file) = line.strip_prefix("Dumping ") {
            in_log = file.ends_with(".log");
            checkpoint = file.ends_with(".checkpoint").then(|| {
                dump.checkpoints
                    .entry(without_path(file).trim_start_matches('/').to_owned())
                    .or_default()
            });
        } else if let Some(count) = checkpoint.as_mut().filter(|_| line.starts_with('|')) {
            **count += 1;
        } else if in_log && (line.starts_with("baseOffset:") || line.starts_with('|')) {
            dump.records.push(without_position(line));
        }
        let bad =
            ["isvalid: false", "invalid bytes", "payload: Error at", "Non-consecutive", "mismatch"];
        if bad.iter().any(|bad| line.contains(bad)) {
            dump.complaints.push(without_path(line));
        }
    }
    // Lines of a logger begin with the time.
    let is_news = |line: &&str| !line.contains(" INFO ");
    let without_time = |line: &str| line.split_once(']').map_or(line, |(_, rest)| rest).to_owned();
    dump.complaints
        .extend(stderr.lines().filter(is_news).map(|line| without_time(&without_path(line))));
    Ok(dump)
}

/// A line without the byte at which its batch stands: segments are rolled at other batches.
fn without_position(line: &str) -> String {
    match line.split_once(" position: ") {
        Some((before, rest)) => {
            let after = rest.trim_start_matches(|digit: char| digit.is_ascii_digit());
            format!("{before}{after}")
        }
        None => line.to_owned(),
    }
}
