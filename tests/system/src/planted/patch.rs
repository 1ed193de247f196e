//! Reads a patch: the bug that it plants, the check that must detect it, and its hunks.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

/// The number of seeds for a patch without `Cap:`.
const DEFAULT_CAP: u64 = 2000;

/// A planted bug.
#[derive(Debug)]
pub(super) struct Patch {
    /// The file's name without its extension.
    pub(super) name: String,
    /// The first line.
    pub(super) description: String,
    pub(super) check: Check,
    /// A bound within which the explorer must detect it too.
    pub(super) explore: Option<String>,
    pub(super) hunks: Vec<Hunk>,
}

/// The check that must detect a bug.
#[derive(Debug, PartialEq)]
pub(super) enum Check {
    /// One of the first `cap` seeds fails. With `only`, that checker alone fails one.
    Simulator { scenario: String, cap: u64, only: Option<String> },
    /// A Cargo test, named without its module path.
    Test { package: String, function: String },
}

#[derive(Debug, Default)]
pub(super) struct Hunk {
    pub(super) file: PathBuf,
    /// It has no switch. It adds a field or a method that only the bug uses.
    pub(super) is_always_applied: bool,
    line: usize,
    old: Vec<String>,
    new: Vec<String>,
}

impl Patch {
    /// Reads all patches of a directory, ordered by name.
    pub(super) fn all(dir: &Path) -> Result<Vec<Patch>> {
        let mut patches = Vec::new();
        for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
            let path = entry?.path();
            let file = path.file_name().unwrap_or_default().to_string_lossy();
            if let Some(name) = file.strip_suffix(".patch") {
                let patch = Patch::parse(name, &fs::read_to_string(&path)?);
                patches.push(patch.with_context(|| path.display().to_string())?);
            }
        }
        ensure!(!patches.is_empty(), "{} has no *.patch", dir.display());
        patches.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(patches)
    }

    pub(super) fn parse(name: &str, text: &str) -> Result<Patch> {
        let is_header = |line: &&str| !line.starts_with("diff ") && !line.starts_with("--- ");
        let headers = || text.lines().take_while(is_header);
        let value =
            |key| headers().find_map(|line| Some(line.strip_prefix(key)?.trim().to_owned()));
        let check = match value("Test:") {
            Some(test) => match test.split(' ').collect::<Vec<_>>()[..] {
                [package, function] => {
                    Check::Test { package: package.into(), function: function.into() }
                }
                _ => bail!("`Test: {test}` must name a package and a test function"),
            },
            None => Check::Simulator {
                scenario: value("Scenario:").unwrap_or_else(|| "default".into()),
                cap: value("Cap:").map_or(Ok(DEFAULT_CAP), |cap| cap.parse()).context("Cap")?,
                only: value("Only:"),
            },
        };
        let hunks = hunks(text)?;
        ensure!(hunks.iter().any(|hunk| !hunk.is_always_applied), "it has no hunk to switch on");
        let description = headers().next().unwrap_or_default().to_owned();
        Ok(Patch { name: name.to_owned(), description, check, explore: value("Explore:"), hunks })
    }
}

fn hunks(text: &str) -> Result<Vec<Hunk>> {
    let (mut hunks, mut file, mut lines) = (Vec::new(), "", text.lines());
    while let Some(line) = lines.next() {
        file = line.strip_prefix("+++ b/").unwrap_or(file);
        let Some((ranges, label)) = line.strip_prefix("@@ -").and_then(|it| it.split_once(" @@"))
        else {
            continue;
        };
        let numbers = ranges.split([',', ' ']).map(str::parse);
        let Ok(&[start, old, _, new]) = numbers.collect::<Result<Vec<usize>, _>>().as_deref()
        else {
            bail!("cannot parse {line}");
        };
        let is_always_applied = label == " always";
        let mut hunk =
            Hunk { file: file.into(), is_always_applied, line: start, ..Hunk::default() };
        while hunk.old.len() < old || hunk.new.len() < new {
            let line = lines.next().context("the last hunk is incomplete")?;
            let (sign, text) = line.split_at_checked(1).unwrap_or((" ", ""));
            hunk.old.extend((sign != "+").then(|| text.to_owned()));
            hunk.new.extend((sign != "-").then(|| text.to_owned()));
        }
        hunks.push(hunk);
    }
    Ok(hunks)
}

impl Hunk {
    /// Replaces the exact match that is nearest to the hunk's line, as `git apply` does.
    pub(super) fn apply(&self, lines: &mut Vec<String>) -> Result<()> {
        let matches = (0..lines.len()).filter(|&at| lines[at..].starts_with(&self.old));
        let at = matches.min_by_key(|at| (at + 1).abs_diff(self.line)).with_context(|| {
            format!("the hunk at {}:{} no longer applies", self.file.display(), self.line)
        })?;
        lines.splice(at..at + self.old.len(), self.new.iter().cloned());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIFF: &str = "--- a/x\n+++ b/x\n@@ -3,2 +3,2 @@\n a\n-Cap: 7\n+c\n";

    #[test]
    fn headers_select_the_check() {
        let check =
            |headers| Patch::parse("x", &format!("Bug.\n{headers}\n{DIFF}")).map(|it| it.check);
        let simulator = |cap, only| Check::Simulator { scenario: "default".into(), cap, only };
        assert_eq!(check("").unwrap(), simulator(DEFAULT_CAP, None));
        assert_eq!(
            check("Cap: 20\nOnly: one-vote").unwrap(),
            simulator(20, Some("one-vote".into()))
        );
        assert_eq!(
            check("Test: a b").unwrap(),
            Check::Test { package: "a".into(), function: "b".into() }
        );
        assert!(check("Cap: many").is_err() && check("Test: -p a --lib b").is_err());
        assert!(Patch::parse("x", "No diff.\n").is_err());
    }

    #[test]
    fn a_hunk_changes_its_nearest_match() {
        let hunk = Patch::parse("x", DIFF).unwrap().hunks.remove(0);
        let mut lines = ["a", "Cap: 7", "", "a", "Cap: 7"].map(String::from).to_vec();
        hunk.apply(&mut lines).unwrap();
        assert_eq!(lines, ["a", "Cap: 7", "", "a", "c"]);
        assert!(hunk.apply(&mut vec!["a".into()]).is_err());
    }
}
