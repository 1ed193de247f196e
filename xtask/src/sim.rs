//! Runs the simulator and the explorer. Both are built with the profile `sim`, so that assertions
//! count and a panic is a finding, and both print their own last line.

use std::ffi::OsString;
use std::process::{Command, ExitCode};

use clap::Args;

use crate::step::cargo;

/// Flags of `cargo xtask sim`: those of the simulator; `--help` tells them.
#[derive(Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Options {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// Flags of `cargo xtask explore`.
#[derive(Args)]
pub(crate) struct ExploreOptions {
    /// The bound to explore: ci, large, two-voters, observer, membership or guards.
    #[arg(long, value_name = "NAME", default_value = "ci")]
    bound: String,
}

/// Builds the simulator and runs it.
pub(crate) fn run(options: &Options) -> ExitCode {
    let flags = ["--features", "controller", "--bin", "quorate-sim", "--"];
    finish("sim", cargo_run("quorate-sim").args(flags).args(&options.arguments))
}

/// Builds the explorer and runs it.
pub(crate) fn explore(options: &ExploreOptions) -> ExitCode {
    finish("explore", cargo_run("quorate-explore").args(["--", "--bound", &options.bound]))
}

fn cargo_run(package: &str) -> Command {
    let mut command = cargo();
    command.args(["run", "--quiet", "--profile", "sim", "--package", package]);
    command
}

fn finish(name: &str, command: &mut Command) -> ExitCode {
    match command.status() {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            println!("FAIL {name}: cargo does not start: {error}");
            ExitCode::FAILURE
        }
    }
}
