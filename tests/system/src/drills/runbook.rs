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

/// The values of the shell variables that a page leaves to its reader.
pub(super) type Variables<'a> = &'a [(&'a str, String)];

/// The `sh` blocks of one page, and a working directory in which `quorate` is on the path.
pub(super) struct Runbook {
    page: &'static str,
    blocks: Vec<Block>,
    dir: PathBuf,
    /// The lines of the blocks that have succeeded.
    done: BTreeSet<usize>,
}

impl Runbook {
    pub(super) fn open(page: &'static str, Stage { binary, dir, .. }: &Stage) -> Result<Runbook> {
        let mut blocks = Page::read(&root().join(page))?.blocks;
        blocks.retain(|block| block.language == "sh");
        let link = dir.join("bin/quorate");
        if !link.exists() {
            fs::create_dir_all(dir.join("bin"))?;
            std::os::unix::fs::symlink(binary, link)?;
        }
        Ok(Runbook { page, blocks, dir: dir.to_owned(), done: BTreeSet::new() })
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
        let blocks = self.blocks.iter().filter(|block| block.heading == heading);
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

    /// Fails if the page has a block that was not run, other than those under `other_headings`.
    pub(super) fn finish(&self, other_headings: &[&str]) -> Result<String> {
        for Block { line, heading, .. } in &self.blocks {
            let is_covered = self.done.contains(line) || other_headings.contains(&heading.as_str());
            ensure!(is_covered, "{}:{line}: no drill step runs this block", self.page);
        }
        Ok(format!("{} blocks of {}", self.done.len(), self.page))
    }
}
