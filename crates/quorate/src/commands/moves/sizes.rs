//! Reads the sizes of replicas and disks from the brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::{block_on, log_dirs};
use quorate_core::Instant;
use quorate_core::message::ErrorCode;
use quorate_maintenance::planning::proposal::Findings;
use quorate_maintenance::plans::{Attempts, Disks, Name, Origin, READ_TIMEOUT, Reading, Sizes};
use quorate_metadata::Metadata;
use quorate_wire::message::DescribeLogDirsResponse;

use super::brokers::BrokerClient;
use crate::failure::Failure;
use crate::terminal::note;

const SAMPLES: u32 = 6;
const SAMPLE_PAUSE: Duration = Duration::from_secs(2);
/// The further rounds after which a broker that fails only now and then is left out.
const MAX_RETRIES: usize = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The brokers that are asked at once.
const MAX_PARALLEL: usize = 32;

/// The disks of the unfenced brokers.
pub(super) struct Survey {
    client: BrokerClient,
    started: std::time::Instant,
    /// The start of the latest round. A broker that has responded since then is current.
    round_at: Instant,
    brokers: BTreeMap<i32, Source>,
}

struct Source {
    origin: Origin,
    attempts: Attempts,
    disks: Option<Arc<Disks>>,
}

pub(super) fn unreadable(reason: &str) -> Failure {
    Failure::new(format!("cannot read the sizes: {reason}")).next(
        "check that the broker runs, and check --bootstrap-server and --broker-config, whose \
         principal needs DESCRIBE on the cluster",
    )
}

impl Survey {
    pub(super) fn new(client: BrokerClient, metadata: &Metadata) -> Survey {
        let mut brokers = BTreeMap::new();
        for broker in metadata.brokers().filter(|broker| !broker.is_fenced()) {
            let origin = Origin::of(broker);
            brokers
                .insert(broker.id(), Source { origin, attempts: Attempts::default(), disks: None });
        }
        Survey { client, started: std::time::Instant::now(), round_at: Instant::default(), brokers }
    }

    /// Reads the disks, and measures the write rates. It ends early if no partition has more than
    /// `negligible`, and fails only if no broker can be read.
    pub(super) fn measure(
        &mut self,
        metadata: &Metadata,
        negligible: Option<u64>,
    ) -> Result<(), Failure> {
        self.refresh_all(metadata)?;
        for round in 0..SAMPLES {
            if round == 1 {
                let rest = SAMPLE_PAUSE * (SAMPLES - 1);
                note(&format!("measuring the write rates for {} s", rest.as_secs()));
            }
            std::thread::sleep(SAMPLE_PAUSE);
            self.refresh_all(metadata)?;
            if negligible.is_some_and(|most| self.highest_write_rate() <= most) {
                break;
            }
        }
        for _ in 0..MAX_RETRIES {
            let is_awaited =
                |id: &i32| matches!(self.reading(metadata, *id), Reading::Unavailable(_));
            if !self.brokers.keys().any(is_awaited) {
                break;
            }
            std::thread::sleep(RETRY_PAUSE);
            self.refresh_all(metadata)?;
        }
        let Findings { sizes, unread } = self.findings(metadata);
        match unread.first_key_value() {
            Some((id, reason)) if sizes.0.is_empty() => {
                Err(unreadable(&format!("broker {id}: {reason}")))
            }
            _ => Ok(()),
        }
    }

    /// Sorts the brokers of `metadata`, which may be later than the survey.
    pub(super) fn findings(&self, metadata: &Metadata) -> Findings {
        let mut findings = Findings { sizes: Sizes::default(), unread: BTreeMap::new() };
        for broker in metadata.brokers().filter(|broker| !broker.is_fenced()) {
            let id = broker.id();
            match self.reading(metadata, id) {
                Reading::Known(_) => findings
                    .sizes
                    .0
                    .extend(self.brokers[&id].disks.clone().map(|disks| (id, disks))),
                Reading::Unavailable(reason) | Reading::Unreadable(reason) => {
                    findings.unread.insert(id, reason.to_owned());
                }
            }
        }
        findings
    }

    /// Returns the disks of the brokers that have responded in the latest round.
    pub(super) fn latest(&self) -> Sizes {
        let mut sizes = Sizes::default();
        for (id, source) in &self.brokers {
            if source.attempts.read_at().is_some_and(|read_at| read_at >= self.round_at) {
                sizes.0.extend(source.disks.clone().map(|disks| (*id, disks)));
            }
        }
        sizes
    }

    fn reading(&self, metadata: &Metadata, id: i32) -> Reading<&Disks, &str> {
        let Some(source) = self.brokers.get(&id) else {
            return Reading::Unavailable("it has started during the measurement");
        };
        if let Err(reason) = self.client.addresses(id) {
            return Reading::Unreadable(reason);
        }
        source.attempts.judge(self.round_at, metadata.broker(id), source.disks.as_deref())
    }

    fn highest_write_rate(&self) -> u64 {
        let disks = self.brokers.values().filter_map(|source| source.disks.as_deref());
        let replicas = disks.flat_map(|disks| disks.replicas.values()).flat_map(BTreeMap::values);
        replicas.map(|replica| replica.write_rate()).max().unwrap_or(0)
    }

    /// Asks each broker once, unless it is unreadable.
    pub(super) fn refresh_all(&mut self, metadata: &Metadata) -> Result<(), Failure> {
        let mut due = Vec::new();
        for &id in self.brokers.keys() {
            if let Ok(addresses) = self.client.addresses(id)
                && !matches!(self.reading(metadata, id), Reading::Unreadable(_))
            {
                due.push((id, addresses.to_vec()));
            }
        }
        self.round_at = self.now();
        for (number, chunk) in due.chunks(MAX_PARALLEL).enumerate() {
            if number > 0 && self.now().since(self.round_at).as_secs() > 1 {
                note(&format!(
                    "read the sizes of {} of {} brokers",
                    number * MAX_PARALLEL,
                    due.len()
                ));
            }
            let requested_at = self.now();
            let BrokerClient { connector, cluster_id, .. } = &self.client;
            let results = block_on(async {
                Ok(log_dirs::describe_each(connector, cluster_id, chunk, READ_TIMEOUT).await)
            })?;
            for (id, result) in results {
                match result {
                    Ok(response) => drop(self.store(id, requested_at, response)),
                    Err(error) => self.on_failure(id, &error),
                }
            }
        }
        Ok(())
    }

    fn on_failure(&mut self, id: i32, error: &quorate_admin::Error) {
        let source = self.brokers.get_mut(&id).expect("only known brokers are asked");
        source.attempts.on_failure(error.message());
        if self.now().since(self.round_at) >= READ_TIMEOUT {
            note(&format!("broker {id} has not reported its disks: {}", error.message()));
        }
    }

    /// Asks one broker, whatever its earlier attempts have shown.
    pub(super) fn refresh(&mut self, id: i32) -> quorate_admin::Result<Arc<Disks>> {
        let requested_at = self.now();
        let response = block_on(async {
            log_dirs::describe(&mut self.client.connect(id, READ_TIMEOUT).await?).await
        })?;
        Ok(self.store(id, requested_at, response))
    }

    fn store(&mut self, id: i32, at: Instant, response: DescribeLogDirsResponse) -> Arc<Disks> {
        let source = self.brokers.get_mut(&id).expect("only known brokers are asked");
        let age = source.attempts.read_at().map(|read_at| at.since(read_at));
        let disks = Arc::new(Disks::new(response, source.disks.as_deref().zip(age)));
        source.attempts.on_success(at, source.origin);
        source.disks = Some(disks.clone());
        disks
    }

    fn now(&self) -> Instant {
        Instant::default() + self.started.elapsed()
    }

    /// Chooses directories on a broker, and returns its refusal, if any.
    pub(super) fn assign(
        &self,
        id: i32,
        choices: &[(Name, String)],
    ) -> quorate_admin::Result<Option<ErrorCode>> {
        block_on(async {
            log_dirs::assign(&mut self.client.connect(id, 3 * READ_TIMEOUT).await?, choices).await
        })
    }

    /// Whether a broker is known to resume a partition's retention after a cancelled copy.
    pub(super) fn resumes_retention(&self, id: i32) -> bool {
        let connection = block_on(self.client.connect(id, READ_TIMEOUT));
        connection.is_ok_and(|connection| log_dirs::resumes_retention(&connection))
    }
}
