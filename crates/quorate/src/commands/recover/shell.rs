//! Runs a step of a recovery on other hosts, through the operator's remote shell.
//!
//! ssh joins its arguments into a shell line, and `kubectl exec` does not, so no quoting suits
//! both. Each word is percent-encoded instead, and `quorate recover remote` decodes it.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::failure::Failure;
use crate::terminal::note;

/// The remote command prints this line first. A login script may print others before it.
pub(super) const GREETING: &str = "quorate-remote 1";

const PLACEHOLDER: &str = "{host}";
const OVERRIDE: &str = "--override";
const MAX_HOSTS_BYTES: u64 = 1 << 20;
const MAX_STDOUT_BYTES: u64 = 64 << 30;
const MAX_STDERR_BYTES: u64 = 16 << 20;
/// The limit for a login script's output, a text result, and the part of stderr that is shown.
const MAX_TEXT_BYTES: usize = 64 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// One line of the hosts file.
pub(super) struct Host {
    pub(super) name: String,
    pub(super) config: String,
    /// Each is `KEY=VALUE`, and may be a secret.
    overrides: Vec<String>,
    /// The name, with the file or the line if the name alone is ambiguous.
    pub(super) label: String,
}

pub(super) struct Shell {
    words: Vec<String>,
    program: String,
    timeout: Duration,
    parallel: usize,
}

/// The stdout of a successful step, in a file without a name.
pub(super) struct Reply {
    pub(super) file: File,
    /// The position after the greeting.
    pub(super) start: u64,
}

pub(super) struct Fault {
    /// Quorate has started on the host.
    pub(super) is_reached: bool,
    /// Lines after the first are indented.
    pub(super) message: String,
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Fault {
        Fault { is_reached: true, message: failure.message }
    }
}

pub(super) fn read_hosts(path: &Path) -> Result<Vec<Host>, Failure> {
    let (file, mut text) = (path.display(), String::new());
    let read =
        File::open(path).and_then(|it| it.take(MAX_HOSTS_BYTES + 1).read_to_string(&mut text));
    read.map_err(|error| Failure::new(format!("cannot read {file}: {error}")))?;
    let invalid = |reason: String| {
        Failure::new(format!("{file} {reason}"))
            .next("write one line for each node, such as `c1 /etc/quorate/controller.properties`")
    };
    if text.len() as u64 > MAX_HOSTS_BYTES {
        return Err(invalid(format!("has more than {MAX_HOSTS_BYTES} bytes")));
    }
    let mut lines = Vec::new();
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (line, overrides) = split_overrides(line);
        let Some((name, config)) = line.split_once(char::is_whitespace) else {
            return Err(invalid(format!("lacks the node's properties file in line {number}")));
        };
        if !is_plain(name) {
            return Err(invalid(format!("has {name} in line {number}, which is not a host name")));
        }
        lines.push((name, config.trim(), overrides, number));
    }
    if lines.is_empty() {
        return Err(invalid("has no hosts".to_owned()));
    }
    let hosts = lines.iter().map(|&(name, config, ref overrides, number)| {
        // Sources are told apart by their labels, and local ones by their paths.
        let namesakes = lines.iter().filter(|it| it.0 == name);
        let label = if namesakes.clone().filter(|it| it.1 == config).count() > 1 {
            format!("{name} (line {number})")
        } else if namesakes.count() > 1 || Path::new(name).exists() {
            format!("{name}:{config}")
        } else {
            name.to_owned()
        };
        Host {
            name: name.to_owned(),
            config: config.to_owned(),
            overrides: overrides.clone(),
            label,
        }
    });
    Ok(hosts.collect())
}

/// Splits the overrides from the end of a line. Paths and values may have spaces and quotes.
fn split_overrides(line: &str) -> (&str, Vec<String>) {
    let (mut rest, mut overrides) = (line, Vec::new());
    for (at, _) in line.rmatch_indices(OVERRIDE) {
        let (before, after) = (&rest[..at], &rest[at + OVERRIDE.len()..]);
        let pair = after.strip_prefix([' ', '\t', '=']);
        if let Some(pair) = pair.filter(|_| before.ends_with(char::is_whitespace)) {
            overrides.push(pair.trim().to_owned());
            rest = before;
        }
    }
    overrides.reverse();
    (rest.trim_end(), overrides)
}

/// Whether a word is neither an option nor special to a shell.
fn is_plain(word: &str) -> bool {
    !word.is_empty() && !word.starts_with('-') && word.bytes().all(is_inert)
}

fn is_inert(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_.:@/-".contains(&byte)
}

/// Escapes every byte but the inert ones, `=` and `,`.
fn encode(word: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'_')
        .remove(b'.')
        .remove(b':')
        .remove(b'@')
        .remove(b'/')
        .remove(b'-')
        .remove(b'=')
        .remove(b',');
    utf8_percent_encode(word, ESCAPED).to_string()
}

/// Undoes the encoding of one word.
pub(super) fn decode(word: &str) -> Option<String> {
    percent_decode_str(word).decode_utf8().ok().map(String::from)
}

/// Splits a command at spaces outside single or double quotes.
fn split(command: &str) -> Option<Vec<String>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for next in command.chars() {
        match (quote, next) {
            (None, '\'' | '"') => {
                quote = Some(next);
                word.get_or_insert_default();
            }
            (None, _) if next.is_whitespace() => words.extend(word.take()),
            _ if quote == Some(next) => quote = None,
            _ => word.get_or_insert_default().push(next),
        }
    }
    words.extend(word);
    (quote.is_none() && !words.is_empty()).then_some(words)
}

impl Shell {
    pub(super) fn new(
        command: &str,
        program: &str,
        timeout_s: u64,
        parallel: usize,
    ) -> Result<Shell, Failure> {
        let mut words = split(command).ok_or_else(|| {
            Failure::new("--remote-shell is empty or has an unmatched quote")
                .next("for example `ssh`, or `kubectl exec -i {host} --`")
        })?;
        if !words.iter().any(|word| word.contains(PLACEHOLDER)) {
            words.push(PLACEHOLDER.to_owned());
        }
        if !is_plain(program) {
            return Err(Failure::new(format!("--remote-quorate {program} is not a plain path"))
                .next("use only letters, digits and the characters _.:@/-"));
        }
        let timeout = Duration::from_secs(timeout_s);
        Ok(Shell { words, program: program.to_owned(), timeout, parallel })
    }

    /// Does the work for each item, a limited number at a time. The results keep their order.
    pub(super) fn each<I: Sync, T: Send>(
        &self,
        items: &[I],
        work: impl Fn(&I) -> T + Sync,
    ) -> Vec<T> {
        let next = AtomicUsize::new(0);
        let worker = || {
            let indexes = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            indexes.map_while(|index| Some((index, work(items.get(index)?)))).collect::<Vec<_>>()
        };
        let mut done: Vec<_> = thread::scope(|scope| {
            let count = self.parallel.min(items.len());
            let workers: Vec<_> = (0..count).map(|_| scope.spawn(worker)).collect();
            workers.into_iter().flat_map(|it| it.join().expect("a worker panicked")).collect()
        });
        done.sort_by_key(|(index, _)| *index);
        done.into_iter().map(|(_, result)| result).collect()
    }

    /// Runs `quorate recover STEP --config FILE OPTIONS` on a host.
    pub(super) fn run(
        &self,
        host: &Host,
        step: &str,
        options: &[&str],
        input: &[u8],
    ) -> Result<Reply, Fault> {
        let mut words = self.words.iter().map(|word| word.replace(PLACEHOLDER, &host.name));
        let shell = words.next().unwrap_or_default();
        let mut command = Command::new(&shell);
        command.args(words).args([self.program.as_str(), "recover", "remote", step]);
        command.arg(encode(&format!("--config={}", host.config)));
        command.args(host.overrides.iter().map(|pair| encode(&format!("{OVERRIDE}={pair}"))));
        command.args(options.iter().map(|option| encode(option)));
        // Unlike a pipe, a file never blocks. Without a name, it cannot outlive this run.
        let mut run = || -> io::Result<_> {
            let [stdin, stdout, stderr] = [(); 3].map(|()| tempfile::tempfile());
            let (mut stdin, stdout, stderr) = (stdin?, stdout?, stderr?);
            stdin.write_all(input)?;
            stdin.rewind()?;
            command.stdin(stdin).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
            let mut child = command.spawn()?;
            let ended = self.wait(host, &mut child, &stdout, &stderr);
            let _ = (child.kill(), child.wait());
            Ok((ended?, stdout, stderr))
        };
        let (ended, stdout, stderr) = run().map_err(|error| {
            Failure::new(format!("cannot run {shell}: {error}"))
                .next("check --remote-shell, and the free space in TMPDIR")
        })?;
        let start = after_greeting(&read(&stdout, 0));
        let summary = match (ended, start) {
            (Ok(status), Some(start)) if status.success() => {
                return Ok(Reply { file: stdout, start });
            }
            (Ok(status), None) if status.success() => {
                format!(
                    "{shell} did not return Quorate's output unchanged; it must not use a terminal"
                )
            }
            (Ok(status), _) => format!("{shell} ended with {status}"),
            (Err(reason), _) => reason,
        };
        let errors = last_lines(&stderr);
        let error = errors.iter().rposition(|line| line.starts_with("error: "));
        let mut lines: Vec<String> = match error.filter(|_| start.is_some()) {
            Some(at) => {
                errors[at..].iter().map(|it| it.trim_start_matches("error: ").to_owned()).collect()
            }
            None => [&[summary][..], &errors[errors.len().saturating_sub(3)..]].concat(),
        };
        // An installation lists its risks before it refuses them.
        if let Some(start) = start.filter(|_| step == "install") {
            let text = Reply { file: stdout, start }.text();
            let risks = text.lines().filter(|it| it.starts_with("Risk ") || it.starts_with("  "));
            lines.extend(risks.map(str::to_owned));
        }
        Err(Fault { is_reached: start.is_some(), message: lines.join("\n  ") })
    }

    /// Returns the exit status, or the reason to give up.
    fn wait(
        &self,
        host: &Host,
        child: &mut Child,
        stdout: &File,
        stderr: &File,
    ) -> io::Result<Result<ExitStatus, String>> {
        let (mut sizes, mut active, mut shown) = ((0, 0), Instant::now(), Instant::now());
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(Ok(status));
            }
            let now = (stdout.metadata()?.len(), stderr.metadata()?.len());
            if now != sizes {
                (sizes, active) = (now, Instant::now());
            }
            if sizes.0 > MAX_STDOUT_BYTES || sizes.1 > MAX_STDERR_BYTES {
                return Ok(Err("the output is too long".to_owned()));
            }
            if active.elapsed() > self.timeout {
                return Ok(Err(format!("no output for {} s (--timeout)", self.timeout.as_secs())));
            }
            if shown.elapsed() > PROGRESS_INTERVAL {
                shown = Instant::now();
                let (received, last) = (crate::units::bytes(sizes.0), last_lines(stderr).pop());
                let last = last.map(|line| format!("; {line}")).unwrap_or_default();
                note(&format!("{}: waiting, {received} received{last}", host.label));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Reply {
    pub(super) fn text(&self) -> String {
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < MAX_STDERR_BYTES {
            match read(&self.file, self.start + bytes.len() as u64) {
                more if more.is_empty() => break,
                more => bytes.extend(more),
            }
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

/// The greeting is repeated if the remote command restarts itself for Kerberos.
fn after_greeting(output: &[u8]) -> Option<u64> {
    let line = format!("{GREETING}\n").into_bytes();
    let mut at = output.windows(line.len()).position(|it| it == line)?;
    while output[at..].starts_with(&line) {
        at += line.len();
    }
    Some(at as u64)
}

fn last_lines(file: &File) -> Vec<String> {
    let len = file.metadata().map_or(0, |it| it.len());
    let bytes = read(file, len.saturating_sub(MAX_TEXT_BYTES as u64));
    let text = String::from_utf8_lossy(&bytes);
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

fn read(file: &File, position: u64) -> Vec<u8> {
    let mut bytes = vec![0; MAX_TEXT_BYTES];
    let len = file.read_at(&mut bytes, position).unwrap_or(0);
    bytes.truncate(len);
    bytes
}
