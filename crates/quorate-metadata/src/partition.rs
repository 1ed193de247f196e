//! A partition, and the row of 32-bit words that stores it.
//!
//! ```text
//! leader | leader epoch | partition epoch | flags | (length, broker ids)* | directories | padding
//! ```
//!
//! The flags say which of the six broker lists are present; an empty list takes no space. The
//! directories have four words per replica, and are absent if none is known. The padding has a zero
//! for each replica outside the ISR, so that a change of only the ISR moves no other row.

pub(crate) mod block;
pub(crate) mod change;
pub(crate) mod index;
pub(crate) mod table;

use std::fmt;

use quorate_wire::Uuid;
use quorate_wire::metadata::PartitionRecord;

/// The leader of an offline partition.
pub const NO_LEADER: i32 = -1;

const FLAGS: usize = 3;
const HEADER: usize = 4;
const LISTS: usize = 6;
/// The flags of the adding and removing replicas.
const REASSIGNMENT_LISTS: i32 = 0b00_1100;
/// The flags of the ELR and the last known ELR.
const ELR_LISTS: i32 = 0b11_0000;
/// The flag for leader recovery state 1 (KIP-704). Replay accepts only 0 and 1.
const RECOVERING: i32 = 1 << LISTS;
const HAS_DIRECTORIES: i32 = 2 << LISTS;

/// Identifies a partition. It is also the cursor of the partition iterators. Ids are ordered by
/// topic id, then by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct PartitionId {
    /// The topic id.
    pub topic: Uuid,
    /// The partition's index within the topic.
    pub index: i32,
}

impl PartitionId {
    /// Creates an id.
    pub fn new(topic: Uuid, index: i32) -> PartitionId {
        PartitionId { topic, index }
    }
}

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.topic, self.index)
    }
}

/// A borrowed view of a partition's state.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Partition<'a> {
    id: PartitionId,
    row: &'a [i32],
}

impl<'a> Partition<'a> {
    pub(crate) fn new(id: PartitionId, row: &'a [i32]) -> Partition<'a> {
        Partition { id, row }
    }

    pub(crate) fn row(&self) -> &'a [i32] {
        self.row
    }

    /// The topic id and index.
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// The leader's broker id, or [`NO_LEADER`].
    #[inline]
    pub fn leader(&self) -> i32 {
        self.row[0]
    }

    /// The leader epoch. Every change that names a leader increments it.
    pub fn leader_epoch(&self) -> i32 {
        self.row[1]
    }

    /// The partition epoch. Every change increments it.
    pub fn partition_epoch(&self) -> i32 {
        self.row[2]
    }

    /// 1 while the leader recovers from an unclean election (KIP-704), otherwise 0.
    #[inline]
    pub fn leader_recovery_state(&self) -> i8 {
        i8::from(self.row[FLAGS] & RECOVERING != 0)
    }

    /// The replicas, with the preferred leader first.
    #[inline]
    pub fn replicas(&self) -> &'a [i32] {
        self.list(0)
    }

    /// The in-sync replicas.
    #[inline]
    pub fn isr(&self) -> &'a [i32] {
        self.list(1)
    }

    /// The replicas that a reassignment is adding.
    #[inline]
    pub fn adding_replicas(&self) -> &'a [i32] {
        self.list(2)
    }

    /// The replicas that a reassignment is removing.
    #[inline]
    pub fn removing_replicas(&self) -> &'a [i32] {
        self.list(3)
    }

    /// The eligible leader replicas (KIP-966).
    #[inline]
    pub fn elr(&self) -> &'a [i32] {
        self.list(4)
    }

    /// The last known eligible leader replicas. Kafka stores the last known leader here.
    #[inline]
    pub fn last_known_elr(&self) -> &'a [i32] {
        self.list(5)
    }

    /// Whether a reassignment is in progress.
    #[inline]
    pub fn is_reassigning(&self) -> bool {
        self.row[FLAGS] & REASSIGNMENT_LISTS != 0
    }

    /// Whether the ELR or the last known ELR has a member.
    fn has_elr(&self) -> bool {
        self.row[FLAGS] & ELR_LISTS != 0
    }

    /// The log directory of each replica (KIP-858), or [`Uuid::ZERO`] where it is unknown.
    #[inline]
    pub fn directories(&self) -> impl ExactSizeIterator<Item = Uuid> + use<'a> {
        let words = self.directory_words();
        (0..self.replicas().len()).map(move |at| directory(words, at))
    }

    /// The log directory of a broker's replica, or `None` if the broker is not a replica.
    #[inline]
    pub fn directory_of(&self, broker: i32) -> Option<Uuid> {
        let at = self.replicas().iter().position(|id| *id == broker)?;
        Some(directory(self.directory_words(), at))
    }

    /// Copies the state into a record, without unknown tagged fields.
    ///
    /// Its directories are empty if none is known, and an empty ELR is `None`.
    pub fn to_record(&self) -> PartitionRecord {
        let mut record = PartitionRecord::default();
        self.copy_to(&mut record);
        record
    }

    /// Like [`Partition::to_record`], but reuses the lists of `record` and keeps its unknown fields.
    pub(crate) fn copy_to(&self, record: &mut PartitionRecord) {
        let optional = |list: &[i32]| (!list.is_empty()).then(|| list.to_vec());
        (record.topic_id, record.partition_id) = (self.id.topic, self.id.index);
        self.replicas().clone_into(&mut record.replicas);
        self.isr().clone_into(&mut record.isr);
        self.removing_replicas().clone_into(&mut record.removing_replicas);
        self.adding_replicas().clone_into(&mut record.adding_replicas);
        record.leader = self.leader();
        record.leader_recovery_state = self.leader_recovery_state();
        record.leader_epoch = self.leader_epoch();
        record.partition_epoch = self.partition_epoch();
        record.directories.clear();
        if self.row[FLAGS] & HAS_DIRECTORIES != 0 {
            record.directories.extend(self.directories());
        }
        record.eligible_leader_replicas = optional(self.elr());
        record.last_known_elr = optional(self.last_known_elr());
    }

    #[inline(always)]
    fn directory_words(&self) -> &'a [i32] {
        match self.row[FLAGS] & HAS_DIRECTORIES {
            0 => &[],
            _ => &self.skip_lists(LISTS)[..4 * self.replicas().len()],
        }
    }

    // With a constant number, this compiles to a few instructions.
    #[inline(always)]
    fn list(&self, number: usize) -> &'a [i32] {
        match self.row[FLAGS] & (1 << number) {
            0 => &[],
            _ => split_list(self.skip_lists(number)).0,
        }
    }

    /// Returns the words after the first `count` lists.
    #[inline(always)]
    fn skip_lists(&self, count: usize) -> &'a [i32] {
        let mut rest = &self.row[HEADER..];
        for number in 0..count {
            if self.row[FLAGS] & (1 << number) != 0 {
                rest = split_list(rest).1;
            }
        }
        rest
    }
}

impl fmt::Debug for Partition<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_record().fmt(f)
    }
}

#[inline]
fn directory(words: &[i32], at: usize) -> Uuid {
    let mut id = Uuid::ZERO;
    if let Some(words) = words.as_chunks::<4>().0.get(at) {
        id.0.copy_from_slice(words.map(i32::to_ne_bytes).as_flattened());
    }
    id
}

#[inline]
fn split_list(words: &[i32]) -> (&[i32], &[i32]) {
    words[1..].split_at(words[0].cast_unsigned() as usize)
}
