//! Line output for all commands. Control characters are escaped here, so that text from peers,
//! files and records cannot control the terminal or add lines.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write};

use quorate_server::text::escape;

use crate::failure::Failure;

/// A longer cell does not widen its column.
const MAX_COLUMN_WIDTH: usize = 300;

/// Prints exactly one line. A closed pipe ends the command.
pub(crate) fn say(out: &mut dyn Write, line: &str) -> Result<(), Failure> {
    writeln!(out, "{}", escape(line))
        .map_err(|error| Failure::new(format!("cannot write to stdout: {error}")))
}

/// Prints text whose line breaks are the command's own.
pub(crate) fn say_lines(out: &mut dyn Write, text: &str) -> Result<(), Failure> {
    text.split('\n').try_for_each(|line| say(out, line))
}

/// Prints rows in aligned columns.
pub(crate) fn table<const N: usize>(
    rows: &[[String; N]],
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let mut widths = [0; N];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().clamp(*width, MAX_COLUMN_WIDTH);
        }
    }
    for row in rows {
        let cells: Vec<String> =
            row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        say(out, cells.join("  ").trim_end())?;
    }
    Ok(())
}

/// Prints exactly one line on stderr. A closed stderr does not interrupt the command.
pub(crate) fn note(line: &str) {
    let _ = say(&mut io::stderr(), line);
}

/// Asks for a confirmation. Without a terminal, there is none.
pub(crate) fn confirm() -> bool {
    let mut answer = String::new();
    if io::stdin().is_terminal() {
        note("Type yes to continue:");
        let _ = io::stdin().lock().take(1024).read_line(&mut answer);
    }
    answer.trim() == "yes"
}
