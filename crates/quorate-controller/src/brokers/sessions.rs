//! Broker sessions. An unfenced broker has a session or is being fenced.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;

use crate::turn::Turn;

const UNKNOWN_OFFSET: i64 = -1;

/// The sessions of registered brokers, by broker id.
pub(super) struct Sessions {
    sessions: BTreeMap<i32, Session>,
    timeout: Duration,
    /// No session starts before this time. Brokers notice a lost controller host by their own
    /// timers, so an early election must not shorten their time to find the new leader.
    earliest_start: Instant,
    next_check: Instant,
}

struct Session {
    last_contact: Instant,
    applied_offset: i64,
}

impl Sessions {
    /// Gives each unfenced broker a full session in which to find the new leader.
    pub(super) fn new(turn: &Turn<'_, '_>) -> Sessions {
        let timeout = turn.config().broker_session_timeout;
        let mut sessions = Sessions {
            sessions: BTreeMap::new(),
            timeout,
            earliest_start: turn.cx.failover_timeout_at(),
            next_check: turn.now(),
        };
        for broker in turn.latest().brokers().filter(|broker| !broker.is_fenced()) {
            sessions.renew(broker.id(), turn.now(), UNKNOWN_OFFSET);
        }
        sessions
    }

    pub(super) fn deadline(&self) -> Instant {
        self.next_check
    }

    pub(super) fn renew(&mut self, broker: i32, now: Instant, applied_offset: i64) {
        self.sessions.insert(broker, Session { last_contact: now, applied_offset });
    }

    pub(super) fn end(&mut self, broker: i32) {
        self.sessions.remove(&broker);
    }

    pub(super) fn contains(&self, broker: i32) -> bool {
        self.sessions.contains_key(&broker)
    }

    pub(super) fn last_contact(&self, broker: i32) -> Option<Instant> {
        self.sessions.get(&broker).map(|session| session.last_contact)
    }

    /// The last metadata offset that a broker has reported to this leader.
    pub(super) fn applied_offset(&self, broker: i32) -> i64 {
        self.sessions.get(&broker).map_or(UNKNOWN_OFFSET, |session| session.applied_offset)
    }

    /// Ends the sessions that have timed out, and returns their brokers, longest silent first.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<i32> {
        if now < self.next_check {
            return Vec::new();
        }
        // A late check means that the controller stalled, and heartbeats may still be unread in
        // its sockets. That time does not count against the brokers.
        let interval = (self.timeout / 8).max(Duration::from_millis(1));
        let delay = now.since(self.next_check);
        let stall = if delay > interval { delay } else { Duration::ZERO };
        self.next_check = now + interval;
        let mut expired = Vec::new();
        self.sessions.retain(|&broker, session| {
            session.last_contact = now.min(session.last_contact + stall);
            let expiry = session.last_contact.max(self.earliest_start) + self.timeout;
            if expiry <= now {
                expired.push((expiry, broker));
                return false;
            }
            self.next_check = self.next_check.min(expiry);
            true
        });
        expired.sort_unstable();
        expired.into_iter().map(|(_, broker)| broker).collect()
    }
}
