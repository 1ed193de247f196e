//! The rate limit for repeated warnings.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::Instant;

/// Allows one log line per subject in `SECONDS`, and at most `LINES` for all subjects together.
/// Peers can create any number of subjects, so all subjects beyond the limit count as one.
#[derive(Debug)]
pub struct RateLimit<K = (), const SECONDS: u64 = 60, const LINES: usize = 64> {
    subjects: BTreeMap<K, Repeats>,
    others: Repeats,
}

#[derive(Debug, Default)]
struct Repeats {
    next_line: Instant,
    suppressed: u64,
}

impl<K, const SECONDS: u64, const LINES: usize> Default for RateLimit<K, SECONDS, LINES> {
    fn default() -> Self {
        RateLimit { subjects: BTreeMap::new(), others: Repeats::default() }
    }
}

impl<K: Ord, const SECONDS: u64, const LINES: usize> RateLimit<K, SECONDS, LINES> {
    /// Returns the number of suppressed lines about `subject`, if a line may be logged now.
    pub fn admit(&mut self, now: Instant, subject: K) -> Option<u64> {
        let fits = |all: &BTreeMap<K, _>| all.len() + 1 < LINES || all.contains_key(&subject);
        if !fits(&self.subjects) {
            self.subjects.retain(|_, repeats| now < repeats.next_line);
        }
        let repeats = match fits(&self.subjects) {
            true => self.subjects.entry(subject).or_default(),
            false => &mut self.others,
        };
        if now < repeats.next_line {
            repeats.suppressed += 1;
            return None;
        }
        repeats.next_line = now + Duration::from_secs(SECONDS);
        Some(core::mem::take(&mut repeats.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_counted_and_subjects_are_bounded() {
        let mut limit = RateLimit::<u32, 30, 64>::default();
        let at = |seconds| Instant::from_start(Duration::from_secs(seconds));
        assert_eq!([0, 0, 29].map(|time| limit.admit(at(time), 0)), [Some(0), None, None]);
        assert_eq!((1..1000).filter_map(|subject| limit.admit(at(0), subject)).count(), 63);
        assert_eq!(limit.subjects.len(), 63);
        assert_eq!(limit.admit(at(30), 0), Some(2));
        assert_eq!([999; 2].map(|subject| limit.admit(at(30), subject)), [Some(0), None]);
    }
}
