//! The plans that run during the faults: a rebalance fills the new broker, and healing empties it.

use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{run, wait_for};
use serde_json::Value;

use super::site::{NEW_BROKER, RECOVERY_TIMEOUT, Site};

impl Site {
    /// Starts a rebalance unless a plan is stored, and describes the plan.
    pub(super) fn keep_moving(&mut self) -> Result<String> {
        if !self.brokers.contains(&NEW_BROKER) {
            return Ok("no plan".to_owned());
        }
        let plan = wait_for("a rebalance to be accepted", RECOVERY_TIMEOUT, || {
            // A Java leader takes no plan.
            let is_due = self.java_controllers().is_empty() && self.plan()?.is_null();
            if is_due && self.attempt("rebalance --yes")?.is_none() {
                return Ok(None);
            }
            self.plan().map(Some)
        })?;
        let Some(kind) = plan["kind"].as_str() else { return Ok("no plan".to_owned()) };
        if self.java_controllers().is_empty() {
            ensure!(plan["state"] != "paused", "no client has interfered with the plan: {plan}");
            self.rounds_with_plan += 1;
        }
        Ok(format!("{kind} at {} of {} moves", plan["done"], plan["total"]))
    }

    /// Waits until the controller rebuilds the replicas of a fenced broker, or has done so.
    pub(super) fn wait_for_healing(&mut self) -> Result<()> {
        self.follow_plan("healing", |site, plan| Ok(plan["kind"] == "heal" || site.is_in_sync()?))
    }

    /// Waits until every partition has a full ISR without the dead broker.
    pub(super) fn wait_until_healed(&mut self) -> Result<()> {
        self.follow_plan(
            "the end of healing",
            |site, plan| Ok(plan.is_null() && site.is_in_sync()?),
        )
    }

    /// Lets the last plan end under Quorate controllers, and then a rebalance.
    pub(super) fn finish_plans(&mut self) -> Result<String> {
        let rounds = self.rounds_with_plan;
        ensure!(rounds > 0, "no round began with a plan");
        self.switch(&self.java_controllers(), false)?;
        self.follow_plan("the end of the plan", |_, plan| Ok(plan.is_null()))?;
        self.wait_until_recovered()?;
        let last = self.keep_moving()?;
        self.follow_plan("the end of the rebalance", |_, plan| Ok(plan.is_null()))?;
        Ok(format!("{rounds} rounds began with a plan; afterwards {last}"))
    }

    fn is_in_sync(&mut self) -> Result<bool> {
        Ok(self.clients.degraded_topics()?.is_some_and(|topics| topics.is_empty()))
    }

    /// Waits for a condition, as long as moves keep finishing.
    fn follow_plan(
        &mut self,
        what: &str,
        holds: impl Fn(&mut Site, &Value) -> Result<bool>,
    ) -> Result<()> {
        let mut plan = Value::Null;
        loop {
            let done = plan["done"].as_u64();
            let result = wait_for(what, RECOVERY_TIMEOUT, || {
                thread::sleep(Duration::from_secs(2));
                plan = self.plan()?;
                let has_ended = holds(self, &plan)?;
                Ok((has_ended || plan["done"].as_u64() != done).then_some(has_ended))
            });
            if result.with_context(|| format!("the plan is {plan}"))? {
                return Ok(());
            }
        }
    }

    fn plan(&mut self) -> Result<Value> {
        Ok(wait_for("the plan's state", RECOVERY_TIMEOUT, || self.attempt("moves"))?["plan"].take())
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(line.split(' '));
        command.args(["--bootstrap-controller", &self.cluster.bootstrap()]);
        command.arg("--command-config").arg(self.cluster.dir().join("clients.properties"));
        command
    }

    /// Runs a command. Returns `None` after an orderly failure, which an election can cause.
    fn attempt(&mut self, line: &str) -> Result<Option<Value>> {
        self.cluster.check()?;
        let output = run(self.command(line).arg("--json"), RECOVERY_TIMEOUT)?;
        if output.status.code() == Some(1) {
            println!("chaos: `{line}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
            thread::sleep(Duration::from_secs(2));
            return Ok(None);
        }
        ensure!(output.status.success(), "`{line}` ended with {output:?}");
        Ok(Some(serde_json::from_slice(&output.stdout)?))
    }
}
