//! The rules of [`App`](crate::App) that a failed check names, each with its remedy.

use crate::Error;

#[derive(Clone, Copy)]
pub(super) enum Rule {
    NoFailure,
    Deterministic,
    SeesItsBatch,
    AnyState,
    FrozenView,
    CompleteLoad,
    CompleteOpen,
    AtomicApply,
    AtomicLoad,
    RequiredVersion,
    UncommittedDeadline,
}

impl Rule {
    pub(super) fn broken(self, evidence: impl std::fmt::Display) -> Error {
        format!("{evidence}. Rule: {}", self.text()).into()
    }

    fn text(self) -> &'static str {
        match self {
            Rule::NoFailure => {
                "`apply`, `on_deadline` and `commit` fail only if the replica cannot continue. \
                 Refuse a bad or repeated command in the reply"
            }
            Rule::Deterministic => {
                "the state, its digest and the replies depend only on the commands and their \
                 `Context`. Use no clock, random number or order of a hash map"
            }
            Rule::SeesItsBatch => {
                "`apply` and `on_deadline` see all earlier changes, also those that `commit` has \
                 not stored yet. Read through the open transaction or write batch"
            }
            Rule::AnyState => {
                "`snapshot` and `digest` work on every state. Handle the empty one too"
            }
            Rule::FrozenView => {
                "later commands and loads do not change a snapshot's view. Freeze it before \
                 `snapshot` returns; in SQLite, that takes a read after `BEGIN`"
            }
            Rule::CompleteLoad => {
                "`load` replaces the whole state with that of the snapshot. Put every field into \
                 the snapshot, clear the old state, read all items, and rebuild each index"
            }
            Rule::CompleteOpen => {
                "a state on disk is the same after a restart. Store every change in `commit`, and \
                 rebuild each index in `open`"
            }
            Rule::AtomicApply => {
                "changes are stored only by `commit`, atomically with the progress. Let `apply` \
                 and `on_deadline` write to a transaction that `commit` ends"
            }
            Rule::AtomicLoad => {
                "a load is stored only by `commit`, atomically with the progress. Let `load` write \
                 to a transaction, or to a new file that `commit` swaps in"
            }
            Rule::RequiredVersion => {
                "`required_version` is at most `version`. Raise `version` for a new command"
            }
            Rule::UncommittedDeadline => {
                "`next_deadline` includes the changes that `commit` has not stored yet. Keep it in \
                 memory, or read through the open transaction"
            }
        }
    }
}
