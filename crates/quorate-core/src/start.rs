//! Creates a replica from its directory, and chooses its first role from the stored election state.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use crate::alarms::Incidents;
use crate::config::{Config, Recovered};
use crate::contradiction::Dispute;
use crate::discovery::Discovery;
use crate::guard::Permission;
use crate::history::{Committed, History};
use crate::ids::{DirectoryId, Endpoints, Epoch, Instant, NodeId, Offset};
use crate::io::{ElectionState, Output, Reply, Snapshot};
use crate::log::Log;
use crate::message::ControlRecord;
use crate::outbox::{Context, Outbox};
use crate::reasons;
use crate::repair::{Loss, Repair};
use crate::replica::{Replica, Shutdown};
use crate::retired::Retirement;
use crate::rng::Rng;
use crate::role::{Candidate, Follower, Rivals, Role, Tally, Unattached};
use crate::voters::{BOOTSTRAP_OFFSET, VoterHistory};
use crate::wording::term;

/// The lower bound on the configured timeouts and the retry backoff.
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

/// The reason why a replica cannot start from the recovered state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StartError {
    /// The configuration names neither static voters nor bootstrap servers.
    NoPeers,
    /// The configuration has only bootstrap servers, but the directory belongs to a static quorum.
    StaticDirectory,
    /// The configured static voters do not include this node.
    NotAStaticVoter(NodeId),
    /// The log's kraft.version is higher than this implementation supports.
    UnknownKRaftVersion(i16),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers = term("controller.quorum.bootstrap.servers", "`Config::bootstrap_servers`");
        let voters = term("controller.quorum.voters", "`Config::static_voters`");
        match self {
            StartError::NoPeers => {
                write!(f, "no peers are configured: set {servers}, or {voters} for a static quorum")
            }
            StartError::StaticDirectory => write!(
                f,
                "the directory belongs to a static quorum (kraft.version 0, no voters in its log), but \
                 {voters} is not set: set it as it was. Once the quorum runs, \
                 `quorate quorum upgrade` makes it dynamic",
            ),
            StartError::NotAStaticVoter(node) => {
                let id = term("node.id", "`Config::node`");
                write!(f, "{id} {node} is not in {voters}: add it, or correct {id}")
            }
            StartError::UnknownKRaftVersion(version) => {
                write!(
                    f,
                    "the log is at kraft.version {version}, but this release supports only 0 to 1: \
                 use a newer release"
                )
            }
        }
    }
}

impl core::error::Error for StartError {}

impl Replica {
    /// Starts a replica from the recovered state, and adds its first writes and messages to
    /// `output`.
    ///
    /// # Errors
    /// The configuration does not match the directory. See [`StartError`].
    pub fn start(
        config: Config,
        recovered: Recovered,
        now: Instant,
        output: &mut Output,
    ) -> Result<Replica, StartError> {
        let mut replica = Replica::create(config, recovered, Outbox::default(), now)?;
        replica.take_first_step(&mut Context::new(now, output));
        Ok(replica)
    }

    /// Starts again on a reopened directory. If that fails, the replica is unchanged.
    #[cold]
    pub(crate) fn restart(
        &mut self,
        cx: &mut Context<'_>,
        mut recovered: Recovered,
        new_directory_id: Option<DirectoryId>,
    ) -> Reply {
        let mut config = self.config.clone();
        config.directory = new_directory_id.unwrap_or(config.directory);
        // The damage may have cost the directory what the running replica still knows.
        recovered.committed = Committed { is_exact: false, ..self.known_committed() };
        recovered.is_retired |= self.retirement.is_retired;
        let mut replica = match Replica::create(config, recovered, self.outbox.restarted(), cx.now)
        {
            Ok(replica) => replica,
            Err(error) => return Reply::RestartFailed(error),
        };
        replica.set_contradiction(cx, self.dispute.stored);
        replica.take_first_step(cx);
        *self = replica;
        Reply::Done
    }

    fn create(
        mut config: Config,
        recovered: Recovered,
        outbox: Outbox,
        now: Instant,
    ) -> Result<Replica, StartError> {
        // Kafka allows zero for these settings, but a zero timer would always be due.
        for time in [
            &mut config.election_timeout,
            &mut config.fetch_timeout,
            &mut config.request_timeout,
            &mut config.retry_backoff,
        ] {
            *time = (*time).max(MIN_TIMEOUT);
        }
        if config.static_voters.is_empty() && config.bootstrap_servers.is_empty() {
            return Err(StartError::NoPeers);
        }
        let loss = recovered.loss;
        let latest = recovered.snapshots.last().copied();
        let is_used = recovered.log_end > recovered.log_start
            || latest.is_some()
            || !recovered.bootstrap.is_empty();
        let mut voters =
            VoterHistory::new(config.static_voters.clone(), config.node, config.voter());
        let (at, base) = match latest {
            Some(Snapshot { id, .. }) => {
                (Offset(id.offset.0.saturating_sub(1)), recovered.snapshot_control)
            }
            None => (BOOTSTRAP_OFFSET, recovered.bootstrap),
        };
        let control = recovered.control.iter();
        let leader_changes =
            control.filter(|(_, record)| matches!(record, ControlRecord::LeaderChange { .. }));
        let leader_changes: Vec<_> = leader_changes.cloned().collect();
        let base = base.into_iter().map(|record| (at, record));
        let in_log = recovered.control.into_iter().filter(|(offset, _)| *offset > at);
        for (offset, record) in base.chain(in_log) {
            match record {
                crate::message::ControlRecord::KRaftVersion(version) => {
                    if version > crate::message::KRaftVersion::SUPPORTED.1 || version.0 < 0 {
                        return Err(StartError::UnknownKRaftVersion(version.0));
                    }
                    voters.add_kraft_version(offset, version);
                }
                crate::message::ControlRecord::Voters(set) => voters.add_voters(offset, set),
                _ => {}
            }
        }
        // An observer that joined after the upgrade to kraft.version 1 may hold only a snapshot
        // from before it. Its quorum-state file, unlike a static voter's, lists no voters.
        let is_newcomer = recovered.election.as_ref().is_some_and(|state| {
            state.kraft_version.is_reconfigurable() || state.voters.is_empty()
        });
        // The checks below need an intact log, because the voter set may be among lost records.
        let is_log_intact = loss.is_none_or(|loss| loss == Loss::Votes);
        if is_used
            && is_log_intact
            && !is_newcomer
            && voters.voters().is_empty()
            && !voters.kraft_version().is_reconfigurable()
        {
            return Err(StartError::StaticDirectory);
        }
        if voters.voters_offset().is_none()
            && is_log_intact
            && !config.static_voters.is_empty()
            && config.static_voters.find(config.node).is_none()
        {
            return Err(StartError::NotAStaticVoter(config.node));
        }
        let committed = latest.map_or(Offset::ZERO, |snapshot| snapshot.id.offset);
        let membership = match voters.recorded_in(BOOTSTRAP_OFFSET, committed).last() {
            // `--standalone` lists any new disk as the sole voter. Take `was_voter` from the log
            // instead, or a replacement disk would count as removed and never auto-join. A disk
            // that has lost only records is not new.
            Some((BOOTSTRAP_OFFSET, set)) if set.len() == 1 && loss != Some(Loss::Records) => {
                voters.recorded_in(Offset::ZERO, recovered.log_end).next()
            }
            last => last,
        };
        let mut replica = Replica {
            rng: Rng::new(config.seed),
            epoch: Epoch(0),
            voted: None,
            role: Role::Unattached(Unattached { leader: None, election_deadline: None }),
            log: Log::new(
                recovered.log_start,
                recovered.log_end,
                recovered.epochs,
                recovered.snapshots,
            ),
            was_voter: membership.is_some_and(|(_, set)| set.contains(&config.key())),
            voters,
            high_watermark: None,
            committed,
            history: History::new(recovered.committed, recovered.log_end),
            dispute: Dispute::default(),
            removed_at: recovered.removed_at,
            finishing: None,
            chunk_bytes: config.fetch_snapshot_max_bytes,
            download_backoff: None,
            repair: loss.map(Repair::new),
            list_change: None,
            retirement: Retirement::default(),
            outbox,
            integrity_fault: None,
            incidents: Incidents::default(),
            pre_votes_at: now,
            needs_bootstrap_response: crate::identity::bootstraps_from_others(&config),
            last_round: None,
            unreachable: BTreeMap::new(),
            leaderless_since: None,
            discovery: Discovery::default(),
            persisted: recovered.election.clone(),
            announced_leader: None,
            storage_failed: false,
            shutdown: Shutdown::NotRequested,
            may_fetch_at: None,
            config,
        };
        replica.retirement.is_retired = recovered.is_retired;
        replica.dispute.stored = recovered.contradiction;
        replica.list_change =
            replica.find_list_change(recovered.election.as_ref(), &leader_changes);
        Ok(replica)
    }

    fn take_first_step(&mut self, cx: &mut Context<'_>) {
        self.resume(cx, self.persisted.clone());
        self.persist_election(cx);
        self.finish(cx, false);
        if cfg!(debug_assertions) {
            self.assert_invariants();
        }
    }

    /// Restores the epoch, vote and leader, unless the log has a later epoch than the stored one.
    pub(crate) fn resume(&mut self, cx: &mut Context<'_>, stored: Option<ElectionState>) {
        let now = cx.now;
        let me = self.config.key();
        let log_epoch = self.log.last_epoch();
        let (epoch, leader, voted) = match stored {
            Some(state) if state.epoch >= log_epoch => (state.epoch, state.leader, state.voted),
            _ => (log_epoch, None, None),
        };
        self.epoch = epoch;
        self.voted = voted;
        let own_vote = voted.is_some_and(|voted| me.is_named_by(&voted));
        self.role = match leader {
            // A restarted leader may have lost unsynced records, so it must not resume its epoch.
            Some(leader) if leader == me.id => Role::Resigned(self.resigned(now, Vec::new())),
            // This replica may have led the epoch without storing that. The order of writes should
            // make this state impossible.
            None if own_vote && epoch > crate::Epoch(0) && log_epoch == epoch => {
                self.voted = None;
                Role::Resigned(self.resigned(now, Vec::new()))
            }
            // Differs from Kafka: a candidacy resumes only if the epoch has no known leader.
            None if own_vote
                && self.is_eligible()
                && self.config.campaigns
                && self.may(Permission::Resume) =>
            {
                Role::Candidate(Candidate {
                    tally: Tally::new(me.id, self.voters.voters()),
                    election_deadline: self.fresh_election_deadline(now),
                    rivals: Rivals::None,
                })
            }
            leader => {
                let endpoints = leader.map(|id| self.known_endpoints(id)).unwrap_or_default();
                match leader {
                    Some(leader) if !endpoints.is_empty() => Role::Follower(Follower::new(
                        leader,
                        endpoints,
                        now + self.config.fetch_timeout,
                    )),
                    leader => {
                        let deadline =
                            self.is_eligible().then(|| self.fresh_election_deadline(now));
                        Role::Unattached(Unattached { leader, election_deadline: deadline })
                    }
                }
            }
        };
        if let Role::Follower(role) = &mut self.role {
            role.is_resumed = true;
            self.begin_comparison();
        }
        let event =
            crate::io::Event::Role { role: self.role.name(), epoch, reason: reasons::STARTED };
        cx.output.events.push(event);
        self.note_leader(now);
        if matches!(self.role, Role::Candidate(_)) {
            self.begin_round(false);
        }
        if self.is_only_voter() {
            self.lead_alone(cx);
        }
    }

    /// Elects the only voter at once, without waiting for an election timeout.
    pub(crate) fn lead_alone(&mut self, cx: &mut Context<'_>) {
        match &self.role {
            Role::Candidate(_) => return self.try_leadership(cx),
            Role::Resigned(_) => {
                if let Some(epoch) = self.epoch.next() {
                    self.become_unattached(cx, epoch, None, "the only voter");
                }
            }
            _ => {}
        }
        if self.can_campaign(cx.now) {
            self.become_prospective(cx, "the only voter");
        }
    }

    pub(crate) fn known_endpoints(&self, id: crate::NodeId) -> Endpoints {
        self.voters.voters().find(id).map(|voter| voter.endpoints.clone()).unwrap_or_default()
    }
}
