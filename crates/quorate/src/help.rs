//! Groups the commands by task, and fits the help to the terminal.

use std::io::{self, IsTerminal as _, Write as _};

use clap::{Command, CommandFactory as _};

use crate::Arguments;

/// The width in a pipe and in the manual.
pub(crate) const DEFAULT_WIDTH: usize = 80;
const MAX_WIDTH: usize = 100;
const MIN_WIDTH: usize = 40;

const GROUPS: [(&str, &[&str]); 5] = [
    ("Setup", &["dev", "config", "migrate", "format", "run", "container"]),
    ("Cluster", &["doctor", "metadata", "quorum", "broker", "topic", "rebalance", "moves"]),
    ("Recovery", &["backup", "restore", "recover"]),
    ("File", &["info", "log", "snapshot"]),
    ("Other", &["random-uuid", "generate"]),
];

/// Returns `$COLUMNS`, or else the width of the terminal.
pub(crate) fn width() -> usize {
    let of_terminal = || {
        let size = io::stdout().is_terminal().then(crossterm::terminal::window_size)?.ok()?;
        Some(usize::from(size.columns).min(MAX_WIDTH))
    };
    let columns = std::env::var("COLUMNS").ok().and_then(|it| it.parse().ok());
    columns.or_else(of_terminal).filter(|it| *it > 0).unwrap_or(DEFAULT_WIDTH).max(MIN_WIDTH)
}

/// Returns the argument parser, with help of this width.
pub(crate) fn command(width: usize) -> Command {
    let command = Arguments::command();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (title, names) in GROUPS {
        template += &format!("{title} commands:\n");
        for it in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let (name, about) = (it.get_name(), it.get_about().cloned().unwrap_or_default());
            let aliases =
                String::from_iter(it.get_visible_aliases().map(|it| format!(" [alias: {it}]")));
            template += &(fold(&format!("  {name:13}{about}{aliases}"), width) + "\n");
        }
        template += "\n";
    }
    fit(command.help_template(template + "Options:\n{options}{after-help}"), width)
}

/// Prints a help page or the version. clap does not wrap a usage line.
pub(crate) fn print(page: &clap::Error, width: usize) -> io::Result<()> {
    let text = page.to_string();
    if text.lines().all(|line| line.len() <= width) {
        return page.print();
    }
    text.lines().try_for_each(|line| writeln!(io::stdout(), "{}", fold(line, width)))
}

/// Refills the text after the options. clap would keep its line breaks, and break its examples.
fn fit(command: Command, width: usize) -> Command {
    let command = command.term_width(width).mut_subcommands(|it| fit(it, width));
    let Some(text) = command.get_after_help().map(ToString::to_string) else { return command };
    let lines = Vec::from_iter(text.lines());
    let is_prose = |line: &str| !line.is_empty() && !line.contains("  ");
    let paragraphs = lines.chunk_by(|a, b| is_prose(a) && is_prose(b));
    command.after_help(Vec::from_iter(paragraphs.map(|it| fold(&it.join(" "), width))).join("\n"))
}

/// Breaks a line of prose, of a table with two columns, or of a shell example.
fn fold(line: &str, width: usize) -> String {
    if line.len() <= width {
        return line.to_owned();
    }
    let text = line.trim_start();
    let margin = line.len() - text.len();
    let is_example = margin > 0 && ["quorate ", "(", "--"].iter().any(|it| text.starts_with(it));
    if let Some((example, comment)) = line.split_once(" # ").filter(|_| is_example) {
        let comment = fold(comment, width - 4).replace('\n', "\n  # ");
        return format!("  # {comment}\n{}", fold(example.trim_end(), width));
    }
    let column = text.split_once("  ").map(|(_, rest)| line.len() - rest.trim_start().len());
    let indent = if is_example { margin + 2 } else { column.unwrap_or(margin).min(width / 2) };
    let limit = if is_example { width - 2 } else { width };
    let (mut folded, mut used) = (line[..margin].to_owned(), margin);
    for (index, word) in text.split(' ').enumerate() {
        if index > 0 && used + 1 + word.len() > limit {
            // A quoted jq filter continues without a backslash.
            let continues = is_example && folded.matches('\'').count() % 2 == 0;
            folded += &format!("{}\n{:indent$}", if continues { " \\" } else { "" }, "");
            used = indent;
        } else if index > 0 {
            folded += " ";
            used += 1;
        }
        folded += word;
        used += word.len();
    }
    folded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        for it in Arguments::command().get_subcommands().filter(|it| !it.is_hide_set()) {
            let groups = GROUPS.iter().filter(|(_, names)| names.contains(&it.get_name()));
            assert_eq!(groups.count(), 1, "{it}");
        }
    }

    #[test]
    fn a_folded_example_can_be_copied() {
        assert_eq!(
            fold("  quorate doctor --json | jq '.findings | length' # counts", 26),
            "  # counts\n  quorate doctor --json \\\n    | jq '.findings |\n    length'"
        );
    }
}
