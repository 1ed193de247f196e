//! The startup checks of a [`Machine`], and the first snapshot and records of a cluster.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::OffsetAndEpoch;

use super::{Machine, Update};
use crate::error::guarded;
use crate::history::with_failures;
use crate::origin::Origin;
use crate::{App, Context, Level, Save, Scratch, StateError, record};

impl<A: App> Machine<A> {
    /// Sets how snapshots are checked, and repeats the check of a state on disk that has loaded one.
    pub fn check_snapshots(
        &mut self,
        scratch: Option<Scratch<A>>,
        ignores_digest: bool,
    ) -> Result<(), StateError> {
        (self.state.scratch, self.state.ignores_digest) = (scratch, ignores_digest);
        let checked = self.state.shared.read(|app| self.state.check_digest(app));
        checked.unwrap_or(Ok(())).map_err(StateError::Open)
    }

    /// Sets where the rows of a database go before a snapshot of the cluster first replaces them.
    pub fn save_replaced_rows(&mut self, save: Save) {
        self.state.save = Some(save);
    }

    /// Limits the real time for which a first leader reads its initial state in memory. The
    /// simulator sets no limit, so that its runs repeat.
    pub fn limit_initial_view(&mut self, timeout: Duration) {
        self.initial_view_timeout = Some(timeout);
    }

    /// Reads the state on disk of one of a cluster's first voters, unless it has applied the log's
    /// first record. Returns whether it may have data of its own.
    pub fn examine_initial_state(&mut self) -> Result<bool, StateError> {
        if self.state.resumed.is_some() && self.state.level == Level::FIRST {
            let origin = self.state.shared.read(|app| guarded(|| Origin::of(app)));
            self.state.own_origin = origin.unwrap_or(Ok(None)).map_err(|error| {
                StateError::Open(format!("cannot take a snapshot of its initial data: {error}"))
            })?;
        }
        Ok(self.state.own_origin.is_some_and(|own| own.items > 0))
    }

    /// Restores the clock and the version of a state that has no progress entries.
    pub fn continue_from(&mut self, last: Option<&Context>) -> Result<(), StateError> {
        match last {
            Some(last) => {
                (self.state.header.clock.time, self.state.level.required) =
                    (last.time, last.version)
            }
            None if self.state.deadline.is_some() => {
                let reason = "it has deadlines, but no clock; set `Recovery::last_applied`";
                return Err(StateError::Open(reason.to_owned()));
            }
            None => {}
        }
        Ok(())
    }

    /// The records of a snapshot with which a cluster can begin, or the reason why it fails.
    pub fn first_snapshot(&mut self) -> impl Iterator<Item = Result<Bytes, String>> + use<A> {
        // The state itself is the origin of the new cluster.
        self.state.header.origin = None;
        if self.state.level.format == 1 {
            self.state.level.change(self.reports.first_level());
        }
        with_failures(self.records().into_iter().flatten())
    }

    /// Stores that the state equals the [`Machine::first_snapshot`], so that it never loads that.
    pub fn resume_after(&mut self, id: OffsetAndEpoch) -> Result<(), StateError> {
        self.state.skip(id).map_err(StateError::Open)?;
        self.state.resumed = self.state.resumed.map(|_| id);
        self.run(|_| Ok(Update::Loaded(id)));
        Ok(())
    }

    /// The records with which the first leader begins the log.
    pub(super) fn first_records(&self) -> Vec<Bytes> {
        let level = self.reports.first_level();
        let origin = match self.state.resumed {
            _ if level.format < 3 => None,
            Some(_) => self.state.own_origin,
            // A snapshot that fails has its own alarm, and must not keep the cluster from starting.
            None => {
                let describe = |app: &A| match self.initial_view_timeout {
                    Some(timeout) => Origin::within(app, timeout),
                    None => Origin::of(app),
                };
                let origin = self.state.shared.read(|app| guarded(|| describe(app)).ok()?);
                origin.flatten().map(Origin::in_memory)
            }
        };
        let origin = origin.map(|origin| record::with_value(record::ORIGIN, &origin));
        [level.record()].into_iter().chain(origin).collect()
    }
}
