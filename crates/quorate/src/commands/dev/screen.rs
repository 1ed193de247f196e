//! The live table on a terminal.

use std::io::{self, Stdout, Write};
use std::time::Duration;

use crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use crossterm::terminal::{
    Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use crossterm::{cursor, execute, queue, style, terminal};

use super::brokers::{ACTIONS, Action, RECENT};
use super::snapshot::Snapshot;
use super::table;
use crate::failure::Failure;

/// The terminal, until this is dropped.
pub(super) struct Screen {
    out: Stdout,
    instructions: String,
    /// The terminal's columns and rows, and the table's lines, when the instructions were drawn.
    size: Option<(u16, u16, usize)>,
    /// The latest events of the brokers.
    pub(super) events: Vec<String>,
}

/// What was pressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Quit,
    /// The index of a node.
    Node(usize),
    Brokers(Action),
}

impl Screen {
    pub(super) fn open(instructions: String) -> Result<Screen, Failure> {
        enable_raw_mode().map_err(broken)?;
        let mut screen = Screen { out: io::stdout(), instructions, size: None, events: Vec::new() };
        execute!(screen.out, EnterAlternateScreen, cursor::Hide).map_err(broken)?;
        Ok(screen)
    }

    /// A key that was pressed since the last time. Raw mode hands Ctrl-C over as a key.
    pub(super) fn key(&mut self) -> Result<Option<Key>, Failure> {
        while event::poll(Duration::ZERO).map_err(broken)? {
            let Event::Key(key) = event::read().map_err(broken)? else { continue };
            if key.kind != KeyEventKind::Press {
                continue;
            }
            match key.code {
                KeyCode::Char('q') | KeyCode::Esc => return Ok(Some(Key::Quit)),
                KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => {
                    return Ok(Some(Key::Quit));
                }
                KeyCode::Char(id @ '1'..='9') => {
                    return Ok(Some(Key::Node(id as usize - '1' as usize)));
                }
                KeyCode::Char(letter) => {
                    let action = ACTIONS.iter().find(|(name, _)| name.starts_with(letter));
                    return Ok(action.map(|it| Key::Brokers(it.1)));
                }
                _ => {}
            }
        }
        Ok(None)
    }

    pub(super) fn draw(&mut self, snapshot: &Snapshot) -> Result<(), Failure> {
        let size = terminal::size().ok().filter(|(columns, rows)| *columns > 0 && *rows > 0);
        let (columns, rows) = size.unwrap_or((80, 24));
        self.events.drain(..self.events.len().saturating_sub(RECENT));
        let mut lines = table::lines(snapshot, &self.events, columns.into());
        // Redrawing the commands would clear the selection of a user who is copying them.
        let size = (columns, rows, lines.len());
        if self.size.replace(size) != Some(size) {
            queue!(self.out, Clear(ClearType::All)).map_err(broken)?;
            // Both rows of the exported variable must fit too.
            let has_space = usize::from(rows) > lines.len() + self.instructions.lines().count() + 1;
            lines.extend(has_space.then(String::new));
            lines.extend(self.instructions.lines().map(str::to_owned));
        }
        let mut row = 0u16;
        for line in lines {
            // A command with a long path wraps, so that it can still be copied.
            let height = line.len().div_ceil(columns.into()).max(1);
            let next = row.saturating_add(u16::try_from(height).unwrap_or(u16::MAX));
            if next > rows {
                break;
            }
            queue!(
                self.out,
                cursor::MoveTo(0, row),
                Clear(ClearType::CurrentLine),
                style::Print(line)
            )
            .map_err(broken)?;
            row = next;
        }
        self.out.flush().map_err(broken)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Nobody is left to tell.
        let _ = execute!(self.out, LeaveAlternateScreen, cursor::Show);
        let _ = disable_raw_mode();
    }
}

fn broken(error: io::Error) -> Failure {
    Failure::new(format!("cannot use the terminal: {error}"))
        .next("redirect or pipe stdout to get plain text output")
}
