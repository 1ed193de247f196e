//! Tries the library as a new user would: the guide's complete program, in a crate outside the
//! checkout that depends on Quorate by git URL.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use quorate_testkit::stdout_of;

use crate::case::Case;
use crate::confine;
use crate::step::{cargo, output, root, step, succeed, target};

const CHECK: &str = "embed";

const GUIDE: &str = "crates/quorate-node/src/program.md";
/// The section whose first two code blocks are the dependencies and the program.
const HEADING: &str = "# A complete program\n";
const MAX_LINES: usize = 60;

/// The calls without which the program would show too little.
const CALLS: [&str; 4] = [".write(", ".read(", ".add_voter(", "assert"];

/// Crates of the controller, the command line and HTTP. A name also covers `NAME-*` and `NAME_*`.
const FORBIDDEN: [&str; 15] = [
    "quorate-controller",
    "quorate-maintenance",
    "quorate-metadata",
    "quorate-server",
    "clap",
    "comfy-table",
    "crossterm",
    "ratatui",
    "axum",
    "h2",
    "http",
    "httparse",
    "hyper",
    "prometheus",
    "tower",
];

/// Flags of `cargo xtask embed`.
#[derive(Args)]
pub(crate) struct Options {
    /// Resolve the newest versions of third-party crates, instead of those in Cargo.lock.
    #[arg(long)]
    latest: bool,
}

pub(crate) fn case(options: Options) -> Case {
    Case::new(CHECK, move |_| run(&options)).without_binary()
}

/// Checks the commit at HEAD, because that is what a git dependency gets.
fn run(options: &Options) -> Result<String> {
    let commit = git(&["rev-parse", "HEAD"])?.trim().to_owned();
    let committed = |path: &str| git(&["show", &format!("{commit}:{path}")]);
    let guide = committed(GUIDE)?;
    let (_, section) =
        guide.split_once(HEADING).with_context(|| format!("no {HEADING:?} in {GUIDE}"))?;
    let (dependencies, program) = (block(section, "toml")?, block(section, "rust")?);
    let lines = program.lines().count();
    ensure!(lines <= MAX_LINES, "the guide's program has {lines} lines; the limit is {MAX_LINES}");
    for call in CALLS {
        ensure!(program.contains(call), "the guide's program lacks {call}");
    }

    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    ensure!(!dir.starts_with(root()), "{} is inside the checkout: change TMPDIR", dir.display());
    fs::create_dir(dir.join("src"))?;
    fs::write(dir.join("src/main.rs"), program)?;
    fs::write(dir.join("Cargo.toml"), manifest(dependencies, &commit)?)?;
    if !options.latest {
        fs::write(dir.join("Cargo.lock"), committed("Cargo.lock")?)?;
    }
    let in_crate = |arguments: &[&str]| {
        let mut command = cargo();
        command.current_dir(dir).env("CARGO_TARGET_DIR", target().join(CHECK)).args(arguments);
        command
    };

    let tree = output(&mut in_crate(&["tree", "--edges=normal,build", "--prefix=none"]))?;
    let tree = String::from_utf8(tree)?;
    let crates: BTreeSet<&str> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    ensure!(crates.contains("quorate-core"), "unexpected output of cargo tree: {tree}");
    let forbidden: Vec<_> = crates.iter().filter(|name| is_forbidden(name)).collect();
    ensure!(forbidden.is_empty(), "the library pulls in {forbidden:?}");

    step(CHECK, "build", || succeed(&mut in_crate(&["build"])).map(|()| String::new()))?;
    step(CHECK, "run", || run_confined(&target().join(CHECK).join("debug/embedder"), dir))?;
    Ok(format!("{lines} lines and {} dependencies, at {}", crates.len() - 1, &commit[..10]))
}

/// Returns the first code block in a language.
fn block<'a>(section: &'a str, language: &str) -> Result<&'a str> {
    let rest = section.split_once(&format!("```{language}\n")).map(|(_, rest)| rest);
    let block = rest.and_then(|rest| Some(rest.split_once("```")?.0));
    block.with_context(|| format!("no {language} block after {HEADING:?} in {GUIDE}"))
}

/// Returns a manifest with the guide's dependencies, but with this repository as Quorate's source.
fn manifest(dependencies: &str, commit: &str) -> Result<String> {
    let (ours, others): (Vec<_>, Vec<_>) =
        dependencies.lines().partition(|line| line.starts_with("quorate"));
    ensure!(ours.len() == 1, "the guide must need one Quorate crate, but has {ours:?}");
    let url = format!("file://{}", root().display());
    Ok(format!(
        "[package]\nname = \"embedder\"\nedition = \"2024\"\n\n[profile.dev]\ndebug = false\n\n\
         {}\nquorate-node = {{ git = {url:?}, rev = \"{commit}\" }}\n",
        others.join("\n")
    ))
}

/// Runs the program with its own loopback interface, on which its fixed ports are free.
fn run_confined(program: &Path, dir: &Path) -> Result<String> {
    let tmp = dir.join("tmp");
    fs::create_dir(&tmp)?;
    confine::check(&tmp)?;
    let program = program.to_str().context("the target directory is not UTF-8")?;
    Ok(stdout_of(&mut confine::command(program, &tmp))?.lines().collect::<Vec<_>>().join("; "))
}

fn is_forbidden(name: &str) -> bool {
    let covers =
        |stem| name.strip_prefix(stem).is_some_and(|r| r.is_empty() || r.starts_with(['-', '_']));
    name == "quorate" || FORBIDDEN.into_iter().any(covers)
}

fn git(arguments: &[&str]) -> Result<String> {
    stdout_of(Command::new("git").current_dir(root()).args(arguments))
}

#[cfg(test)]
mod tests {
    use super::is_forbidden;

    #[test]
    fn families_of_crates_are_forbidden() {
        assert!(["quorate", "clap_builder", "http-body", "hyper"].into_iter().all(is_forbidden));
        assert!(!["quorate-node", "tokio", "hyperloglog"].into_iter().any(is_forbidden));
    }
}
