//! The threads of a node, and the channels between them. `node.rs` starts and stops them.
//!
//! Each thread runs one part of `quorate-driver`, and adds only the I/O and the clock.

pub(crate) mod apply;
pub(crate) mod checksum;
pub(crate) mod clock;
pub(crate) mod cold;
pub(crate) mod diagnosis;
pub(crate) mod disk;
pub(crate) mod driver;
pub(crate) mod extension_link;
pub(crate) mod leadership;
pub(crate) mod monitor;
pub(crate) mod service_link;
pub(crate) mod snapshots;
pub(crate) mod stopping;
