//! The list of checks in `tests/checks.txt`, and the tests that each line stands for.

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};

use crate::Group;
use crate::case::Case;

const LIST: &str = include_str!("../../checks.txt");

/// One line of the list.
pub struct Check {
    /// A part of the gate, or `nightly`.
    pub suite: &'static str,
    /// The arguments of `cargo xtask`, separated by spaces.
    pub command: &'static str,
}

/// Returns all checks, in the order of the list.
pub fn all() -> impl Iterator<Item = Check> {
    let lines = LIST.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| {
        let (suite, command) = line.split_once(' ').unwrap_or((line, ""));
        Check { suite, command: command.trim() }
    })
}

impl Check {
    /// Returns the name and the case of each test. A tool of xtask is one test, without a case.
    pub fn tests(&self) -> Result<Vec<(String, Option<Case>)>> {
        let words = || self.command.split(' ');
        if !words().next().is_some_and(Group::has_subcommand) {
            let name = self.command.replace(" --", "::").replace(' ', "-");
            return Ok(vec![(format!("{}::{name}", self.suite), None)]);
        }
        let group = Group::try_parse_from(["xtask"].into_iter().chain(words()));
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
            let suites = ["quick", "rust", "kafka", "package", "nightly"];
            assert!(suites.contains(&check.suite), "{}", check.suite);
            let tests = check.tests().unwrap();
            assert!(!tests.is_empty(), "{}", check.command);
            for (name, _) in tests {
                let test = name[check.suite.len()..].to_owned();
                let has_jdk = !["quick", "rust"].contains(&check.suite);
                assert!(has_jdk || !test.contains("kafka"), "{name} needs a part with a JDK");
                assert!(names.insert((check.suite == "nightly", test)), "{name} is listed twice");
            }
        }
    }
}
