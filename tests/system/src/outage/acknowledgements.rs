//! One partition's acknowledgements, in the order in which the messages were sent.
//!
//! kcat reports only the offset. Offsets follow the order of sending, but after a retry the
//! reports need not, and librdkafka can report a success without an offset.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// The key is an offset and 0. Reports without an offset count up from the highest key so far.
#[derive(Default)]
pub(super) struct Acknowledgements(BTreeMap<(i64, usize), Instant>);

impl Acknowledgements {
    /// Returns false for a repeated offset. A negative one is unknown.
    pub(super) fn insert(&mut self, offset: i64, time: Instant) -> bool {
        let (highest, count) = self.0.keys().next_back().copied().unwrap_or((-1, 0));
        self.0.insert(if offset < 0 { (highest, count + 1) } else { (offset, 0) }, time).is_none()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn times(&self) -> impl Iterator<Item = Instant> {
        self.0.values().copied()
    }

    /// Returns the reported offsets, and one further stored offset for each report without one.
    pub(super) fn offsets(&self, stored: impl Iterator<Item = i64>) -> BTreeSet<i64> {
        let mut offsets = BTreeSet::from_iter(self.0.keys().filter(|it| it.1 == 0).map(|it| it.0));
        let unreported = stored.filter(|offset| !self.0.contains_key(&(*offset, 0)));
        offsets.extend(unreported.take(self.len() - offsets.len()));
        offsets
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_report_without_an_offset_keeps_its_place_and_hides_no_loss_or_duplicate() {
        let (start, mut all) = (Instant::now(), Acknowledgements::default());
        for (second, offset) in (0..).zip([2, 0, -1001, -1001, 8]) {
            assert!(all.insert(offset, start + Duration::from_secs(second)));
        }
        assert_eq!(Vec::from_iter(all.times().map(|it| (it - start).as_secs())), [1, 0, 2, 3, 4]);
        let offsets = |stored: &[i64]| Vec::from_iter(all.offsets(stored.iter().copied()));
        assert_eq!(offsets(&[0, 2, 4, 6, 8]), [0, 2, 4, 6, 8]);
        assert_eq!(offsets(&[0, 2, 6, 8]).len(), 4, "the ledger then lacks an acknowledgement");
        assert_eq!(offsets(&[0, 2, 4, 5, 6, 8]).len(), 5, "it then has a surplus message");
        assert!(!all.insert(8, start));
    }
}
