//! A Java controller and a Quorate controller with the same configuration.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_testkit::{NO_IDLE_WRITES, NO_SNAPSHOTS, NodeSpec, Release, SMALL_JVM};
use quorate_wire::message::ApiKey;

use super::call::Call;
use super::compare::{Failure, Outcome, Verdict, judge};
use super::controller::Controller;
use super::decisions::{self, BEGIN, END, LOGGER};
use super::generate::{corrupts_java, feature_update};
use super::reset::reset;
use super::{OLDEST, View, padding};

/// No timer may write a record during a run.
const PROPERTIES: &str = "controller.quorum.append.linger.ms=0
controller.quorum.election.timeout.ms=200
broker.session.timeout.ms=86400000
replica.lag.time.max.ms=86400000
auto.leader.rebalance.enable=false
unclean.leader.election.interval.ms=86400000
delegation.token.expiry.check.interval.ms=86400000
";

const SECURED: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS;User:admin
delegation.token.secret.key=oracle
min.insync.replicas=2
num.partitions=2
default.replication.factor=3
log.retention.hours=24
";

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
pub(super) enum Configuration {
    /// Kafka's defaults and a static quorum.
    Plain,
    /// The authorizer, delegation tokens, other topic defaults and, from 3.9, a dynamic quorum.
    Secured,
}

impl Configuration {
    pub(super) fn name(self) -> &'static str {
        match self {
            Configuration::Plain => "plain",
            Configuration::Secured => "secured",
        }
    }

    pub(super) fn is_dynamic(self, level: i64) -> bool {
        self == Configuration::Secured && level >= 21
    }
}

pub(super) struct Pair {
    pub java: Controller,
    pub quorate: Controller,
    pub configuration: Configuration,
    /// The `metadata.version` at the start of a sequence.
    pub level: i64,
    /// Java's caches may lag behind its log.
    is_stale: bool,
}

impl Pair {
    pub(super) fn start(
        binary: &Path,
        dir: &Path,
        configuration: Configuration,
        logs_decisions: bool,
    ) -> Result<Pair> {
        let own = if configuration == Configuration::Secured { SECURED } else { "" };
        let mut properties = [PROPERTIES, NO_IDLE_WRITES, NO_SNAPSHOTS, SMALL_JVM, own].concat();
        let mut specs = (NodeSpec::quorate(), NodeSpec::java(&Release::installed("4.4.0")?));
        if logs_decisions {
            properties += decisions::PROPERTIES;
            specs.0 =
                specs.0.args(&["--log", &format!("info,{LOGGER}=trace"), "--log-format", "json"]);
            specs.1 = specs.1.kafka_opts(&format!("-Dorg.slf4j.simpleLogger.log.{LOGGER}=trace"));
        }
        let start = |name: &str, spec: NodeSpec| {
            let dir = dir.join(configuration.name()).join(name);
            Controller::start(binary, &dir, spec.properties(&properties), logs_decisions)
        };
        let quorate = start("quorate", specs.0)?;
        let mut java = start("java", specs.1)?;
        java.state.static_min_isr = if configuration == Configuration::Secured { 2 } else { 1 };
        Ok(Pair { java, quorate, configuration, level: OLDEST, is_stale: true })
    }

    pub(super) fn upgrade(&mut self, level: i64) -> Result<()> {
        let was_dynamic = self.configuration.is_dynamic(self.level);
        self.level = level;
        self.reset()?;
        if self.configuration.is_dynamic(level) && !was_dynamic {
            self.java.require(&feature_update("kraft.version", 1))?;
            self.quorate.require(&feature_update("kraft.version", 1))?;
        }
        Ok(())
    }

    pub(super) fn reset(&mut self) -> Result<()> {
        reset(&mut self.java, self.level)?;
        reset(&mut self.quorate, self.level)?;
        self.java.wait_for_publishers()
    }

    /// Whether the last of these requests shows this kind of difference on empty controllers.
    pub(super) fn reproduces(&mut self, calls: &[Call], kind: &str) -> Result<bool> {
        self.reset()?;
        for (number, call) in (1..).zip(calls) {
            if corrupts_java(call, &self.java.state) {
                break;
            }
            let verdict = self.compare(call)?;
            if number == calls.len() || verdict.has_diverged {
                return Ok(
                    number == calls.len() && verdict.failure.is_some_and(|it| it.kind == kind)
                );
            }
        }
        Ok(false)
    }

    /// Sends a request to both controllers.
    pub(super) fn compare(&mut self, call: &Call) -> Result<Verdict> {
        use ApiKey::{ApiVersions, DescribeCluster, DescribeConfigs};
        if self.is_stale && matches!(call.api, ApiVersions | DescribeCluster | DescribeConfigs) {
            self.java.wait_for_publishers()?;
            self.is_stale = false;
        }
        self.java.mark(BEGIN)?;
        self.quorate.mark(BEGIN)?;
        self.java.send(call)?;
        self.quorate.send(call)?;
        let quorate = observe(&mut self.quorate, call).with_context(|| call.to_string())?;
        let java = observe(&mut self.java, call).with_context(|| call.to_string())?;
        let mut verdict = judge(call, &self.java.state, &java, &quorate);
        if call.api == ApiKey::BrokerHeartbeat && java.codes == [0] {
            self.java.state.on_heartbeat(call.body["brokerId"].int(), &java.response);
        }
        java.records.iter().for_each(|record| self.java.state.apply(record));
        quorate.records.iter().for_each(|record| self.quorate.state.apply(record));
        // Equal records leave equal metadata. Different ones must too, unless a rule says otherwise.
        if java.records != quorate.records
            && !verdict.has_diverged
            && let Some(details) = self.java.state.difference(&self.quorate.state)
        {
            verdict.has_diverged = true;
            verdict.failure =
                Some(Failure { kind: format!("{} metadata", call.api.name()), details });
        }

        let wrote = |kind| java.records.iter().any(|it| it["type"].text().contains(kind));
        self.is_stale |= !java.records.is_empty();
        if java.is_active && ["AccessControl", "Token", "Feature"].into_iter().any(wrote) {
            self.java.wait_for_publishers()?;
            self.is_stale = false;
        }
        if wrote("Token") {
            // A token that expires now is still valid in this millisecond.
            std::thread::sleep(Duration::from_millis(2));
        }
        // Different metadata ends the sequence, and the reset then deletes the topic.
        if wrote("Config") && !verdict.has_diverged {
            padding::remove(self)?;
        }
        Ok(verdict)
    }
}

fn observe(controller: &mut Controller, call: &Call) -> Result<Outcome> {
    let mut response = controller.receive(call)?;
    controller.mark(END)?;
    let mut codes: Vec<_> = response.all("errorCode").into_iter().map(View::int).collect();
    codes.sort_unstable();
    codes.dedup();
    // A heartbeat's response can precede its last records, and Java resigns after an exception.
    let is_finished = call.api != ApiKey::BrokerHeartbeat && !codes.contains(&-1);
    let is_active = is_finished || controller.is_active()?;
    let records = controller.new_records()?;
    controller.symbols.mask("", &mut response);
    Ok(Outcome { response, codes, records, is_active })
}
