//! Captures the warnings and errors that each test thread logs.

use std::cell::RefCell;
use std::io::{self, Write};
use std::sync::Once;

thread_local!(static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) });

struct ThreadLog;

impl Write for ThreadLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts capturing. The subscriber is global, because `tracing` caches its interest globally.
pub(crate) fn capture() {
    static INSTALL: Once = Once::new();
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    INSTALL.call_once(|| subscriber.with_ansi(false).with_writer(|| ThreadLog).init());
}

/// Returns this thread's log since the last call.
pub(crate) fn take() -> String {
    String::from_utf8(LOG.take()).unwrap()
}
