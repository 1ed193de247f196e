//! The quorum of a case, and assertions on the output of `quorate doctor`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{
    ClusterBuilder, End, NodeSpec, Process, ProcessCluster, TIMEOUT, run, stdout_of, wait_for,
};
use serde_json::Value;

use super::agreement::{self, Outputs};
use crate::case::Stage;

/// The kinds that a start, an election or an overloaded machine can cause for a while. Any other
/// unexpected kind fails a case at once.
pub(super) const TRANSIENT: [&str; 12] = [
    "stalled-disk",
    "stalled-apply",
    "no-leader",
    "no-controller",
    "not-examined",
    "voter-down",
    "majority-down",
    "stuck-voter",
    "lagging-voter",
    "frequent-elections",
    "one-way-partition",
    "network-partition",
];

impl Stage {
    /// Plans a cluster whose nodes serve their status pages, each on a port of its own choice.
    pub(super) fn with_pages(&self) -> ClusterBuilder {
        self.builder().properties("quorate.http.listener=0.0.0.0:0")
    }

    /// Plans a quorum of Quorate voters.
    pub(super) fn voters(&self, count: usize) -> ClusterBuilder {
        self.with_pages().controllers(vec![NodeSpec::quorate(); count])
    }

    /// Returns the command for all controllers of a cluster, running or not.
    pub(super) fn doctor(&self, cluster: &ProcessCluster) -> Doctor<'_> {
        let all: Vec<_> = cluster.controllers().map(|node| node.endpoint()).collect();
        let logs = cluster.controllers().map(|node| (node.id, node.log())).collect();
        Doctor { logs, ..self.doctor_at(&all.join(",")) }
    }

    pub(super) fn doctor_at(&self, controllers: &str) -> Doctor<'_> {
        let args = vec![format!("--bootstrap-controller={controllers}")];
        Doctor { stage: self, args, before: Vec::new(), logs: BTreeMap::new() }
    }
}

/// Starts a cluster, and waits until all voters fetch.
pub(super) fn start(builder: ClusterBuilder) -> Result<ProcessCluster> {
    let mut cluster = builder.start()?;
    cluster.wait_for_clean_start()?;
    Ok(cluster)
}

pub(super) fn restart(cluster: &mut ProcessCluster, id: i32, spec: NodeSpec) -> Result<()> {
    cluster.end(id, End::Kill)?;
    cluster.replace(id, spec)?;
    cluster.start(id)
}

/// Starts a node through a program that runs its arguments.
pub(super) fn start_within(
    cluster: &mut ProcessCluster,
    id: i32,
    outer: &mut Command,
) -> Result<()> {
    let node = cluster.node_mut(id)?;
    node.start_with(|name, inner, log| {
        outer.env("NO_COLOR", "1").arg(inner.get_program()).args(inner.get_args());
        Process::start(name, outer, log)
    })?;
    Ok(())
}

/// A `quorate doctor` command.
#[derive(Clone)]
pub(super) struct Doctor<'a> {
    stage: &'a Stage,
    args: Vec<String>,
    /// The kinds of the previous step, which may take a while to clear.
    before: Vec<&'static str>,
    /// The log of each node, which has the port of its page.
    logs: BTreeMap<i32, PathBuf>,
}

impl Doctor<'_> {
    pub(super) fn with(&self, arg: &str) -> Self {
        let mut doctor = self.clone();
        doctor.args.push(arg.to_owned());
        doctor
    }

    /// Allows these kinds on the way to the findings of the next step.
    pub(super) fn passing(&mut self, kinds: &[&'static str]) -> &mut Self {
        self.before.extend(kinds);
        self
    }

    /// Repeats the command until it exits with 1 and prints all texts, on stdout or stderr.
    pub(super) fn fails_with(&self, texts: &[&str]) -> Result<()> {
        let mut last = String::new();
        let found = wait_for(&format!("a failure with {texts:?}"), TIMEOUT, || {
            let (code, out, err) = self.run()?;
            last = out + &err;
            Ok((code == Some(1) && texts.iter().all(|text| last.contains(text))).then_some(()))
        });
        found.with_context(|| format!("doctor printed {last}"))
    }

    /// Returns the exit code, stdout and stderr.
    pub(super) fn run(&self) -> Result<(Option<i32>, String, String)> {
        let mut command = Command::new(&self.stage.binary);
        let output = run(command.arg("doctor").args(&self.args), TIMEOUT)?;
        let [out, err] = [output.stdout, output.stderr].map(String::from_utf8);
        Ok((output.status.code(), out?, err?))
    }

    /// Waits until the findings are exactly these kinds and nodes, in JSON and then in the text,
    /// which must contain `texts` too. The other outputs must then agree. Returns the JSON.
    pub(super) fn names(
        &mut self,
        expected: &[(&'static str, i32)],
        texts: &[&str],
    ) -> Result<Value> {
        self.before.extend(expected.iter().map(|(kind, _)| kind));
        let (once, code) = (self.with("--timeout=0"), Some((!expected.is_empty()).into()));
        let mut last = String::new();
        let mut differences = Vec::new();
        let found = wait_for(&format!("the findings {expected:?} with {texts:?}"), TIMEOUT, || {
            let (json_code, out, err) = once.with("--json").run()?;
            last = format!("{out}{err}");
            let report: Value = serde_json::from_str(&out)?;
            let findings = report["findings"].as_array().context("no findings")?.iter();
            let found: Vec<_> =
                findings.map(|it| (it["kind"].as_str(), it["nodeId"].as_i64())).collect();
            for kind in found.iter().map(|(kind, _)| kind.unwrap_or_default()) {
                ensure!(TRANSIENT.contains(&kind) || self.before.contains(&kind), "wrong cause");
            }
            let wanted = expected.iter().map(|(kind, node)| (Some(*kind), Some(i64::from(*node))));
            if json_code != code || !wanted.eq(found) {
                std::thread::sleep(Duration::from_millis(400));
                return Ok(None);
            }
            let (text_code, out, _) = once.run()?;
            last = out;
            let headings =
                last.lines().filter(|it| it.starts_with("Alarm") || it.starts_with("Warn"));
            let kinds = headings.filter_map(|line| line.split(": ").nth(1));
            let is_same = text_code == code && kinds.eq(expected.iter().map(|(kind, _)| *kind));
            if !is_same || !texts.iter().all(|text| last.contains(text)) {
                return Ok(None);
            }
            differences = agreement::differences(&report, &self.outputs(&report)?);
            Ok(differences.is_empty().then_some(report))
        });
        let report = found
            .with_context(|| format!("doctor printed {last}; differences: {differences:?}"))?;
        if !expected.is_empty() {
            let lines = last.lines().map(|line| format!("doctor: {}: {line}\n", self.stage.name));
            print!("{}", lines.collect::<String>());
        }
        self.before = expected.iter().map(|(kind, _)| *kind).collect();
        Ok(report)
    }

    /// Reads `describe`, and the page and metrics of the leader that a `report` of doctor names.
    pub(super) fn outputs(&self, report: &Value) -> Result<Outputs> {
        let mut command = Command::new(&self.stage.binary);
        let shared = self.args.iter().filter(|arg| *arg != "--verify-logs");
        command.arg("quorum").args(shared).args(["describe", "--timeout=0", "--json"]);
        let describe = serde_json::from_slice(&run(&mut command, TIMEOUT)?.stdout).ok();
        let leader = i32::try_from(report["leaderId"].as_i64().context("no leaderId")?)?;
        let page = match self.logs.get(&leader) {
            Some(log) => agreement::read_page(report, log)?,
            None => None,
        };
        Ok(Outputs { describe, page })
    }

    /// Waits until `quorate quorum describe` has this exit code and prints all texts.
    pub(super) fn describe_shows(&self, code: i32, texts: &[&str]) -> Result<()> {
        let mut last = String::new();
        let found = wait_for(&format!("exit code {code} and {texts:?}"), TIMEOUT, || {
            let mut command = Command::new(&self.stage.binary);
            command.arg("quorum").args(&self.args).args(["describe", "--timeout=0", "--status"]);
            let output = run(&mut command, TIMEOUT)?;
            last = String::from_utf8(output.stdout)?;
            let has_texts = texts.iter().all(|text| last.contains(text));
            Ok((output.status.code() == Some(code) && has_texts).then_some(()))
        });
        found.with_context(|| format!("describe printed {last}"))
    }

    /// Runs `quorate quorum describe --json` once.
    pub(super) fn describe(&self) -> Result<Value> {
        let mut command = Command::new(&self.stage.binary);
        command.arg("quorum").args(&self.args).args(["describe", "--timeout=60", "--json"]);
        Ok(serde_json::from_str(&stdout_of(&mut command)?)?)
    }

    pub(super) fn finds_nothing(&mut self) -> Result<Value> {
        self.names(&[], &["No problems found"])
    }
}

/// Returns the two followers of a leader of three voters.
pub(super) fn followers(leader: i32) -> [i32; 2] {
    let mut ids = [leader % 3 + 1, (leader + 1) % 3 + 1];
    ids.sort_unstable();
    ids
}
