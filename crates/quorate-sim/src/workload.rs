//! The replicated workload: your own state machine, or the built-in ledger.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_driver::{CommittedBatch, Leadership, SnapshotReader, SnapshotRecords, StateMachine};

use crate::plan::Plan;
use crate::random::Digest;
use crate::service::Simulation;

/// A state machine and the commands that clients give it.
pub trait Workload: Clone + Send + Sync + 'static {
    /// The state machine, which is recreated whenever a node starts.
    type Machine: StateMachine;

    /// Creates an empty state machine.
    fn machine(&self, node: NodeId) -> Self::Machine;

    /// Returns the n-th command, of about this size. Commands must be non-empty, and unique within
    /// a run so that duplicates can be detected.
    fn command(&self, n: u64, size: usize) -> Bytes;

    /// Returns a digest of the state, for comparison at the end of a run. State machines that
    /// applied the same records must have equal digests.
    fn digest(&self, machine: &Self::Machine) -> u64;

    /// The records with which each directory is formatted, for [`StateMachine::bootstrap`].
    fn bootstrap_records(&self) -> Vec<Bytes> {
        Vec::new()
    }

    /// The clients of a state machine that is a service. Only this crate can implement it.
    fn service(&self, _plan: &Plan, _seed: u64) -> Option<Simulation<Self::Machine>> {
        None
    }
}

/// The built-in workload. It keeps a digest of all applied records, and the latest records.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ledger;

/// The state of a [`Ledger`].
#[derive(Clone, Debug, Default)]
pub struct LedgerMachine {
    digest: Digest,
    /// By the last digit of their offsets, with these.
    latest: BTreeMap<u64, (u64, Bytes)>,
}

/// So many records are remembered, at the most.
const LATEST: u64 = 24;

impl StateMachine for LedgerMachine {
    fn apply(&mut self, batch: &CommittedBatch) {
        for (offset, value) in batch.records() {
            let offset = u64::try_from(offset.0).unwrap_or(0);
            self.digest.add(offset);
            self.digest.add_bytes(value);
            self.latest.insert(offset % LATEST, (offset, Bytes::copy_from_slice(value)));
        }
    }

    fn load(&mut self, snapshot: &mut SnapshotReader<'_>) {
        *self = LedgerMachine::default();
        // The digest is the first record, and says so of itself.
        for record in snapshot {
            let Some((number, value)) = record.split_first_chunk::<8>() else { continue };
            let number = u64::from_be_bytes(*number);
            match value.split_first() {
                None => self.digest = Digest::resumed(number),
                Some((_, value)) => {
                    let value = Bytes::copy_from_slice(value);
                    self.latest.insert(number % LATEST, (number, value));
                }
            }
        }
    }

    fn snapshot(&mut self) -> Option<SnapshotRecords> {
        let digest = Bytes::copy_from_slice(&self.digest.value().to_be_bytes());
        let latest = self.latest.clone().into_values().map(|(offset, value)| {
            Bytes::from([&offset.to_be_bytes()[..], &b" "[..], &value[..]].concat())
        });
        Some(Box::new(std::iter::once(digest).chain(latest)))
    }

    fn leader_changed(&mut self, _: &Leadership) {}
}

impl Workload for Ledger {
    type Machine = LedgerMachine;

    fn machine(&self, _: NodeId) -> LedgerMachine {
        LedgerMachine::default()
    }

    fn command(&self, n: u64, size: usize) -> Bytes {
        let mut command = format!("p{n} ").into_bytes();
        command.resize(command.len() + size, b'.');
        Bytes::from(command)
    }

    fn bootstrap_records(&self) -> Vec<Bytes> {
        vec![Bytes::from_static(b"ledger")]
    }

    fn digest(&self, machine: &LedgerMachine) -> u64 {
        let mut digest = machine.digest;
        for (offset, value) in machine.latest.values() {
            digest.add(*offset);
            digest.add_bytes(value);
        }
        digest.value()
    }
}
