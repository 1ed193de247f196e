//! The attempts at each nightly test with one version of the code.
//!
//! The file has one JSON value per line: the [`Code`], and then [`Entry`]s. Each is synced before
//! the run continues, so a stop at any moment loses only the result of the running test.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::code::Code;

const FILE: &str = "journal.jsonl";

/// The outcome of an attempt, with the duration of a finished one.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "lowercase")]
pub(super) enum Attempt {
    /// The test is running, or its run was stopped.
    Unfinished,
    Passed {
        seconds: u64,
    },
    Failed {
        seconds: u64,
    },
}

/// An unfinished entry starts an attempt, and any other ends it.
#[derive(Serialize, Deserialize)]
struct Entry {
    test: String,
    #[serde(flatten)]
    attempt: Attempt,
}

/// The attempts of each check, as recorded in a journal.
pub(super) struct History {
    dir: PathBuf,
    attempts: BTreeMap<String, Vec<Attempt>>,
}

impl History {
    /// Reads the journal of `code` below `base`. Uncommitted code has none.
    pub(super) fn read(base: &Path, code: &Code) -> Result<History> {
        let dir = base.join(code.key());
        let lines = if code.changes.is_empty() { complete_lines(&dir)? } else { Vec::new() };
        History::parse(dir, &lines, code)
    }

    fn parse(dir: PathBuf, lines: &[u8], code: &Code) -> Result<History> {
        let file = dir.join(FILE);
        let invalid = |line| format!("{}:{line}: remove the file to start again", file.display());
        let mut history = History { dir, attempts: BTreeMap::new() };
        for (number, line) in (1..).zip(lines.split_inclusive(|byte| *byte == b'\n')) {
            if number == 1 {
                let recorded: Code = serde_json::from_slice(line).with_context(|| invalid(1))?;
                ensure!(recorded == *code, "{}: it is for {recorded}, not {code}", invalid(1));
            } else {
                history.add(serde_json::from_slice(line).with_context(|| invalid(number))?);
            }
        }
        Ok(history)
    }

    fn add(&mut self, Entry { test, attempt }: Entry) {
        let attempts = self.attempts.entry(test).or_default();
        if attempt != Attempt::Unfinished {
            attempts.pop_if(|last| *last == Attempt::Unfinished);
        }
        attempts.push(attempt);
    }

    /// Returns the directory of the journal and the logs.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the attempts at a test, oldest first.
    pub(super) fn attempts(&self, test: &str) -> &[Attempt] {
        self.attempts.get(test).map_or(&[], Vec::as_slice)
    }

    /// Returns the outcome of the latest finished attempt.
    pub(super) fn result(&self, test: &str) -> Option<Attempt> {
        self.attempts(test).iter().copied().rfind(|attempt| *attempt != Attempt::Unfinished)
    }

    pub(super) fn has_passed(&self, test: &str) -> bool {
        matches!(self.result(test), Some(Attempt::Passed { .. }))
    }

    /// Returns the file with the output of an attempt, counted from 1.
    pub(super) fn log(&self, test: &str, attempt: usize) -> PathBuf {
        self.file(test, &format!("{attempt}.log"))
    }

    fn file(&self, test: &str, extension: &str) -> PathBuf {
        self.dir.join(format!("{}.{extension}", test.replace("::", ".").replace('/', "-")))
    }
}

/// A journal that is open for a run. Several runs can share it.
pub(super) struct Journal {
    code: Code,
    /// The attempts as of this run's latest entry.
    history: History,
    /// The attempts before this run.
    earlier: BTreeMap<String, Vec<Attempt>>,
}

impl Journal {
    /// Opens or creates the journal of `code` below `base`. Uncommitted code gets a new one, which
    /// no other run reads.
    pub(super) fn open(base: &Path, code: &Code) -> Result<Journal> {
        fs::create_dir_all(base).with_context(|| base.display().to_string())?;
        let dir = match code.changes.is_empty() {
            true => base.join(code.key()),
            false => tempfile::TempDir::with_prefix_in("uncommitted-", base)?.keep(),
        };
        fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
        let history = update(&dir, code, None)?;
        Ok(Journal { code: code.clone(), earlier: history.attempts.clone(), history })
    }

    pub(super) fn history(&self) -> &History {
        &self.history
    }

    /// Records the start of an attempt, unless another run is at this test or has tried it since
    /// this one began. The returned file keeps other runs out while any process has it open.
    pub(super) fn start(&mut self, test: &str) -> Result<Option<File>> {
        let path = self.history.file(test, "lock");
        let lock = File::create(&path).with_context(|| path.display().to_string())?;
        let is_free = lock.try_lock().is_ok();
        self.history = update(&self.history.dir, &self.code, None)?;
        if !is_free || self.history.attempts.get(test) != self.earlier.get(test) {
            return Ok(None);
        }
        self.record(test, Attempt::Unfinished)?;
        Ok(Some(lock))
    }

    /// Durably records the outcome of an attempt.
    pub(super) fn record(&mut self, test: &str, attempt: Attempt) -> Result<()> {
        let entry = Entry { test: test.to_owned(), attempt };
        self.history = update(&self.history.dir, &self.code, Some(entry))?;
        Ok(())
    }
}

/// Locks the journal in `dir`, removes a torn line, appends `entry`, and returns all attempts.
fn update(dir: &Path, code: &Code, entry: Option<Entry>) -> Result<History> {
    let path = dir.join(FILE);
    let context = || path.display().to_string();
    let mut file = File::options().create(true).append(true).open(&path).with_context(context)?;
    file.lock().with_context(context)?;
    let lines = complete_lines(dir)?;
    let mut history = History::parse(dir.to_owned(), &lines, code)?;
    let mut text = String::new();
    if lines.is_empty() {
        text += &(serde_json::to_string(code)? + "\n");
    }
    if let Some(entry) = entry {
        text += &(serde_json::to_string(&entry)? + "\n");
        history.add(entry);
    }
    file.set_len(lines.len() as u64).with_context(context)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_data()).with_context(context)?;
    Ok(history)
}

/// Reads the journal in `dir`, without a last line that a crash or a full disk has torn.
fn complete_lines(dir: &Path) -> Result<Vec<u8>> {
    let file = dir.join(FILE);
    let mut bytes = match fs::read(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        bytes => bytes.with_context(|| file.display().to_string())?,
    };
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1));
    Ok(bytes)
}

#[cfg(test)]
pub(super) mod tests {
    use super::Attempt::Unfinished;
    use super::*;

    pub(in crate::nightly) const PASSED: Attempt = Attempt::Passed { seconds: 7 };
    pub(in crate::nightly) const FAILED: Attempt = Attempt::Failed { seconds: 3 };

    pub(in crate::nightly) fn code(commit: &str) -> Code {
        Code { commit: commit.to_owned(), binaries: Vec::new(), changes: Vec::new() }
    }

    /// Opens a journal, and records an attempt of an earlier run for each test and outcome.
    pub(in crate::nightly) fn journal(
        base: &Path,
        code: &Code,
        attempts: &[(&str, Attempt)],
    ) -> Journal {
        let mut journal = Journal::open(base, code).unwrap();
        for &(test, attempt) in attempts {
            journal.record(test, Unfinished).unwrap();
            if attempt != Unfinished {
                journal.record(test, attempt).unwrap();
            }
        }
        journal.earlier = journal.history.attempts.clone();
        journal
    }

    #[test]
    fn attempts_add_up_over_runs_and_the_latest_result_counts() -> Result<()> {
        let (base, code) = (tempfile::tempdir()?, code("a"));
        journal(base.path(), &code, &[("x", FAILED), ("y", PASSED), ("z", Unfinished)]);
        journal(base.path(), &code, &[("x", PASSED), ("y", FAILED), ("z", Unfinished)]);
        let history = History::read(base.path(), &code)?;
        let attempts = ["x", "y", "z"].map(|test| history.attempts(test));
        assert_eq!(attempts, [[FAILED, PASSED], [PASSED, FAILED], [Unfinished, Unfinished]]);
        let passed = ["x", "y", "z", "new"].map(|test| history.has_passed(test));
        assert_eq!(passed, [true, false, false, false]);
        Ok(())
    }

    #[test]
    fn results_of_other_or_uncommitted_code_do_not_count() -> Result<()> {
        let base = tempfile::tempdir()?;
        let (base, clean) = (base.path(), code("a"));
        let dirty = Code { changes: vec!["M file".to_owned()], ..code("a") };
        let replaced = Code { binaries: vec![("BIN".to_owned(), "1".to_owned())], ..code("a") };
        journal(base, &clean, &[("x", PASSED)]);
        for other in [&code("b"), &dirty, &replaced] {
            assert!(!History::read(base, other)?.has_passed("x"), "{other}");
            assert!(!journal(base, other, &[("y", PASSED)]).history().has_passed("x"), "{other}");
        }
        assert!(!History::read(base, &clean)?.has_passed("y"));
        assert!(!journal(base, &dirty, &[]).history().has_passed("y"));

        fs::rename(base.join("a"), base.join("c"))?;
        assert!(History::read(base, &code("c")).is_err());
        Ok(())
    }

    #[test]
    fn a_journal_that_ends_at_any_byte_can_be_continued() -> Result<()> {
        let (base, code) = (tempfile::tempdir()?, code("a"));
        let file = journal(base.path(), &code, &[("x", PASSED)]).history().dir().join(FILE);
        let whole = fs::read(&file)?;
        for len in 0..=whole.len() {
            fs::write(&file, &whole[..len])?;
            journal(base.path(), &code, &[("y", PASSED)]);
            let history = History::read(base.path(), &code)?;
            assert!(history.has_passed("y"), "{len}");
            assert_eq!(history.has_passed("x"), len == whole.len(), "{len}");
        }
        fs::write(&file, [&whole[..], b"damage\n"].concat())?;
        assert!(History::read(base.path(), &code).is_err());
        Ok(())
    }

    #[test]
    fn concurrent_runs_try_each_test_once() -> Result<()> {
        let (base, code) = (tempfile::tempdir()?, code("a"));
        let open = || Journal::open(base.path(), &code);
        let (mut first, mut second) = (open()?, open()?);
        let _running = first.start("running")?.unwrap();
        assert!(open()?.start("running")?.is_none());
        first.start("failed")?.unwrap();
        first.record("failed", FAILED)?;
        assert!(second.start("failed")?.is_none());
        second.start("passed")?.unwrap();
        second.record("passed", PASSED)?;
        let attempts = ["running", "failed", "passed"].map(|test| second.history().attempts(test));
        assert_eq!(attempts, [[Unfinished], [FAILED], [PASSED]]);
        Ok(())
    }
}
