//! Changes of existing partitions: replicas, leaders, ISRs, ELRs and directories.
//!
//! Every change of an ISR comes from an [`Updater`], which takes all unavailable brokers out of it,
//! whichever operation asked for the change. Only a follower whose fencing is not yet in the log
//! stays. Operations can therefore overlap and visit partitions in any order.

mod alter;
mod change;
mod directories;
mod elect;
mod false_claims;
mod reassign;
mod reassignments;
mod replaced;
mod stale_elrs;
mod sweeps;
mod updater;

pub(crate) use self::alter::{PendingAlteration, alter_partition};
pub(crate) use self::directories::assign_directories;
pub(crate) use self::elect::{PendingElection, elect_leaders};
pub(crate) use self::false_claims::FalseClaims;
pub(crate) use self::reassign::{RunningPlan, reassign};
pub(crate) use self::reassignments::list_reassignments;
pub(crate) use self::replaced::Replaced;
pub(crate) use self::stale_elrs::{Clearing, StaleElrs};
pub(crate) use self::sweeps::Sweeps;
pub(crate) use self::updater::Updater;
