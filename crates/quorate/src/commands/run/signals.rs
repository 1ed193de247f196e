//! The signals that request a graceful shutdown, and those that must not end the process.

use std::sync::Arc;
use std::{fs, io};

use signal_hook::consts::{SIGHUP, SIGQUIT, SIGUSR2, SIGXFSZ};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The real-time signal with which Java interrupts a thread that is blocked in I/O.
const JAVA_WAKEUP: i32 = 62;

/// The signals that a JVM survives, and that would end this process. Rust ignores SIGPIPE. With a
/// handler for SIGXFSZ, a write beyond `ulimit -f` fails instead.
const SURVIVED: [i32; 4] = [SIGQUIT, SIGUSR2, SIGXFSZ, JAVA_WAKEUP];

/// Installs handlers that do nothing. Unlike an ignored signal, a handler does not outlast `exec`.
/// Signals that are already ignored stay so, and the real Java starts as it would without us.
pub(crate) fn survive_as_a_jvm() {
    let ignored = Ignored::read();
    for signal in SURVIVED.into_iter().filter(|signal| !ignored.contains(*signal)) {
        // This fails only for a signal that the system does not have.
        let _ = signal_hook::flag::register(signal, Arc::default());
    }
}

pub(super) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    /// `None` if the process was started with SIGHUP ignored, as by `nohup`.
    hangup: Option<Signal>,
}

impl StopSignals {
    pub(super) fn install() -> io::Result<StopSignals> {
        let handles_hangup = !Ignored::read().contains(SIGHUP);
        Ok(StopSignals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: handles_hangup.then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    /// Waits for a signal and returns its name.
    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
            Some(()) = async { self.hangup.as_mut()?.recv().await } => "SIGHUP",
        }
    }
}

/// The mask of the signals that this process ignores. Signal 1 is the lowest bit.
struct Ignored(u128);

impl Ignored {
    fn read() -> Ignored {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap_or("");
        Ignored(u128::from_str_radix(mask.trim(), 16).unwrap_or(0))
    }

    fn contains(&self, signal: i32) -> bool {
        self.0 >> (signal - 1) & 1 == 1
    }
}
