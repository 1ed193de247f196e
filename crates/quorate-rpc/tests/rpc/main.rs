//! Tests of the RPCs. They share one binary, which is faster to build than several.

mod comparison;
mod golden;
mod misdirected;
mod records;
mod round_trip;
