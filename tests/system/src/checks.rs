//! The list of checks in `tests/checks.txt`, and the tests that each line stands for.

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};

use crate::Group;
use crate::case::Case;
use crate::step::target;

const LIST: &str = include_str!("../../checks.txt");

/// The environment variable whose value replaces the word `SEED` in a command.
pub const SEED_VARIABLE: &str = "QUORATE_SEED";
const SEED: &str = "SEED";

/// The two parts of the release suite.
pub const RELEASE: [&str; 2] = ["code", "cluster"];

/// One line of the list.
#[derive(Clone, Copy)]
pub struct Check {
    /// A part of the gate or of the release suite, or `search`.
    pub suite: &'static str,
    /// The arguments of `cargo xtask`, separated by spaces.
    pub command: &'static str,
    /// The time that a comment such as `# 30 minutes` gives, or 0.
    pub minutes: u64,
}

/// Returns all checks, in the order of the list.
pub fn all() -> impl Iterator<Item = Check> {
    let lines = LIST.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let (line, comment) = line.split_once("# ").unwrap_or((line, ""));
        let (suite, command) = line.split_once(' ').unwrap_or((line, ""));
        let minutes = comment.strip_suffix(" minutes").and_then(|number| number.parse().ok());
        Check { suite, command: command.trim(), minutes: minutes.unwrap_or(0) }
    })
}

impl Check {
    /// Whether the suite chooses its seed.
    pub fn is_seeded(&self) -> bool {
        self.command.split(' ').any(|word| word == SEED)
    }

    /// Returns the arguments of `cargo xtask`, with the suite's seed and Cargo's target directory.
    pub fn arguments(&self) -> impl Iterator<Item = String> + use<> {
        let seed = std::env::var(SEED_VARIABLE).unwrap_or_else(|_| "1".to_owned());
        self.command.split(' ').map(move |word| match word.strip_prefix("target/") {
            Some(path) => target().join(path).display().to_string(),
            None if word == SEED => seed.clone(),
            None => word.to_owned(),
        })
    }

    /// Returns the name and the case of each test. A tool of xtask is one test, without a case.
    pub fn tests(&self) -> Result<Vec<(String, Option<Case>)>> {
        if !self.arguments().next().is_some_and(|name| Group::has_subcommand(&name)) {
            let command =
                self.command.replace(" --first-seed SEED", "").replace(" --seed SEED", "");
            let name = command.replace(" --", "::").replace(' ', "-");
            return Ok(vec![(format!("{}::{name}", self.suite), None)]);
        }
        let group = Group::try_parse_from(["xtask".to_owned()].into_iter().chain(self.arguments()));
        let cases = group.context(self.command)?.cases().into_iter();
        Ok(cases.map(|case| (format!("{}::{}", self.suite, case.name), Some(case))).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn every_check_has_a_suite_and_tests_with_unique_names() {
        let mut names = BTreeSet::new();
        for check in super::all() {
            let suite = match check.suite {
                "quick" | "rust" | "kafka" | "package" => "gate",
                part if super::RELEASE.contains(&part) => "release",
                other => other,
            };
            assert!(["gate", "release", "search"].contains(&suite), "{suite}");
            assert!(suite != "gate" || !check.is_seeded(), "the gate's seeds are fixed");
            let tests = check.tests().unwrap();
            assert!(!tests.is_empty(), "{}", check.command);
            for (name, _) in tests {
                let test = name[check.suite.len()..].to_owned();
                let has_jdk = !["quick", "rust", "code"].contains(&check.suite);
                assert!(has_jdk || !test.contains("kafka"), "{name} needs a part with a JDK");
                assert!(names.insert((suite, test)), "{name} is listed twice");
            }
        }
    }
}
