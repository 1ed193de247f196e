//! The benchmark harness. A benchmark adds [`Sample`]s and [`Target`]s to a [`Report`], and
//! [`run`] turns them into Markdown, JSON, plots and the last line.

pub(super) mod machine;
mod plot;
mod render;
mod target;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub(super) use self::plot::Plot;
pub(super) use self::render::number;
pub(super) use self::target::{Bound, Target, best, median, ratios};
use super::results::Section;
use crate::step::{cargo, root, step, succeed, target};

/// The Kafka release that the benchmarks compare with.
pub(super) const KAFKA: &str = "4.4.0";

/// The flags that every benchmark has.
#[derive(clap::Args, Clone, Default)]
pub(super) struct Output {
    /// Write every sample and target to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Replace this benchmark's tables in bench/RESULTS.md, and its plots in bench/plots.
    #[arg(long, conflicts_with = "quick")]
    pub(super) record: bool,
}

/// The flag that selects the `quorate` to measure.
#[derive(clap::Args)]
pub(super) struct Measured {
    /// Measure this `quorate` instead of building it.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

impl Measured {
    pub(super) fn binary(&self, check: &str, is_quick: bool) -> Result<PathBuf> {
        binary(self.binary.as_ref(), || crate::binary::measured(check, is_quick))
    }
}

/// The figures of one row of a table, in one round. A figure's name includes its unit.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Sample {
    table: String,
    labels: Map<String, Value>,
    round: u32,
    figures: Map<String, Value>,
}

impl Sample {
    /// Adds a figure, unless it is `None` or not finite.
    pub(super) fn with(mut self, name: &str, figure: impl Into<Option<f64>>) -> Sample {
        let figure = figure.into().filter(|figure| figure.is_finite());
        self.figures.extend(figure.map(|figure| (name.to_owned(), figure.into())));
        self
    }

    /// Adds a label. The labels identify the row.
    pub(super) fn label(mut self, name: &str, value: impl Display) -> Sample {
        self.labels.insert(name.to_owned(), value.to_string().into());
        self
    }

    /// Returns a figure, or NaN if it is missing.
    pub(super) fn get(&self, name: &str) -> f64 {
        self.figures.get(name).and_then(Value::as_f64).unwrap_or(f64::NAN)
    }

    fn row(&self) -> Vec<&str> {
        self.labels.values().filter_map(Value::as_str).collect()
    }
}

/// A figure by round. It is NaN where a sample lacks the figure.
pub(super) type Series = BTreeMap<u32, f64>;

/// The results of one run. Its JSON form is the same for all benchmarks.
#[derive(Default, Serialize)]
pub(super) struct Report {
    benchmark: String,
    command: String,
    /// The machine, versions and parameters.
    pub(super) conditions: Vec<String>,
    samples: Vec<Sample>,
    pub(super) targets: Vec<Target>,
    #[serde(skip)]
    pub(super) plots: Vec<Plot>,
    #[serde(skip)]
    pub(super) plot_dir: PathBuf,
    #[serde(skip)]
    pub(super) dir: PathBuf,
    #[serde(skip)]
    json: Option<PathBuf>,
}

/// The JSON form of an earlier [`Report`].
#[derive(Deserialize)]
pub(super) struct Earlier {
    command: String,
    conditions: Vec<String>,
    samples: Vec<Sample>,
}

impl Earlier {
    pub(super) fn read(file: &Path) -> Result<Earlier> {
        let read = || -> Result<Earlier> { Ok(serde_json::from_slice(&fs::read(file)?)?) };
        read().with_context(|| file.display().to_string())
    }
}

impl Report {
    /// Adds a sample to a table, and prints it as progress.
    pub(super) fn add(&mut self, table: &str, round: u32, sample: Sample) {
        let figures = sample.figures.keys().map(|it| format!("{it} {}", number(sample.get(it))));
        let (row, figures) = (sample.row().join(", "), figures.collect::<Vec<_>>().join("; "));
        println!("bench {}: {table}, round {round}, {row}: {figures}", self.benchmark);
        self.samples.push(Sample { table: table.to_owned(), round, ..sample });
    }

    /// Adds the rows of an earlier `--json` file that this report lacks, and names their origin.
    pub(super) fn merge(&mut self, mut earlier: Earlier) {
        earlier.samples.retain(|it| !self.rows(&it.table).contains(&it.row()));
        earlier.conditions.retain(|it| !self.conditions.contains(it));
        let conditions = earlier.conditions.join(". ");
        self.conditions.push(format!("Other rows are from `{}` ({conditions})", earlier.command));
        self.samples.splice(..0, earlier.samples);
    }

    /// Orders the rows of all tables by a key of their labels.
    pub(super) fn sort_rows<K: Ord>(&mut self, key: impl Fn(&[&str]) -> K) {
        self.samples.sort_by_key(|sample| key(&sample.row()));
    }

    /// Returns a figure of the row with these labels.
    pub(super) fn series(&self, table: &str, row: &[&str], figure: &str) -> Series {
        let samples = self.samples.iter().filter(|it| it.table == table && it.row() == row);
        samples.map(|sample| (sample.round, sample.get(figure))).collect()
    }

    /// Runs one measurement in an empty directory, which remains only after a failure.
    pub(super) fn in_dir<T>(&self, work: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
        let dir = &self.dir;
        fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        // Writes that the previous measurement left behind must not slow this one down.
        rustix::fs::sync();
        let result = work(dir).with_context(|| format!("see {}", dir.display()))?;
        fs::remove_dir_all(dir).with_context(|| dir.display().to_string())?;
        Ok(result)
    }

    /// Writes the results so far to the file of `--json`.
    pub(super) fn save(&self) -> Result<()> {
        let Some(file) = &self.json else { return Ok(()) };
        write(file, &(serde_json::to_string_pretty(self)? + "\n"))
    }

    /// Returns the rows of a table, in the order in which they were first measured.
    fn rows(&self, table: &str) -> Vec<Vec<&str>> {
        distinct(self.samples.iter().filter(|it| it.table == table).map(Sample::row))
    }
}

/// Runs a benchmark and reports its results, even those before a failure.
pub(super) fn run(
    name: &str,
    output: &Output,
    measure: impl FnOnce(&mut Report) -> Result<()>,
) -> Result<String> {
    let base = if output.record { root() } else { target() }.join("bench");
    let section = output.record.then(|| Section::of(name)).transpose()?;
    let mut report = Report {
        benchmark: name.to_owned(),
        command: command(std::env::args().skip(1)),
        conditions: machine::of_quorate(&target()),
        plot_dir: base.join("plots"),
        dir: target().join("bench").join(format!("{name}-{}", std::process::id())),
        json: output.json.clone(),
        ..Report::default()
    };
    let outcome = measure(&mut report);
    println!("\n{}", render::markdown(&report));
    report.save()?;
    outcome?;
    for plot in &report.plots {
        fs::create_dir_all(&report.plot_dir)?;
        let file = report.plot_dir.join(format!("{}.svg", plot.name()));
        write(&file, &plot.svg()?)?;
        println!("plot: {}", file.display());
    }
    let verdict = render::verdict(&report);
    ensure!(!report.targets.iter().any(Target::fails_run), verdict);
    if let Some(section) = section {
        section.write(&render::section(&report, section))?;
    }
    Ok(verdict)
}

/// Returns the command that repeats a measurement, without the flags of [`Output`].
fn command(mut args: impl Iterator<Item = String>) -> String {
    let mut command = "cargo xtask".to_owned();
    while let Some(arg) = args.next() {
        if arg == "--json" {
            args.next();
        } else if arg != "--record" && !arg.starts_with("--json=") {
            command += &format!(" {arg}");
        }
    }
    command
}

/// Returns the file of a `--binary` flag, or builds the default.
pub(super) fn binary(
    flag: Option<&PathBuf>,
    build: impl FnOnce() -> Result<PathBuf>,
) -> Result<PathBuf> {
    flag.map_or_else(build, |path| path.canonicalize().with_context(|| path.display().to_string()))
}

/// Builds a package of the folder `bench`, and returns the path of its program.
pub(super) fn build(check: &str, package: &str, program: &str) -> Result<PathBuf> {
    step(check, &format!("build {program}"), || {
        let mut build = cargo();
        build.args(["build", "--release", "--locked", "--package", package, "--target-dir"]);
        succeed(build.arg(target())).map(|()| String::new())
    })?;
    Ok(target().join("release").join(program))
}

pub(super) fn mib(kib: u64) -> f64 {
    kib as f64 / 1024.0
}

pub(super) fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn write(file: &Path, text: &str) -> Result<()> {
    fs::write(file, text).with_context(|| file.display().to_string())
}

fn distinct<T: PartialEq>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in items {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
}
