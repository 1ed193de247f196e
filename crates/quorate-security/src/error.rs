//! The error for settings and files that cannot be used.

use std::fmt;

/// A setting, file or certificate that cannot be used. The text names the key or file, the cause
/// and the next step, and contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurityError {
    subject: String,
    cause: String,
    next_step: String,
}

impl SecurityError {
    /// Displayed as `subject: cause; next_step`. The subject is a full key or a file.
    pub fn new(
        subject: impl fmt::Display,
        cause: impl fmt::Display,
        next_step: impl fmt::Display,
    ) -> Self {
        Self {
            subject: subject.to_string(),
            cause: cause.to_string(),
            next_step: next_step.to_string(),
        }
    }

    /// Returns the subject, the cause and the next step.
    pub fn parts(&self) -> (&str, &str, &str) {
        (&self.subject, &self.cause, &self.next_step)
    }
}

impl fmt::Display for SecurityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; {}", self.subject, self.cause, self.next_step)
    }
}

impl std::error::Error for SecurityError {}
