//! `cargo xtask fencing`: real brokers are fenced early when they die, and at no other time.
//!
//! The metadata log decides each step. Steps that must change nothing run with the default
//! session. Steps that must fence run with a session that outlasts every wait.

mod crash;
mod harmless;
mod site;
mod steady;

use anyhow::Result;
use clap::Args;
use quorate_testkit::kafka::VERSIONS;

use self::site::{BROKERS, Protocol, Route, Site};
use crate::binary;
use crate::case::{Case, Stage};
use crate::confine::{self, Confined, Users};

const KAFKA: &str = VERSIONS[0];

pub(crate) const CASES: &[Confined] = &[
    ("steady", steady),
    ("crash", crash),
    ("ssl-proxy", ssl_proxy),
    ("sasl-ssl", sasl_ssl),
    ("sidecar", sidecar),
    ("closed-connections", closed_connections),
];

/// Flags of `cargo xtask fencing`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only these cases.
    #[arg(value_parser = CASES.iter().map(|(name, _)| *name).collect::<Vec<_>>())]
    cases: Vec<String>,
}

pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let is_selected =
        |name: &&str| options.cases.is_empty() || options.cases.iter().any(|case| case == name);
    let cases = CASES.iter().map(|(name, _)| *name).filter(is_selected).map(|name| {
        Case::with_kafka(&format!("fencing::{name}"), KAFKA, move |stage, _| {
            confine::run(name, stage, Users::OnlyRoot)?;
            Ok("only the expected fencings, and quiet probes".to_owned())
        })
    });
    cases.map(|case| case.built_by(binary::debug)).collect()
}

fn steady(stage: &Stage) -> Result<()> {
    let mut site = Site::start(stage, Protocol::Plaintext, Route::Direct)?;
    site.unchanged_by("a pause of 5 s", steady::pause)?;
    site.unchanged_by("brokers close idle probes", steady::idle_probes)?;
    steady::firewalls(&mut site)?;
    site.unchanged_by("failovers and transfers", |site| steady::failovers(site, 50))?;
    site.unchanged_by("controllers close idle connections", steady::idle_connections)?;
    site.finish()
}

fn crash(stage: &Stage) -> Result<()> {
    let mut site = Site::start(stage, Protocol::Plaintext, Route::Direct)?;
    site.restart_controllers(crash::LONG_SESSION)?;
    site.step("a killed broker", crash::kill)?;
    site.step("a killed broker and active controller", crash::kill_with_controller)?;
    site.step("a killed broker behind a firewall", crash::kill_behind_firewall)?;
    site.unchanged_by("a second process with the same id", crash::duplicate)?;
    site.step("a false alarm", crash::false_alarm)?;
    site.step("a Java successor", crash::java_successor)?;
    site.finish()
}

fn sidecar(stage: &Stage) -> Result<()> {
    let mut site = Site::start(stage, Protocol::Plaintext, Route::Sidecar)?;
    site.restart_controllers(crash::LONG_SESSION)?;
    site.unchanged_by("a sidecar restarts during a commit", harmless::commit_without_sidecar)?;
    site.step("a killed broker whose partitions have other replicas", crash::kill)?;
    site.step("a killed broker with an unreplicated topic", harmless::kill_last_replica)?;
    site.finish()
}

fn closed_connections(stage: &Stage) -> Result<()> {
    let mut site = Site::start(stage, Protocol::Plaintext, Route::Proxied)?;
    site.unchanged_by("a leader loses the controllers", harmless::write_without_controllers)?;
    site.finish()
}

fn ssl_proxy(stage: &Stage) -> Result<()> {
    let mut site = Site::start(stage, Protocol::Ssl, Route::Proxied)?;
    site.unchanged_by("all proxies restart", |site| steady::restart_proxies(site, &BROKERS))?;
    site.unchanged_by("one proxy restarts", |site| steady::restart_proxies(site, &BROKERS[..1]))?;
    site.unchanged_by("one proxy restarts while probes fail", steady::restart_unprobed_proxy)?;
    secured(site)
}

fn sasl_ssl(stage: &Stage) -> Result<()> {
    let mut site = Site::start(stage, Protocol::SaslSsl, Route::Direct)?;
    site.unchanged_by("re-authentication", steady::reauthentication)?;
    secured(site)
}

fn secured(mut site: Site<'_>) -> Result<()> {
    site.unchanged_by("new certificates", steady::reload_certificates)?;
    site.unchanged_by("brokers close idle probes", steady::idle_probes)?;
    site.unchanged_by("failovers and transfers", |site| steady::failovers(site, 5))?;
    site.restart_controllers(crash::LONG_SESSION)?;
    site.step("a killed broker", crash::kill)?;
    site.finish()
}
