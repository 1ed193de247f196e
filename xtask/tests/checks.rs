//! The checks in `tests/checks.txt` as tests. They need Java and other tools, so they are ignored
//! unless they are requested. They are in this package because some of them run its binary.

use std::process::{Command, ExitCode};

use anyhow::Result;
use libtest_mimic::{Arguments, Trial};
use quorate_system_tests::step::{root, succeed};
use quorate_system_tests::{checks, confine};

fn main() -> Result<ExitCode> {
    confine::run_if_confined();
    let mut trials = Vec::new();
    for check in checks::all() {
        for (name, case) in check.tests()? {
            let run = move || match case {
                Some(case) => case.run().map(|summary| println!("PASS {}: {summary}", case.name)),
                None => {
                    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
                    succeed(xtask.args(check.arguments()).current_dir(root()))
                }
            };
            let trial = Trial::test(name, || run().map_err(|error| format!("{error:#}").into()));
            trials.push(trial.with_ignored_flag(true));
        }
    }
    let mut arguments = Arguments::from_args();
    // Only cargo-nextest knows which of them can share the machine.
    arguments.test_threads.get_or_insert(1);
    Ok(libtest_mimic::run(&arguments, trials).exit_code())
}
