//! Periodic work on a background thread.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

/// A thread that repeats an action until it is stopped or dropped, or the action fails.
#[derive(Debug)]
pub struct Task {
    stop: Sender<()>,
    thread: JoinHandle<Result<Duration>>,
}

impl Task {
    /// Runs `action` at once, and again after every `pause`.
    pub fn repeat(
        pause: Duration,
        mut action: impl FnMut() -> Result<()> + Send + 'static,
    ) -> Task {
        let (stop, stopped) = channel();
        let thread = thread::spawn(move || {
            let mut slowest = Duration::ZERO;
            loop {
                let start = Instant::now();
                action()?;
                slowest = slowest.max(start.elapsed());
                if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    return Ok(slowest);
                }
            }
        });
        Task { stop, thread }
    }

    /// Stops tasks concurrently. Returns the longest time that an action took, or the first error.
    pub fn stop_all(tasks: impl IntoIterator<Item = Task>) -> Result<Duration> {
        let signal = |Task { stop, thread }| {
            drop(stop);
            thread
        };
        let mut slowest = Duration::ZERO;
        for thread in Vec::from_iter(tasks.into_iter().map(signal)) {
            slowest = slowest.max(thread.join().map_err(|_| anyhow!("a task panicked"))??);
        }
        Ok(slowest)
    }

    /// Returns the error of a task that has ended by itself.
    pub fn check(task: &mut Option<Task>) -> Result<()> {
        Task::stop_all(task.take_if(|task| task.thread.is_finished())).map(drop)
    }
}
