//! The entries of a revocation list, as a sorted index into its DER.
//!
//! x509-parser builds every entry with its extensions, which takes twenty times the size of the
//! list. So it gets only the other fields.

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use x509_parser::asn1_rs::FromDer;
use x509_parser::time::ASN1Time;

use crate::tls::certificate::id;

const BOOLEAN: u8 = 1;
const INTEGER: u8 = 2;
const SEQUENCE: u8 = 0x30;
/// The encoded reason with which a delta list ends a suspension.
const REMOVE_FROM_LIST: &[u8] = &[10, 1, 8];
const MIN_ENTRY_BYTES: usize = 18;

/// Sorted by serial number, and then by time.
pub(super) struct Entries(Vec<Entry>);

struct Entry {
    /// The position in the list's DER, without leading zeros.
    serial: Range<u32>,
    revoked_from_seconds: u64,
}

impl Entry {
    fn serial<'a>(&self, der: &'a [u8]) -> &'a [u8] {
        &der[self.serial.start as usize..self.serial.end as usize]
    }
}

impl Entries {
    /// Indexes `entries`, which [`separate`] has found in `der`.
    pub(super) fn index(der: &[u8], mut entries: &[u8], is_delta: bool) -> Option<Self> {
        let position = |at: *const u8| u32::try_from(at.addr() - der.as_ptr().addr()).ok();
        let mut index =
            Vec::with_capacity(values(entries).take(der.len() / MIN_ENTRY_BYTES).count());
        while !entries.is_empty() {
            let (SEQUENCE, mut fields) = take(&mut entries)? else { return None };
            let (INTEGER, serial) = take(&mut fields)? else { return None };
            let (mut rest, date) = ASN1Time::from_der(fields).ok()?;
            let mut revoked_from_seconds = date.timestamp().try_into().unwrap_or(0);
            let mut is_removal = false;
            for (_, mut extension) in values(take(&mut rest).unwrap_or_default().1) {
                let is_reason = matches!(take(&mut extension), Some((_, id::REASON)));
                for (tag, content) in values(extension) {
                    // A critical extension may change the meaning of the date.
                    if tag == BOOLEAN && content != [0] {
                        revoked_from_seconds = 0;
                    }
                    is_removal |= is_delta && is_reason && content == REMOVE_FROM_LIST;
                }
            }
            if !is_removal {
                let Range { start, end } = trim(serial).as_ptr_range();
                index
                    .push(Entry { serial: position(start)?..position(end)?, revoked_from_seconds });
            }
        }
        index.sort_unstable_by_key(|entry| (entry.serial(der), entry.revoked_from_seconds));
        Some(Self(index))
    }

    /// Returns the earliest time from which a serial number is revoked.
    pub(super) fn find(&self, der: &[u8], serial: &[u8]) -> Option<SystemTime> {
        let serial = trim(serial);
        let entry = self.0.get(self.0.partition_point(|entry| entry.serial(der) < serial))?;
        let from = UNIX_EPOCH + Duration::from_secs(entry.revoked_from_seconds);
        (entry.serial(der) == serial).then_some(from)
    }
}

/// Returns a copy of a list without its entries, and the entries. The copy is charged to `budget`.
pub(super) fn separate<'a>(der: &'a [u8], budget: &mut usize) -> Option<(Vec<u8>, &'a [u8])> {
    let mut trailing = der;
    let (SEQUENCE, mut signature) = take(&mut trailing)? else { return None };
    let (SEQUENCE, signed) = take(&mut signature)? else { return None };
    let (mut before, mut entries, mut after, mut sequences) = (signed, &der[..0], signed, 0);
    while !after.is_empty() {
        let start = signed.len() - after.len();
        let (tag, content) = take(&mut after)?;
        sequences += usize::from(tag == SEQUENCE);
        // The algorithm and the issuer are the other two sequences.
        if sequences == 3 {
            (before, entries) = (&signed[..start], content);
            break;
        }
    }
    *budget = budget.checked_sub(der.len() - entries.len())?;
    let placeholder = if sequences == 3 { sequence(&[]) } else { Vec::new() };
    let copy = sequence(&[&sequence(&[before, &placeholder, after]), signature]);
    trailing.is_empty().then_some((copy, entries))
}

/// Removes the first value from `der`, and returns its tag and content.
fn take<'a>(der: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let [tag, first, rest @ ..] = *der else { return None };
    let (length, rest) = match *first {
        0..=0x7f => (usize::from(*first), rest),
        0x81..=0x84 => {
            let (bytes, rest) = rest.split_at_checked(usize::from(first & 7))?;
            (bytes.iter().fold(0, |length, &byte| length << 8 | usize::from(byte)), rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    *der = rest;
    Some((*tag, content))
}

/// Iterates up to the first malformed value.
fn values(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || take(&mut der))
}

fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let header = match trim(&length) {
        [] => vec![SEQUENCE, 0],
        &[short @ ..0x80] => vec![SEQUENCE, short],
        long => [&[SEQUENCE, 0x80 | long.len().to_le_bytes()[0]], long].concat(),
    };
    [header, content].concat()
}

fn trim(mut number: &[u8]) -> &[u8] {
    while let [0, rest @ ..] = number {
        number = rest;
    }
    number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_entry_counts_and_only_a_delta_list_has_removals() {
        let entry = |serial: &[u8], second: u8, extension: &[u8]| {
            let date = format!("\x17\x0d7001010000{second:02}Z");
            sequence(&[&[INTEGER], serial, date.as_bytes(), &sequence(&[&sequence(&[extension])])])
        };
        let der = [
            entry(&[2, 0, 200], 9, &[]),
            entry(&[1, 3], 7, &[6, 1, 42, BOOLEAN, 1, 255, 4, 0]),
            entry(&[1, 200], 5, &[]),
            entry(&[2, 1, 0], 8, &[6, 3, 85, 29, 21, 4, 3, 10, 1, 8]),
        ]
        .concat();
        for (is_delta, removed) in [(false, Some(8)), (true, None)] {
            let entries = Entries::index(&der, &der, is_delta).unwrap();
            let found = [&[0, 200][..], &[3], &[1, 0], &[1], &[201]].map(|serial| {
                Some(entries.find(&der, serial)?.duration_since(UNIX_EPOCH).ok()?.as_secs())
            });
            assert_eq!(found, [Some(5), Some(0), removed, None, None]);
        }
        let complete = (1..der.len()).filter_map(|end| Entries::index(&der, &der[..end], false));
        assert_eq!(complete.count(), 3);
    }

    #[test]
    fn only_the_entries_can_be_large() {
        let (empty, large) = (sequence(&[]), sequence(&[&[0; 1000]]));
        let fits = |fields: &[&[u8]]| separate(&sequence(&[&sequence(fields)]), &mut 99).is_some();
        assert!(fits(&[&empty, &empty, &large]) && !fits(&[&empty, &large, &empty]));
    }
}
