//! A partition, and the row of 32-bit words that stores it.
//!
//! ```text
//! leader | leader epoch | partition epoch | flags | (length, broker ids)* | directories
//! ```
//!
//! The flags say which of the six broker lists are present; an empty list takes no space. The rest
//! of the row is four words per replica for its directory, or nothing if no directory is known.

pub(crate) mod change;
pub(crate) mod index;

use std::cmp::Ordering;
use std::fmt;

use quorate_wire::metadata::PartitionRecord;
use quorate_wire::{UnknownTags, Uuid};

/// The leader of an offline partition.
pub const NO_LEADER: i32 = -1;

const FLAGS: usize = 3;
const HEADER: usize = 4;
const LISTS: usize = 6;
/// The flag for leader recovery state 1 (KIP-704). Replay accepts only 0 and 1.
const RECOVERING: i32 = 1 << LISTS;

/// Identifies a partition. It is also the cursor of the partition iterators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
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

/// Orders by topic id, then by index.
impl Ord for PartitionId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // The same order as `Uuid`'s, without a call to `memcmp`.
        let topic = |id: &Self| u128::from_be_bytes(id.topic.0);
        topic(self).cmp(&topic(other)).then(self.index.cmp(&other.index))
    }
}

impl PartialOrd for PartitionId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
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

    /// The topic id and index.
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// The leader's broker id, or [`NO_LEADER`].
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
    pub fn leader_recovery_state(&self) -> i8 {
        i8::from(self.row[FLAGS] & RECOVERING != 0)
    }

    /// The replicas, with the preferred leader first.
    pub fn replicas(&self) -> &'a [i32] {
        self.list(0)
    }

    /// The in-sync replicas.
    pub fn isr(&self) -> &'a [i32] {
        self.list(1)
    }

    /// The replicas that a reassignment is adding.
    pub fn adding_replicas(&self) -> &'a [i32] {
        self.list(2)
    }

    /// The replicas that a reassignment is removing.
    pub fn removing_replicas(&self) -> &'a [i32] {
        self.list(3)
    }

    /// The eligible leader replicas (KIP-966).
    pub fn elr(&self) -> &'a [i32] {
        self.list(4)
    }

    /// The last known eligible leader replicas. Kafka stores the last known leader here.
    pub fn last_known_elr(&self) -> &'a [i32] {
        self.list(5)
    }

    /// Whether a reassignment is in progress.
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas().is_empty() || !self.removing_replicas().is_empty()
    }

    /// The log directory of each replica (KIP-858), or [`Uuid::ZERO`] where it is unknown.
    pub fn directories(&self) -> impl ExactSizeIterator<Item = Uuid> + use<'a> {
        let (directories, _) = self.skip_lists(LISTS).as_chunks::<4>();
        (0..self.replicas().len()).map(move |at| {
            let mut id = Uuid::ZERO;
            if let Some(words) = directories.get(at) {
                id.0.copy_from_slice(words.map(i32::to_ne_bytes).as_flattened());
            }
            id
        })
    }

    /// The log directory of a broker's replica, or `None` if the broker is not a replica.
    pub fn directory_of(&self, broker: i32) -> Option<Uuid> {
        self.directories().nth(self.replicas().iter().position(|id| *id == broker)?)
    }

    /// Copies the state into a record, without unknown tagged fields.
    ///
    /// Its directories are empty if none is known, and an empty ELR is `None`.
    pub fn to_record(&self) -> PartitionRecord {
        let optional = |list: &[i32]| (!list.is_empty()).then(|| list.to_vec());
        PartitionRecord {
            partition_id: self.id.index,
            topic_id: self.id.topic,
            replicas: self.replicas().to_vec(),
            isr: self.isr().to_vec(),
            removing_replicas: self.removing_replicas().to_vec(),
            adding_replicas: self.adding_replicas().to_vec(),
            leader: self.leader(),
            leader_recovery_state: self.leader_recovery_state(),
            leader_epoch: self.leader_epoch(),
            partition_epoch: self.partition_epoch(),
            directories: match self.skip_lists(LISTS) {
                [] => Vec::new(),
                _ => self.directories().collect(),
            },
            eligible_leader_replicas: optional(self.elr()),
            last_known_elr: optional(self.last_known_elr()),
            unknown: UnknownTags::default(),
        }
    }

    fn list(&self, number: usize) -> &'a [i32] {
        match self.row[FLAGS] & (1 << number) {
            0 => &[],
            _ => split_list(self.skip_lists(number)).0,
        }
    }

    /// Returns the words after the first `count` lists.
    fn skip_lists(&self, count: usize) -> &'a [i32] {
        let present = (self.row[FLAGS] & ((1 << count) - 1)).count_ones();
        (0..present).fold(&self.row[HEADER..], |rest, _| split_list(rest).1)
    }
}

impl fmt::Debug for Partition<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_record().fmt(f)
    }
}

fn split_list(words: &[i32]) -> (&[i32], &[i32]) {
    words[1..].split_at(words[0].cast_unsigned() as usize)
}

/// Builds the row of a record that [`change`] has validated and normalized.
pub(crate) fn row(record: &PartitionRecord) -> Vec<i32> {
    let lists: [&[i32]; LISTS] = [
        &record.replicas,
        &record.isr,
        &record.adding_replicas,
        &record.removing_replicas,
        record.eligible_leader_replicas.as_deref().unwrap_or_default(),
        record.last_known_elr.as_deref().unwrap_or_default(),
    ];
    let list_words: usize = lists.iter().map(|list| 1 + list.len()).sum();
    let mut row = Vec::with_capacity(HEADER + list_words + 4 * record.directories.len());
    let flags = if record.leader_recovery_state == 0 { 0 } else { RECOVERING };
    row.extend([record.leader, record.leader_epoch, record.partition_epoch, flags]);
    for (number, list) in lists.into_iter().enumerate().filter(|(_, list)| !list.is_empty()) {
        row[FLAGS] |= 1 << number;
        row.push(i32::try_from(list.len()).expect("a record is smaller than 2 GiB"));
        row.extend_from_slice(list);
    }
    for directory in &record.directories {
        row.extend(directory.0.as_chunks().0.iter().copied().map(i32::from_ne_bytes));
    }
    row
}
