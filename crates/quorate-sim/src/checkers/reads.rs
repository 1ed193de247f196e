//! A linearizable read sees every write that was acknowledged, and every value that was read,
//! before it began. A state machine's position in the log stands for its value.

use std::collections::BTreeMap;

use quorate_core::Offset;

use super::{Checker, ensure};
use crate::facts::{Facts, Seen};

#[derive(Default)]
pub(crate) struct Reads {
    /// The end of the acknowledged writes, and the latest value read, when each read began.
    pending: BTreeMap<u64, (Offset, Offset)>,
    latest_read: Offset,
}

impl Checker for Reads {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        match *seen {
            Seen::ReadBegan { read } => {
                self.pending.insert(read, (facts.acknowledged, self.latest_read));
                Ok(())
            }
            Seen::ReadEnded { node, read, value } => {
                let what = |problem: String| format!("read {read} on n{} {problem}", node + 1);
                let began = self.pending.remove(&read);
                let (written, earlier) = began.ok_or_else(|| what("ends twice".to_owned()))?;
                let Some(value) = value else { return Ok(()) };
                self.latest_read = self.latest_read.max(value);
                let sees = |problem: String| what(format!("sees the log below {value}, {problem}"));
                ensure(value >= written, || sees(format!("after a write below {written}")))?;
                ensure(value >= earlier, || sees(format!("after a read below {earlier}")))?;
                ensure(value <= facts.committed_end(), || sees("which is uncommitted".to_owned()))
            }
            _ => Ok(()),
        }
    }
}
