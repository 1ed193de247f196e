//! Puts all patches into one source tree. Each changed function first checks the environment, and
//! runs its patched body if the patch is selected.
//!
//! Functions are found by their indentation, which rustfmt guarantees.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::patch::{Check, Hunk, Patch};
use crate::scratch::Files;

/// The environment variable that selects a bug.
pub(super) const VARIABLE: &str = "PLANTED_BUG";

/// Returns the files that the patches change, with a switch for each patch.
pub(super) fn insert(patches: &[Patch], read: impl Fn(&Path) -> Result<String>) -> Result<Files> {
    let hunks = || patches.iter().flat_map(|patch| &patch.hunks);
    let mut files = Files::new();
    for file in hunks().map(|hunk| &hunk.file).collect::<BTreeSet<_>>() {
        let text = read(file).with_context(|| file.display().to_string())?;
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        for patch in patches {
            apply(patch, |hunk| hunk.file == *file && hunk.is_always_applied, &mut lines)?;
        }
        // The code to put before each line.
        let mut switches = BTreeMap::<usize, String>::new();
        for patch in patches.iter().filter(|it| it.hunks.iter().any(|hunk| hunk.file == *file)) {
            let mut patched = lines.clone();
            apply(patch, |hunk| hunk.file == *file && !hunk.is_always_applied, &mut patched)?;
            let changed = changed_bodies(&lines, &patched);
            for (at, body) in
                changed.with_context(|| format!("{}: {}", patch.name, file.display()))?
            {
                switches.entry(at).or_default().push_str(&switch(&[&patch.name], &body));
            }
        }
        let lines = lines.iter().enumerate();
        let text = lines.map(|(at, line)| switches.remove(&at).unwrap_or_default() + line + "\n");
        files.insert(file.clone(), text.collect());
    }
    Ok(files)
}

/// Returns the core's `invariants.rs` with switches that turn it off for each bug with `Only:`. An
/// invariant fails within the step, so it would hide whether that checker works.
pub(super) fn without_invariants(patches: &[Patch], text: &str) -> Result<String> {
    let has_only = |patch: &&Patch| matches!(patch.check, Check::Simulator { only: Some(_), .. });
    let names: Vec<&str> = patches.iter().filter(has_only).map(|patch| &*patch.name).collect();
    let mut switched = String::new();
    for line in text.lines() {
        switched.extend([line, "\n"]);
        if line.trim_start().starts_with("pub(crate) fn assert_") {
            switched.push_str(&switch(&names, ""));
        }
    }
    ensure!(switched != text, "the core's invariants have no function `assert_*`");
    Ok(switched)
}

fn apply(patch: &Patch, select: impl Fn(&&Hunk) -> bool, lines: &mut Vec<String>) -> Result<()> {
    // From the end, so that a hunk does not move the lines of the others.
    let mut hunks = patch.hunks.iter().filter(select).rev();
    hunks.try_for_each(|hunk| hunk.apply(lines)).with_context(|| patch.name.clone())
}

/// The core has no `std` of its own.
fn switch(names: &[&str], body: &str) -> String {
    format!(
        "if {{ extern crate std; static IS_ON: std::sync::LazyLock<bool> = \
         std::sync::LazyLock::new(|| std::env::var({VARIABLE:?})\
         .is_ok_and(|bug| {names:?}.contains(&bug.as_str()))); \
         *IS_ON }} {{ return {{\n{body}\n}}; }}\n"
    )
}

/// Returns the first line in `old` of each body that differs, and the new body.
fn changed_bodies(old: &[String], new: &[String]) -> Result<Vec<(usize, String)>> {
    let (before, after) = (bodies(old), bodies(new));
    ensure!(
        outline(old, &before) == outline(new, &after),
        "it changes more than the bodies of functions; see \"Planted bugs\" in docs/testing.md"
    );
    let pairs = before.into_iter().zip(after).filter(|(a, b)| old[a.clone()] != new[b.clone()]);
    Ok(pairs.map(|(before, after)| (before.start, new[after].join("\n"))).collect())
}

/// Returns the lines of each function's body, without its braces. Constant functions cannot have a
/// switch, so they are left out.
fn bodies(lines: &[String]) -> Vec<Range<usize>> {
    let (mut bodies, mut at) = (Vec::new(), 0);
    let find =
        |from: usize, test: &dyn Fn(&str) -> bool| (from..lines.len()).find(|&at| test(&lines[at]));
    while let Some(start) = find(at, &is_signature) {
        let Some(open) = find(start, &|line| line.ends_with(['{', ';', '}'])) else { break };
        at = open + 1;
        let indent = lines[start].len() - lines[start].trim_start().len();
        let brace = " ".repeat(indent) + "}";
        if lines[open].ends_with('{')
            && let Some(close) = find(at, &|line| line == brace)
        {
            bodies.push(at..close);
            at = close;
        }
    }
    bodies
}

fn is_signature(line: &str) -> bool {
    let is_qualifier =
        |word: &&str| word.starts_with("pub") || word.ends_with(')') || *word == "async";
    line.split_whitespace().find(|word| !is_qualifier(word)) == Some("fn")
}

/// Returns the code outside the bodies.
fn outline<'a>(lines: &'a [String], bodies: &[Range<usize>]) -> Vec<&'a str> {
    let outside = (0..lines.len()).filter(|at| !bodies.iter().any(|body| body.contains(at)));
    let code = outside.map(|at| lines[at].trim());
    code.filter(|line| !line.is_empty() && !line.starts_with("//")).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use quorate_testkit::stdout_of;

    use super::*;

    const SOURCE: &str = "const N: u8 = 1;\nfn main() {\n    print!(\"{}\", m::f(N));\n}\nmod m {\n    \
                          pub(in crate) fn f(\n        n: u8,\n    ) -> u8 {\n        n\n    }\n}\n";

    fn with(patches: &[(&str, &str)]) -> Result<String> {
        let parse = |(name, hunks): &(&str, &str)| Patch::parse(name, &format!("+++ b/x\n{hunks}"));
        let patches: Vec<Patch> = patches.iter().map(parse).collect::<Result<_>>()?;
        Ok(insert(&patches, |_| Ok(SOURCE.to_owned()))?.into_values().collect())
    }

    #[test]
    fn one_build_runs_each_bug_or_none() -> Result<()> {
        let item = "@@ -5,1 +5,2 @@ always\n mod m {\n+    const M: u8 = 3;\n";
        let source = with(&[
            ("two", "@@ -9,1 +9,1 @@\n-        n\n+        n + 1\n"),
            ("three", &format!("{item}@@ -9,1 +10,1 @@\n-        n\n+        M\n")),
        ])?;
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("x.rs"), source)?;
        stdout_of(
            Command::new("rustc").arg(dir.path().join("x.rs")).arg("--out-dir").arg(dir.path()),
        )?;
        for (bug, printed) in [("", "1"), ("two", "2"), ("three", "3")] {
            assert_eq!(stdout_of(Command::new(dir.path().join("x")).env(VARIABLE, bug))?, printed);
        }
        Ok(())
    }

    #[test]
    fn a_change_outside_a_function_is_refused() {
        let error = with(&[("n", "@@ -1,1 +1,1 @@\n-const N: u8 = 1;\n+const N: u8 = 2;\n")]);
        assert!(format!("{:#}", error.unwrap_err()).starts_with("n: x: it changes more"));
    }
}
