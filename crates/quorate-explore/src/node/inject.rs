//! The effect of a script's events on a node.

use std::time::Duration;

use quorate_core::guard::Guard;
use quorate_core::io::{CorrelationId, Input, Reply, Snapshot, StorageTrouble, Timeout};
use quorate_core::message::{
    CurrentLeader, ErrorCode, FetchOutcome, FetchResponse, Response, Unreachable, VoteResponse,
};
use quorate_core::repair::Loss;
use quorate_core::{Offset, OffsetAndEpoch};

use super::{Deed, Node, Read, SECOND_ROUND};
use crate::batches::{BatchId, Batches};
use crate::cluster::{Cluster, id, key};
use crate::scenario::Injection;

/// Shorter than the leader's other timeouts, so that it can expire first.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(100);

impl Node {
    /// Whether an event can happen to this node now.
    pub(crate) fn is_enabled(&self, injection: Injection, batches: &Batches) -> bool {
        match injection {
            Injection::Damage(Loss::Records) => !self.disk.log.is_empty(),
            Injection::Partition(..)
            | Injection::Heal(..)
            | Injection::Restart
            | Injection::Damage(_)
            | Injection::FailStorage => true,
            Injection::Reopen => self.replica.can_restart() && !self.log.is_empty(),
            Injection::Reject => !self.asked.is_empty(),
            Injection::Contradict => {
                self.role == "follower"
                    && self.committed > Offset::ZERO
                    && self.fetch_in_flight().is_some()
            }
            Injection::DenyIdentity => {
                self.has_guard(Guard::UnidentifiedLeader) && self.request_to_leader().is_some()
            }
            Injection::BeginRead | Injection::BeginOverlappingRead | Injection::TransferTo(_) => {
                self.role == "leader"
            }
            Injection::HostSilent | Injection::HostResponds => {
                self.replica.leader_to_probe(self.now).is_some()
            }
            Injection::ReadIndex => self.role == "follower",
            Injection::TransferTimeout => matches!(self.deadline, Some((_, Timeout::VoterChange))),
            Injection::FetchProgress => self.fetch_in_flight().is_some(),
            Injection::ForgetSnapshots => self.committed_batches(batches).len() >= 3,
        }
    }

    /// Returns the node after an event. `read` is the end of the committed log for `BeginRead`, and
    /// the confirmed index for `ReadIndex`.
    pub(crate) fn inject(
        &self,
        (injection, read): (Injection, OffsetAndEpoch),
        cluster: &Cluster,
        batches: &mut Batches,
        deeds: &mut Vec<Deed>,
    ) -> Result<Node, String> {
        let mut node = self.clone();
        let inputs = match injection {
            Injection::Partition(..) | Injection::Heal(..) => vec![],
            Injection::Restart => return self.restart(node.disk, cluster, batches, deeds),
            Injection::Damage(loss) => {
                node.damage(loss);
                return node.restart(node.disk.clone(), cluster, batches, deeds);
            }
            Injection::Reopen => {
                node.damage(Loss::Records);
                node.log.clone_from(&node.disk.log);
                (node.committed, node.generation) = (Offset::ZERO, 0);
                let recovered = node.disk.recovered(cluster.bootstrap.clone(), batches);
                vec![Input::Restart { recovered: Box::new(recovered), new_directory_id: None }]
            }
            Injection::FailStorage => {
                node.has_failed = true;
                vec![Input::Storage(StorageTrouble::Failed)]
            }
            Injection::Reject => {
                let (id, _) = *self.asked.values().next().expect("a request is in flight");
                let response = Err(Unreachable::TopLevel(ErrorCode::INVALID_VOTER_KEY));
                vec![Input::Response { id, response }]
            }
            Injection::Contradict => {
                let id = self.fetch_in_flight().expect("a Fetch is in flight");
                let response = Response::Fetch(FetchResponse {
                    error: ErrorCode::NONE,
                    current: self.current_leader(),
                    high_watermark: None,
                    log_start: None,
                    outcome: FetchOutcome::Diverging(OffsetAndEpoch::default()),
                });
                vec![Input::Response { id, response: Ok(response) }]
            }
            Injection::DenyIdentity => {
                let id = self.request_to_leader().expect("the probe is in flight");
                let response = Response::Vote(VoteResponse {
                    error: ErrorCode::INVALID_VOTER_KEY,
                    current: self.current_leader(),
                    granted: false,
                });
                vec![Input::Response { id, response: Ok(response) }]
            }
            Injection::BeginRead => vec![Input::BeginRead { overlaps: false }],
            Injection::BeginOverlappingRead => vec![Input::BeginRead { overlaps: true }],
            Injection::ReadIndex => {
                vec![Input::ReadIndex { epoch: read.epoch, index: read.offset }]
            }
            Injection::HostSilent | Injection::HostResponds => {
                let is_silent = injection == Injection::HostSilent;
                vec![Input::LeaderHost { epoch: self.epoch, is_silent }]
            }
            Injection::TransferTo(to) => {
                vec![Input::BeginTransfer { to: id(to.into()), timeout: TRANSFER_TIMEOUT }]
            }
            Injection::TransferTimeout => {
                node.now = self.deadline.expect("the transfer has a deadline").0;
                vec![Input::Tick]
            }
            Injection::FetchProgress => {
                vec![
                    Input::FetchProgress(self.fetch_in_flight().expect("a Fetch is in flight")),
                    Input::Tick,
                ]
            }
            Injection::ForgetSnapshots => {
                node.forget_snapshots(cluster, batches, deeds)?;
                vec![]
            }
        };
        for input in inputs {
            match node.step(input, cluster, batches, deeds)? {
                Reply::Read(ticket) => node.read = Some(Read::Pending(ticket, read.offset)),
                Reply::Done => {}
                Reply::Declined
                    if matches!(
                        injection,
                        Injection::ReadIndex | Injection::HostSilent | Injection::HostResponds
                    ) => {}
                reply => return Err(format!("responds to {injection:?} with {reply:?}")),
            }
        }
        if injection == Injection::BeginOverlappingRead && read.epoch > node.epoch {
            cluster.reach.borrow_mut().has_deposed_rounds |=
                node.asked().any(|it| it >= SECOND_ROUND);
        }
        node.check(cluster, batches)?;
        Ok(node)
    }

    fn current_leader(&self) -> CurrentLeader {
        CurrentLeader { epoch: self.epoch, leader: self.leader, endpoint: None }
    }

    fn request_to_leader(&self) -> Option<CorrelationId> {
        self.asked.get(&self.leader?.0).map(|(id, _)| *id)
    }

    fn damage(&mut self, loss: Loss) {
        let disk = &mut self.disk;
        (disk.loss, disk.undamaged_log) = (Some(loss), disk.log.clone());
        match loss {
            Loss::Votes => {}
            Loss::Records => _ = disk.log.pop(),
            _ => disk.log.clear(),
        }
        if loss != Loss::Records {
            disk.election = None;
            let me = key(self.place.into());
            disk.lost_candidacy = self.promised.filter(|(_, candidate)| *candidate == me);
        }
    }

    fn forget_snapshots(
        &mut self,
        cluster: &Cluster,
        batches: &mut Batches,
        deeds: &mut Vec<Deed>,
    ) -> Result<(), String> {
        let committed = self.committed_batches(batches).iter().map(|id| batches.get(*id));
        let ids = committed.map(|batch| OffsetAndEpoch::new(batch.end, batch.epoch));
        let all: Vec<Snapshot> = ids.map(|id| Snapshot { id, size: 1 }).collect();
        for &snapshot in &all {
            self.step(Input::SnapshotFrozen { snapshot }, cluster, batches, deeds)?;
        }
        for snapshot in &all {
            self.step(Input::ForgetSnapshot(snapshot.id), cluster, batches, deeds)?;
        }
        match self.replica.snapshots() {
            kept if kept == [all[0], all[all.len() - 1]] => Ok(()),
            kept => Err(format!("keeps {kept:?} instead of its earliest and latest snapshot")),
        }
    }

    fn committed_batches(&self, batches: &Batches) -> &[BatchId] {
        &self.log[..batches.below(&self.log, self.committed).unwrap_or(0)]
    }

    fn fetch_in_flight(&self) -> Option<CorrelationId> {
        self.asked.values().find_map(|(id, is_fetch)| is_fetch.then_some(*id))
    }
}
