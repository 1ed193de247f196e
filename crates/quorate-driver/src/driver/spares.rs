//! The leader replaces dead and failing voters with *spares*: the observers in a configured pool.
//!
//! It sends its own replica the requests that an operator would send, so the rules for voter
//! changes apply unchanged. It never sets a reassignment target, which has no author and no
//! timeout: every target is therefore an operator's. `docs/operating/spares.md` has the rules.
//!
//! Differs from Kafka, which leaves these decisions to an operator.
//!
//! **A spare's promotion, from end to end.** On the leader, `driver/driver/spares/member.rs` tracks
//! which nodes are fit, and `decide.rs` picks the next step. This module carries it out as an
//! ordinary voter change.

mod decide;
mod member;
mod policy;
mod status;

use std::collections::BTreeMap;

use quorate_core::config::Config;
use quorate_core::io::{CorrelationId, Input, RequestId};
use quorate_core::message::{
    AddVoterRequest, Changed, LogRange, QuorumDescription, Request, Response, Unreachable, Via,
};
use quorate_core::{Endpoint, Endpoints, Epoch, Instant, ListenerName, NodeId, Offset, ReplicaKey};
use quorate_rpc::audit::CHANGES;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse};
use quorate_wire::Uuid;

use self::decide::{Fitness, Step, View, decide};
use self::member::{Member, Timing};
pub use self::policy::{PolicyError, PolicySetting, VoterPolicy};
pub(super) use self::status::PoolStatus;
use super::{Driver, Replies};
use crate::service::ReplyId;

/// The limit on routine decisions within [`Timing::window`].
const ROUNDS_PER_WINDOW: u32 = 12;
/// The longest backoff between two changes for the sake of zones, in delays.
const MAX_BACKOFF: u32 = 8;

pub(super) struct Spares {
    policy: VoterPolicy,
    fingerprint: i64,
    timing: Timing,
    listener: ListenerName,
    term: Option<Term>,
    /// The voter change that awaits the replica's response.
    request: Option<(RequestId, NodeId)>,
    /// These outlast an epoch, because a transfer that fails can cause an election.
    optimize_at: Instant,
    backoff: u32,
}

/// The evidence of one leader epoch. No silence from before it counts.
struct Term {
    epoch: Epoch,
    /// The voters and the members of the pool.
    members: BTreeMap<NodeId, Member>,
    voters: Vec<ReplicaKey>,
    /// The time of the election, or of an operator's last change.
    disturbed_at: Instant,
    /// Whether it was the latter.
    has_manual_change: bool,
    had_spare_at: Instant,
    decided_at: Instant,
    /// Whether a response calls for a decision before the next routine one.
    has_news: bool,
    check: Option<Check>,
    rejoining: Option<NodeId>,
}

/// A fitness check in flight. There is one connection for these requests.
struct Check {
    id: CorrelationId,
    to: NodeId,
    /// The spare's advertised address, if the check went there.
    alias: Option<Endpoint>,
    until: Instant,
    committed: Offset,
}

impl Term {
    fn new(now: Instant, epoch: Epoch) -> Term {
        Term {
            epoch,
            members: BTreeMap::new(),
            voters: Vec::new(),
            disturbed_at: now,
            has_manual_change: false,
            had_spare_at: now,
            decided_at: now,
            has_news: true,
            check: None,
            rejoining: None,
        }
    }

    fn end_check(
        &mut self,
        now: Instant,
        response: &Result<ExtensionResponse, Unreachable>,
        timing: Timing,
    ) {
        if let Some(Check { to, alias, committed, .. }) = self.check.take()
            && let Some(member) = self.members.get_mut(&to)
        {
            match alias {
                Some(address) => member.on_alias_checked(now, &address, response),
                None => member.on_checked(to, response, committed, timing),
            }
            if member.alias_to_check().is_none() {
                member.check_at = now + timing.probation / 2;
            }
            self.has_news = true;
        }
    }
}

impl Spares {
    pub(super) fn new(policy: VoterPolicy, config: &Config) -> Box<Spares> {
        Box::new(Spares {
            fingerprint: policy.fingerprint(),
            timing: Timing::new(config, policy.delay),
            policy,
            listener: config.default_listener.clone(),
            term: None,
            request: None,
            optimize_at: Instant::default(),
            backoff: 0,
        })
    }

    pub(super) fn delay(&self) -> std::time::Duration {
        self.timing.delay
    }

    /// Fetches normally wake the leader well before this time.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let term = self.term.as_ref()?;
        Some(if term.has_news { term.decided_at } else { term.decided_at + self.timing.window / 2 })
    }

    /// Counts a voter's download as a sign of life. The replica's progress shows only fetches.
    pub(super) fn on_request(&mut self, now: Instant, request: &Request) {
        if let (Request::FetchSnapshot(fetch), Some(term)) = (request, &mut self.term)
            && term.voters.contains(&fetch.replica)
            && let Some(member) = term.members.get_mut(&fetch.replica.id)
        {
            member.heard_at = now;
        }
    }

    pub(super) fn on_checked(
        &mut self,
        now: Instant,
        id: CorrelationId,
        response: &Result<ExtensionResponse, Unreachable>,
    ) {
        if let Some(term) = &mut self.term
            && term.check.as_ref().is_some_and(|check| check.id == id)
        {
            term.end_check(now, response, self.timing);
        }
    }

    /// Takes the replica's response to a voter change, if this policy requested the change.
    pub(super) fn on_response(&mut self, id: RequestId, response: &Response<LogRange>) {
        let (Response::AddVoter(outcome) | Response::RemoveVoter(outcome)) = response else {
            return;
        };
        let Some((_, node)) = self.request.take_if(|(own, _)| *own == id) else { return };
        if *outcome == Changed::DONE {
            tracing::info!(target: CHANGES, %node, "the automatic voter change is committed");
            self.term.iter_mut().for_each(|term| term.has_news = true);
            return;
        }
        let reason = outcome.message.as_deref();
        tracing::warn!(target: CHANGES, %node, reason, "the automatic voter change did not finish");
        // Another spare gets the next attempt.
        if let Some(member) = self.term.as_mut().and_then(|term| term.members.get_mut(&node)) {
            member.healthy_since = None;
        }
    }

    fn back_off(&mut self, now: Instant) {
        let delay = self.timing.delay;
        let is_repeat = now.since(self.optimize_at) < delay.saturating_mul(MAX_BACKOFF);
        self.backoff = if is_repeat { (self.backoff * 2).clamp(1, MAX_BACKOFF) } else { 1 };
        self.optimize_at = now + delay.saturating_mul(self.backoff);
    }
}

impl<R: Replies> Driver<R> {
    pub(super) fn on_check_fitness(&mut self, now: Instant, id: ReplyId) {
        let mut response = self.describe_apply(now);
        let directory = self.replica.describe(now).key.directory;
        response.directory_id = directory.map_or(Uuid::ZERO, |it| Uuid(*it.as_bytes()));
        response.pool_fingerprint = self.spares.as_ref().map_or(0, |it| it.fingerprint);
        response.is_under_repair = self.replica.is_under_repair();
        response.can_lead &= self.replica.guards().next().is_none() && !self.alarms.has_diverged();
        self.actions.extension_responses.push((id, ExtensionResponse::DescribeApply(Ok(response))));
    }

    /// Whether this node is a spare of a quorum that is still growing. An odd quorum of three or more
    /// is not, because a rollout of a higher count must finish before the leader acts on it.
    pub(super) fn is_needed_spare(&self, now: Instant) -> bool {
        let Some(Spares { policy, .. }) = self.spares.as_deref() else { return false };
        let view = self.replica.describe(now);
        let voters = view.committed_voters.as_ref().unwrap_or(&view.voters);
        policy.members.contains_key(&view.key.id)
            && !voters.contains(&view.key)
            && voters.len() < policy.count
            && (voters.len() == 1 || voters.len().is_multiple_of(2))
    }

    pub(super) fn run_spares(&mut self, now: Instant) {
        let Some(mut spares) = self.spares.take() else { return };
        let (previous, window) = (spares.term.take(), spares.timing.window);
        if let Some(epoch) = self.replica.leading_epoch() {
            // A leader that was paused has not been listening, so it starts over.
            let current = previous.filter(|it| it.epoch == epoch && now <= it.decided_at + window);
            let mut term = current.unwrap_or_else(|| Term::new(now, epoch));
            if self.lag.is_calling() {
                // That request has taken over the connection.
                term.check = None;
            } else if term.check.as_ref().is_some_and(|check| check.until <= now) {
                term.end_check(now, &Err(Unreachable::TimedOut), spares.timing);
            }
            // The policy's own change must be seen before its response, or it counts as an operator's.
            let is_changed = self.replica.voters().len() != term.voters.len();
            if term.has_news || is_changed || term.decided_at + window / ROUNDS_PER_WINDOW <= now {
                (term.decided_at, term.has_news) = (now, false);
                self.run_round(now, &mut spares, &mut term);
            }
            spares.term = Some(term);
        } else if previous.is_some() {
            self.alarms.pool = PoolStatus::default();
        }
        self.spares = Some(spares);
    }

    fn run_round(&mut self, now: Instant, spares: &mut Spares, term: &mut Term) {
        let Some(quorum) = self.replica.describe_quorum(now) else { return };
        let view = self.view_pool(now, spares, term, &quorum);
        let next = decide(&spares.policy, &view);
        self.alarms.pool = spares.status(now, term, &view, next.as_ref());
        self.check_next_member(now, spares, term);
        if let Some((step, reason)) = next {
            self.take_step(now, spares, term, step, &reason);
        }
    }

    fn view_pool(
        &self,
        now: Instant,
        spares: &Spares,
        term: &mut Term,
        quorum: &QuorumDescription,
    ) -> View {
        let Spares { policy, fingerprint, timing, request, .. } = spares;
        let voters = Vec::from_iter(quorum.voters.iter().map(|voter| voter.key));
        let has_target = self.replica.target().is_some();
        if has_target || !term.voters.is_empty() && voters != term.voters && request.is_none() {
            (term.disturbed_at, term.has_manual_change, term.rejoining) = (now, true, None);
        }
        term.voters = voters;
        let ids = || self.replica.voters().ids().chain(policy.members.keys().copied());
        term.members.retain(|id, _| ids().any(|it| it == *id));
        for id in ids() {
            let member = term.members.entry(id).or_insert_with(|| Member::new(now));
            let key = ReplicaKey::new(id, member.directory());
            let is_voter = term.voters.contains(&key);
            let advertised = self.replica.advertised_endpoint(key).filter(|_| !is_voter);
            member.set_alias(now, advertised.filter(|it| Some(*it) != policy.members.get(&id)));
            member.would_hand_back = is_voter && self.replica.would_hand_back(id);
        }
        let (members, attendance) = (term.members.iter_mut(), &self.alarms.attendance);
        let nodes: Vec<_> = members
            .map(|(id, it)| it.assess(now, *id, quorum, attendance, *fingerprint, *timing))
            .collect();
        let best = nodes.iter().filter(|it| it.voter.is_none()).map(|it| it.fitness).max();
        if best != Some(Fitness::Unfit) {
            term.had_spare_at = now;
        }
        let offsets = self.replica.voters_offset().zip(quorum.high_watermark);
        let is_busy = has_target
            || request.is_some()
            || offsets.is_none_or(|(voters, committed)| voters >= committed)
            || self.replica.describe(now).changes.is_some_and(|it| it.under_way.is_some())
            || !self.transfers.is_empty()
            || self.is_leaving();
        View {
            leader: quorum.leader,
            nodes,
            is_busy,
            is_settled: term.disturbed_at + timing.delay <= now,
            has_manual_change: term.has_manual_change,
            may_optimize: spares.optimize_at <= now,
            rejoining: term.rejoining,
        }
    }

    fn check_next_member(&mut self, now: Instant, spares: &Spares, term: &mut Term) {
        if term.check.is_some() || self.lag.is_calling() {
            return;
        }
        let others = term.members.iter().filter(|(id, _)| **id != self.replica.id());
        let due = others.filter(|(_, member)| member.check_at <= now).filter_map(|(id, member)| {
            let recorded = self.replica.voters().endpoint(*id, &spares.listener);
            Some((member.check_at, *id, spares.policy.members.get(id).or(recorded)?.clone()))
        });
        if let Some((_, to, endpoint)) = due.min() {
            let alias = term.members[&to].alias_to_check().cloned();
            let endpoint = alias.clone().unwrap_or(endpoint);
            let timeout = self.calls.request_timeout;
            let id = self.call_endpoint(endpoint, ExtensionRequest::CheckFitness, timeout);
            term.check =
                Some(Check { id, to, alias, until: now + timeout, committed: self.committed });
        }
    }

    fn take_step(
        &mut self,
        now: Instant,
        spares: &mut Spares,
        term: &mut Term,
        step: Step,
        reason: &str,
    ) {
        if matches!(step, Step::Spread(_) | Step::Transfer(_)) {
            spares.back_off(now);
        }
        let (node, request) = match step {
            Step::Wait => return,
            Step::Transfer(to) => {
                tracing::info!(target: CHANGES, %to, reason, "transferring the leadership automatically");
                return self.transfer_for_zone(now, to, spares.timing.window);
            }
            Step::Add(id) | Step::Spread(id) => {
                let voter = ReplicaKey::new(id, term.members[&id].directory());
                let address = spares.policy.members[&id].clone();
                tracing::info!(target: CHANGES, %voter, %address, reason, "adding a voter automatically");
                let endpoints = Endpoints::from([(spares.listener.clone(), address)]);
                let request = AddVoterRequest { voter, endpoints, ack_when_committed: true };
                (id, Request::AddVoter(request))
            }
            Step::Remove(id) | Step::RemoveDisk(id) => {
                let Some(voter) = self.replica.voters().key(id) else { return };
                tracing::info!(target: CHANGES, %voter, reason, "removing a voter automatically");
                (id, Request::RemoveVoter(voter))
            }
        };
        // The addition can be refused, and is then repeated.
        let is_rejoining = term.rejoining.is_some_and(|id| step == Step::Add(id));
        term.rejoining = (is_rejoining || matches!(step, Step::RemoveDisk(_))).then_some(node);
        self.last_request += 1;
        let id = RequestId(self.last_request);
        spares.request = Some((id, node));
        self.step(now, Input::Request { id, via: Via(spares.listener.clone()), request });
    }
}
