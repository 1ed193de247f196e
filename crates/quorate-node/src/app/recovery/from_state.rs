//! A recovery whose source is an application's state, without any log.

use std::io;

use quorate_app::Machine;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_driver::StateMachine as _;
use quorate_storage::{RealFs, format};

use super::{Recovered, Recovery, Result, STAGED_FILE};
use crate::app::backup::{Part, unblock};
use crate::app::{App, Backup, BackupError, Context, StateError, initial_state};

impl Recovery {
    /// For [`from_state`](Recovery::from_state) with a state that has no progress entries, such as one
    /// exported from memory: the context of its last call. The clock and the version continue from
    /// it, and offsets continue above it. A state with deadlines needs this.
    pub fn last_applied(self, at: Context) -> Recovery {
        Recovery { last_applied: Some(at), ..self }
    }

    /// Begins the cluster named `cluster` with the state of `app`. Use it when only a database is
    /// left, or to replicate an existing one. Then start the node with the same database, or with an
    /// empty state in memory.
    ///
    /// A database that belonged to the cluster keeps its sessions and its clock. Any other state has
    /// no sessions, and may need [`last_applied`](Recovery::last_applied). A state does not name
    /// the old nodes, so pass them to [`peers`](Recovery::peers).
    ///
    /// # Errors
    /// See [`BackupError`]. The state's snapshot is written before the directory's log is moved.
    pub async fn from_state<A: App>(self, cluster: &str, app: A) -> Result<Recovered> {
        let cluster = cluster.to_owned();
        unblock(self.dir.clone(), move || self.install_state(cluster, app)).await
    }

    fn install_state<A: App>(&self, cluster: String, app: A) -> Result<Recovered> {
        if self.end.is_some() || self.cluster.is_some() || !self.sources.is_empty() {
            let reason =
                "`from_state` reads no log; leave out `end_offset`, `cluster` and `source`";
            return Err(BackupError::Invalid(reason.to_owned()));
        }
        let invalid = |error: StateError| BackupError::Invalid(error.to_string());
        let mut machine = Machine::open(app, &cluster, 0, |_| true, drop).map_err(invalid)?;
        machine.check_snapshots(None, false).map_err(invalid)?;
        let position = machine.resumes_at().filter(|at| at.offset > Offset::ZERO);
        if position.is_none() {
            machine.continue_from(self.last_applied.as_ref()).map_err(invalid)?;
        }
        let given = self
            .last_applied
            .map(|at| OffsetAndEpoch::new(Offset(at.offset.0.saturating_add(1)), at.epoch));
        let position = position.or(given).unwrap_or(initial_state::POSITION);
        let (backup, staged) =
            (Backup::new(cluster, position, Vec::new()), self.dir.join(STAGED_FILE));
        let mut result = self.check(&backup, &self.dir)?;
        result.warnings.extend(self.later_log(&backup));
        let parts = machine.first_snapshot().map(|record| {
            let failed = |reason| BackupError::Invalid(format!("the snapshot failed: {reason}"));
            record.map(Part::Record).map_err(failed)
        });
        if self.is_dry_run {
            return backup.write(io::sink(), &staged, position, parts).map(|()| result);
        }
        format::create_dirs(&RealFs, &self.dir)?;
        backup.save(&staged, position, parts)?;
        let (backup, reader) = Backup::open(&staged)?;
        self.install(&backup, &reader, &mut result)?;
        machine.resume_after(position).map_err(invalid)?;
        self.remove_staged().map(|()| result)
    }
}
