//! What a client knows to be committed is on the media of a majority when it is told so, and on the disk of at
//! least one voter that lives for ever after. The media are looked at: what storage says of them does not count.

use bytes::Bytes;
use quorate_core::io::Event;
use quorate_core::voters::VoterSet;
use quorate_core::{Offset, ReplicaKey};
use quorate_driver::Outcome;
use quorate_storage::{StoreWrite, checkpoint};
use quorate_wire::batch::batches;

use super::{Checker, ensure};
use crate::disk::SimFs;
use crate::facts::{Entry, Facts, Seen};
use crate::machine::log_dir;

#[derive(Default)]
pub(crate) struct Durability {
    /// All below was looked for on the media.
    seen: Offset,
    /// Who may have counted when something was last committed.
    voters: Vec<VoterSet>,
}

impl Checker for Durability {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        match seen {
            Seen::Event { node, event: Event::HighWatermark(_) } => {
                let leader = &facts.nodes[*node];
                if leader.is_leader() {
                    self.voters = leader.counted(facts.step).cloned().collect();
                }
                Ok(())
            }
            Seen::Outcome { outcome: Outcome::Committed { offset, .. }, disks, .. } => {
                self.on_media(facts, *offset, disks)
            }
            Seen::Crashed { .. }
            | Seen::Started { .. }
            | Seen::Persisted { write: StoreWrite::Truncate { .. }, .. } => on_a_disk(facts),
            _ => Ok(()),
        }
    }
}

impl Durability {
    fn on_media(
        &mut self,
        facts: &Facts,
        offset: Offset,
        disks: &[Option<SimFs>],
    ) -> Result<(), String> {
        let index = facts.committed.partition_point(|(entry, _)| entry.end <= offset);
        let Some((entry, _)) = facts.committed.get(index).filter(|_| offset >= self.seen) else {
            return Ok(());
        };
        self.seen = entry.end;
        let is_there = |key: &ReplicaKey| {
            let alive = facts.nodes.iter().position(|node| node.key.is_named_by(key));
            match alive.and_then(|node| disks.get(node)) {
                Some(Some(disk)) => has(disk, entry),
                // What went wrong later has kept its promise until then.
                Some(None) | None => {
                    let mut disks = facts.disk_of(key).into_iter().chain(facts.promises_of(key));
                    disks.any(|disk| disk.has(index, entry))
                }
            }
        };
        let holders = |voters: &VoterSet| {
            voters.ids().filter_map(|id| voters.key(id)).filter(is_there).count()
        };
        let is_held = self.voters.iter().any(|voters| holders(voters) >= voters.majority());
        ensure(is_held, || {
            let counts = self.voters.iter().map(|voters| (holders(voters), voters.len()));
            format!(
                "a client hears that {}@{} is committed, which {:?} disks have synced",
                entry.base,
                entry.epoch,
                counts.collect::<Vec<_>>()
            )
        })
    }
}

fn has(disk: &SimFs, entry: &Entry) -> bool {
    disk.inner.any_on_media(&log_dir(), |name, content| {
        name.ends_with(".log") && batch_at(content, entry.base) == Some(&entry.bytes)
            || checkpoint::parse_file_name(name).is_some_and(|id| id.offset >= entry.end)
                && is_whole(content)
    })
}

/// Whether a snapshot has all its batches, from the header to the footer.
fn is_whole(snapshot: &[u8]) -> bool {
    let mut are_control = Vec::new();
    for batch in batches(Bytes::copy_from_slice(snapshot)) {
        let Ok(batch) = batch else { return false };
        are_control.push(batch.is_control());
    }
    are_control.len() > 1 && are_control.first() == Some(&true) && are_control.last() == Some(&true)
}

/// The batch of a segment that begins at this offset: each begins with its offset and its length after both.
fn batch_at(mut segment: &[u8], base: Offset) -> Option<&[u8]> {
    loop {
        let (offset, rest) = segment.split_first_chunk::<8>()?;
        let (length, _) = rest.split_first_chunk::<4>()?;
        let length = 12 + usize::try_from(i32::from_be_bytes(*length)).ok()?;
        let (batch, rest) = segment.split_at_checked(length)?;
        if i64::from_be_bytes(*offset) >= base.0 {
            return (i64::from_be_bytes(*offset) == base.0).then_some(batch);
        }
        segment = rest;
    }
}

fn on_a_disk(facts: &Facts) -> Result<(), String> {
    let due = facts.committed.partition_point(|(entry, _)| entry.base < facts.acknowledged);
    let Some(last) = due.checked_sub(1) else { return Ok(()) };
    let committed = &facts.committed[last].0;
    let holders = facts.nodes.iter().filter(|node| node.durable.has(last, committed));
    ensure(holders.count() > 0, || {
        format!("the acknowledged {}@{} is on no disk", committed.base, committed.epoch)
    })
}
