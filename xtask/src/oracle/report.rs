//! The counts of a run.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use quorate_wire::message::ApiKey;

use super::call::{APIS, Call};
use super::compare::Verdict;

/// A run of this many requests must reach every version of every API.
const FULL_RUN: usize = 50_000;

#[derive(Default)]
struct Counts {
    requests: usize,
    forwarded: usize,
    versions: BTreeSet<i16>,
    codes: BTreeMap<i64, usize>,
}

#[derive(Default)]
pub(super) struct Report {
    pub requests: usize,
    pub failures: BTreeMap<String, usize>,
    apis: BTreeMap<ApiKey, Counts>,
    levels: BTreeSet<i64>,
    records: BTreeMap<String, usize>,
    deliberate: BTreeMap<String, usize>,
    withheld: BTreeMap<String, usize>,
}

impl Report {
    /// Counts a request. Returns whether it shows a new kind of failure.
    pub(super) fn count(&mut self, call: &Call, level: i64, verdict: &Verdict) -> bool {
        self.requests += 1;
        if self.requests.is_multiple_of(5000) {
            println!("oracle: {} requests, at metadata.version {level}", self.requests);
        }
        self.levels.insert(level);
        let api = self.apis.entry(call.api).or_default();
        api.requests += 1;
        api.forwarded += usize::from(call.client.is_some());
        api.versions.insert(call.version);
        add(&mut api.codes, verdict.codes.iter().copied());
        add(&mut self.records, verdict.records.iter().cloned());
        add(&mut self.deliberate, verdict.deliberate.iter().map(ToString::to_string));
        let known = self.failures.len();
        add(&mut self.failures, verdict.failure.iter().map(|it| it.kind.clone()));
        self.failures.len() > known
    }

    /// Counts a request that was generated but not sent.
    pub(super) fn count_withheld(&mut self, call: &Call) {
        *self.withheld.entry(call.api.name().to_owned()).or_default() += 1;
    }

    pub(super) fn print(&self) {
        println!("{:<29} requests forwarded  error code:responses", "API");
        for (api, Counts { requests, forwarded, codes, .. }) in &self.apis {
            let codes: String = codes.iter().map(|(code, n)| format!(" {code}:{n}")).collect();
            println!("{:<29} {requests:>8} {forwarded:>9} {codes}", api.name());
        }
        for (title, counts) in [
            ("Records compared", &self.records),
            ("Not sent, because they break Kafka 4.4.0", &self.withheld),
            ("Deliberate differences (docs/reference/controller.md)", &self.deliberate),
            ("Other differences", &self.failures),
        ] {
            println!("{title}: {}", counts.values().sum::<usize>());
            counts.iter().for_each(|(name, count)| println!("{count:>8}  {name}"));
        }
    }

    pub(super) fn check_coverage(&self) -> Result<()> {
        for api in APIS.iter().filter(|_| self.requests >= FULL_RUN) {
            let sent = self.apis.get(api).map_or(0, |it| it.versions.len());
            ensure!(sent == api.versions().len(), "only {sent} versions of {api:?} were sent");
        }
        Ok(())
    }

    pub(super) fn summary(&self) -> String {
        format!(
            "{} requests of {} APIs at {} metadata versions, with only deliberate differences",
            self.requests,
            self.apis.len(),
            self.levels.len()
        )
    }
}

fn add<K: Ord>(counts: &mut BTreeMap<K, usize>, keys: impl Iterator<Item = K>) {
    keys.for_each(|key| *counts.entry(key).or_default() += 1);
}
