//! A replica writes nothing after its storage has failed, repeats no election state, and stores a
//! downloaded snapshot from start to end without gaps.

use std::collections::BTreeMap;

use quorate_core::OffsetAndEpoch;
use quorate_core::io::{ElectionState, Input, SnapshotWrite, Write};
use quorate_driver::driver::Step;

use super::{Checker, ensure};
use crate::facts::{Facts, Seen};

#[derive(Default)]
pub(crate) struct Writes(BTreeMap<usize, Writer>);

#[derive(Default)]
struct Writer {
    has_failed: bool,
    election: Option<ElectionState>,
    /// The snapshot being downloaded and the bytes stored so far.
    download: Option<(OffsetAndEpoch, u64)>,
    download_size: u64,
}

impl Checker for Writes {
    fn check(&mut self, _: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        match seen {
            Seen::Started { node, recovered, .. } => {
                self.0.insert(
                    *node,
                    Writer { election: recovered.election.clone(), ..Writer::default() },
                );
                Ok(())
            }
            Seen::Stepped { node, step } => self
                .0
                .entry(*node)
                .or_default()
                .check(step)
                .map_err(|what| format!("n{} {what}", node + 1)),
            _ => Ok(()),
        }
    }
}

impl Writer {
    fn check(&mut self, step: &Step) -> Result<(), String> {
        for (_, write) in &step.output.writes {
            ensure(!self.has_failed, || format!("writes {write:?} to failed storage"))?;
            if let Write::ElectionState(state) = write {
                let before = self.election.replace(state.clone());
                ensure(before != self.election, || format!("writes {state:?} again"))?;
            }
        }
        self.has_failed |= matches!(step.input, Some(Input::Storage(_)));
        for write in &step.output.snapshot_writes {
            let before = self.download;
            let is_in_order = match write {
                SnapshotWrite::Begin { id, size } => {
                    (self.download, self.download_size) = (Some((*id, 0)), *size);
                    true
                }
                SnapshotWrite::Append { id, position, bytes } => {
                    self.download = Some((*id, position + bytes.len() as u64));
                    before == Some((*id, *position)) && !bytes.is_empty()
                }
                SnapshotWrite::Finish { id } => {
                    self.download.take() == Some((*id, self.download_size))
                }
                SnapshotWrite::Abandon { id } => {
                    self.download.take_if(|(current, _)| current == id);
                    true
                }
            };
            ensure(is_in_order, || {
                format!("asks for {} after {before:?}", crate::trace::snapshot_write(write))
            })?;
        }
        Ok(())
    }
}
