//! Tests of the codec. They share one binary, except `allocation.rs`, which has its own allocator.

mod batches;
mod derive;
mod golden;
mod messages;
