//! Leader: tracks the replicas' progress, check-quorum, and pending requests.
//!
//! A *parked* Fetch is a long poll that waits for new data, as in Kafka's fetch purgatory.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::append::OpenBatch;
use crate::identity::Identities;
use crate::ids::{DirectoryId, Endpoints, Instant, NodeId, Offset, ReplicaKey};
use crate::io::RequestId;
use crate::message::{AddVoterRequest, FetchRequest, ReplicaProgress, Via};
use crate::quorum;
use crate::read::Rounds;
use crate::rpc::EndpointProbes;
use crate::stream::Streams;
use crate::transfer::{Transfer, TransferError};
use crate::voters::VoterSet;

/// An observer is forgotten after this time without a Fetch.
const OBSERVER_SESSION: Duration = Duration::from_secs(300);

/// The limit on tracked observers. Beyond it, the one with the oldest Fetch is evicted.
const MAX_OBSERVERS: usize = 4096;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Leader {
    /// The offset of this epoch's first record. Nothing commits until it does (Raft §5.4.2).
    pub(crate) epoch_start: Offset,
    me: ReplicaKey,
    voters: BTreeMap<NodeId, Progress>,
    observers: BTreeMap<ReplicaKey, Progress>,
    /// A sole static voter is stopping, and only serves its observers.
    pub(crate) is_draining: bool,
    /// The other voters that have fetched since check-quorum last saw a majority, sorted by id.
    fetched_voters: Vec<NodeId>,
    pub(crate) check_quorum_deadline: Instant,
    pub(crate) begin_quorum_deadline: Instant,
    pub(crate) parked: VecDeque<Parked>,
    pub(crate) streams: Streams,
    pub(crate) open: OpenBatch,
    /// The end offset and size in bytes of each uncommitted batch of this epoch.
    uncommitted: VecDeque<(Offset, usize)>,
    uncommitted_bytes: usize,
    /// A scratch buffer that saves `held_by_majority` an allocation. Empty between calls.
    ends: Vec<Option<Offset>>,
    /// The voter change in progress. KIP-853 allows one at a time.
    pub(crate) change: Option<Change>,
    /// The progress towards the target voter set in the latest Voters record; see ADR 12.
    pub(crate) reassignment: Option<Reassignment>,
    /// An AlterQuorum request that waits for the previous voter change.
    pub(crate) target_request: Option<TargetRequest>,
    /// At kraft.version 0: the static voters, with the details from their UpdateRaftVoter requests.
    /// The upgrade to kraft.version 1 writes this set as the first Voters record.
    pub(crate) volatile_voters: Option<VoterSet>,
    pub(crate) identities: Identities,
    pub(crate) endpoint_probes: EndpointProbes,
    /// The number of checks that found this leader's own address unrecorded (`address.rs`).
    pub(crate) address_checks: u8,
    /// When the high watermark last advanced, or the epoch began.
    pub(crate) committed_at: Instant,
    pub(crate) rounds: Rounds,
    pub(crate) transfer: Option<Transfer>,
    pub(crate) transfer_failure: Option<TransferError>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Change {
    /// The request to respond to. `None` after the response, or if the leader began the change.
    pub(crate) client: Option<(RequestId, ChangeKind)>,
    pub(crate) deadline: Instant,
    pub(crate) stage: Stage,
}

/// The RPC that requested a change, which selects the response type. `Target` is AlterQuorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ChangeKind {
    Add,
    Remove,
    KRaftVersion,
    Target,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    /// The leader checks the new voter's kraft.version range with ApiVersions.
    Probe(AddVoterRequest),
    /// The new voter set is in the log at this offset, and is not committed yet.
    Appended(Offset),
}

/// An AlterQuorum in progress, which adds or removes one voter at a time to reach `target`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Reassignment {
    pub(crate) target: BTreeSet<NodeId>,
    /// When the reassignment or its last voter change began. Only later fetches prove liveness.
    pub(crate) since: Instant,
    /// When to try the next voter change. `waits_for` says why the last attempt was blocked.
    pub(crate) next_at: Instant,
    pub(crate) waits_for: Option<String>,
    /// The observer that the leader last tried to add. After a failure, others are tried first.
    pub(crate) last_tried: Option<NodeId>,
}

impl Reassignment {
    pub(crate) fn new(target: BTreeSet<NodeId>, now: Instant) -> Reassignment {
        Reassignment { target, since: now, next_at: now, waits_for: None, last_tried: None }
    }
}

/// An AlterQuorum request whose record is not in the log yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct TargetRequest {
    pub(crate) id: RequestId,
    /// `None` cancels the reassignment.
    pub(crate) target: Option<BTreeSet<NodeId>>,
    pub(crate) deadline: Instant,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
struct Progress {
    end: Option<Offset>,
    last_fetch: Option<Instant>,
    last_caught_up: Option<Instant>,
    leader_end_at_fetch: Offset,
    /// A past log end of the leader, with its time. A replica that reaches it was caught up then.
    past_end: Option<(Offset, Instant)>,
    /// When the replica first repeated a fetch offset although records were available; zero if it
    /// is advancing. An `Option` would make this diagnostic affect the replica's hash.
    stuck_since: Instant,
    /// The endpoints from an observer's Fetch, if it sent any.
    endpoints: Endpoints,
    /// The directory id in the latest Fetch. It can change for a static voter.
    directory: Option<DirectoryId>,
}

/// The period of length `time` that ends at `now`, in which a Fetch counts as recent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(crate) now: Instant,
    pub(crate) time: Duration,
}

impl Window {
    fn includes(&self, at: Option<Instant>) -> bool {
        at.is_some_and(|at| self.now.since(at) <= self.time)
    }
}

/// A Fetch that waits for new records, a new high watermark, or the time `until`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Parked {
    pub(crate) id: RequestId,
    pub(crate) via: Via,
    pub(crate) request: FetchRequest,
    pub(crate) until: Instant,
}

impl Leader {
    pub(crate) fn new(
        now: Instant,
        epoch_start: Offset,
        me: ReplicaKey,
        voters: &VoterSet,
        check_quorum_timeout: Duration,
    ) -> Leader {
        Leader {
            epoch_start,
            me,
            voters: voters.ids().map(|id| (id, Progress::default())).collect(),
            observers: BTreeMap::new(),
            is_draining: false,
            fetched_voters: Vec::new(),
            check_quorum_deadline: now + check_quorum_timeout,
            begin_quorum_deadline: now,
            parked: VecDeque::new(),
            streams: Streams::default(),
            open: OpenBatch::default(),
            uncommitted: VecDeque::new(),
            uncommitted_bytes: 0,
            ends: Vec::new(),
            change: None,
            reassignment: None,
            target_request: None,
            endpoint_probes: EndpointProbes::default(),
            address_checks: 0,
            volatile_voters: None,
            identities: Identities::default(),
            committed_at: now,
            rounds: Rounds::default(),
            transfer: None,
            transfer_failure: None,
        }
    }

    /// Records a Fetch, which acknowledges all records below its offset. Returns the previous
    /// offset if a voter's fetch offset has decreased.
    pub(crate) fn on_fetch(
        &mut self,
        now: Instant,
        request: &FetchRequest,
        log_end: Offset,
        voters: &VoterSet,
        in_stream: bool,
    ) -> Option<Offset> {
        let (replica, offset) = (request.replica, request.offset);
        let is_voter = voters.contains(&replica);
        let progress = if is_voter {
            self.voters.entry(replica.id).or_default()
        } else {
            if self.observers.len() >= MAX_OBSERVERS && !self.observers.contains_key(&replica) {
                let idlest = self.observers.iter().min_by_key(|(_, progress)| progress.last_fetch);
                if let Some(idlest) = idlest.map(|(key, _)| *key) {
                    self.observers.remove(&idlest);
                }
            }
            self.observers.entry(replica).or_default()
        };
        let reached = progress.past_end.filter(|(end, _)| offset >= *end);
        if offset >= log_end {
            progress.last_caught_up = Some(now);
        } else if let Some((_, at)) = reached {
            progress.last_caught_up = Some(at);
        }
        // Several acknowledgements arrive before one can cover the current log end.
        if reached.is_some() || !in_stream {
            progress.past_end = Some((log_end, now));
        }
        if progress.end != Some(offset) || offset >= progress.leader_end_at_fetch {
            progress.stuck_since = Instant::default();
        } else if progress.stuck_since == Instant::default() {
            progress.stuck_since = now;
        }
        progress.leader_end_at_fetch = log_end;
        progress.last_fetch = Some(now);
        progress.directory = replica.directory;
        if progress.endpoints != request.endpoints {
            progress.endpoints = request.endpoints.clone();
        }
        let before = progress.end.replace(offset);
        before.filter(|before| is_voter && *before > offset)
    }

    /// Whether an acknowledgement is from the directory of the voter's last Fetch, and no older.
    pub(crate) fn continues_fetch(&self, request: &FetchRequest) -> bool {
        self.voters.get(&request.replica.id).is_some_and(|progress| {
            progress.directory == request.replica.directory
                && progress.end.is_some_and(|end| end <= request.offset)
        })
    }

    /// The offset of an observer's latest Fetch.
    pub(crate) fn observer_end(&self, observer: &ReplicaKey) -> Option<Offset> {
        self.observers.get(observer)?.end
    }

    /// Handles a Fetch that does not match the leader's log. If a static voter has a new directory,
    /// its progress is reset, because the new disk lacks what the old one acknowledged.
    pub(crate) fn on_mismatch(&mut self, replica: ReplicaKey, voters: &VoterSet) {
        if let Some(progress) = self.voters.get_mut(&replica.id)
            && voters.contains(&replica)
            && progress.directory != replica.directory
        {
            *progress = Progress { directory: replica.directory, ..Progress::default() };
        }
    }

    /// Counts a voter's fetch for check-quorum. A majority restarts the timer (KIP-595).
    pub(crate) fn note_contact(
        &mut self,
        replica: ReplicaKey,
        voters: &VoterSet,
        deadline: Instant,
    ) {
        if replica.id == self.me.id || !voters.contains(&replica) {
            return;
        }
        if let Err(place) = self.fetched_voters.binary_search(&replica.id) {
            self.fetched_voters.insert(place, replica.id);
        }
        let others = voters.majority() - usize::from(voters.contains(&self.me));
        if self.fetched_voters.len() >= others {
            self.fetched_voters.clear();
            self.check_quorum_deadline = deadline;
        }
    }

    /// The largest offset that a majority has replicated. The leader counts only its durable log.
    pub(crate) fn held_by_majority(
        &mut self,
        voters: &VoterSet,
        durable_end: Offset,
    ) -> Option<Offset> {
        let progress = &self.voters;
        self.ends.extend(voters.ids().map(|id| {
            if id == self.me.id && voters.contains(&self.me) {
                Some(durable_end)
            } else {
                progress.get(&id).and_then(|progress| progress.end)
            }
        }));
        let held = quorum::held_by_majority(&mut self.ends);
        self.ends.clear();
        held
    }

    /// The voters that have not fetched within `silence`, and so need a BeginQuorumEpoch.
    pub(crate) fn silent_voters(
        &self,
        now: Instant,
        silence: Duration,
    ) -> impl Iterator<Item = NodeId> {
        let me = self.me.id;
        self.voters
            .iter()
            .filter(move |(id, progress)| {
                **id != me && progress.last_fetch.is_none_or(|at| now.since(at) >= silence)
            })
            .map(|(id, _)| *id)
    }

    /// The preferred successors for EndQuorumEpoch: the other voters, highest fetch offset first.
    pub(crate) fn successors(&self, me: NodeId, voters: &VoterSet) -> Vec<ReplicaKey> {
        let mut successors: Vec<(Option<Offset>, ReplicaKey)> = voters
            .ids()
            .filter(|id| *id != me)
            .filter_map(|id| {
                let end = self.voters.get(&id).and_then(|progress| progress.end);
                voters.key(id).map(|key| (end, key))
            })
            .collect();
        successors.sort_by(|(a, a_key), (b, b_key)| b.cmp(a).then(a_key.cmp(b_key)));
        successors.into_iter().map(|(_, key)| key).collect()
    }

    /// Switches to a new voter set. Replicas keep their progress when they move between voters and
    /// observers. The check-quorum timer restarts, to give the new majority a full timeout.
    pub(crate) fn on_voters(
        &mut self,
        before: &VoterSet,
        voters: &VoterSet,
        check_quorum_deadline: Instant,
    ) {
        let mut left = core::mem::take(&mut self.voters);
        for (id, key) in voters.ids().filter_map(|id| Some((id, voters.key(id)?))) {
            let known = left.remove(&id).or_else(|| self.observers.remove(&key));
            self.voters.insert(id, known.unwrap_or_default());
        }
        for (id, progress) in left.into_iter().filter(|(id, _)| *id != self.me.id) {
            self.observers.extend(before.key(id).map(|key| (key, progress)));
        }
        self.fetched_voters.retain(|id| voters.find(*id).is_some());
        self.check_quorum_deadline = check_quorum_deadline;
    }

    pub(crate) fn last_fetch(&self, voter: NodeId) -> Option<Instant> {
        self.voters.get(&voter)?.last_fetch
    }

    /// The offset of a voter's latest Fetch.
    pub(crate) fn acknowledged(&self, voter: NodeId) -> Option<Offset> {
        self.voters.get(&voter)?.end
    }

    /// Whether a leadership transfer or a shutdown has paused appends.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_draining || self.transfer.as_ref().is_some_and(|transfer| transfer.is_paused)
    }

    /// The live voters stuck at one fetch offset for `limit`, with that offset and the start time.
    pub(crate) fn stuck_voters(
        &self,
        window: Window,
        limit: Duration,
    ) -> impl Iterator<Item = (NodeId, Offset, Instant)> {
        self.voters.iter().filter_map(move |(id, progress)| {
            let is_stuck = progress.stuck_since != Instant::default()
                && progress.last_fetch?.since(progress.stuck_since) >= limit
                && window.includes(progress.last_fetch);
            is_stuck.then_some((*id, progress.end?, progress.stuck_since))
        })
    }

    /// The directory id in a voter's latest Fetch, if it had one.
    pub(crate) fn fetch_directory(&self, voter: NodeId) -> Option<DirectoryId> {
        self.voters.get(&voter).and_then(|progress| progress.directory)
    }

    /// The endpoints in a replica's latest Fetch.
    pub(crate) fn fetch_endpoints(
        &self,
        replica: ReplicaKey,
        voters: &VoterSet,
    ) -> Option<&Endpoints> {
        let voter = self.voters.get(&replica.id).filter(|_| voters.contains(&replica));
        voter.or_else(|| self.observers.get(&replica)).map(|progress| &progress.endpoints)
    }

    /// Whether an observer that has fetched recently lacks records below `end`.
    pub(crate) fn has_observer_below(&self, end: Offset, window: &Window) -> bool {
        let mut observers = self.observers.values();
        observers.any(|it| window.includes(it.last_fetch) && it.end.is_some_and(|at| at < end))
    }

    /// Whether this observer has fetched, and was caught up with the leader, within the window.
    pub(crate) fn is_caught_up(&self, observer: &ReplicaKey, window: &Window) -> bool {
        self.observers.get(observer).is_some_and(|progress| {
            window.includes(progress.last_fetch) && window.includes(progress.last_caught_up)
        })
    }

    /// The observers that can be added by id: they recently sent a directory id and endpoints.
    pub(crate) fn candidates(
        &self,
        window: Window,
    ) -> impl Iterator<Item = (ReplicaKey, &Endpoints)> {
        let observers = self.observers.iter().filter(move |(key, progress)| {
            key.directory.is_some()
                && !progress.endpoints.is_empty()
                && window.includes(progress.last_fetch)
        });
        observers.map(|(key, progress)| (*key, &progress.endpoints))
    }

    /// Whether a voter is the leader, or has fetched within the window.
    pub(crate) fn is_live(&self, voter: NodeId, window: &Window) -> bool {
        voter == self.me.id
            || self.voters.get(&voter).is_some_and(|progress| window.includes(progress.last_fetch))
    }

    pub(crate) fn live_voters(&self, voters: &VoterSet, window: &Window) -> usize {
        voters.ids().filter(|id| self.is_live(*id, window)).count()
    }

    /// Whether a live voter and a live observer share this node id.
    pub(crate) fn has_duplicate(&self, voter: NodeId, window: &Window) -> bool {
        let mut observers = self.observers.iter();
        self.is_live(voter, window)
            && observers
                .any(|(key, progress)| key.id == voter && window.includes(progress.last_fetch))
    }

    pub(crate) fn on_appended(&mut self, end: Offset, bytes: usize) {
        self.uncommitted.push_back((end, bytes));
        self.uncommitted_bytes += bytes;
        self.streams.on_appended(end, bytes);
    }

    pub(crate) fn on_committed(&mut self, high_watermark: Offset) {
        while let Some((end, bytes)) = self.uncommitted.front().copied() {
            if end > high_watermark {
                break;
            }
            self.uncommitted_bytes -= bytes;
            self.uncommitted.pop_front();
        }
    }

    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.uncommitted_bytes
    }

    pub(crate) fn has_parked_voter(&self, voters: &VoterSet) -> bool {
        !self.streams.is_empty()
            || self.parked.iter().any(|parked| voters.contains(&parked.request.replica))
    }

    /// Returns the progress of the voters and of the observers, after dropping expired observers.
    pub(crate) fn describe(
        &mut self,
        now: Instant,
        voters: &VoterSet,
        log_end: Offset,
    ) -> (Vec<ReplicaProgress>, Vec<ReplicaProgress>) {
        self.observers.retain(|_, progress| {
            progress.last_fetch.is_some_and(|at| now.since(at) < OBSERVER_SESSION)
        });
        let me = self.me;
        let line = |key: ReplicaKey, progress: &Progress| {
            let own = key.id == me.id;
            ReplicaProgress {
                key,
                log_end: if own { Some(log_end) } else { progress.end },
                last_fetch: if own { Some(Duration::ZERO) } else { age(now, progress.last_fetch) },
                last_caught_up: if own {
                    Some(Duration::ZERO)
                } else {
                    age(now, progress.last_caught_up)
                },
            }
        };
        let default = Progress::default();
        let voter_lines = voters
            .ids()
            .filter_map(|id| voters.key(id))
            .map(|key| line(key, self.voters.get(&key.id).unwrap_or(&default)))
            .collect();
        let mut observer_lines: Vec<ReplicaProgress> =
            self.observers.iter().map(|(key, progress)| line(*key, progress)).collect();
        if !voters.contains(&me) {
            observer_lines.push(line(me, &default));
        }
        (voter_lines, observer_lines)
    }
}

fn age(now: Instant, at: Option<Instant>) -> Option<Duration> {
    at.map(|at| now.since(at))
}
