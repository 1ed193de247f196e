//! `cargo xtask histories`: the long form of the recovery planner's seeded test.

use anyhow::{Context, Result};

use crate::step::{cargo, output};

pub(crate) fn run() -> Result<String> {
    let mut test = cargo();
    test.args([
        "test",
        "--locked",
        "--workspace",
        "--lib",
        "the_same_holds_for_many_more_histories",
    ]);
    let printed = String::from_utf8(output(test.args(["--", "--ignored", "--nocapture"]))?)?;
    let summary = printed.lines().find(|line| line.contains(" histories: "));
    Ok(summary.context("the test has not run")?.to_owned())
}
