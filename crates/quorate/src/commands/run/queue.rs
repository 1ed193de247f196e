//! A bounded queue between the threads that log and the thread that writes to one output.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// The writer's pause after its writes, so that a burst of lines does not wake it for each.
const PAUSE: Duration = Duration::from_millis(1);

/// The kinds of lines. Each has its own capacity, so that a flood of one drops none of the others.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    General,
    Change,
    Decision,
}

/// The capacity by [`Kind`]. One request can have 10,000 changes, or twice as many decisions.
const MAX_BYTES: [usize; 3] = [1 << 20, 16 << 20, 8 << 20];

/// Lines that do not fit, or cannot be written, are dropped and counted.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: Vec<(Kind, String)>,
    /// The size of `lines` and of the lines being written, by [`Kind`].
    bytes: [usize; 3],
    dropped: usize,
}

impl State {
    fn count_dropped(&mut self, lines: usize) {
        self.dropped += lines;
        quorate_server::count_dropped_log_lines(lines);
    }
}

impl Queue {
    /// Starts the writer. When output resumes after a loss, `report` gets the total dropped so far.
    pub(super) fn start(
        out: impl Write + Send + 'static,
        report: impl Fn(usize) + Send + 'static,
    ) -> io::Result<Arc<Queue>> {
        let queue = Arc::new(Queue::default());
        let writer = queue.clone();
        thread::Builder::new()
            .name("quorate-log".to_owned())
            .spawn(move || writer.run(out, report))?;
        Ok(queue)
    }

    /// Queues a line that ends with a newline. Never waits for the output.
    pub(super) fn push(&self, kind: Kind, line: String) {
        let mut state = self.lock();
        if state.bytes[kind as usize] + line.len() > MAX_BYTES[kind as usize] {
            state.count_dropped(1);
        } else {
            state.bytes[kind as usize] += line.len();
            state.lines.push((kind, line));
            if state.lines.len() == 1 {
                self.changed.notify_all();
            }
        }
    }

    /// Waits until the queue is empty or the timeout has passed.
    pub(super) fn flush(&self, timeout: Duration) {
        drop(self.changed.wait_timeout_while(self.lock(), timeout, |state| state.bytes != [0; 3]));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, mut out: impl Write, report: impl Fn(usize)) {
        let mut reported = 0;
        loop {
            let state = self.changed.wait_while(self.lock(), |state| state.lines.is_empty());
            let lines = std::mem::take(&mut state.unwrap_or_else(PoisonError::into_inner).lines);
            // One write per line, so that processes which share a pipe do not split lines.
            let failed =
                lines.iter().filter(|(_, line)| out.write_all(line.as_bytes()).is_err()).count();
            let mut state = self.lock();
            lines.iter().for_each(|(kind, line)| state.bytes[*kind as usize] -= line.len());
            state.count_dropped(failed);
            let general = Kind::General as usize;
            let (dropped, has_space) =
                (state.dropped, state.bytes[general] < MAX_BYTES[general] / 2);
            drop(state);
            if failed == 0 && has_space && dropped > reported {
                reported = dropped;
                report(dropped);
            }
            self.changed.notify_all();
            thread::sleep(PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn lines_beyond_the_limit_are_dropped_and_counted() {
        let (reader, writer) = io::pipe().unwrap();
        let (sender, reports) = mpsc::channel();
        let queue = Queue::start(writer, move |dropped| sender.send(dropped).unwrap()).unwrap();
        (0..5000).for_each(|n| queue.push(Kind::General, format!("{n:999}\n")));
        let lines = BufReader::new(reader).lines().map(Result::unwrap);
        let written = thread::spawn(|| lines.take_while(|line| line != "end").count());
        let timeout = Duration::from_secs(60);
        queue.flush(timeout);
        queue.push(Kind::General, "end\n".to_owned());
        let written = written.join().unwrap();
        assert!(written < 2500, "{written}");
        assert_eq!(reports.try_iter().last(), Some(5000 - written));
    }
}
