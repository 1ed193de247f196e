//! Tests of running nodes. They share one binary, which is faster to build than one per file.

mod app;
mod damage;
mod disks;
mod handover;
mod hazards;
mod host;
mod pipelining;
mod quorum;
mod reads;
mod safeguards;
mod service;
mod slow_and_foreign;
mod slow_link;
mod snapshots;
mod space;
mod transfers;
mod wishes;
