//! The limit on repeated warnings and errors, for every log statement in the process.

use std::collections::HashMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_rpc::audit::{CHANGES, DECISIONS};
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::logging::{Format, LOST_LINES};

/// A subject is a log statement with the values of these fields. Subjects never share a limit.
const SUBJECT_FIELDS: [&str; 4] = ["broker", "directory", "topic", "partition"];
const WINDOW: Duration = Duration::from_secs(60);
/// The identical lines in a window.
const MAX_IDENTICAL: usize = 10;
/// The lines of a subject in a window, which may differ in an offset, a port or a reason.
const MAX_LINES: usize = 100;
/// Each takes at most about 1 KiB.
const MAX_SUBJECTS: usize = 4096;

/// An event format that omits repeats, and counts them in the subject's next line.
pub(super) struct Limited<E> {
    inner: E,
    format: Format,
    repeats: Mutex<Repeats>,
}

impl<E> Limited<E> {
    pub(super) fn new(inner: E, format: Format) -> Self {
        Limited { inner, format, repeats: Mutex::default() }
    }

    fn admit(&self, event: &Event<'_>) -> Option<u64> {
        if is_exempt(event.metadata()) {
            return Some(0);
        }
        let (mut subject, mut line) = (DefaultHasher::new(), DefaultHasher::new());
        event.metadata().callsite().hash(&mut subject);
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let is_subject = SUBJECT_FIELDS.contains(&field.name());
            format!("{value:?}").hash(if is_subject { &mut subject } else { &mut line });
        });
        let mut repeats = self.repeats.lock().unwrap_or_else(PoisonError::into_inner);
        repeats.admit(Instant::now(), subject.finish(), line.finish())
    }
}

/// A line with `principal` records what a client did. One with `suppressed` has passed a stricter
/// limit in a library, and carries its count.
fn is_exempt(event: &Metadata<'_>) -> bool {
    !matches!(*event.level(), Level::WARN | Level::ERROR)
        || matches!(event.target(), CHANGES | DECISIONS | LOST_LINES)
        || event.fields().iter().any(|field| matches!(field.name(), "principal" | "suppressed"))
}

impl<S, N, E> FormatEvent<S, N> for Limited<E>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    E: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        cx: &FmtContext<'_, S, N>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let Some(count) = self.admit(event) else { return Ok(()) };
        if count == 0 {
            return self.inner.format_event(cx, out, event);
        }
        let mut line = String::new();
        self.inner.format_event(cx, Writer::new(&mut line), event)?;
        let line = line.trim_end();
        match (self.format, line.strip_suffix('}')) {
            (Format::Json, Some(open)) => writeln!(out, "{open},\"suppressed\":{count}}}"),
            _ => writeln!(out, "{line} suppressed={count}"),
        }
    }
}

/// The current window of each subject, by its hash.
#[derive(Default)]
struct Repeats(HashMap<u64, Window>);

struct Window {
    start: Instant,
    /// The hashes of the lines that were logged.
    lines: Vec<u64>,
    suppressed: u64,
}

impl Repeats {
    /// Returns the number of omitted lines about `subject`, if this line may be logged.
    fn admit(&mut self, now: Instant, subject: u64, line: u64) -> Option<u64> {
        // A new subject is a distinct event, so a full table costs a few repeats instead.
        if self.0.len() >= MAX_SUBJECTS && !self.0.contains_key(&subject) {
            self.0.clear();
        }
        let new = Window { start: now, lines: Vec::new(), suppressed: 0 };
        let Window { start, lines, suppressed } = self.0.entry(subject).or_insert(new);
        if now >= *start + WINDOW {
            *start = now;
            lines.clear();
        }
        let identical = lines.iter().filter(|other| **other == line).count();
        if identical >= MAX_IDENTICAL || lines.len() >= MAX_LINES {
            *suppressed += 1;
            return None;
        }
        lines.push(line);
        Some(std::mem::take(suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_returns_in_the_next_window_and_subjects_are_bounded() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        assert_eq!((0..50).filter_map(|_| repeats.admit(now, 0, 0)).count(), 10);
        assert_eq!(repeats.admit(now + WINDOW / 2, 0, 0), None);
        assert_eq!([(); 2].map(|()| repeats.admit(now + WINDOW, 0, 0)), [Some(41), Some(0)]);
        assert!((1..20_000).all(|subject| repeats.admit(now + WINDOW, subject, 0) == Some(0)));
        assert!(repeats.0.len() <= MAX_SUBJECTS);
    }
}
