//! The inputs with a reply, or on which a reply depends, and what must hold after each.

use bytes::Bytes;
use quorate_core::ids::Offset;
use quorate_core::io::{CorrelationId, Input, Output, Reply};
use quorate_core::message::{ErrorCode, Response};
use quorate_core::read::{ReadState, ReadTicket};

use super::guards::GuardRules;
use super::life::{Facts, Life};
use super::{Driver, making};
use crate::source::Source;

/// The names under which accepted commands are counted. A read counts once it is confirmed.
pub(super) const NAMES: [&str; 14] = [
    "Push",
    "SnapshotVoters",
    "a comparison that accepts the leader",
    "a comparison that finds another history",
    "BeginRead",
    "ReadIndex",
    "BeginTransfer",
    "FetchProgress",
    "ForgetSnapshot",
    "LastBatch",
    "Restart",
    "OfferStream",
    "Acknowledgement",
    "LeaderHost",
];

/// A read that is not confirmed yet.
pub(super) struct Read {
    ticket: ReadTicket,
    /// The high watermark and the latest request when the read began.
    committed: Offset,
    last_request: CorrelationId,
    /// Whether a peer has accepted a later request, or the leader has needed no peer.
    has_proof: bool,
}

impl Driver<'_> {
    pub(super) fn command(&mut self, source: &mut Source<'_>) {
        let facts = &self.life.facts;
        match source.below(7) {
            0 => self.begin_read(),
            1 => {
                let (epoch, index) = (making::epoch(source, facts), making::offset(source, facts));
                let is_current = epoch == facts.epoch;
                let is_accepted = self.accepts("ReadIndex", Input::ReadIndex { epoch, index });
                assert!(is_current || !is_accepted, "takes a read index of epoch {epoch}");
            }
            2 => {
                let (to, timeout) = (making::node(source), making::waiting(source));
                let is_peer = to != self.config.node && self.replica.voters().find(to).is_some();
                let may_transfer = is_peer && self.replica.leading_epoch().is_some();
                let is_accepted =
                    self.accepts("BeginTransfer", Input::BeginTransfer { to, timeout });
                assert!(may_transfer || !is_accepted, "transfers to {to}");
            }
            3 => {
                let Some(sent) = self.life.sent.iter().nth_back(source.below(4)) else { return };
                self.accepts("FetchProgress", Input::FetchProgress(sent.id));
            }
            4 => {
                let at = source.below(facts.snapshots.len().max(1));
                let Some(snapshot) = facts.snapshots.get(at) else { return };
                let (id, is_inner) = (snapshot.id, 0 < at && at + 1 < facts.snapshots.len());
                let is_forgotten = self.accepts("ForgetSnapshot", Input::ForgetSnapshot(id));
                assert_eq!(is_forgotten, is_inner, "only the earliest and latest snapshot stay");
                self.life.facts.snapshots.retain(|it| !is_forgotten || it.id != id);
            }
            6 => {
                let epoch = making::epoch(source, facts);
                let is_current = epoch == facts.epoch;
                let input = Input::LeaderHost { epoch, is_silent: source.below(3) > 0 };
                let is_accepted = self.accepts("LeaderHost", input);
                assert!(is_current || !is_accepted, "takes a hint about epoch {epoch}");
            }
            _ => self.restart(source),
        }
        self.step(Input::Tick);
    }

    pub(super) fn load_last_batch(&mut self, source: &mut Source<'_>) {
        if self.replica.batch_to_compare().is_some() {
            let choices = [Some(making::BATCH), Some(making::BATCH), Some(b"other"), None];
            let batch = if self.is_extended { source.pick(&choices) } else { choices[0] };
            self.accepts("LastBatch", Input::LastBatch(batch.map(Bytes::from_static)));
        }
    }

    pub(super) fn load_snapshot_voters(&mut self, source: &mut Source<'_>) {
        if self.replica.needs_snapshot_voters() {
            let voters = (self.is_extended && source.flag()).then(|| making::voters(source));
            self.accepts("SnapshotVoters", Input::SnapshotVoters(voters));
        }
    }

    pub(super) fn accepts(&mut self, name: &'static str, input: Input) -> bool {
        let is_accepted = self.run(input) == Reply::Done;
        self.reach.commands.extend(is_accepted.then_some(name));
        is_accepted
    }

    /// Reopens the directory, which can hold anything. Earlier requests can still get responses.
    fn restart(&mut self, source: &mut Source<'_>) {
        if !self.replica.can_restart() {
            return;
        }
        let (mut recovered, mut bounds) = making::recovered(source);
        making::damage(source, &mut recovered, &mut bounds);
        let facts = Facts::new(&self.config, &recovered, bounds);
        let (before, mut output) = (self.replica.clone(), Output::default());
        let restart = Input::Restart { recovered: Box::new(recovered), new_directory_id: None };
        if self.replica.step(self.now, restart, &mut output) != Reply::Done {
            return assert_eq!((&self.replica, output), (&before, Output::default()));
        }
        self.reach.commands.insert("Restart");
        let sent = std::mem::take(&mut self.life.sent);
        assert!(!sent.iter().any(|it| self.replica.awaits(it.id)), "reuses a correlation id");
        self.guards = GuardRules::start(&self.replica, &output);
        self.life = Life::new(facts, output.deadline);
        self.life.sent = sent;
        self.life.inherited = before.contradiction();
        self.life.check(&self.replica, self.now, &mut output, 0);
        self.load_last_batch(source);
    }

    fn begin_read(&mut self) {
        let overlaps = self.reads.len() % 3 == 1;
        let leads = self.replica.leading_epoch().is_some();
        let committed = self.life.facts.high_watermark;
        let last_request = self.life.last_correlation;
        self.life.may_overlap |= overlaps && leads;
        let reply = self.run(Input::BeginRead { overlaps });
        assert_eq!(matches!(reply, Reply::Read(_)), leads);
        if let Reply::Read(ticket) = reply {
            self.reads.push(Read { ticket, committed, last_request, has_proof: false });
        }
    }

    pub(super) fn note_confirmation(&mut self, input: &Input) {
        if let Input::Response { id, response: Ok(Response::BeginQuorumEpoch(response)) } = input {
            for read in &mut self.reads {
                read.has_proof |= response.error == ErrorCode::NONE && *id > read.last_request;
            }
        }
    }

    pub(super) fn check_reads(&mut self) {
        self.reads.retain_mut(|read| {
            read.has_proof |= self.replica.voters().ids().eq([self.config.node]);
            let state = self.replica.read_state(&read.ticket);
            if let ReadState::Confirmed(index) = state {
                assert!(read.has_proof, "confirms a read that no peer has confirmed");
                let range = read.committed..=self.life.facts.high_watermark;
                assert!(range.contains(&index), "read index {index} outside {range:?}");
                self.reach.commands.insert("BeginRead");
            }
            state == ReadState::Pending
        });
    }
}
