//! Topics by id and by name.

use std::hash::{DefaultHasher, Hasher};

use quorate_wire::Uuid;

use crate::tree::{Map, Packed, Tree};

/// A row is the partition count, followed by the name.
const COUNT_BYTES: usize = size_of::<usize>();

/// A borrowed view of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic<'a> {
    id: Uuid,
    name: &'a str,
    partition_count: usize,
}

impl<'a> Topic<'a> {
    pub(crate) fn new(id: Uuid, row: &'a [u8]) -> Topic<'a> {
        let (count, name) = row.split_first_chunk().expect("a row starts with the count");
        let name = str::from_utf8(name).expect("the name was stored from a string");
        Topic { id, name, partition_count: usize::from_ne_bytes(*count) }
    }

    /// The topic id.
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// The topic name.
    pub fn name(&self) -> &'a str {
        self.name
    }

    /// The number of partitions.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }
}

#[derive(Clone, Default)]
pub(crate) struct Topics {
    pub(crate) rows: Tree<Uuid, Packed<u8>>,
    /// Keyed by [`hashes`], so that a name is stored only once. Lookups compare the real names.
    pub(crate) names: Map<((u32, u32), Uuid), ()>,
    /// A topic, and a change of its partition count that [`Topics::settle`] has yet to write.
    pending: Option<(Uuid, isize)>,
}

impl Topics {
    pub(crate) fn get(&self, id: Uuid) -> Option<Topic<'_>> {
        self.rows.get(&id).map(|row| Topic::new(id, row))
    }

    pub(crate) fn contains(&self, id: Uuid) -> bool {
        self.pending.is_some_and(|(pending, _)| pending == id) || self.rows.get(&id).is_some()
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<Topic<'_>> {
        let hashes = hashes(name);
        self.candidates(hashes, hashes).find(|topic| topic.name == name)
    }

    pub(crate) fn colliding(&self, name: &str) -> Option<Topic<'_>> {
        let (hash, _) = hashes(name);
        self.candidates((hash, 0), (hash, u32::MAX))
            .find(|topic| normalized(topic.name).eq(normalized(name)))
    }

    /// Creates or removes a topic that has no partitions. Returns the previous name.
    pub(crate) fn set(&mut self, id: Uuid, name: Option<&str>) -> Option<String> {
        self.settle();
        let row = name.map(|name| [&[0; COUNT_BYTES], name.as_bytes()].concat());
        let old = self.rows.set(&id, row.as_deref());
        let old = old.map(|row| Topic::new(id, &row).name.to_owned());
        if let Some(old) = &old {
            self.names.set(&(hashes(old), id), None);
        }
        if let Some(name) = name {
            self.names.set(&(hashes(name), id), Some(&()));
        }
        old
    }

    pub(crate) fn add_to_partition_count(&mut self, id: Uuid, change: isize) {
        match &mut self.pending {
            Some((topic, pending)) if *topic == id => *pending += change,
            _ => {
                self.settle();
                self.pending = Some((id, change));
            }
        }
    }

    pub(crate) fn settle(&mut self) {
        if let Some((id, change)) = self.pending.take()
            && let Some(count) = self.rows.get_mut(&id).and_then(|row| row.first_chunk_mut())
        {
            *count = usize::from_ne_bytes(*count).strict_add_signed(change).to_ne_bytes();
        }
    }

    fn candidates(&self, first: (u32, u32), last: (u32, u32)) -> impl Iterator<Item = Topic<'_>> {
        self.names
            .seek_past(move |(hashes, _)| *hashes < first)
            .take_while(move |((hashes, _), ())| *hashes <= last)
            .filter_map(|((_, id), ())| self.get(*id))
    }
}

/// Kafka's metric names do not distinguish `.` from `_`.
fn normalized(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().map(|byte| if byte == b'.' { b'_' } else { byte })
}

/// Hashes the normalized name and the exact name, so that colliding names sort together.
#[expect(clippy::cast_possible_truncation, reason = "any 32 bits of the hash will do")]
fn hashes(name: &str) -> (u32, u32) {
    // Fixed keys keep the simulator deterministic.
    let mut hasher = DefaultHasher::new();
    for part in name.as_bytes().split(|byte| matches!(byte, b'.' | b'_')) {
        hasher.write(part);
        hasher.write_u8(b'_');
    }
    let normalized = hasher.finish() as u32;
    hasher.write(name.as_bytes());
    (normalized, hasher.finish() as u32)
}
