//! `bench/RESULTS.md`: what each section shows, and `bench all`, which measures all of them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use super::harness::machine;
use crate::binary;
use crate::step::{root, step, succeed, target};

/// The page must stay short enough to read as a whole.
const MAX_BYTES: usize = 32_000;

const END: &str = "<!-- end -->\n";

/// The part of a benchmark's report that the page shows. Its own output has everything.
pub(super) struct Section {
    /// The benchmark, and the flags with which `bench all` runs it.
    command: &'static str,
    /// The section's name, if it differs from the benchmark's.
    name: Option<&'static str>,
    /// The figures that are left out.
    pub(super) omitted: &'static [&'static str],
    /// The figures that are shown without their range.
    pub(super) medians: &'static [&'static str],
    /// Whether the measured values of the targets are shown, as a table of ratios.
    pub(super) has_ratios: bool,
}

/// A section with every figure and its range.
pub(super) const WHOLE: Section =
    Section { command: "", name: None, omitted: &[], medians: &[], has_ratios: false };

const OUTAGE_DETAILS: &[&str] = &[
    "Probe position, %",
    "First close",
    "Last ISR change",
    "First ack",
    "CPU, controllers",
    "CPU, clients",
    "Kill to last move, ms",
    "Request to fenced, ms",
    "Request to last ISR change, ms",
];

const SECTIONS: [Section; 9] = [
    Section {
        command: "outage --disk --pause-ms 50 --broker-opts=-XX:TieredStopAtLevel=1",
        name: Some(super::outage::ON_DISK),
        omitted: OUTAGE_DETAILS,
        medians: &super::outage::STAGES,
        ..WHOLE
    },
    Section {
        command: "outage --rows kill,tuned,heap,both,blocked,scale --pause-ms 50 \
                  --broker-opts=-XX:TieredStopAtLevel=1",
        omitted: OUTAGE_DETAILS,
        medians: &super::outage::STAGES,
        ..WHOLE
    },
    Section {
        command: "controller",
        omitted: &["Partitions changed"],
        medians: &["Resident memory, MiB", "Peak memory, MiB", "Live heap, MiB"],
        ..WHOLE
    },
    Section {
        command: "sizing --only partitions,topics,brokers,acls,clients",
        omitted: &["AlterPartition, µs/item", "Heartbeat wait, ms", "Memory, bytes/item"],
        medians: &["Resident MiB", "Peak MiB", "Disk MiB"],
        ..WHOLE
    },
    Section {
        command: "kv --round-trips 0 --loads writes,reads,many-writes,pings --rounds 12 --seconds 3",
        omitted: &["p50 ms"],
        medians: &["p99 ms", "CPU µs/operation", "MiB"],
        has_ratios: true,
        ..WHOLE
    },
    Section {
        command: "kv --round-trips 2,10,40 --rounds 3 --seconds 3",
        name: Some(super::kv::DISTANCE),
        medians: &["p99 ms", "Measured, ms", "Sync, ms"],
        ..WHOLE
    },
    Section {
        command: "failover --systems quorate,kafka,java1,java2,paused --java-rounds 5",
        omitted: &["Epochs", "First acknowledgement, ms"],
        ..WHOLE
    },
    Section { command: "lost-host", ..WHOLE },
    Section { command: "balance", omitted: &["Moves"], ..WHOLE },
];

impl Section {
    /// Returns the section of a benchmark.
    pub(super) fn of(name: &str) -> Result<&'static Section> {
        let section = SECTIONS.iter().find(|section| section.name() == name);
        section.with_context(|| format!("RESULTS.md has no section for bench {name}"))
    }

    fn name(&self) -> &'static str {
        let benchmark = self.command.split_once(' ').map_or(self.command, |(name, _)| name);
        self.name.unwrap_or(benchmark)
    }

    /// Replaces the section in the file.
    pub(super) fn write(&self, markdown: &str) -> Result<()> {
        let page = self.replace(&read()?, markdown)?;
        fs::write(file(), page).with_context(|| file().display().to_string())
    }

    fn replace(&self, page: &str, markdown: &str) -> Result<String> {
        let [head, _, tail] = self.split(page)?;
        Ok(format!("{head}\n{markdown}{tail}"))
    }

    /// Splits the page after `<!-- bench NAME -->` and before the next `<!-- end -->`.
    fn split<'a>(&self, page: &'a str) -> Result<[&'a str; 3]> {
        let start = format!("<!-- bench {} -->\n", self.name());
        let missing = || format!("RESULTS.md lacks {start:?} or {END:?}");
        let (head, rest) = page.split_at(page.find(&start).with_context(missing)? + start.len());
        let (body, tail) = rest.split_at(rest.find(END).with_context(missing)?);
        Ok([head, body, tail])
    }

    /// Returns whether the page has the results of this section's command at a commit.
    fn is_recorded(&self, page: &str, commit: &str) -> Result<bool> {
        let [_, body, _] = self.split(page)?;
        let command = format!("\n`cargo xtask bench {}`\n", self.command);
        Ok(body.starts_with(&command) && body.contains(&format!("Quorate {commit},")))
    }
}

/// Flags of `cargo xtask bench all`.
#[derive(Args)]
pub(crate) struct Options {
    /// List the commands that would run.
    #[arg(long)]
    list: bool,
}

/// Records each section that is not yet from this commit. A failure does not stop the others.
pub(crate) fn run(options: &Options) -> Result<String> {
    let (page, commit) = (read()?, machine::commit());
    let mut pending = Vec::new();
    for section in &SECTIONS {
        pending.extend((!section.is_recorded(&page, &commit)?).then_some(section));
    }
    if options.list {
        pending.iter().for_each(|it| println!("cargo xtask bench {} --record", it.command));
        return Ok(format!("{} of {} sections to record", pending.len(), SECTIONS.len()));
    }
    ensure!(
        std::env::var_os(binary::OVERRIDE).is_none(),
        "unset {}: the results name a commit, so the binaries are built from it",
        binary::OVERRIDE
    );
    let (xtask, reports) = (std::env::current_exe()?, target().join("bench"));
    fs::create_dir_all(&reports).with_context(|| reports.display().to_string())?;
    let mut failed = Vec::new();
    for section in pending {
        ensure!(!machine::has_changes(), "commit all changes other than the results first");
        ensure!(machine::commit() == commit, "the checkout is no longer at commit {commit}");
        // Each has a process of its own, because `outage` replaces it.
        let mut bench = Command::new(&xtask);
        bench.arg("bench").args(section.command.split(' ')).args(["--record", "--json"]);
        bench.arg(reports.join(format!("{}.json", section.name())));
        let measure = || succeed(&mut bench).map(|()| String::new());
        failed.extend(step("bench all", section.name(), measure).err().map(|_| section.name()));
    }
    ensure!(failed.is_empty(), "{} failed; another run repeats only those", failed.join(", "));
    let bytes = checked_size(&read()?)?;
    Ok(format!("{} sections from commit {commit}, {bytes} bytes", SECTIONS.len()))
}

fn checked_size(page: &str) -> Result<usize> {
    let bytes = page.len();
    ensure!(
        bytes < MAX_BYTES,
        "RESULTS.md has {bytes} bytes (limit {MAX_BYTES}): omit figures there and in {}",
        file!()
    );
    Ok(bytes)
}

fn file() -> PathBuf {
    root().join("bench/RESULTS.md")
}

fn read() -> Result<String> {
    fs::read_to_string(file()).with_context(|| file().display().to_string())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn the_page_is_short_and_each_of_its_sections_has_a_valid_command() -> Result<()> {
        let page = read()?;
        checked_size(&page)?;
        assert_eq!(page.matches(END).count(), SECTIONS.len());
        for section in &SECTIONS {
            section.split(&page)?;
            let line = format!("xtask bench {} --record", section.command);
            crate::Check::try_parse_from(line.split(' '))?;
        }
        Ok(())
    }

    #[test]
    fn recording_replaces_one_section() -> Result<()> {
        let page = "<!-- bench a -->\nold\n<!-- end -->\n<!-- bench b -->\nkept\n<!-- end -->\n";
        let replace = |command| Section { command, ..WHOLE }.replace(page, "new\n");
        assert_eq!(replace("a --flag")?, page.replace("old", "\nnew"));
        assert!(replace("c").is_err());
        Ok(())
    }

    #[test]
    fn only_the_same_command_at_the_same_commit_counts_as_recorded() -> Result<()> {
        let is_recorded = |flags: &str, commit: &str| {
            let body = format!("\n`cargo xtask bench a{flags}`\n\nQuorate {commit}, rustc.\n");
            let page = format!("<!-- bench a -->\n{body}{END}");
            Section { command: "a", ..WHOLE }.is_recorded(&page, "123")
        };
        assert!(is_recorded("", "123")? && !is_recorded(" --rounds 1", "123")?);
        assert!(!is_recorded("", "456")? && !is_recorded("", "123-dirty")?);
        Ok(())
    }
}
