//! The example in one process, in the simulator, and as real processes.

mod clients;
mod fleet;
mod processes;
mod recipes;
mod simulation;
