//! Quorate's system tests, and the fixtures that they share with `cargo xtask`.

#![allow(missing_docs, reason = "only xtask uses these items")]

pub mod binary;
pub mod confine;
pub mod demo;
pub mod dirs;
pub mod doctor;
pub mod drills;
pub mod embed;
pub mod idle;
pub mod interop;
pub mod load;
pub mod markdown;
pub mod monitoring;
pub mod network;
pub mod page;
pub mod partitions;
pub mod properties;
pub mod secure;
pub mod step;
pub mod vectors;
pub mod voters;
