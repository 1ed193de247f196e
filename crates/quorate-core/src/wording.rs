//! The names that messages use for settings.
//!
//! A controller is configured with Kafka's properties and the flags of the `quorate` command. A
//! program that embeds a node has neither, so by default messages name the Rust API instead. The
//! choice holds for the whole process, because errors are displayed without a configuration. It
//! changes only text.

use core::sync::atomic::{AtomicBool, Ordering};

static IS_CONTROLLER: AtomicBool = AtomicBool::new(false);

/// Makes all later messages name the controller's properties and flags. Call it at startup.
pub fn use_controller_terms() {
    IS_CONTROLLER.store(true, Ordering::Relaxed);
}

/// Returns the text for a controller's operator, or that for the author of a program.
pub fn term<T>(controller: T, program: T) -> T {
    if IS_CONTROLLER.load(Ordering::Relaxed) { controller } else { program }
}
