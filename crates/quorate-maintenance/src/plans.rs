//! A plan of partition moves: the planner's input, and the plan as the metadata log stores it.
//!
//! The controller and the commands share all of this. See `docs/adr/0023-plans-are-configs.md`.

mod disks;
mod kind;
mod layout;
mod memory;
mod moves;
mod outcome;
mod rate;
mod reading;
mod selection;
mod sizes;
mod stored;

pub use self::disks::{Disks, Fill, Name};
pub use self::kind::Kind;
pub use self::layout::{hold, layout};
pub use self::memory::{Drain, Memory};
pub use self::moves::{Hold, MAX_SIZE, Move, Stage};
pub use self::outcome::{LastPlan, Outcome};
pub use self::rate::{DEFAULT_RATE, MAX_RECEIVED, can_finish, concurrency};
pub use self::reading::{Addresses, Attempts, Listeners, Origin, READ_TIMEOUT, Reading};
pub use self::selection::Selection;
pub use self::sizes::{Placement, Placements, PlanError, Sizes, arrivals, capacity_for};
pub use self::stored::{
    Placed, RATE, STATE, State, StoredPlan, THROTTLED, config_record, is_plan_key, is_throttled,
};
