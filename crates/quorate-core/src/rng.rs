//! A seeded random number generator: SplitMix64 (Steele, Lea, Flood 2014).

use core::hash::{Hash, Hasher};
use core::time::Duration;

/// The generator is excluded from the replica's hash. It only picks deadlines, which are not hashed
/// either, and the bootstrap server to contact first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rng(u64);

impl Hash for Rng {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Rng {
    pub(crate) fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(crate) fn number(&mut self) -> u32 {
        (self.next() >> 32) as u32
    }

    /// A random number in `0..bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        let bound = u64::try_from(bound).unwrap_or(u64::MAX).max(1);
        usize::try_from(self.next() % bound).unwrap_or(0)
    }

    /// A random duration in `0..bound`, with microsecond resolution.
    pub(crate) fn up_to(&mut self, bound: Duration) -> Duration {
        self.spread(bound).saturating_sub(bound)
    }

    /// A random duration in `base..2 * base`, with microsecond resolution.
    pub(crate) fn spread(&mut self, base: Duration) -> Duration {
        let micros = u64::try_from(base.as_micros()).unwrap_or(u64::MAX);
        if micros == 0 {
            return Duration::ZERO;
        }
        base + Duration::from_micros(self.next() % micros)
    }
}
