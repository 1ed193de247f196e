//! Tests of the simulator. They share one binary, which is faster to build than several.

mod app;
mod command;
mod controller;
mod replay;
mod runs;
