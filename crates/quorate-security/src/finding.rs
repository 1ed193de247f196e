//! What an operator must know about settings with which a node nevertheless starts.

use std::fmt;

use crate::tls::{Notice, Severity};

/// One line for the checks and the startup log. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The consequence.
    pub impact: Impact,
    /// The setting, the cause and the next step.
    pub text: String,
}

/// The consequence of a [`Finding`]. All but a warning prevent a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Impact {
    /// A setting is questionable, or has no effect.
    Warning,
    /// Connections can fail that work with Java.
    Failure,
    /// With these settings, the node admits or trusts more than Java does.
    Weakness,
}

impl Finding {
    /// Creates a finding.
    pub fn new(impact: Impact, text: impl fmt::Display) -> Self {
        Self { impact, text: text.to_string() }
    }

    /// Converts the warnings and errors of a first reload.
    pub fn of_notices(notices: &[Notice]) -> impl Iterator<Item = Self> {
        notices.iter().filter_map(|notice| match notice.severity() {
            Severity::Info => None,
            Severity::Warning => Some(Self::new(Impact::Warning, notice)),
            Severity::Error => Some(Self::new(Impact::Failure, notice)),
        })
    }

    /// Returns the text of each finding.
    pub fn texts(findings: &[Self]) -> Vec<String> {
        findings.iter().map(|finding| finding.text.clone()).collect()
    }

    /// Logs the finding as a warning or as an error.
    pub fn log(&self) {
        match self.impact {
            Impact::Warning => tracing::warn!("{}", self.text),
            _ => tracing::error!("{}", self.text),
        }
    }
}
