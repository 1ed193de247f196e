//! What is true of the cluster, kept beside it: what every disk holds, what every node has asked for, what is
//! committed. Checkers compare with this, never with what a replica says of itself.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::config::Recovered;
use quorate_core::io::{CorrelationId, ElectionState, Event, RequestId, Snapshot, WriteId};
use quorate_core::message::{ControlRecord, ReplicaDescription, Request};
use quorate_core::message::{LogRange, Response};
use quorate_core::repair::Loss;
use quorate_core::voters::VoterSet;
use quorate_core::{Epoch, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_driver::driver::Step;
use quorate_driver::service::ServiceAction;
use quorate_driver::{CommittedBatch, Leadership, Outcome};
use quorate_rpc::records;
use quorate_storage::{EncodedBatch, StoreWrite};
use quorate_wire::batch::BatchHeader;

use crate::clock::Micros;
use crate::disk::SimFs;
use crate::known::KnownCommits;
use crate::process::Reply;
use crate::random::Digest;
use crate::tuning::Tuning;

/// A batch in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) base: Offset,
    pub(crate) end: Offset,
    pub(crate) epoch: Epoch,
    /// A digest of this batch and all before it: equal chains are equal logs.
    pub(crate) chain: u64,
    pub(crate) bytes: Bytes,
}

/// The content of a directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    pub(crate) election: Option<ElectionState>,
    /// The whole log from 0 on. What is below the start stands in a snapshot alone, and was committed.
    pub(crate) log: Vec<Entry>,
    /// Where the log on the disk begins.
    pub(crate) start: Offset,
    /// The voter sets in the log, each with the number of its batch.
    voters: Vec<(usize, VoterSet)>,
}

impl Image {
    pub(crate) fn end(&self) -> Offset {
        self.log.last().map_or(Offset::ZERO, |entry| entry.end)
    }

    pub(crate) fn last_epoch(&self) -> Epoch {
        self.log.last().map_or(Epoch(0), |entry| entry.epoch)
    }

    pub(crate) fn election_epoch(&self) -> Epoch {
        self.election.as_ref().map_or(Epoch(0), |state| state.epoch)
    }

    /// How many batches lie below this offset.
    pub(crate) fn count_below(&self, offset: Offset) -> usize {
        self.log.partition_point(|entry| entry.end <= offset)
    }

    /// Whether this log has the first `count` batches of another.
    pub(crate) fn has_prefix(&self, other: &[Entry], count: usize) -> bool {
        match count.checked_sub(1) {
            None => true,
            Some(last) => match (self.log.get(last), other.get(last)) {
                (Some(mine), Some(theirs)) => mine.chain == theirs.chain,
                _ => false,
            },
        }
    }

    /// Whether this log has `entry`, with the same history, as its batch number `index`.
    pub(crate) fn has(&self, index: usize, entry: &Entry) -> bool {
        self.log.get(index).is_some_and(|mine| mine.chain == entry.chain)
    }

    /// A directory with this election state and an empty log.
    pub(crate) fn of(election: Option<ElectionState>) -> Image {
        Image { election, ..Image::default() }
    }

    /// The batch as it would stand at the end of this log.
    pub(crate) fn next(&self, batch: &EncodedBatch) -> Entry {
        let before = self.log.last().map_or(0, |entry| entry.chain);
        Entry {
            base: batch.base,
            end: batch.end,
            epoch: batch.epoch,
            chain: Digest::chain(before, &batch.bytes),
            bytes: batch.bytes.clone(),
        }
    }

    /// The log becomes what is committed below this offset, as a snapshot that ends there has it.
    pub(crate) fn replace_log(&mut self, start: Offset, committed: &[(Entry, Epoch)]) {
        let below = committed.partition_point(|(entry, _)| entry.end <= start);
        self.log = committed.iter().take(below).map(|(entry, _)| entry.clone()).collect();
        let sets = self.log.iter().enumerate();
        self.voters = sets.filter_map(|(at, entry)| Some((at, voters_in(&entry.bytes)?))).collect();
        self.start = start;
    }

    /// The voter set that the log has below this offset.
    pub(crate) fn voters_below(&self, offset: Offset) -> Option<&VoterSet> {
        let below = self.count_below(offset);
        self.voters.iter().rfind(|(at, _)| *at < below).map(|(_, set)| set)
    }

    /// The voter sets that the log has from this batch on.
    pub(crate) fn voters_from(&self, batch: usize) -> impl DoubleEndedIterator<Item = &VoterSet> {
        let first = self.voters.partition_point(|(at, _)| *at < batch);
        self.voters.iter().skip(first).map(|(_, set)| set)
    }

    /// How many batches there are up to the latest voter set.
    pub(crate) fn voters_end(&self) -> usize {
        self.voters.last().map_or(0, |(at, _)| at + 1)
    }

    /// Does a write, where this is committed.
    pub(crate) fn apply(&mut self, write: &StoreWrite, committed: &[(Entry, Epoch)]) {
        match write {
            StoreWrite::ElectionState(state) => self.election = Some(as_stored(state)),
            // These are no part of the log.
            StoreWrite::Removed(_) | StoreWrite::Retired | StoreWrite::Contradiction(_) => {}
            StoreWrite::Truncate { to } => {
                let keep = self.count_below(*to);
                self.log.truncate(keep);
                self.voters.retain(|(at, _)| *at < keep);
            }
            StoreWrite::Install { id } => self.replace_log(id.offset, committed),
            StoreWrite::MoveStart { to } => self.start = to.offset,
            StoreWrite::Append(batch) => {
                if let Some(voters) = voters_in(&batch.bytes) {
                    self.voters.push((self.log.len(), voters));
                }
                let entry = self.next(batch);
                self.log.push(entry);
            }
        }
    }

    /// The largest epoch not above the asked one and where it ends, by the naive definition.
    pub(crate) fn end_of_epoch(&self, asked: Epoch) -> Option<(Epoch, Offset)> {
        let last = self.log.iter().rev().find(|entry| entry.epoch <= asked)?;
        Some((last.epoch, last.end))
    }

    /// Each epoch with its first offset, from the start on.
    pub(crate) fn epochs(&self) -> Vec<(Epoch, Offset)> {
        let mut epochs: Vec<(Epoch, Offset)> = Vec::new();
        for entry in self.log.iter().filter(|entry| entry.base >= self.start) {
            if epochs.last().is_none_or(|(epoch, _)| *epoch != entry.epoch) {
                epochs.push((entry.epoch, entry.base));
            }
        }
        epochs
    }
}

/// The voter set that a batch brings.
pub(crate) fn voters_in(bytes: &Bytes) -> Option<VoterSet> {
    if !is_control(bytes) {
        return None;
    }
    let batches = records::check(bytes.clone()).batches;
    let control = batches.into_iter().flat_map(|batch| batch.control);
    let sets = control.filter_map(|(_, record)| match record {
        ControlRecord::Voters(set) => Some(set),
        _ => None,
    });
    sets.last()
}

fn is_control(bytes: &Bytes) -> bool {
    BatchHeader::parse(bytes).is_ok_and(|header| header.is_control())
}

/// What the file keeps of an election state: version 0 has no directory, and lists voters for information.
pub(crate) fn as_stored(state: &ElectionState) -> ElectionState {
    let mut stored = ElectionState { voters: Vec::new(), ..state.clone() };
    if !state.kraft_version.is_reconfigurable() {
        stored.voted = state.voted.map(|voted| ReplicaKey::new(voted.id, None));
    }
    stored
}

/// What is true of a node.
#[derive(Clone, Debug)]
pub(crate) struct NodeFacts {
    pub(crate) id: NodeId,
    pub(crate) key: ReplicaKey,
    /// Its own clock.
    pub(crate) local: Micros,
    /// Its voters before any VotersRecord.
    pub(crate) first_voters: VoterSet,
    /// Its voters before the latest change, and the step that made it.
    pub(crate) last_voters: Option<(u64, VoterSet)>,
    pub(crate) is_up: bool,
    /// Whether it belongs to another history. If so, its other facts date from the fork.
    pub(crate) is_foreign: bool,
    /// Whether its disk was damaged since its last start.
    pub(crate) is_damaged: bool,
    /// The loss that its replica is repairing.
    pub(crate) loss: Option<Loss>,
    /// The durable content before each loss that is not repaired yet.
    pub(crate) promised: Vec<Image>,
    /// What is on stable media, as far as storage has said so.
    pub(crate) durable: Image,
    /// What its process sees.
    pub(crate) view: Image,
    /// What was asked for and is not reported as durable.
    pub(crate) pending: VecDeque<(WriteId, StoreWrite)>,
    /// The snapshots whose files may have their names on the disk: what recovery finds may be what they hold.
    pub(crate) landed: BTreeSet<OffsetAndEpoch>,
    pub(crate) role: &'static str,
    pub(crate) role_epoch: Epoch,
    pub(crate) high_watermark: Offset,
    pub(crate) known: KnownCommits,
    pub(crate) described: Option<ReplicaDescription>,
}

impl NodeFacts {
    pub(crate) fn is_leader(&self) -> bool {
        self.is_up && self.role == "leader"
    }

    /// Notes the records that are both durable and below the high watermark.
    fn note_known(&mut self, now: Micros) {
        let count = self.durable.count_below(self.high_watermark);
        // The disk can still have records whose truncation is pending.
        if count > 0 && self.durable.has_prefix(&self.view.log, count) {
            self.known.advance(now, self.durable.log[count - 1].end);
        }
    }

    /// The voter set that counts for what its process sees.
    pub(crate) fn voters(&self) -> &VoterSet {
        self.view.voters.last().map_or(&self.first_voters, |(_, set)| set)
    }

    /// The voter sets by which this leader may commit in this step: where the same step appends another set, it commits before
    /// or after that.
    pub(crate) fn counted(&self, step: u64) -> impl Iterator<Item = &VoterSet> {
        let before = self.last_voters.as_ref().filter(|(at, _)| *at == step);
        std::iter::once(self.voters()).chain(before.map(|(_, voters)| voters))
    }

    /// Whether it was a voter before the latest set, and does not know that one to be committed.
    pub(crate) fn is_removal_open(&self) -> bool {
        let sets = std::iter::once(&self.first_voters).chain(self.view.voters_from(0));
        self.view.voters_end() > self.view.count_below(self.high_watermark)
            && sets.into_iter().any(|set| set.contains(&self.key))
    }
}

/// What is true of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Facts {
    pub(crate) now: Micros,
    /// Counts the steps of all replicas.
    pub(crate) step: u64,
    pub(crate) tuning: Tuning,
    pub(crate) nodes: Vec<NodeFacts>,
    /// What is committed, and the epoch of the leader that committed it.
    pub(crate) committed: Vec<(Entry, Epoch)>,
    /// The records up to this epoch were proposed in the history from which this one forked.
    pub(crate) inherited_epoch: Epoch,
    /// The latest voter set that is committed; the first one until then.
    pub(crate) voters: VoterSet,
    /// Disks that are gone, by the key that they had.
    pub(crate) graves: BTreeMap<ReplicaKey, Image>,
    /// The end of what clients know to be committed.
    pub(crate) acknowledged: Offset,
    /// After how long a Fetch may be given up.
    pub(crate) fetch_patience: Micros,
}

impl Facts {
    pub(crate) fn is_foreign(&self, id: NodeId) -> bool {
        self.nodes.iter().any(|node| node.is_foreign && node.id == id)
    }

    /// What is or was durable on the disk of a voter; none if its disk never was there.
    pub(crate) fn disk_of(&self, voter: &ReplicaKey) -> Option<&Image> {
        let alive = self.nodes.iter().find(|node| node.key.is_named_by(voter));
        alive.map(|node| &node.durable).or_else(|| self.graves.get(voter))
    }

    /// The content that a voter under repair had synced before. A leader may still count it.
    pub(crate) fn promises_of(&self, voter: &ReplicaKey) -> &[Image] {
        self.nodes.iter().find(|node| node.key.is_named_by(voter)).map_or(&[], |it| &it.promised)
    }

    pub(crate) fn committed_end(&self) -> Offset {
        self.committed.last().map_or(Offset::ZERO, |(entry, _)| entry.end)
    }

    /// How many batches are committed below the end of this snapshot, if it ends where one does and has its epoch.
    pub(crate) fn committed_below(&self, id: OffsetAndEpoch) -> Option<usize> {
        let count = self.committed.partition_point(|(entry, _)| entry.end <= id.offset);
        let (last, _) = self.committed.get(count.checked_sub(1)?)?;
        (last.end == id.offset && last.epoch == id.epoch).then_some(count)
    }

    /// Who leads the newest epoch.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leading = self.nodes.iter().enumerate().filter(|(_, node)| node.is_leader());
        leading.max_by_key(|(_, node)| node.role_epoch).map(|(index, _)| index)
    }

    /// Takes over what was seen, after the checkers have.
    pub(crate) fn take(&mut self, seen: &Seen<'_>) {
        match seen {
            Seen::Started { node, recovered, found, description, loss, .. } => {
                let facts = &mut self.nodes[*node];
                let is_damaged = std::mem::take(&mut facts.is_damaged);
                if *loss == Some(Loss::Votes) {
                    facts.promised.push(Image::of(facts.durable.election.clone()));
                } else if is_damaged && loss.is_some() {
                    facts.promised.push(facts.durable.clone());
                }
                if is_damaged {
                    facts.known.forget();
                }
                facts.loss = *loss;
                facts.durable = (*found).clone();
                facts.view = (*found).clone();
                facts.pending.clear();
                facts.is_up = true;
                facts.role = description.role;
                facts.role_epoch = description.epoch;
                let snapshots = recovered.snapshots.iter().map(|snapshot| snapshot.id);
                facts.landed = snapshots.collect();
                let latest = recovered.snapshots.last();
                facts.high_watermark = latest.map_or(Offset::ZERO, |latest| latest.id.offset);
                facts.described = None;
                facts.note_known(self.now);
            }
            Seen::Repaired { node } => {
                self.nodes[*node].loss = None;
                self.nodes[*node].promised.clear();
            }
            Seen::Landing { node, id } => {
                self.nodes[*node].landed.insert(*id);
            }
            Seen::Submitted { node, id, write } => {
                let facts = &mut self.nodes[*node];
                let sets = facts.view.voters.len();
                let before = matches!(write, StoreWrite::Append(batch) if is_control(&batch.bytes))
                    .then(|| facts.voters().clone());
                facts.view.apply(write, &self.committed);
                if let Some(before) = before.filter(|_| facts.view.voters.len() > sets) {
                    facts.last_voters = Some((self.step, before));
                }
                facts.pending.push_back((*id, (*write).clone()));
            }
            Seen::Persisted { node, write } => {
                let facts = &mut self.nodes[*node];
                facts.durable.apply(write, &self.committed);
                facts.pending.pop_front();
                facts.note_known(self.now);
            }
            Seen::Event { node, event } => match event {
                Event::Role { role, epoch, .. } => {
                    self.nodes[*node].role = role;
                    self.nodes[*node].role_epoch = *epoch;
                }
                Event::Installed { id, .. } => self.nodes[*node].high_watermark = id.offset,
                Event::HighWatermark(high_watermark) => {
                    let facts = &mut self.nodes[*node];
                    facts.high_watermark = *high_watermark;
                    facts.note_known(self.now);
                    let below = facts.view.count_below(*high_watermark);
                    let epoch = facts.role_epoch;
                    let latest = facts.view.voters.iter().rfind(|(at, _)| *at < below);
                    if let Some((at, voters)) = latest
                        && *at >= self.committed.len()
                    {
                        self.voters = voters.clone();
                    }
                    let news = facts.view.log.get(self.committed.len()..below).unwrap_or(&[]);
                    self.committed.extend(news.iter().map(|entry| (entry.clone(), epoch)));
                }
                _ => {}
            },
            Seen::Crashed { node } => {
                self.nodes[*node].is_up = false;
                self.nodes[*node].role = "down";
                self.nodes[*node].known.interrupt(self.now);
            }
            Seen::Outcome { outcome: Outcome::Committed { offset, .. }, .. } => {
                self.acknowledged = self.acknowledged.max(offset.plus(1));
            }
            _ => {}
        }
    }
}

/// A replica's message. A push is a Fetch response here, and an acknowledgement a Fetch request,
/// because every rule for those also holds in a stream.
#[derive(Debug)]
pub(crate) enum Rpc {
    Request { id: CorrelationId, request: Request },
    Response { id: RequestId, response: Response<LogRange> },
}

/// Something that happened.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Seen<'a> {
    /// A process started on what storage recovered. The facts still are those of before.
    Started {
        node: usize,
        recovered: &'a Recovered,
        found: &'a Image,
        loss: Option<Loss>,
        description: &'a ReplicaDescription,
        /// The offset below which the replica promises not to truncate.
        committed: Offset,
    },
    /// A replica ends its repair.
    Repaired { node: usize },
    /// A replica asked for a write.
    Submitted { node: usize, id: WriteId, write: &'a StoreWrite },
    /// Storage has done it.
    Persisted { node: usize, write: &'a StoreWrite },
    /// A replica tells its listeners.
    Event { node: usize, event: &'a Event },
    /// A replica sends; an answer comes with what was asked.
    Sent {
        node: usize,
        message: &'a Rpc,
        asked: Option<&'a Request>,
        /// The message is a push or an acknowledgement.
        in_stream: bool,
    },
    /// A request of a replica has come to its end.
    Ended { node: usize, id: CorrelationId },
    /// A process has taken its inputs and done what they asked for.
    Woke {
        node: usize,
        description: &'a ReplicaDescription,
        now: Instant,
        inputs: usize,
        messages: usize,
        is_retention_due: bool,
    },
    /// A replica took a step. Its writes, events and messages follow one by one.
    Stepped { node: usize, step: &'a Step },
    /// A driver sends a response with these batches.
    Responded { node: usize, reply: &'a Reply, records: &'a [Bytes] },
    /// A driver served a round of observers, and sent records to `responses` of them.
    ObserverRound { node: usize, now: Instant, responses: usize, is_committing: bool },
    /// A driver goes to sleep with unsent responses. `is_reading`: a read for an observer is in flight.
    Holding { node: usize, held: &'a [Reply], sleep: Duration, is_reading: bool },
    /// A driver starts a retention check over these snapshots.
    RetentionStarted { node: usize, now: Instant, known: &'a [Snapshot] },
    /// Its oldest unfinished check found `bytes` in the directory and chose this log start.
    RetentionEnded { node: usize, bytes: u64, to: Option<OffsetAndEpoch> },
    /// A client gets the snapshot that it requested after it saw `applied` in the state machine.
    SnapshotReturned { node: usize, id: OffsetAndEpoch, applied: Offset },
    /// A state machine at this position learns of a leader change.
    LeaderChanged { node: usize, leadership: &'a Leadership, position: Offset },
    /// A service emits an action.
    #[cfg_attr(not(feature = "controller"), allow(dead_code))]
    // Only its checkers read `node`.
    Service { node: usize, action: &'a ServiceAction },
    /// A process is gone.
    Crashed { node: usize },
    /// A client proposes to a node.
    Proposed { proposal: u64, values: &'a [Bytes] },
    /// A client learns what became of it. The disks are there to be looked at: none where the
    /// medium itself has gone wrong, or is gone.
    Outcome { proposal: u64, outcome: &'a Outcome, disks: &'a [Option<SimFs>] },
    /// A client begins a linearizable read.
    ReadBegan { read: u64 },
    /// The read returns the state at this offset, or fails.
    ReadEnded { node: usize, read: u64, value: Option<Offset> },
    /// A state machine gets a batch.
    Applied { node: usize, batch: &'a CommittedBatch },
    /// A state machine gets a snapshot instead of all that it had.
    Loaded { node: usize, id: OffsetAndEpoch },
    /// The file of a snapshot may have its name on the disk from now on.
    Landing { node: usize, id: OffsetAndEpoch },
    /// A snapshot is durable in a directory.
    Frozen { node: usize, id: OffsetAndEpoch },
}
