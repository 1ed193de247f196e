//! Follower: fetches from its epoch's leader. `hints.rs` defines hint, handover and early round.

use alloc::boxed::Box;

use super::{Download, EarlyRound};
use crate::history::{Comparison, SnapshotCheck};
use crate::ids::{Endpoint, Endpoints, Instant, NodeId, Offset};
use crate::io::SnapshotWrite;

/// The number of consecutive connection resets that are retried without backoff.
const MAX_RECONNECTS: u32 = 2;

/// The result of the probes of the leader's host since the leader last responded (ADR 24).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum HostHint {
    /// Nothing, or a refused connection or the fetch timeout has made it irrelevant.
    None,
    Silent,
    /// The host was silent, and acknowledges packets again. The leader then counts as alive without
    /// a Fetch response, for which a new connection can take a second after packet loss.
    Withdrawn,
}

/// The one short period in which a leader that has reached the fetch timeout, but rejects the
/// pre-vote, can serve a Fetch after all (`grace.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Grace {
    Available,
    Running,
    /// A round has failed since the leader last served a Fetch, or the leader has handed over.
    Spent,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Follower {
    pub(crate) leader: NodeId,
    /// The leader's endpoints. Never empty.
    pub(crate) endpoints: Endpoints,
    /// A bootstrap address of the leader, used while its advertised address is unreachable.
    pub(crate) fallback: Option<Endpoint>,
    pub(crate) fetch_deadline: Instant,
    /// The leader has served a fetch and counts as alive, so pre-votes are rejected (KIP-996).
    has_fetched: bool,
    pub(crate) host: HostHint,
    /// The leader has sent EndQuorumEpoch.
    handed_over: bool,
    /// The number of connection resets since the leader last responded.
    resets: u32,
    /// When to begin an early round, after EndQuorumEpoch or a hint.
    early_at: Option<Instant>,
    /// The number of early rounds lost since the leader last responded or resigned.
    early_rounds: u32,
    /// The leader comes from `quorum-state` and has not responded since the start.
    pub(crate) is_resumed: bool,
    /// The fetch timeout has passed since the leader last responded.
    pub(crate) has_timed_out: bool,
    pub(crate) grace: Grace,
    /// When to campaign after the fetch timeout; see `turns.rs`.
    pub(crate) turn_at: Option<Instant>,
    /// The last Fetch returned at once without progress. A second such Fetch causes a backoff.
    pub(crate) was_idle: bool,
    pub(crate) comparison: Option<Box<Comparison>>,
    pub(crate) snapshot_check: SnapshotCheck,
    /// A leader that may have another history has announced itself; see `contradiction.rs`.
    pub(crate) is_announced: bool,
    /// The snapshot that is fetched instead of records.
    pub(crate) download: Option<Download>,
    /// The leader has committed records that are not in this log yet.
    pub(crate) is_behind: bool,
    /// The latest read index from this leader. It can overtake the high watermark of a Fetch.
    pub(crate) read_index: Option<Offset>,
    /// The earliest time to send the next request that adds or updates this replica's voter entry.
    pub(crate) update_voter_at: Instant,
    /// At kraft.version 0: this leader accepted, or does not support, this voter's UpdateRaftVoter.
    /// The request is not urgent, so it waits until `static_update_at`.
    pub(crate) has_updated_leader: bool,
    pub(crate) static_update_at: Instant,
}

impl Follower {
    pub(crate) fn new(leader: NodeId, endpoints: Endpoints, fetch_deadline: Instant) -> Follower {
        Follower {
            leader,
            endpoints,
            fallback: None,
            fetch_deadline,
            has_fetched: false,
            host: HostHint::None,
            handed_over: false,
            resets: 0,
            early_at: None,
            early_rounds: 0,
            is_resumed: false,
            has_timed_out: false,
            grace: Grace::Available,
            turn_at: None,
            was_idle: false,
            comparison: None,
            snapshot_check: SnapshotCheck::NotStarted,
            is_announced: false,
            download: None,
            is_behind: true,
            read_index: None,
            update_voter_at: Instant::default(),
            has_updated_leader: false,
            static_update_at: fetch_deadline,
        }
    }

    /// Postpones the fetch timeout while a response from the leader is arriving.
    pub(crate) fn on_receiving(&mut self, fetch_deadline: Instant) {
        if !self.handed_over {
            self.fetch_deadline = self.fetch_deadline.max(fetch_deadline);
            self.turn_at = None;
        }
    }

    /// Cancels any snapshot download, and returns the write that deletes its partial file.
    pub(crate) fn abandon_download(&mut self) -> Option<SnapshotWrite> {
        self.download.take()?.abandon()
    }

    /// Takes the download for the length of a pre-vote round. A complete one is not kept, because
    /// storage may report it during the round, when no snapshot can be installed.
    pub(crate) fn pause_download(&mut self) -> Option<Box<Download>> {
        let mut download = self.download.take_if(|download| !download.is_complete())?;
        download.is_paused = true;
        download.awaits_chunk = false;
        Some(Box::new(download))
    }

    /// The download, unless it is paused.
    pub(crate) fn running_download(&self) -> Option<&Download> {
        self.download.as_ref().filter(|download| !download.is_paused)
    }

    /// Restarts the fetch timeout after a successful fetch, unless the leader has since resigned.
    pub(crate) fn on_fetched(&mut self, fetch_deadline: Instant) {
        if !self.handed_over {
            self.has_fetched = true;
            self.fetch_deadline = fetch_deadline;
            self.resets = 0;
            self.is_resumed = false;
            self.has_timed_out = false;
            self.grace = Grace::Available;
            self.turn_at = None;
            self.early_at = None;
            self.early_rounds = 0;
            self.host = HostHint::None;
        }
    }

    /// When to campaign, unless the leader responds first.
    pub(crate) fn campaign_at(&self) -> Instant {
        let regular = self.turn_at.unwrap_or(self.fetch_deadline);
        self.early_round_at().map_or(regular, |at| at.min(regular))
    }

    /// When to begin an early round. A follower with a download lacks committed records and cannot
    /// win, so a hint would only cost it the chunk in flight. The hint applies afterwards.
    fn early_round_at(&self) -> Option<Instant> {
        self.early_at.filter(|_| self.handed_over || self.download.is_none())
    }

    /// The early round that is due now, if the fetch timeout has not passed yet.
    pub(crate) fn early(&self, now: Instant) -> Option<EarlyRound> {
        let is_early =
            self.early_round_at().is_some_and(|at| at <= now) && now < self.fetch_deadline;
        is_early.then(|| EarlyRound {
            fetch_deadline: self.fetch_deadline,
            rounds: self.early_rounds.saturating_add(1),
            handed_over: self.handed_over,
            host: self.host,
        })
    }

    /// Counts a connection reset, and returns whether to reconnect without backoff. The first retry
    /// can reach a dying leader's listener just before it closes, and be reset too.
    pub(crate) fn on_reset(&mut self) -> bool {
        self.resets = self.resets.saturating_add(1);
        (self.has_fetched || self.is_resumed) && self.resets <= MAX_RECONNECTS
    }

    /// The number of lost early rounds, if this follower takes a hint: the leader has responded
    /// before or comes from `quorum-state`, and no early round is scheduled yet.
    pub(crate) fn rounds_for_hint(&self) -> Option<u32> {
        let is_first = self.is_resumed && self.early_at.is_none();
        let is_next = self.early_rounds > 0 && self.early_at.is_none();
        (self.is_leader_alive() || is_first || is_next).then_some(self.early_rounds)
    }

    /// Presumes the leader dead after a hint, and schedules an early round.
    pub(crate) fn on_hint(&mut self, campaign_at: Instant, host: HostHint) {
        self.host = host;
        self.has_fetched = false;
        self.early_at = Some(self.early_at.map_or(campaign_at, |at| at.min(campaign_at)));
    }

    /// Cancels the early round that a silent host has caused, and rejects pre-votes again.
    pub(crate) fn withdraw_hint(&mut self) {
        debug_assert!(self.host == HostHint::Silent && !self.handed_over);
        self.host = HostHint::Withdrawn;
        self.early_at = None;
    }

    /// Whether the leader has neither resigned nor reached the fetch timeout.
    pub(crate) fn expects_leader(&self, now: Instant) -> bool {
        !self.handed_over && !self.has_timed_out && now < self.fetch_deadline
    }

    fn is_leader_alive(&self) -> bool {
        self.has_fetched || self.host == HostHint::Withdrawn
    }

    /// Whether the leader may delay its Fetch response. The first Fetch must return at once,
    /// because this follower grants pre-votes until it has a response.
    ///
    /// Differs from Kafka, whose followers grant pre-votes while an idle leader holds that Fetch.
    pub(crate) fn allows_long_poll(&self) -> bool {
        self.has_fetched
    }

    /// Restores the state from before a lost early round. The next round begins at `campaign_at`
    /// or, if that is `None`, after another hint or the fetch timeout.
    pub(crate) fn on_early_round_lost(&mut self, early: EarlyRound, campaign_at: Option<Instant>) {
        self.fetch_deadline = early.fetch_deadline;
        self.handed_over = early.handed_over;
        self.early_rounds = early.rounds;
        self.host = early.host;
        self.early_at = campaign_at;
        if early.handed_over {
            self.grace = Grace::Spent;
        }
    }

    pub(crate) fn has_fetched(&self) -> bool {
        self.has_fetched
    }

    /// When the leader will stop counting as alive, or `None` if it does not count as alive now.
    pub(crate) fn silent_at(&self) -> Option<Instant> {
        self.is_leader_alive().then_some(self.fetch_deadline)
    }

    /// Starts to grant pre-votes after the fetch timeout. Otherwise a follower that does not
    /// campaign would block every election that needs its vote.
    pub(crate) fn on_silent(&mut self) {
        self.host = HostHint::None;
        self.has_fetched = false;
    }

    /// Handles EndQuorumEpoch: campaigns at `campaign_at`, and retries until `fetch_deadline`. Only
    /// the first such request resets the backoff between early rounds.
    pub(crate) fn on_handed_over(&mut self, campaign_at: Instant, fetch_deadline: Instant) {
        if !self.handed_over {
            self.early_rounds = 0;
        }
        self.handed_over = true;
        self.grace = Grace::Spent;
        self.early_at = Some(campaign_at);
        self.turn_at = None;
        self.fetch_deadline = fetch_deadline;
    }

    /// Whether the leader has not served a fetch yet, is presumed dead, or has resigned.
    ///
    /// Differs from Kafka, whose followers reject pre-votes even after EndQuorumEpoch, so that the
    /// successor loses its first round (KAFKA-20895).
    pub(crate) fn can_grant_pre_vote(&self) -> bool {
        !self.is_leader_alive() || self.handed_over
    }
}
