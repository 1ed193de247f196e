//! `kv` with a store that can be made slow or blocked, for `cargo xtask linearizability`.
//!
//! The variable `KV_FAULTS` names a directory with these files:
//!
//! - `fault` holds a method and a delay in milliseconds, such as `commit 1500`. Each call of that
//!   method waits for the delay, or until the file changes.
//! - `hit` is created by such a call.
//! - `journal` holds the state. If it does not exist at the start, the state is in memory.

mod journal;
#[path = "../src/main.rs"]
mod kv;
// The program imports `crate::store`, and so gets this one.
mod store;

fn main() -> std::process::ExitCode {
    kv::main()
}
