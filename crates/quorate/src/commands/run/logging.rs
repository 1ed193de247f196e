//! The log on stderr and in `server.log`, as text or JSON. Logging never blocks or stops the
//! node, and text from outside can neither start a line nor control a terminal.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal as _};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, iter, panic, process};

use quorate_rpc::audit::{CHANGES, DECISIONS};
use tracing::level_filters::LevelFilter;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter};

use super::levels::Levels;
use super::queue::{Kind, Queue};
use super::repeats::Limited;
use crate::failure::{Exit, Failure};
use crate::log_file::LogFile;

/// How long the process waits at exit for the outputs to accept the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The target of the warning about dropped lines, which can be audit lines.
pub(super) const LOST_LINES: &str = module_path!();

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Time, level, module, message and key=value fields.
    Text,
    /// One JSON object per line.
    Json,
}

/// The running log.
#[derive(Clone)]
pub(super) struct Log {
    /// One for each output, so that an output that blocks does not hold up the other.
    queues: Vec<Arc<Queue>>,
    format: Format,
}

impl Log {
    /// Starts logging, and makes a panic on any thread exit with [`Exit::Internal`].
    pub(super) fn start(
        level: &str,
        format: Format,
        file: Option<LogFile>,
    ) -> Result<(Log, Levels), Failure> {
        let is_terminal = io::stderr().is_terminal() && file.is_none();
        let queues = start_queues(file)
            .map_err(|error| super::internal(format!("cannot start the log thread: {error}")))?;
        let log = Log { queues, format };
        let filter = parse_filter(level).map_err(|reason| {
            log.fail(Failure::new(format!("invalid --log or QUORATE_LOG value {level:?}: {reason}")).next(
                "use error, warn, info, debug or trace, or filters such as info,quorate_node=debug",
            ))
        })?;
        let builder = tracing_subscriber::fmt().log_internal_errors(false).with_env_filter(filter);
        let builder = builder.with_writer(log.clone());
        let levels = match format {
            Format::Text => {
                let builder = builder.with_ansi(is_terminal);
                let builder = builder.fmt_fields(EscapedFields);
                let builder =
                    builder.map_event_format(|it| Limited::new(it, format)).with_filter_reloading();
                let handle = builder.reload_handle();
                builder.init();
                Levels::new(level, move |filter| _ = handle.reload(filter))
            }
            Format::Json => {
                let builder = builder.json().flatten_event(true);
                let builder =
                    builder.map_event_format(|it| Limited::new(it, format)).with_filter_reloading();
                let handle = builder.reload_handle();
                builder.init();
                Levels::new(level, move |filter| _ = handle.reload(filter))
            }
        };
        log.exit_on_panic();
        Ok((log, levels))
    }

    /// Writes the remaining lines and the failure, if any.
    pub(super) fn finish(self, result: Result<(), Failure>) -> Result<(), Failure> {
        result.map_err(|failure| self.fail(failure))?;
        self.flush(FLUSH_TIMEOUT);
        Ok(())
    }

    /// Logs a failure, and returns it without its message, because printing it could block.
    fn fail(&self, failure: Failure) -> Failure {
        self.push(Kind::General, format!("{failure}\n"));
        self.flush(FLUSH_TIMEOUT);
        Failure::new("").exit(failure.exit)
    }

    fn push(&self, kind: Kind, line: String) {
        let copies = iter::repeat_n(line, self.queues.len());
        for (queue, line) in self.queues.iter().zip(copies) {
            queue.push(kind, line);
        }
    }

    fn flush(&self, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        for queue in &self.queues {
            queue.flush(deadline.saturating_duration_since(Instant::now()));
        }
    }

    fn exit_on_panic(&self) {
        let log = self.clone();
        panic::set_hook(Box::new(move |panic| {
            let message = escape(&panic.to_string());
            log.push(
                Kind::General,
                format!("error: internal error, please report it: {message}\n"),
            );
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                log.push(Kind::General, format!("{backtrace}\n"));
            }
            log.flush(FLUSH_TIMEOUT);
            process::exit(Exit::Internal as i32);
        }));
    }
}

fn start_queues(file: Option<LogFile>) -> io::Result<Vec<Arc<Queue>>> {
    let mut queues = Vec::new();
    if !file.as_ref().is_some_and(LogFile::replaces_stderr) {
        queues.push(Queue::start(io::stderr(), |total| report_loss("stderr", total))?);
    }
    if let Some(file) = file {
        queues.push(Queue::start(file, |total| report_loss("server.log", total))?);
    }
    Ok(queues)
}

fn report_loss(output: &str, total: usize) {
    let message = format!("log lines were dropped because {output} was blocked or failing");
    // A filter that passes only audit lines must not hide their loss.
    if tracing::enabled!(Level::WARN) {
        tracing::warn!(target: LOST_LINES, total, "{message}");
    } else if tracing::enabled!(target: CHANGES, Level::WARN) {
        tracing::warn!(target: CHANGES, total, "{message}");
    } else {
        tracing::warn!(target: DECISIONS, total, "{message}");
    }
}

impl<'a> MakeWriter<'a> for Log {
    type Writer = Line<'a>;

    fn make_writer(&'a self) -> Line<'a> {
        Line { log: self, kind: Kind::General }
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Line<'a> {
        let kind = match event.target() {
            // The report of dropped lines must not wait for the capacity that has run out.
            _ if *event.level() == Level::WARN => Kind::General,
            CHANGES => Kind::Change,
            DECISIONS => Kind::Decision,
            _ => Kind::General,
        };
        Line { log: self, kind }
    }
}

/// The destination of one event, which the subscriber writes in one call.
pub(super) struct Line<'a> {
    log: &'a Log,
    kind: Kind,
}

impl io::Write for Line<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes);
        self.log.push(
            self.kind,
            match self.log.format {
                // Its fields are already escaped, and its own colours must stay.
                Format::Text => line.into_owned(),
                // JSON itself escapes only the characters below U+0020.
                Format::Json => escape(line.trim_end()) + "\n",
            },
        );
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Rejects a misspelled level, which `EnvFilter` would take for a module and then log nothing.
fn parse_filter(filter: &str) -> Result<EnvFilter, String> {
    let mut directives = filter.split(',').filter(|directive| !directive.is_empty()).peekable();
    directives.peek().ok_or("it is empty")?;
    let names_module = |word: &str| {
        word.starts_with("quorate") || word == DECISIONS || word.contains(['=', '[', ']'])
    };
    match directives.find(|word| !names_module(word) && word.parse::<LevelFilter>().is_err()) {
        Some(word) => Err(format!("{word:?} is not a log level")),
        None => EnvFilter::try_new(filter).map_err(|error| error.to_string()),
    }
}

struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut out: Writer<'a>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        out.write_str(&escape(&text))
    }
}

/// Escapes control characters, line separators and bidirectional overrides in JSON's notation.
fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c == '\n' {
            escaped.push_str("\\n");
        } else if c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            escaped.push(c);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use std::{env, thread};

    use clap::ValueEnum as _;

    use super::*;

    /// The log and the panic hook are global, so this test runs itself in a child process.
    #[test]
    fn outside_text_is_escaped_and_a_panic_exits_with_code_4() {
        const CHILD: &str = "QUORATE_TEST_LOG_FORMAT";
        let text = "a\nINFO forged\r\x1b[31m\x7f\u{9b}\u{2028}\u{202e}z";
        if let Ok(format) = env::var(CHILD) {
            Log::start("info", Format::from_str(&format, false).unwrap(), None).unwrap();
            let _span = tracing::info_span!("span", %text).entered();
            tracing::warn!(%text, plain = text, "{text}");
            thread::spawn(move || panic!("{text}")).join().unwrap();
        }
        for format in ["text", "json"] {
            let mut child = process::Command::new(env::current_exe().unwrap());
            child.arg("a_panic_exits_with_code_4").env(CHILD, format);
            let output = child.env("RUST_LIB_BACKTRACE", "0").output().unwrap();
            let log = String::from_utf8(output.stderr).unwrap();
            assert_eq!(output.status.code(), Some(4), "{log}");
            assert!(log.chars().all(|c| matches!(c, '\n' | ' '..='~')), "{log:?}");
            let [event, panic] = log.lines().collect::<Vec<_>>()[..] else { panic!("{log}") };
            assert!(event.contains("a\\nINFO") && panic.starts_with("error: internal"), "{log}");
            if format == "json" {
                let event: serde_json::Value = serde_json::from_str(event).unwrap();
                assert_eq!(event["text"], text);
            }
        }
    }

    #[test]
    fn repeats_are_limited_but_audit_lines_and_distinct_events_are_not() {
        const CHILD: &str = "QUORATE_TEST_LOG_FORMAT";
        if let Ok(format) = env::var(CHILD) {
            let (log, _) =
                Log::start("info", Format::from_str(&format, false).unwrap(), None).unwrap();
            for n in 1..=300 {
                tracing::warn!(target: "node", peer = n / 300, "identical");
                tracing::error!(target: "node", "varying at {n}");
                tracing::warn!(target: "node", broker = n, "fenced");
                tracing::warn!(target: "node", principal = "User:admin", "forced");
                tracing::warn!(target: CHANGES, "changing");
            }
            return log.flush(Duration::from_secs(60));
        }
        for (format, end) in [("text", " suppressed=289\n"), ("json", ",\"suppressed\":289}\n")] {
            let mut child = process::Command::new(env::current_exe().unwrap());
            let output = child.arg("repeats_are_limited").env(CHILD, format).output().unwrap();
            let log = String::from_utf8(output.stderr).unwrap();
            let words = ["identical", "varying", "fenced", "forced", "changing", end, "\n"];
            assert_eq!(words.map(|it| log.matches(it).count()), [11, 100, 300, 300, 300, 1, 1011]);
            let is_json = |line| serde_json::from_str::<serde_json::Value>(line).is_ok();
            assert!(format == "text" || log.lines().all(is_json), "{log}");
        }
    }

    #[test]
    fn an_unknown_level_is_refused() {
        for filter in ["warning", "fatal", "", ",", "info,verbose", "quorate=loud"] {
            assert!(parse_filter(filter).is_err(), "{filter}");
        }
        for filter in ["WARN", "off", "info,", "error,quorate_node=debug", "quorate_node"] {
            assert!(parse_filter(filter).is_ok(), "{filter}");
        }
    }
}
