//! `cargo xtask dirs [--golden DIR]`: directories that Apache Kafka wrote, opened, read and described.
//!
//! Each tree has an `expected.json` with what Kafka's own tools and its log layer say. A copy of every node's
//! directory is opened by our store, and looked over and dumped by the `quorate` command; the tree itself stays
//! as it is. `testdata/dirs/README.md` tells the form.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, anyhow, bail, ensure};
use quorate_testkit::{copy_dir, testdata};
use serde_json::Value;

use crate::case::{Case, Stage};

mod dumps;
mod opened;

/// Flags of `cargo xtask dirs`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The directory of fixtures [default: testdata/dirs].
    #[arg(long, value_name = "DIR")]
    golden: Option<PathBuf>,
}

pub(crate) fn case(options: Options) -> Case {
    Case::new("dirs", move |stage| run(&options, stage)).built_by(crate::binary::debug)
}

/// Checks all trees, a line each.
fn run(options: &Options, stage: &Stage) -> Result<String> {
    let golden = options.golden.clone().unwrap_or_else(|| testdata("dirs"));
    let (mut count, mut failed, mut compared) = (0, 0, Compared::default());
    for dir in subdirectories(&golden)? {
        let name = name_of(&dir);
        let verdict =
            Tree::load(&dir).and_then(|tree| tree.check(&stage.within(&name), &mut compared));
        match verdict {
            Ok(verdict) => println!("{name}: {verdict}"),
            Err(error) => {
                println!("{name}: FAILED {error:#}");
                failed += 1;
            }
        }
        count += 1;
    }
    ensure!(count > 0, "there is no tree in {}", golden.display());
    ensure!(failed == 0, "{failed} of {count} trees are not as they should be");
    let Compared { logs, batches } = compared;
    let summary = format!("{count} trees, {logs} logs, {batches} batches");
    ensure!(options.golden.is_some() || (logs >= 30 && batches > 800), "only {summary}");
    Ok(summary)
}

/// The amount of Kafka's results that the trees have.
#[derive(Default)]
struct Compared {
    logs: usize,
    batches: usize,
}

/// A tree and what is expected of it.
struct Tree {
    dir: PathBuf,
    expected: Value,
}

impl Tree {
    fn load(dir: &Path) -> Result<Tree> {
        let path = dir.join("expected.json");
        let text = std::fs::read_to_string(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        let expected = serde_json::from_str(&text).with_context(|| path.display().to_string())?;
        Ok(Tree { dir: dir.to_owned(), expected })
    }

    fn check(&self, stage: &Stage, compared: &mut Compared) -> Result<String> {
        std::fs::create_dir(&stage.dir)?;
        if self.expected.get("refused").is_some() {
            return self.refused(stage);
        }
        if self.expected.get("kinds").is_some() {
            return opened::quorum_states(&self.dir, &self.expected, &stage.dir);
        }
        let mut verdicts = Vec::new();
        for (node, expected) in self.expected["nodes"].as_object().context("no nodes")? {
            let verdict = self.node(stage, node, expected).with_context(|| node.clone())?;
            compared.logs +=
                usize::from(!expected["opened"].is_null() && self.expected["damage"].is_null());
            verdicts.push(format!("{node} {verdict}"));
        }
        let batches = dumps::check(&stage.binary, &self.dir, &self.expected)?;
        compared.batches += batches;
        verdicts.push(format!("{batches} dumped batches equal Kafka's"));
        Ok(verdicts.join("; "))
    }

    /// What Kafka's formatter refused, ours does.
    fn refused(&self, stage: &Stage) -> Result<String> {
        let properties = std::fs::read_dir(&self.dir)?
            .filter_map(|entry| Some(entry.ok()?.path()))
            .find(|path| path.extension().is_some_and(|extension| extension == "properties"));
        let text = std::fs::read_to_string(properties.context("there is no configuration")?)?;
        let config = stage.dir.join("server.properties");
        let nodes = stage.dir.join("nodes").display().to_string();
        std::fs::write(&config, text.replace("DIR", &nodes))?;
        let command = text_of(&self.expected["refused"]["command"])?;
        let args = command.split_whitespace().skip(1).map(|arg| {
            let is_config = arg.ends_with("server.properties");
            if is_config { config.display().to_string() } else { arg.to_owned() }
        });
        let output = Command::new(&stage.binary).args(args).output()?;
        ensure!(!output.status.success(), "Kafka refuses this command, we do not: {command}");
        let stderr = String::from_utf8_lossy(&output.stderr);
        let first = stderr.lines().next().unwrap_or_default().trim_start_matches("error: ");
        let theirs = text_of(&self.expected["refused"]["err"][0])?;
        ensure!(
            !first.is_empty() && theirs.starts_with(first),
            "ours {first:?}, Kafka's {theirs:?}"
        );
        Ok("refused, as by Kafka's formatter".to_owned())
    }

    /// A node's directory: looked over, then opened.
    fn node(&self, stage: &Stage, node: &str, expected: &Value) -> Result<String> {
        let (quorate, dir, copy) = (&stage.binary, self.dir.join(node), stage.dir.join(node));
        let damage = &self.expected["damage"];
        copy_dir(&dir, &copy)?;
        let mut verify = verified(quorate, &dir)?;
        if let Some(at) = damage["zerosFrom"].as_u64() {
            // A killed node may leave zeros, and its lock file. Without that they are damage.
            let remarks = verify["remarks"].as_array().context("log verify names no remarks")?;
            let says = format!("position {at}: ");
            let is_it = |remark: &Value| remark.as_str().is_some_and(|it| it.contains(&says));
            ensure!(remarks.iter().any(is_it), "log verify says {verify}");
            std::fs::remove_file(copy.join(".lock"))?;
            verify = verified(quorate, &copy)?;
        }
        let found = verify["damage"].as_array().context("log verify names no damage")?;
        if damage.is_null() {
            ensure!(found.is_empty(), "log verify finds damage: {found:?}");
        } else {
            let [found] = &found[..] else { bail!("log verify finds {found:?}") };
            check_damage(found, damage)?;
        }
        opened::check(&copy, expected, damage, &verify)
    }
}

/// What `log verify` says of a directory.
fn verified(quorate: &Path, dir: &Path) -> Result<Value> {
    let said = json_lines(&quorate_in(quorate, &["log", "verify", "--json"], dir)?)?;
    let [said] =
        <[Value; 1]>::try_from(said).map_err(|said| anyhow!("log verify says {said:?}"))?;
    Ok(said)
}

/// What is found must be where it was put.
fn check_damage(found: &Value, put: &Value) -> Result<()> {
    let file = text_of(&put["file"])?;
    ensure!(text_of(&found["file"])?.ends_with(file), "damage is found in {}", found["file"]);
    let position = put["batch"]["position"].as_u64().or(put["zerosFrom"].as_u64());
    ensure!(
        found["position"].as_u64() == position,
        "damage is found at {}, it is at {position:?}",
        found["position"]
    );
    ensure!(found["atStart"] == "cut", "a start is said to {}", found["atStart"]);
    Ok(())
}

/// Runs the command on a file or directory. It may fail: what it prints counts.
fn quorate_in(quorate: &Path, args: &[&str], path: &Path) -> Result<Output> {
    let output = Command::new(quorate).args(args).arg(path).output();
    output.with_context(|| format!("cannot run {}", quorate.display()))
}

fn json_lines(output: &Output) -> Result<Vec<Value>> {
    let text = String::from_utf8_lossy(&output.stdout);
    let parsed = text.lines().map(serde_json::from_str);
    parsed
        .collect::<Result<_, _>>()
        .with_context(|| format!("no JSON: {text} {}", String::from_utf8_lossy(&output.stderr)))
}

fn text_of(value: &Value) -> Result<&str> {
    value.as_str().with_context(|| format!("{value} is no text"))
}

fn number_of(value: &Value) -> Result<i64> {
    value.as_i64().with_context(|| format!("{value} is no number"))
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn subdirectories(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries =
        std::fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))?;
    let mut found: Vec<PathBuf> = entries.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    found.retain(|path| path.is_dir());
    found.sort();
    Ok(found)
}
