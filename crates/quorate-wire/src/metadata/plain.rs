//! A faster codec for the usual forms of the two records that make up nearly all of a large log.
//!
//! A *plain* record has short lists, and no tagged field besides a change's ISR and leader. These
//! functions decline all else, including every error, and leave it to the derived codec. That codec
//! defines the format; a property test compares the two.

use super::{MetadataRecord, PartitionChangeRecord, PartitionRecord};
use crate::codec::Uuid;

const FRAME_VERSION: u8 = 1;
const PARTITION: u8 = 3;
const PARTITION_CHANGE: u8 = 5;
const MAX_VERSION: u8 = 2;
/// The first version of PartitionRecord with directories.
const DIRECTORIES_VERSION: u8 = 1;
const ISR_TAG: u8 = 0;
const LEADER_TAG: u8 = 1;
const SAME_LEADER: i32 = -2;
const SAME_RECOVERY_STATE: i8 = -1;

/// The size limit of an encoded plain record, which is enough for eight replicas.
pub(super) const MAX_LEN: usize = 256;

/// Decodes plain records without allocating: each reuses the lists of the last one of its type.
#[derive(Debug)]
pub struct PlainDecoder {
    partition: MetadataRecord,
    change: MetadataRecord,
}

impl Default for PlainDecoder {
    fn default() -> PlainDecoder {
        PlainDecoder {
            partition: MetadataRecord::Partition(PartitionRecord::default()),
            change: MetadataRecord::PartitionChange(PartitionChangeRecord::default()),
        }
    }
}

impl PlainDecoder {
    /// Returns the same record as [`MetadataRecord::decode`], or `None` if it is not a plain one.
    pub fn decode(&mut self, value: &[u8]) -> Option<&MetadataRecord> {
        let [FRAME_VERSION, key, version @ 0..=MAX_VERSION, ref body @ ..] = *value else {
            return None;
        };
        let record = match key {
            PARTITION => &mut self.partition,
            PARTITION_CHANGE => &mut self.change,
            _ => return None,
        };
        let mut input = Input(body);
        match record {
            MetadataRecord::Partition(record) => input.partition(version, record)?,
            MetadataRecord::PartitionChange(record) => input.change(record)?,
            _ => return None,
        }
        input.0.is_empty().then_some(record)
    }
}

/// Encodes a record into `buffer`, if it is a plain one.
#[inline]
pub(super) fn encode<'a>(
    record: &MetadataRecord,
    version: i16,
    buffer: &'a mut [u8; MAX_LEN],
) -> Option<&'a [u8]> {
    let Ok(version @ 0..=MAX_VERSION) = u8::try_from(version) else { return None };
    let mut output = Output(buffer);
    match record {
        MetadataRecord::Partition(record) => output.partition(version, record)?,
        MetadataRecord::PartitionChange(record) => output.change(version, record)?,
        _ => return None,
    }
    let len = MAX_LEN - output.0.len();
    Some(&buffer[..len])
}

/// The unread bytes. Its methods are inlined, so that it stays in registers.
struct Input<'a>(&'a [u8]);

impl Input<'_> {
    #[inline(always)]
    fn partition(&mut self, version: u8, record: &mut PartitionRecord) -> Option<()> {
        record.partition_id = i32::from_be_bytes(self.array()?);
        record.topic_id = Uuid(self.array()?);
        self.list(&mut record.replicas, i32::from_be_bytes)?;
        self.list(&mut record.isr, i32::from_be_bytes)?;
        self.list(&mut record.removing_replicas, i32::from_be_bytes)?;
        self.list(&mut record.adding_replicas, i32::from_be_bytes)?;
        record.leader = i32::from_be_bytes(self.array()?);
        record.leader_epoch = i32::from_be_bytes(self.array()?);
        record.partition_epoch = i32::from_be_bytes(self.array()?);
        if version >= DIRECTORIES_VERSION {
            self.list(&mut record.directories, Uuid)?;
        } else {
            record.directories.clear();
        }
        let tags = self.short_varint()?;
        (tags == 0).then_some(())
    }

    #[inline(always)]
    fn change(&mut self, record: &mut PartitionChangeRecord) -> Option<()> {
        record.partition_id = i32::from_be_bytes(self.array()?);
        record.topic_id = Uuid(self.array()?);
        record.leader = SAME_LEADER;
        let mut has_isr = false;
        for _ in 0..self.short_varint()? {
            let [tag] = self.array()?;
            let size = self.short_varint()?;
            let before = self.0.len();
            match tag {
                ISR_TAG => {
                    self.list(record.isr.get_or_insert_default(), i32::from_be_bytes)?;
                    has_isr = true;
                }
                LEADER_TAG => record.leader = i32::from_be_bytes(self.array()?),
                _ => return None,
            }
            if before - self.0.len() != size {
                return None;
            }
        }
        if !has_isr {
            record.isr = None;
        }
        Some(())
    }

    #[inline(always)]
    fn list<T: Copy + Default, const N: usize>(
        &mut self,
        list: &mut Vec<T>,
        element: impl Fn([u8; N]) -> T,
    ) -> Option<()> {
        let count = self.short_varint()?.checked_sub(1)?;
        let (elements, _) = self.0.split_off(..count * N)?.as_chunks();
        // Neighboring records usually have lists of the same lengths.
        if list.len() != count {
            list.resize(count, T::default());
        }
        for (slot, bytes) in list.iter_mut().zip(elements) {
            *slot = element(*bytes);
        }
        Some(())
    }

    /// Reads an unsigned varint of one byte.
    #[inline(always)]
    fn short_varint(&mut self) -> Option<usize> {
        let [byte @ 0..0x80] = self.array()? else { return None };
        Some(byte.into())
    }

    #[inline(always)]
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*first)
    }
}

/// The unwritten part of a buffer. Its methods are inlined, so that it stays in registers.
struct Output<'a>(&'a mut [u8]);

impl Output<'_> {
    #[inline(always)]
    fn partition(&mut self, version: u8, record: &PartitionRecord) -> Option<()> {
        // The pattern names every field, so a new one cannot be dropped silently.
        let PartitionRecord {
            partition_id,
            topic_id,
            replicas,
            isr,
            removing_replicas,
            adding_replicas,
            leader,
            leader_recovery_state: 0,
            leader_epoch,
            partition_epoch,
            directories,
            eligible_leader_replicas: None,
            last_known_elr: None,
            unknown,
        } = record
        else {
            return None;
        };
        if !unknown.is_empty() {
            return None;
        }
        self.array([FRAME_VERSION, PARTITION, version])?;
        self.array(partition_id.to_be_bytes())?;
        self.array(topic_id.0)?;
        self.list(replicas, i32::to_be_bytes)?;
        self.list(isr, i32::to_be_bytes)?;
        self.list(removing_replicas, i32::to_be_bytes)?;
        self.list(adding_replicas, i32::to_be_bytes)?;
        self.array(leader.to_be_bytes())?;
        self.array(leader_epoch.to_be_bytes())?;
        self.array(partition_epoch.to_be_bytes())?;
        if version >= DIRECTORIES_VERSION {
            self.list(directories, |directory| directory.0)?;
        } else if !directories.is_empty() {
            return None;
        }
        self.short_varint(0)
    }

    #[inline(always)]
    fn change(&mut self, version: u8, record: &PartitionChangeRecord) -> Option<()> {
        let PartitionChangeRecord {
            partition_id,
            topic_id,
            isr,
            leader,
            replicas: None,
            removing_replicas: None,
            adding_replicas: None,
            leader_recovery_state: SAME_RECOVERY_STATE,
            directories: None,
            eligible_leader_replicas: None,
            last_known_elr: None,
            unknown,
        } = record
        else {
            return None;
        };
        if !unknown.is_empty() {
            return None;
        }
        let has_leader = *leader != SAME_LEADER;
        self.array([FRAME_VERSION, PARTITION_CHANGE, version])?;
        self.array(partition_id.to_be_bytes())?;
        self.array(topic_id.0)?;
        self.short_varint(usize::from(isr.is_some()) + usize::from(has_leader))?;
        if let Some(isr) = isr {
            self.array([ISR_TAG])?;
            self.short_varint(1 + size_of_val(isr.as_slice()))?;
            self.list(isr, i32::to_be_bytes)?;
        }
        if has_leader {
            self.array([LEADER_TAG])?;
            self.short_varint(size_of_val(leader))?;
            self.array(leader.to_be_bytes())?;
        }
        Some(())
    }

    #[inline(always)]
    fn list<T: Copy, const N: usize>(
        &mut self,
        list: &[T],
        bytes: impl Fn(T) -> [u8; N],
    ) -> Option<()> {
        self.short_varint(list.len() + 1)?;
        for element in list {
            self.array(bytes(*element))?;
        }
        Some(())
    }

    /// Writes an unsigned varint of one byte.
    #[inline(always)]
    fn short_varint(&mut self, value: usize) -> Option<()> {
        let Ok(byte @ 0..0x80) = u8::try_from(value) else { return None };
        self.array([byte])
    }

    #[inline(always)]
    fn array<const N: usize>(&mut self, bytes: [u8; N]) -> Option<()> {
        self.0.split_off_mut(..N)?.copy_from_slice(&bytes);
        Some(())
    }
}

#[cfg(test)]
mod tests;
