//! The error of a decision.

use std::fmt::{self, Display};

/// The reason why a task cannot be done. `Display` writes each next step on an indented line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Refusal {
    /// The cause of the refusal.
    pub reason: String,
    /// Advice for the operator, in terms of the `quorate` command.
    pub next_steps: Vec<String>,
}

impl Refusal {
    /// Creates a refusal without advice.
    pub fn new(reason: impl Display) -> Refusal {
        Refusal { reason: reason.to_string(), next_steps: Vec::new() }
    }

    /// Adds a line of advice.
    pub fn next(mut self, step: impl Display) -> Refusal {
        self.next_steps.push(step.to_string());
        self
    }
}

impl Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        self.next_steps.iter().try_for_each(|step| write!(f, "\n  {step}"))
    }
}
