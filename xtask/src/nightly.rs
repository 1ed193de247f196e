//! The full forms of the checks that `.ci/run` shortens to stay within its time limit.

use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use clap::Args;

use crate::step::{step, succeed};

/// The arguments of each check, in the order in which they run.
const CHECKS: &[&str] = &[
    "sim --seeds 2000",
    "sim --scenario membership --seeds 1000",
    "sim --scenario controller --seeds 2000",
    "sim --scenario corruption --seeds 2000",
    "sim --scenario start-scripts --seeds 2000",
    "sim --scenario silent-leader --seeds 1000",
    "sim --scenario restarted-followers --seeds 1000",
    "sim --scenario reads --seeds 1000",
    "sim --scenario reads-deposed-leader --seeds 300",
    "sim --scenario reads-removed-leader --seeds 300",
    "sim --scenario transfers --seeds 300",
    "sim --scenario reassignment --seeds 1000",
    "sim --scenario changing-targets --seeds 1000",
    "sim --scenario app --seeds 1000",
    "explore",
    "explore --bound membership",
    "planted",
    "kill-loop",
    "kill-loop --power-cut",
    "kill-loop --power-cut --snapshots",
    "kill-loop --corrupt --rounds 100",
    "voters grow",
    "voters join",
    "voters replace",
    "voters transfer",
    "linearizability",
    "linearizability --plant",
    "embed",
    "partitions",
    "monitoring",
    "page",
    "kafka get",
    "demo",
    "doctor",
    "compat",
    "properties --files 200000",
    "manual --version 4.0.0",
    "dist --check --cargo",
    "kill-loop --corrupt --kafka 4.4.0 --rounds 12",
    "kill-loop --corrupt --kafka 4.0.0 --rounds 12",
    "kill-loop --delete-quorum-state --kafka 4.4.0 --rounds 50",
    "kill-loop --delete-quorum-state --kafka 4.4.0 --rounds 50 --static",
    "kill-loop --delete-quorum-state --kafka 4.4.0 --rounds 50 --sole-voter",
    "interop brokers",
    "interop tools",
    "interop inherit",
    "interop eligibility",
    "interop follow",
    "interop lead",
    "interop snapshots",
    "interop voters",
    "interop target",
    "interop mutations",
    "interop slow-link",
    "interop inspect --version 4.0.0",
    "interop migrate",
    "interop upgrade",
    "interop security",
    "secure",
    "drills",
    "drills --version 4.0.0",
    "oracle",
    "kafka-tests --full-baseline",
    "fuzz",
    "bench controller --rounds 1",
    "bench sizing --rounds 1",
    "bench soak",
    "bench kv",
    "bench failover --systems paused",
];

/// Flags of `cargo xtask nightly`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only the checks that contain one of these words.
    words: Vec<String>,
    /// List the checks instead of running them.
    #[arg(long)]
    list: bool,
}

/// Runs the selected checks. A failure does not stop the others.
pub(crate) fn run(options: &Options) -> Result<String> {
    let checks = select(&options.words)?;
    if options.list {
        checks.iter().for_each(|check| println!("cargo xtask {check}"));
        return Ok(format!("{} checks listed", checks.len()));
    }
    let (start, xtask) = (Instant::now(), std::env::current_exe()?);
    let mut failed = Vec::new();
    for check in &checks {
        let work = || succeed(Command::new(&xtask).args(check.split(' '))).map(|()| String::new());
        if let Err(error) = step("nightly", check, work) {
            println!("nightly: {error:#}");
            failed.push(*check);
        }
    }
    ensure!(failed.is_empty(), "{}", failed.join("; "));
    Ok(format!("{} checks in {} s", checks.len(), start.elapsed().as_secs()))
}

fn select(words: &[String]) -> Result<Vec<&'static str>> {
    for word in words {
        let is_known = CHECKS.iter().any(|check| check.contains(word));
        ensure!(is_known, "no check contains {word:?}; --list names them");
    }
    let is_selected = |check: &&str| words.is_empty() || words.iter().any(|it| check.contains(it));
    Ok(CHECKS.iter().copied().filter(is_selected).collect())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn every_check_is_a_valid_command() {
        for check in select(&[]).unwrap() {
            let parsed =
                crate::Check::try_parse_from(["xtask"].into_iter().chain(check.split(' ')));
            assert!(parsed.is_ok(), "{check}");
        }
    }

    #[test]
    fn words_select_checks_and_a_misspelled_one_is_an_error() {
        assert_eq!(select(&["brokers".into()]).unwrap(), ["interop brokers"]);
        assert!(select(&["brokers".into(), "borkers".into()]).is_err());
    }
}
