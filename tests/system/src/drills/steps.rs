//! The single steps of a recovery, for drills that check what the commands report.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{ProcessCluster, TIMEOUT, run};
use serde_json::Value;

use crate::case::Stage;

/// Runs `quorate` in the drill's directory, with arguments that have no spaces.
#[derive(Clone, Copy)]
pub(super) struct Steps<'a> {
    pub(super) stage: &'a Stage,
    /// The arguments of every command that connects to a controller.
    pub(super) security: &'a str,
}

impl Steps<'_> {
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.stage.binary);
        command.current_dir(&self.stage.dir).args(line.split_whitespace()).arg("--json");
        command
    }

    /// Returns the report of a command that must end with this exit code.
    pub(super) fn expect(&self, code: i32, line: &str) -> Result<Value> {
        let output = run(&mut self.command(line), TIMEOUT)?;
        ensure!(output.status.code() == Some(code), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).with_context(|| format!("{line}: {output:?}"))
    }

    pub(super) fn connect(&self, cluster: &ProcessCluster, line: &str) -> Result<Value> {
        let (controllers, security) = (cluster.bootstrap(), self.security);
        self.expect(0, &format!("{line} --bootstrap-controller {controllers} {security}"))
    }

    /// Returns the dry run that begins with `origin`, with a new inventory of these brokers.
    pub(super) fn dry_run(
        &self,
        cluster: &ProcessCluster,
        origin: &str,
        brokers: &[i32],
    ) -> Result<String> {
        let voters = cluster.controllers().map(|node| format!("{}@{}", node.id, node.endpoint()));
        let voters = voters.collect::<Vec<_>>().join(",");
        let mut line = format!("{origin} --voters {voters} {}", self.security);
        for id in brokers {
            let file = format!("broker-{id}.json");
            if fs::exists(self.stage.dir.join(&file))? {
                fs::remove_file(self.stage.dir.join(&file))?;
            }
            self.expect(0, &format!("recover inventory node-{id}/data --output {file}"))?;
            line = format!("{line} --broker-data {file}");
        }
        Ok(line)
    }

    /// Writes a plan that must have exactly these risks, and installs it on the `nodes`.
    pub(super) fn install(
        &self,
        dry_run: &str,
        plan: &str,
        risks: &str,
        nodes: &[i32],
    ) -> Result<Value> {
        let report = self.expect(0, dry_run)?;
        ensure!(report["accept"] == risks, "the risks are not {risks}: {:#}", report["risks"]);
        self.expect(0, &format!("{dry_run} --output {plan} --accept={risks}"))?;
        for id in nodes {
            self.expect(0, &install_line(plan, *id))?;
        }
        Ok(report)
    }
}

pub(super) fn install_line(plan: &str, id: i32) -> String {
    format!("recover install --execute --plan {plan} --config node-{id}/node.properties")
}

/// The items of one kind of risk in a report.
pub(super) fn items<'a>(report: &'a Value, kind: &str) -> Vec<&'a str> {
    let risks = report["risks"].as_array().into_iter().flatten().filter(|it| it["kind"] == kind);
    let items = risks.flat_map(|risk| risk["items"].as_array()).flatten();
    items.filter_map(Value::as_str).collect()
}
