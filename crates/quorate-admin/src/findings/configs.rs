//! Stored configs that stop a broker after its upgrade.

use super::{Finding, FindingKind};

impl Finding {
    /// Reports a stored value that a newer Kafka release rejects.
    pub fn invalid_config(cause: &str, step: &str) -> Finding {
        Finding::new(FindingKind::InvalidConfig, -1, cause, step)
    }
}
