//! The identity of the code under test, which selects its journal.

use std::ffi::OsString;
use std::fmt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::binary;
use crate::step::{output, root};

/// The number of digits with which a hash is shown.
const SHORT: usize = 10;

/// A checkout, and the binaries that replace its builds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Code {
    pub(super) commit: String,
    /// Each variable that names a binary, and the hash of that file.
    pub(super) binaries: Vec<(String, String)>,
    /// The lines of `git status` for uncommitted changes and untracked files.
    pub(super) changes: Vec<String>,
}

impl Code {
    /// Identifies this checkout and environment.
    pub(super) fn current() -> Result<Code> {
        Code::of(&root(), |name| std::env::var_os(name))
    }

    fn of(checkout: &Path, variable: impl Fn(&str) -> Option<OsString>) -> Result<Code> {
        let mut binaries = Vec::new();
        for name in binary::OVERRIDES {
            let Some(file) = variable(name) else { continue };
            let file = std::path::absolute(&file)?.display().to_string();
            let hash = git(checkout, &["hash-object", "--no-filters", "--", &file]);
            binaries.push((name.to_owned(), hash.with_context(|| format!("{name}={file}"))?));
        }
        let status = ["--no-optional-locks", "status", "--porcelain", "--untracked-files=normal"];
        let changes = git(checkout, &status)?.lines().map(|it| it.trim().to_owned()).collect();
        Ok(Code { commit: git(checkout, &["rev-parse", "HEAD"])?, binaries, changes })
    }

    /// Returns a directory name, which differs for each commit and set of binaries.
    pub(super) fn key(&self) -> String {
        let mut key = short(&self.commit).to_owned();
        for (name, hash) in &self.binaries {
            key += &format!("-{name}-{}", short(hash));
        }
        key
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "commit {}", short(&self.commit))?;
        for (name, hash) in &self.binaries {
            write!(f, " with {name} {}", short(hash))?;
        }
        match self.changes.as_slice() {
            [] => Ok(()),
            [only] => write!(f, " with uncommitted changes ({only})"),
            [first, rest @ ..] => {
                write!(f, " with uncommitted changes ({first} and {} more)", rest.len())
            }
        }
    }
}

fn short(hash: &str) -> &str {
    hash.get(..SHORT).unwrap_or(hash)
}

fn git(checkout: &Path, args: &[&str]) -> Result<String> {
    let printed = output(Command::new("git").args(args).current_dir(checkout))?;
    Ok(String::from_utf8_lossy(&printed).trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn every_change_of_the_checkout_or_a_binary_is_other_code() -> Result<()> {
        let (checkout, binary) = (tempfile::tempdir()?, tempfile::NamedTempFile::new()?);
        let checkout = checkout.path();
        let commit = |text: &str| {
            fs::write(checkout.join("source"), text)?;
            git(checkout, &["add", "source"])?;
            let author = ["-c", "user.name=test", "-c", "user.email=test@localhost"];
            git(checkout, &[&author[..], &["commit", "--no-gpg-sign", "-m", text]].concat())
        };
        let plain = || Code::of(checkout, |_| None);
        let replaced =
            || Code::of(checkout, |name| (name == binary::OVERRIDE).then(|| binary.path().into()));
        git(checkout, &["init", "--quiet"])?;
        commit("one")?;
        let first = plain()?;
        assert!(first.changes.is_empty() && first == plain()?);

        fs::write(checkout.join("source"), "edited")?;
        fs::write(checkout.join("untracked"), "")?;
        assert_eq!(plain()?.changes, ["M source", "?? untracked"]);
        fs::remove_file(checkout.join("untracked"))?;

        commit("two")?;
        let mut keys = vec![first.key(), plain()?.key(), replaced()?.key()];
        fs::write(binary.path(), "another build")?;
        keys.push(replaced()?.key());
        keys.sort();
        keys.dedup();
        assert_eq!(keys.len(), 4, "{keys:?}");
        Ok(())
    }
}
