//! Checks the manual: its links, the messages that it quotes, and the commands for a new user.

mod links;
pub(crate) mod messages;
mod session;

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use quorate_testkit::Release;
use quorate_testkit::kafka::VERSIONS;

use crate::binary;
use crate::step::{cargo, output, root, step, succeed};

const CHECK: &str = "manual";

/// The pages whose commands are run.
const PAGES: [&str; 2] = ["README.md", "docs/start.md"];

const ALERTS: &str = "packaging/monitoring/alerts.yml";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Check only links and quoted messages, which needs no build and no Java.
    #[arg(long)]
    no_run: bool,
    /// Run `cargo run` and `cargo install`, even if QUORATE_BIN could replace them.
    #[arg(long, conflicts_with = "no_run")]
    cargo: bool,
    /// The Kafka release of the broker and its tools.
    #[arg(long, default_value = VERSIONS[0])]
    version: String,
}

pub(crate) fn run(options: &Options) -> Result<String> {
    let links = links::check(&root(), &files("*.md")?)?;
    let messages = messages::check(&files("crates/*/src/*.rs")?)?;
    let alerts = links::check_runbooks(&root(), &std::fs::read_to_string(root().join(ALERTS))?)?;
    let text = format!("{links} links, {messages} quoted messages, {alerts} alerts");
    if options.no_run {
        return Ok(format!("{text}; no commands were run"));
    }
    // Downloads and builds come first, because the pages run without a network.
    let kafka = Release::install(&options.version)?;
    let substitute = match std::env::var_os(binary::OVERRIDE).filter(|_| !options.cargo) {
        Some(_) => Some(binary::release(CHECK)?),
        None => step(CHECK, "build", build).map(|()| None)?,
    };
    for page in PAGES {
        step(CHECK, page, || session::run(page, &kafka, substitute.as_deref()))?;
    }
    let note = substitute.map_or("", |_| "; QUORATE_BIN replaced cargo run and cargo install");
    Ok(format!("{text}, {} with Kafka {}{note}", PAGES.join(" and "), kafka.version()))
}

/// Builds what `cargo run` and `cargo install` need.
fn build() -> Result<String> {
    succeed(cargo().args(["build", "--locked"])).map(|()| String::new())
}

/// Returns the files of the checkout that match a git pathspec and are not ignored.
fn files(pathspec: &str) -> Result<Vec<PathBuf>> {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard", pathspec]);
    let names = String::from_utf8(output(git.current_dir(root()))?)?;
    let paths = names.split_terminator('\0').map(|name| root().join(name));
    Ok(paths.filter(|path| path.exists()).collect())
}
