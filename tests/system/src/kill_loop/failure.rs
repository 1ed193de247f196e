//! The error of a broken promise. Any other error means that the harness could not do its work.

use std::fmt;

/// A promise that the quorum broke.
#[derive(Debug)]
pub(super) struct Found {
    /// The check that found it.
    pub(super) check: &'static str,
    detail: String,
}

/// What a check returns.
pub(super) type Checked<T = ()> = anyhow::Result<T>;

/// Returns a broken promise.
pub(super) fn found<T>(check: &'static str, detail: impl Into<String>) -> Checked<T> {
    Err(anyhow::Error::msg(Found { check, detail: detail.into() }))
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.detail)
    }
}

/// For tests: the name of the check that found something.
#[cfg(test)]
pub(super) fn check_of<T: fmt::Debug>(result: Checked<T>) -> &'static str {
    result.unwrap_err().downcast::<Found>().expect("no check found anything").check
}
