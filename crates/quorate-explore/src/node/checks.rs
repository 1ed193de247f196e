//! The invariants of a single replica.

use quorate_core::guard::Guard;
use quorate_core::io::{Event, Output};
use quorate_core::message::{ErrorCode, LogRange, Request, Response};
use quorate_core::read::ReadState;
use quorate_core::repair::PROBE_OFFSET;
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch, ReplicaKey};

use super::{Node, Open, Read};
use crate::batches::Batches;
use crate::cluster::Cluster;
use crate::scenario::Start;

impl Node {
    /// Checks that the state which a request acknowledges is durable.
    pub(super) fn check_request(
        &mut self,
        request: &Request,
        in_stream: bool,
        cluster: &Cluster,
        batches: &Batches,
    ) -> Result<(), String> {
        let me = cluster.configs[usize::from(self.place)].key();
        let (epoch, leader, voted) = self.written();
        match request {
            Request::Vote(vote) => {
                if epoch != vote.epoch {
                    return Err(format!(
                        "requests votes in epoch {}, but its durable epoch is {epoch}",
                        vote.epoch
                    ));
                }
                if !vote.pre_vote {
                    if voted != Some(me) {
                        return Err("asks for votes before its own is durable".into());
                    }
                    self.promise(vote.epoch, me)?;
                }
            }
            Request::BeginQuorumEpoch(begin) if (epoch, leader) != (begin.epoch, Some(me.id)) => {
                return Err("announces itself before its leadership is durable".into());
            }
            Request::FetchSnapshot(fetch) => {
                return Err(format!("fetches snapshot {}, which does not exist", fetch.snapshot));
            }
            Request::Fetch(fetch) => {
                if epoch != fetch.epoch {
                    return Err(format!(
                        "fetches in epoch {}, but its durable epoch is {epoch}",
                        fetch.epoch
                    ));
                }
                if fetch.offset == PROBE_OFFSET && !fetch.replica.id.is_replica() {
                    return Ok(());
                }
                // An anonymous Fetch of the last batch, for comparison, acknowledges nothing.
                let protected = self.replica.protected_end().max(batches.end(&batches.inherited));
                let compares = !fetch.replica.id.is_replica() && fetch.offset < protected;
                let durable = (batches.end(&self.disk.log), batches.last_epoch(&self.disk.log));
                if !compares && durable != (fetch.offset, fetch.last_fetched_epoch) {
                    let (offset, epoch) = durable;
                    return Err(format!(
                        "fetches at {} after epoch {}, but {offset}@{epoch} is durable",
                        fetch.offset, fetch.last_fetched_epoch
                    ));
                }
                if !in_stream && self.asked.values().any(|(_, is_fetch)| *is_fetch) {
                    return Err("has two Fetches in flight".into());
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn check_response(
        &mut self,
        open: &Open,
        response: &Response<LogRange>,
    ) -> Result<(), String> {
        let (epoch, _, voted) = self.written();
        let told = match response {
            Response::Vote(vote) => {
                if vote.granted
                    && let Some((asked, candidate)) = open.vote
                {
                    let is_durable = epoch > asked || (epoch == asked && voted == Some(candidate));
                    if !is_durable {
                        let id = candidate.id;
                        return Err(format!(
                            "grants {id} a vote in epoch {asked} before it is durable"
                        ));
                    }
                    self.promise(asked, candidate)?;
                }
                vote.current.epoch
            }
            Response::Fetch(fetch) => fetch.current.epoch,
            Response::BeginQuorumEpoch(answer) | Response::EndQuorumEpoch(answer) => {
                answer.current.epoch
            }
            Response::TopLevel(ErrorCode::BROKER_NOT_AVAILABLE) if self.has_failed => Epoch(0),
            Response::TopLevel(ErrorCode::BROKER_NOT_AVAILABLE)
                if self.has_guard(Guard::IntegrityFault) =>
            {
                Epoch(0)
            }
            Response::TopLevel(ErrorCode::INVALID_REQUEST) if open.is_contested => Epoch(0),
            Response::TopLevel(error) => {
                return Err(format!("rejects a request from a correct peer: {error:?}"));
            }
            _ => Epoch(0),
        };
        if told > epoch {
            return Err(format!("reports epoch {told}, but its durable epoch is {epoch}"));
        }
        Ok(())
    }

    /// Checks that a directory votes at most once per epoch, across restarts.
    fn promise(&mut self, epoch: Epoch, candidate: ReplicaKey) -> Result<(), String> {
        if self
            .disk
            .lost_candidacy
            .take_if(|lost| lost.0 == epoch && self.promised == Some(*lost))
            .is_some()
        {
            self.promised = None;
        }
        match self.promised {
            Some((last, other)) if last == epoch && other != candidate => {
                Err(format!("votes in epoch {epoch} for {} and for {}", other.id, candidate.id))
            }
            Some((last, _)) if last >= epoch => Ok(()),
            _ => {
                self.promised = Some((epoch, candidate));
                Ok(())
            }
        }
    }

    /// The election state on stable media.
    fn written(&self) -> (Epoch, Option<NodeId>, Option<ReplicaKey>) {
        self.disk
            .election
            .as_ref()
            .map_or((Epoch(0), None, None), |state| (state.epoch, state.leader, state.voted))
    }

    /// Checks the invariants of one replica between events.
    pub(super) fn check(&mut self, cluster: &Cluster, batches: &Batches) -> Result<(), String> {
        if let Some(odd) = self.odd.take() {
            return Err(odd);
        }
        let view = self.replica.describe(self.now);
        let was_leader = self.role == "leader" && self.epoch == view.epoch;
        if view.epoch < self.epoch {
            return Err(format!("goes back from epoch {} to {}", self.epoch, view.epoch));
        }
        if view.epoch == self.epoch && self.leader.is_some() && view.leader != self.leader {
            let (old, new) = (self.leader, view.leader);
            return Err(format!("epoch {} had the leader {old:?}, now {new:?}", self.epoch));
        }
        self.epoch = view.epoch;
        self.leader = view.leader;
        self.role = view.role;
        let end = (batches.end(&self.log), batches.last_epoch(&self.log));
        if (view.log_end.offset, view.log_end.epoch) != end {
            return Err(format!(
                "its log ends at {}, on disk at {}@{}",
                view.log_end, end.0, end.1
            ));
        }
        // The part of the log that the replica considers durable matches the disk.
        let agree = self.log.iter().zip(&self.disk.log).take_while(|(a, b)| a == b).count();
        if view.durable_end > batches.end(&self.log[..agree]) {
            return Err(format!("counts {} as durable, which is not", view.durable_end));
        }
        // The effective voter set is the latest one in the log.
        let mut in_log = self.log.iter().flat_map(|id| &batches.get(*id).control).filter_map(
            |(offset, record)| match record {
                quorate_core::message::ControlRecord::Voters(set) => Some((*offset, set)),
                _ => None,
            },
        );
        let first = (!cluster.scenario.bound.static_voters).then_some(Offset(-1));
        let (offset, set) = in_log
            .next_back()
            .map_or((first, &cluster.voters), |(offset, set)| (Some(offset), set));
        if view.voters_offset != offset || view.voters != *set {
            return Err(format!(
                "its voters are those of {:?}, not {offset:?}",
                view.voters_offset
            ));
        }
        if let Some(high_watermark) = view.high_watermark {
            let Some(count) = batches.below(&self.log, high_watermark) else {
                return Err(format!("its high watermark {high_watermark} is not in its log"));
            };
            // A leader commits nothing until it commits a record of its own epoch.
            let last = batches.last_epoch(&self.log[..count]);
            if view.role == "leader" && last != view.epoch {
                return Err(format!("leads epoch {} and commits up to epoch {last}", view.epoch));
            }
        }
        if view.role == "leader" && !was_leader && view.epoch <= self.led {
            return Err(format!("leads epoch {} again after a crash", view.epoch));
        }
        self.high_watermark = view.high_watermark;
        let place = usize::from(self.place);
        if let Start::EditedList { previous, batches: counts } = cluster.scenario.start
            && previous.contains(&place)
            && !self.log.starts_with(&batches.inherited[..counts[place]])
        {
            return Err("truncates records that the previous voters may have committed".into());
        }
        self.check_read()
    }

    fn check_read(&mut self) -> Result<(), String> {
        let Some(Read::Pending(ticket, committed)) = self.read else { return Ok(()) };
        self.read = match self.replica.read_state(&ticket) {
            ReadState::Confirmed(index) if index < committed => {
                return Err(format!(
                    "confirms a read at {index}, but {committed} was committed before it began"
                ));
            }
            ReadState::Confirmed(index) => {
                Some(Read::Confirmed(OffsetAndEpoch::new(index, self.epoch)))
            }
            ReadState::Lost => None,
            _ => self.read,
        };
        Ok(())
    }

    pub(super) fn has_guard(&self, guard: Guard) -> bool {
        self.replica.guards().any(|active| active == guard)
    }

    /// Checks the output of a step that began under a guard. The harm of these campaigns lies
    /// outside the model. A wrong vote or acknowledgement is found through Raft's invariants.
    pub(super) fn check_guard(&self, guard: Guard, output: &Output) -> Result<(), String> {
        let is_campaign = |event: &Event| matches!(event, Event::Role { role: "prospective", .. });
        match guard {
            _ if !self.has_guard(guard) => Ok(()),
            Guard::StorageFailed if !output.writes.is_empty() => {
                Err("writes after its storage has failed".into())
            }
            Guard::Retired if self.replica.leading_epoch().is_some() => {
                Err("leads although it is retired".into())
            }
            Guard::ChangedVoterList | Guard::UnverifiedHistory | Guard::RefusedLeader => Ok(()),
            _ if output.events.iter().any(is_campaign) => {
                Err(format!("campaigns under the guard {guard:?}"))
            }
            _ => Ok(()),
        }
    }
}
