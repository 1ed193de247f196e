//! Brokers, partition changes and producer ids.

mod alter_partition;
mod batches;
mod cluster;
mod conditions;
mod demotion;
mod directories;
mod disks;
mod early_fencing;
mod elections;
mod eligibility;
mod heartbeats;
mod impaired;
mod inherited;
mod knowledge;
pub(crate) mod moves;
mod outages;
mod overview;
mod producer_ids;
mod reassignments;
mod reformatting;
mod registration;
mod retired;
mod rounds;
mod steps;
mod unregistration;
mod versions;
