//! The names that messages use for settings.
//!
//! A controller is configured with Kafka's properties and the flags of the `quorate` command. A
//! program that embeds a node has neither, so by default messages name the Rust API instead. The
//! choice holds for the whole process, because errors are displayed without a configuration. It
//! changes only text.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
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

/// Formats node ids as `1, 2, 3`.
pub fn join_ids(ids: impl IntoIterator<Item = i32>) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}
