//! A Prometheus server with alert rules, and `promtool`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{Process, TIMEOUT, free_port, wait_for};
use serde_json::{Value, json};

use super::quorum::{CLIENT, Listeners, get, json};
use crate::step::root;

pub(crate) const JOB: &str = "quorate";

pub(crate) struct Prometheus {
    process: Process,
    url: String,
}

pub(crate) fn shipped(name: &str) -> PathBuf {
    root().join("packaging/monitoring").join(name)
}

/// Runs `promtool`, which must succeed.
pub(super) fn promtool(configure: impl FnOnce(&mut Command) -> &mut Command) -> Result<()> {
    let output = configure(&mut Command::new("promtool")).output();
    let output = output.context("cannot run promtool; install Debian's package prometheus")?;
    let text = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "promtool: {}", String::from_utf8_lossy(&text));
    Ok(())
}

impl Prometheus {
    pub(super) fn start(
        dir: &Path,
        listeners: &Listeners,
        alerts: &Path,
        scrape_seconds: u32,
    ) -> Result<Prometheus> {
        let targets = [1, 2, 3].map(|id| listeners.address(id));
        let job = json!({ "job_name": JOB, "static_configs": [{ "targets": targets }] });
        Prometheus::start_job(dir, &job, alerts, scrape_seconds)
    }

    /// `job` is an entry of `scrape_configs`.
    pub(crate) fn start_job(
        dir: &Path,
        job: &Value,
        alerts: &Path,
        scrape_seconds: u32,
    ) -> Result<Prometheus> {
        // JSON is valid YAML.
        let config = json!({
            "global": { "scrape_interval": format!("{scrape_seconds}s"), "evaluation_interval": "1s" },
            "rule_files": [alerts],
            "scrape_configs": [job],
        });
        fs::write(dir.join("prometheus.yml"), config.to_string())?;
        let address = format!("127.0.0.1:{}", free_port()?);
        let mut command = Command::new("prometheus");
        command.current_dir(dir).args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb"]);
        command.arg(format!("--web.listen-address={address}"));
        let mut process = Process::start("prometheus", &mut command, &dir.join("prometheus.log"))?;
        let url = format!("http://{address}");
        wait_for("Prometheus to start", TIMEOUT, || {
            process.check()?;
            Ok(get(&format!("{url}/-/ready")).ok().filter(|(code, _)| *code == 200))
        })?;
        Ok(Prometheus { process, url })
    }

    /// Returns the values of an instant query that are numbers.
    pub(crate) fn values(&mut self, query: &str) -> Result<Vec<f64>> {
        self.process.check()?;
        let request = CLIENT.get(format!("{}/api/v1/query", self.url)).query("query", query);
        let response = json(request.call()?).with_context(|| query.to_owned())?;
        let series = response["data"]["result"].as_array().context("no result")?;
        let value = |series: &Value| series["value"][1].as_str()?.parse::<f64>().ok();
        Ok(series.iter().filter_map(value).filter(|value| value.is_finite()).collect())
    }

    /// Waits until a query returns a number.
    pub(super) fn wait_for(&mut self, query: &str) -> Result<()> {
        wait_for(query, TIMEOUT, || Ok(self.values(query)?.pop().map(drop)))
    }

    /// Waits until every rule has been evaluated without an error, and returns their number.
    pub(super) fn healthy_rules(&self) -> Result<usize> {
        wait_for("every rule to be evaluated", TIMEOUT, || {
            let response = json(CLIENT.get(format!("{}/api/v1/rules", self.url)).call()?)?;
            let rules = response["data"]["groups"][0]["rules"].as_array().context("no rules")?;
            let failed = rules.iter().find(|rule| rule["health"] == "err");
            ensure!(failed.is_none(), "a rule fails: {failed:?}");
            Ok(rules.iter().all(|rule| rule["health"] == "ok").then_some(rules.len()))
        })
    }
}
