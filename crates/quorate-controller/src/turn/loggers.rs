//! The log levels of the process.

use std::collections::BTreeMap;

/// The log levels of the process, which clients read and change with Kafka's config APIs.
pub trait Loggers: Send {
    /// Returns the effective level of each logger by name, including `root`.
    fn levels(&self) -> BTreeMap<String, String>;

    /// Sets a listed logger to `FATAL`, `ERROR`, `WARN`, `INFO`, `DEBUG` or `TRACE`. With `None`,
    /// the logger inherits its level again.
    fn set_level(&mut self, logger: &str, level: Option<&str>);
}
