//! Runs the simulator and the explorer. Both are built with the profile `sim`, so that assertions
//! count and a panic is a finding, and both print their own last line.

use std::ffi::OsString;
use std::process::{Command, ExitCode};

use clap::Args;

use crate::binary;
use crate::step::root;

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
    run_tool("sim", &options.arguments)
}

/// Builds the explorer and runs it.
pub(crate) fn explore(options: &ExploreOptions) -> ExitCode {
    run_tool("explore", &["--bound".into(), options.bound.clone().into()])
}

fn run_tool(name: &str, arguments: &[OsString]) -> ExitCode {
    let run = |tool| Ok(Command::new(tool).args(arguments).current_dir(root()).status()?);
    match binary::tool(&format!("quorate-{name}")).and_then(run) {
        Ok(status) if status.success() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            println!("FAIL {name}: cannot start it: {error:#}");
            ExitCode::FAILURE
        }
    }
}
