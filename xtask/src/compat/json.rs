//! Runs the same commands with two binaries, and compares JSON fields, their types and exit codes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{
    End, Node, NodeSpec, Process, ProcessCluster, TIMEOUT, copy_dir, matching_lines, run, wait_for,
};
use serde_json::Value;

const FACTS: &str = "json.txt";
const DATA: &str = "data";

/// Records the facts about a binary's output, and a data directory that it wrote.
pub(super) fn record(binary: &Path, dir: &Path, recording: &Path) -> Result<()> {
    let mut recorder = Recorder::new(binary);
    let (cluster, data) = (recorder.live(dir)?, recording.join(DATA));
    if data.exists() {
        fs::remove_dir_all(&data)?;
    }
    copy_dir(&cluster.node(1)?.data(), &data)?;
    recorder.offline(cluster.node(1)?, &data)?;
    let lines: String = recorder.facts.into_iter().map(|fact| fact + "\n").collect();
    Ok(fs::write(recording.join(FACTS), lines)?)
}

/// Checks that a binary prints every recorded field, also when it reads the recorded directory.
pub(super) fn check(binary: &Path, dir: &Path, recording: &Path) -> Result<String> {
    let file = recording.join(FACTS);
    let facts = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let mut recorder = Recorder::new(binary);
    let cluster = recorder.live(dir)?;
    recorder.offline(cluster.node(1)?, &recording.join(DATA))?;
    let missing: Vec<&str> = facts.lines().filter(|it| !recorder.facts.contains(*it)).collect();
    ensure!(missing.is_empty(), "no longer true: {}", missing.join("; "));
    Ok(format!("{} JSON fields, types and exit codes", facts.lines().count()))
}

/// Collects facts about a binary's output that a program could depend on.
struct Recorder<'a> {
    binary: &'a Path,
    facts: BTreeSet<String>,
}

impl Recorder<'_> {
    fn new(binary: &Path) -> Recorder<'_> {
        Recorder { binary, facts: BTreeSet::new() }
    }

    /// Runs the commands that need running nodes, and returns the stopped cluster.
    fn live(&mut self, dir: &Path) -> Result<ProcessCluster> {
        let spec =
            NodeSpec::quorate().args(&["--workload", "inflight=4,size=50,seconds=1,rate=50"]);
        let builder = ProcessCluster::builder(self.binary, dir).initial_voters(1);
        let mut cluster = builder.controllers(vec![spec; 2]).start()?;
        let log = cluster.node(1)?.log();
        self.line("workload", &log, |line| line.starts_with('{'))?;
        let leader = cluster.node(1)?.endpoint();
        for (state, words) in [
            ("one voter", "snapshot create"),
            ("one voter", "quorum add 2 --dry-run"),
            ("one voter", "quorum describe"),
            ("one voter", "quorum remove 1"),
            ("one voter", "quorum upgrade"),
            ("one voter", "quorum add 2"),
            ("two voters", "quorum remove 2 --dry-run"),
            ("two voters", "quorum remove 2"),
            ("one voter", "quorum reassign --target 1,2 --dry-run"),
            ("one voter", "quorum reassign --cancel"),
            ("one voter", "quorum reassign --target 1,2"),
        ] {
            cluster.wait_for_voters()?;
            self.command(state, &format!("{words} --json --bootstrap-controller"), &leader)?;
        }
        self.command("in use", "run --config", cluster.node(1)?.config())?;
        self.command("no file", "run --config", dir.join("missing"))?;
        cluster.end(2, End::Kill)?;
        wait_for("a failed election", TIMEOUT, || {
            let admin = cluster.admin().with_timeout(std::time::Duration::ZERO);
            let (survey, _) = quorate_admin::block_on(admin.describe())?;
            Ok(survey
                .views()
                .any(|(_, view)| view.last_round.is_some() && view.role == "prospective")
                .then_some(()))
        })?;
        let describe = "quorum describe --json --timeout 0 --bootstrap-controller";
        self.command("no leader", describe, &leader)?;
        cluster.end_all()?;

        let (mut dev, log) = (Command::new(self.binary), dir.join("dev.log"));
        dev.args(["dev", "--json", "--dir"]).arg(dir.join("dev"));
        let dev = Process::start("quorate dev", &mut dev, &log)?;
        self.line("dev", &log, |line| line.starts_with('{'))?;
        self.line("dev", &log, |line| {
            line.matches(r#""follower""#).count() == 2 && !line.contains(r#""highWatermark":null"#)
        })?;
        dev.end(End::Terminate)?;
        Ok(cluster)
    }

    /// Gives a stopped node a copy of `data`, and reads it, first intact and then damaged.
    fn offline(&mut self, node: &Node, data: &Path) -> Result<()> {
        fs::remove_dir_all(node.data())?;
        copy_dir(data, &node.data())?;
        let newest = |extension: &str| {
            let files = fs::read_dir(node.log_dir())?.flatten().map(|entry| entry.path());
            let newest = files.filter(|path| path.extension() == Some(extension.as_ref())).max();
            newest.with_context(|| format!("no {extension} file"))
        };
        let (segment, snapshot) = (newest("log")?, newest("checkpoint")?);
        for state in ["intact", "damaged"] {
            self.command(state, "info --json --config", node.config())?;
            self.command(state, "log dump --json", &segment)?;
            self.command(state, "log verify --json", node.data())?;
            self.command(state, "snapshot dump --json", &snapshot)?;
            self.command(state, "snapshot list --json", node.data())?;
            self.command(state, "snapshot verify --json", node.data())?;
            for file in [&segment, &snapshot] {
                let mut bytes = fs::read(file)?;
                *bytes.get_mut(70).context("the file is too short")? ^= 1;
                fs::write(file, bytes)?;
            }
        }
        Ok(())
    }

    fn command(
        &mut self,
        state: &str,
        words: &str,
        last: impl AsRef<std::ffi::OsStr>,
    ) -> Result<()> {
        let output = run(Command::new(self.binary).args(words.split(' ')).arg(last), TIMEOUT)?;
        let name = format!("`{words}` ({state})");
        self.facts.insert(format!("{name} ends with {}", output.status));
        for value in serde_json::Deserializer::from_slice(&output.stdout).into_iter() {
            fields(&format!("{name} has "), &value.context(name.clone())?, &mut self.facts);
        }
        Ok(())
    }

    /// Records the first matching line of a running process.
    fn line(&mut self, name: &str, log: &Path, wanted: impl Fn(&str) -> bool) -> Result<()> {
        let value = wait_for(&format!("JSON from {name}"), TIMEOUT, || {
            Ok(matching_lines(log, &wanted)?.first().and_then(|it| serde_json::from_str(it).ok()))
        })?;
        fields(&format!("{name} has "), &value, &mut self.facts);
        Ok(())
    }
}

/// Adds the path of each field, and its type unless it is null.
fn fields(path: &str, value: &Value, facts: &mut BTreeSet<String>) {
    facts.insert(path.trim_end().to_owned());
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(items) => {
            items.iter().for_each(|item| fields(&format!("{path}[]"), item, facts));
            "an array"
        }
        Value::Object(map) => {
            map.iter().for_each(|(key, item)| fields(&format!("{path}.{key}"), item, facts));
            "an object"
        }
    };
    facts.insert(format!("{path} as {kind}"));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_may_be_added_but_not_removed_or_retyped() {
        let facts = |value| {
            let mut facts = BTreeSet::new();
            fields("", &value, &mut facts);
            facts
        };
        let old = facts(json!({"a": [{"b": 1}], "c": null}));
        assert!(old.is_subset(&facts(json!({"a": [{"b": 2, "d": 1}], "c": "x"}))));
        assert!(!old.is_subset(&facts(json!({"a": [{"b": "1"}], "c": null}))));
        assert!(!old.is_subset(&facts(json!({"a": [{"b": 1}]}))));
    }
}
