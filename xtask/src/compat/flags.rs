//! Compares the command lines of two binaries, as their help describes them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::stdout_of;
use serde::{Deserialize, Serialize};

const FILE: &str = "flags.json";

/// Records the syntax of every command.
pub(super) fn record(binary: &Path, _: &Path, recording: &Path) -> Result<()> {
    let (mut commands, mut pending) = (BTreeMap::new(), vec![String::new()]);
    while let Some(path) = pending.pop() {
        let help = Help::of(binary, &path)?;
        pending.extend(help.commands.iter().map(|name| format!("{path} {name}")));
        commands.insert(path, help);
    }
    Ok(fs::write(recording.join(FILE), serde_json::to_string_pretty(&commands)? + "\n")?)
}

/// Checks every recorded command.
pub(super) fn check(binary: &Path, _: &Path, recording: &Path) -> Result<String> {
    let file = recording.join(FILE);
    let text = fs::read(&file).with_context(|| file.display().to_string())?;
    let commands: BTreeMap<String, Help> = serde_json::from_slice(&text)?;
    let (mut forms, mut breaks) = (0, Vec::new());
    for (path, before) in &commands {
        let after = Help::of(binary, path)?;
        breaks.extend(before.breaks(&after).iter().map(|it| format!("quorate{path}: {it}")));
        forms += before.accepted.len();
    }
    ensure!(commands.len() > 1 && forms > 0, "cannot parse the baseline's help");
    ensure!(breaks.is_empty(), "{}", breaks.join("; "));
    Ok(format!("{forms} flags and values of {} commands", commands.len()))
}

/// The syntax of one command.
#[derive(Default, Serialize, Deserialize)]
struct Help {
    #[serde(skip)]
    commands: Vec<String>,
    /// Flags, short forms, listed values, defaults, environment variables and positional arguments.
    accepted: BTreeSet<String>,
    required: BTreeSet<String>,
}

impl Help {
    fn of(binary: &Path, path: &str) -> Result<Help> {
        // A line break could split a default or a list of values.
        let text = stdout_of(
            Command::new(binary)
                .env_clear()
                .env("COLUMNS", "10000")
                .args(path.split_whitespace())
                .arg("-h"),
        );
        Ok(Help::parse(&text.with_context(|| format!("quorate{path} -h"))?))
    }

    fn parse(text: &str) -> Help {
        let mut help = Help::default();
        for section in text.split("\n\n") {
            if let Some(usage) = section.strip_prefix("Usage:") {
                let flags = usage.split_whitespace().filter(|word| word.starts_with("--"));
                help.required.extend(flags.map(str::to_owned));
            }
            // Clap's headings are one or two words. Anything else is prose or an example.
            let Some((heading, body)) = section.split_once(":\n") else { continue };
            let entries = entries(body);
            let names = entries.iter().filter_map(|entry| entry.split(' ').next());
            match heading {
                _ if heading.to_lowercase().ends_with("commands") => {
                    help.commands.extend(names.filter(|it| *it != "help").map(Into::into))
                }
                "Arguments" => (1..).zip(names).for_each(|(n, name)| help.add_argument(n, name)),
                _ if heading.split(' ').count() > 2 => {}
                _ => entries.iter().for_each(|entry| help.add_flag(entry)),
            }
        }
        help
    }

    fn add_argument(&mut self, position: usize, name: &str) {
        let argument = format!("argument {position}");
        self.required.extend(name.starts_with('<').then(|| argument.clone()));
        self.accepted.extend(name.ends_with("...").then(|| format!("repeated {argument}")));
        self.accepted.insert(argument);
    }

    fn add_flag(&mut self, entry: &str) {
        let (syntax, description) = entry.split_once("  ").unwrap_or((entry, ""));
        let long = syntax.split(' ').find(|word| word.starts_with("--"));
        let Some(long) = long.filter(|_| syntax.starts_with('-')) else { return };
        let value = if syntax.contains(" <") { " VALUE" } else { "" };
        self.accepted.insert(format!("{long}{value}"));
        self.accepted
            .extend(syntax.split_once(", ").map(|(short, _)| format!("{short} for {long}")));
        let tag = |name| Some(description.split_once(&format!("[{name}: "))?.1.split_once(']')?.0);
        self.accepted.extend(tag("env").map(|name| format!("{name} for {long}")));
        let values = tag("possible values").into_iter().flat_map(|list| list.split(", "));
        self.accepted.extend(values.map(|value| format!("{long} {value}")));
        // A default of several words is a description, which may be reworded.
        let default = tag("default").filter(|value| !value.contains(' '));
        self.accepted.extend(default.map(|value| format!("the default {value} of {long}")));
    }

    fn breaks(&self, new: &Help) -> Vec<String> {
        let gone = self.accepted.difference(&new.accepted).map(|it| format!("{it} is gone"));
        let added =
            new.required.difference(&self.required).map(|it| format!("{it} is now required"));
        gone.chain(added).collect()
    }
}

/// Splits a section into entries, joining the deeply indented lines of a description.
fn entries(body: &str) -> Vec<String> {
    body.replace("\n        ", "  ").lines().map(|line| line.trim().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, arg};

    use super::*;

    fn breaks(old: Arg, new: impl IntoIterator<Item = Arg>) -> Vec<String> {
        let help = |mut command: Command| Help::parse(&command.render_help().to_string());
        let new = Command::new("q").next_line_help(true).args(new);
        help(Command::new("q").arg(old)).breaks(&help(new))
    }

    #[test]
    fn removals_and_new_requirements_are_breaks() {
        assert_eq!(breaks(arg!(--json "a"), []), ["--json is gone"]);
        assert_eq!(breaks(arg!(--json "a"), [arg!(--json <X> "a")]), ["--json is gone"]);
        assert_eq!(breaks(arg!(-j --json "a"), [arg!(--json "a")]), ["-j for --json is gone"]);
        assert_eq!(breaks(arg!(<X> ... "a"), [arg!(<X> "a")]), ["repeated argument 1 is gone"]);
        let log = || arg!(--log <X> "a");
        assert_eq!(breaks(log(), [log().required(true)]), ["--log is now required"]);
        let fewer = [log().value_parser(["a"])];
        assert_eq!(breaks(log().value_parser(["a", "b"]), fewer), ["--log b is gone"]);
    }

    #[test]
    fn additions_and_new_wording_are_not() {
        let new =
            [arg!(-l --log <Y> "b").default_value("1").help_heading("More"), arg!([FILE] "c")];
        assert_eq!(breaks(arg!(--log <X> "a").default_value("1"), new), [""; 0]);
    }
}
