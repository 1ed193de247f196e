//! The checked-in lists, and the selection of tests.

use std::path::PathBuf;
use std::{fmt, fs};

use anyhow::{Context, Result, bail, ensure};

use crate::step::root;

/// A test method. It is displayed as `Class.method`, without the package.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Test {
    pub(super) class: String,
    pub(super) method: String,
}

impl fmt::Display for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.class.rsplit('.').next().unwrap_or_default(), self.method)
    }
}

pub(super) fn source(name: &str) -> PathBuf {
    root().join("xtask/kafka-tests").join(name)
}

/// Reads a list without its comments and empty lines.
pub(super) fn read(name: &str) -> Result<Vec<String>> {
    let path = source(name);
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    Ok(lines.map(str::to_owned).collect())
}

/// Returns the tests with exactly these names.
pub(super) fn named(tests: &[Test], names: &[String]) -> Result<Vec<Test>> {
    names.iter().map(|name| find(tests, name)).collect()
}

/// Returns the tests that contain one of the words, or all tests if there are no words.
pub(super) fn matching(mut tests: Vec<Test>, words: &[String]) -> Result<Vec<Test>> {
    let contains = |test: &Test, word| format!("{}.{}", test.class, test.method).contains(word);
    for word in words {
        let is_known = tests.iter().any(|test| contains(test, word));
        ensure!(is_known, "no test contains {word:?}; --list names them");
    }
    tests.retain(|test| words.is_empty() || words.iter().any(|word| contains(test, word)));
    Ok(tests)
}

fn find(tests: &[Test], name: &str) -> Result<Test> {
    let test = tests.iter().find(|test| test.to_string() == name).cloned();
    test.with_context(|| format!("a list in xtask/kafka-tests names the unknown test {name}"))
}

/// The reasons why tests cannot pass with an external controller.
pub(super) struct Reasons(Vec<Reason>);

struct Reason {
    test: Test,
    failure: String,
    text: String,
}

impl Reasons {
    pub(super) fn parse(lines: &[String], tests: &[Test]) -> Result<Reasons> {
        let parse = |line: &String| match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
            [name, failure, text] if !failure.is_empty() && !text.is_empty() => {
                Ok(Reason { test: find(tests, name)?, failure: failure.into(), text: text.into() })
            }
            _ => bail!("inapplicable.txt: expected TEST | FAILURE | REASON, found {line:?}"),
        };
        lines.iter().map(parse).collect::<Result<_>>().map(Reasons)
    }

    pub(super) fn lists(&self, test: &Test) -> bool {
        self.0.iter().any(|reason| reason.test == *test)
    }

    /// Returns the reason for this particular failure of a test.
    pub(super) fn find(&self, test: &Test, failure: &str) -> Option<&str> {
        let applies = |reason: &&Reason| reason.test == *test && failure.contains(&reason.failure);
        self.0.iter().find(applies).map(|reason| reason.text.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_tests_and_incomplete_reasons_are_errors() {
        let tests = ["one", "two"].map(|name| Test { class: "a.B".into(), method: name.into() });
        assert_eq!(matching(tests.to_vec(), &["B.t".into()]).unwrap(), tests[1..]);
        assert!(matching(tests.to_vec(), &["B.t".into(), "three".into()]).is_err());
        assert_eq!(named(&tests, &["B.one".into()]).unwrap(), tests[..1]);
        assert!(named(&tests, &["B.on".into()]).is_err());
        for line in ["B.three | x | y", "B.one | | y", "B.one | x |", "B.one"] {
            assert!(Reasons::parse(&[line.into()], &tests).is_err(), "{line}");
        }
    }
}
