//! Chooses a replica's initial role from its stored election state.

use alloc::vec::Vec;

use crate::guard::Permission;
use crate::ids::Endpoints;
use crate::io::ElectionState;
use crate::outbox::Context;
use crate::reasons;
use crate::replica::Replica;
use crate::role::{Candidate, Follower, Rivals, Role, Tally, Unattached};

impl Replica {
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
