//! The progress of partition moves, as a part of DescribeBrokers. Private to Quorate.

use crate::codec::{UnknownTags, Wire};

/// The stored plan, as the active controller executes it.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribedPlan {
    /// `running`, `paused` or `cancelling`. Empty without a plan.
    pub state: String,
    /// The id of the plan.
    pub id: String,
    /// The task, such as `drain`.
    pub kind: String,
    /// The reason why the plan needs an operator, or empty.
    pub problem: String,
    /// The bytes per second for each receiving broker.
    pub rate: i64,
    /// The number of moves.
    pub total: i32,
    /// The moves that have ended.
    pub done: i32,
    /// The moves that are no longer possible.
    pub skipped: i32,
    /// The moves in progress.
    pub running: i32,
    /// The bytes that all moves copy, apart from the skipped ones.
    pub total_bytes: i64,
    /// The bytes of the moves that have ended.
    pub done_bytes: i64,
    /// Up to 100 of the moves in progress.
    pub moves: Vec<DescribedMove>,
    /// The reasons why moves wait.
    pub waits: Vec<DescribedWait>,
    /// Facts that need no action. They can quote errors, so pages without a login leave them out.
    #[wire(tag = 0)]
    pub notes: Vec<String>,
    /// The newest format of plans that the leader executes. It is 0 in release 0.1.3.
    #[wire(tag = 1)]
    pub max_version: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A move in progress.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribedMove {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The replicas before the move.
    pub from: Vec<i32>,
    /// The replicas after it.
    pub to: Vec<i32>,
    /// The bytes of one replica at the time of planning, or 0.
    pub size: i64,
    /// The time since its start, or since the controller became active.
    pub age_ms: i64,
    /// Whether it takes much longer than its size and the rate explain.
    pub is_overdue: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The moves that wait for one kind of reason.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribedWait {
    /// The stable name of the reason.
    pub reason: String,
    /// The number of moves.
    pub count: i32,
    /// The first of them, and what it waits for.
    pub example: String,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
