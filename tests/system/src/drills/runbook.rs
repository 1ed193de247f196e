//! Runs the command blocks of a page of the manual, as they are written.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{TIMEOUT, run};

use crate::case::Stage;
use crate::markdown::{Block, Page};
use crate::step::root;

pub(super) const RECOVERY_PAGE: &str = "docs/operating/recover.md";
pub(super) const BACKUP_PAGE: &str = "docs/operating/backup.md";

/// The headings on those pages whose blocks only the drills without a remote shell run.
pub(super) const SINGLE_STEPS: &[&str] = &[
    "Take a bundle of each node",
    "Compare the survivors",
    "Review the restore",
    "Write the plan",
    "Install the plan",
];

/// The headings whose blocks the drills over ssh run, and one that needs a kubelet.
pub(super) const ONE_COMMAND: &[&str] = &[
    "Rehearse",
    "Run the recovery",
    "Resume retention",
    "Get a stray back",
    "Recover through kubectl",
    "Test a backup",
    "Restore a backup",
    "Keep the pods idle",
];

/// The values of the shell variables that a page leaves to its reader.
pub(super) type Variables<'a> = &'a [(&'a str, String)];

/// The `sh` blocks of one page, and a working directory in which `quorate` is on the path.
pub(super) struct Runbook {
    page: &'static str,
    blocks: Vec<Block>,
    /// The blocks of the recovery page, for the steps that a restore shares with it.
    shared: Vec<Block>,
    dir: PathBuf,
    /// The lines of the blocks that have succeeded.
    done: BTreeSet<usize>,
}

impl Runbook {
    pub(super) fn open(page: &'static str, Stage { binary, dir, .. }: &Stage) -> Result<Runbook> {
        let blocks = read_blocks(page, "sh")?;
        let shared =
            if page == BACKUP_PAGE { read_blocks(RECOVERY_PAGE, "sh")? } else { Vec::new() };
        let link = dir.join("bin/quorate");
        if !link.exists() {
            fs::create_dir_all(dir.join("bin"))?;
            std::os::unix::fs::symlink(binary, link)?;
        }
        Ok(Runbook { page, blocks, shared, dir: dir.to_owned(), done: BTreeSet::new() })
    }

    /// Runs the blocks under a heading, which must succeed, and returns their stdout.
    pub(super) fn run(&mut self, heading: &str, variables: Variables<'_>) -> Result<String> {
        let output = self.attempt(heading, variables)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}, {heading:?}: {}: {stderr}", self.page, output.status);
        let blocks = self.blocks.iter().filter(|block| block.heading == heading);
        self.done.extend(blocks.map(|block| block.line));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs the blocks under a heading in one shell, up to the first command that fails. The
    /// commands and their output are appended to `runbook.log`.
    pub(super) fn attempt(&self, heading: &str, variables: Variables<'_>) -> Result<Output> {
        let is_own = self.blocks.iter().any(|block| block.heading == heading);
        let blocks = if is_own { &self.blocks } else { &self.shared };
        let blocks = blocks.iter().filter(|block| block.heading == heading);
        let script: String = blocks.map(|block| block.text.as_str()).collect();
        ensure!(!script.is_empty(), "{} has no commands under {heading:?}", self.page);
        let inherited = std::env::var_os("PATH").context("PATH is not set")?;
        let path = [self.dir.join("bin")].into_iter().chain(std::env::split_paths(&inherited));
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", &script]).current_dir(&self.dir).env_clear();
        bash.env("PATH", std::env::join_paths(path)?).envs(variables.iter().cloned());
        let output = run(&mut bash, TIMEOUT)?;

        let log = self.dir.join("runbook.log");
        let mut log = OpenOptions::new().create(true).append(true).open(log)?;
        writeln!(log, "\n## {heading} {variables:?}\n{script}")?;
        log.write_all(&[&output.stderr[..], &output.stdout].concat())?;
        Ok(output)
    }

    /// Fails unless some command has printed each line of the `text` blocks under a heading. Only
    /// the words without digits or slashes count, and the page may wrap or shorten a line.
    pub(super) fn check_example(&self, heading: &str) -> Result<()> {
        let log = fs::read_to_string(self.dir.join("runbook.log"))?;
        let blocks = read_blocks(self.page, "text")?;
        let blocks = blocks.iter().filter(|block| block.heading == heading);
        for line in blocks.flat_map(|block| block.text.lines()) {
            let is_fixed = |word: &&str| !word.contains(|c: char| c.is_ascii_digit() || c == '/');
            let words: Vec<_> = line.split_whitespace().filter(is_fixed).collect();
            let is_printed = log.lines().any(|printed| {
                let mut printed = printed.split_whitespace();
                words.iter().all(|word| *word == "..." || printed.any(|it| it == *word))
            });
            ensure!(is_printed, "{} shows a line that no command prints: {line}", self.page);
        }
        Ok(())
    }

    /// Fails if the page has a block that was not run, other than those under `other_headings`.
    pub(super) fn finish(&self, other_headings: &[&str]) -> Result<String> {
        for Block { line, heading, .. } in &self.blocks {
            let is_covered = self.done.contains(line) || other_headings.contains(&heading.as_str());
            ensure!(is_covered, "{}:{line}: no drill step runs this block", self.page);
        }
        Ok(format!("{} blocks of {}", self.done.len(), self.page))
    }
}

fn read_blocks(page: &str, language: &str) -> Result<Vec<Block>> {
    let mut blocks = Page::read(&root().join(page))?.blocks;
    blocks.retain(|block| block.language == language);
    Ok(blocks)
}
