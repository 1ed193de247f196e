//! The plans that run during the faults: a rebalance fills the new broker, and healing empties it.

use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{stdout_of, wait_for};
use serde_json::Value;

use super::site::{NEW_BROKER, RECOVERY_TIMEOUT, Site};

impl Site {
    /// Starts a rebalance unless a plan is stored, and describes the plan.
    pub(super) fn keep_moving(&mut self) -> Result<String> {
        if !self.brokers.contains(&NEW_BROKER) {
            return Ok("no plan".to_owned());
        }
        let plan = self.retry("a rebalance", |site| {
            // A Java leader takes no plan.
            if site.java_controllers().is_empty() && site.run("moves")?["plan"].is_null() {
                site.run("rebalance --yes")?;
            }
            Ok(site.run("moves")?["plan"].take())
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

    /// Waits for the end of the last plan, under Quorate controllers.
    pub(super) fn finish_plan(&mut self) -> Result<String> {
        ensure!(self.rounds_with_plan > 0, "no round began with a plan");
        self.switch(&self.java_controllers(), false)?;
        self.follow_plan("the end of the plan", |_, plan| Ok(plan.is_null()))?;
        self.wait_until_recovered()?;
        Ok(format!("{} rounds began with a plan", self.rounds_with_plan))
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
                plan = self.retry("the plan's state", |site| site.run("moves"))?["plan"].take();
                let has_ended = holds(self, &plan)?;
                Ok((has_ended || plan["done"].as_u64() != done).then_some(has_ended))
            });
            if result.with_context(|| format!("the plan is {plan}"))? {
                return Ok(());
            }
        }
    }

    /// Repeats commands, which an election can interrupt.
    fn retry(&mut self, what: &str, work: impl Fn(&Site) -> Result<Value>) -> Result<Value> {
        wait_for(what, RECOVERY_TIMEOUT, || {
            self.cluster.check()?;
            let result = work(self).inspect_err(|error| {
                println!("chaos: waiting for {what}: {error:#}");
                thread::sleep(Duration::from_secs(2));
            });
            Ok(result.ok())
        })
    }

    fn run(&self, line: &str) -> Result<Value> {
        let mut command = Command::new(&self.binary);
        command.args(line.split(' ')).arg("--json");
        command.args(["--bootstrap-controller", &self.cluster.bootstrap()]);
        command.arg("--command-config").arg(self.cluster.dir().join("clients.properties"));
        Ok(serde_json::from_str(&stdout_of(&mut command)?)?)
    }
}
