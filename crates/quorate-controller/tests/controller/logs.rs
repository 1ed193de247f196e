//! Captures the warnings, errors and audit lines that each test thread logs.

use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::sync::Once;
use std::thread::LocalKey;

use quorate_rpc::audit::{CHANGES, DECISIONS};
use tracing_subscriber::filter::{LevelFilter, dynamic_filter_fn};
use tracing_subscriber::fmt;
use tracing_subscriber::prelude::*;

thread_local! {
    static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static AUDIT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    static IS_AUDITED: Cell<bool> = const { Cell::new(false) };
}

struct ThreadLog(&'static LocalKey<RefCell<Vec<u8>>>);

impl Write for ThreadLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts capturing. The subscriber is global, because `tracing` caches its interest globally.
pub(crate) fn capture() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let log = fmt::layer().with_ansi(false).with_writer(|| ThreadLog(&LOG));
        let audit = fmt::layer().with_ansi(false).without_time().with_writer(|| ThreadLog(&AUDIT));
        let is_audit = dynamic_filter_fn(|event, _| {
            IS_AUDITED.get() && [CHANGES, DECISIONS].contains(&event.target())
        });
        tracing_subscriber::registry()
            .with(log.with_filter(LevelFilter::WARN))
            .with(audit.with_filter(is_audit))
            .init();
    });
}

/// Returns this thread's warnings and errors since the last call.
pub(crate) fn take() -> String {
    String::from_utf8(LOG.take()).unwrap()
}

/// Returns this thread's audit lines since the last call. The first call turns them on.
pub(crate) fn take_audit() -> String {
    IS_AUDITED.set(true);
    String::from_utf8(AUDIT.take()).unwrap()
}
