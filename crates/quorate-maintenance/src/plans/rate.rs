//! The default copy rate of a plan, and the limits that a rate implies.

/// The bytes per second for each receiving broker: a sixth of a gigabit link.
pub const DEFAULT_RATE: u64 = 20 << 20;
/// The moves that share one receiver's rate.
pub const MAX_RECEIVED: u32 = 5;

/// Whether a new replica catches up in reasonable time, if it has the whole rate.
pub fn can_finish(writes: u64, rate: u64) -> bool {
    writes <= rate - rate / 4
}

/// The number of moves with these writes that share one receiver's rate.
pub fn concurrency(writes: u64, rate: u64) -> u64 {
    (rate / 2 / writes.max(1)).clamp(1, MAX_RECEIVED.into())
}
