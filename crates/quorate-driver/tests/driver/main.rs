//! Tests of the driver. They share one binary, which is faster to build than several.

mod lane;
mod log;
mod proposals;
mod retention;
