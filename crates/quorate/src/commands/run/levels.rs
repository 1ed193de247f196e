//! The log filter as a set of loggers, whose levels `kafka-configs` can change (KIP-412).

use std::collections::BTreeMap;

use quorate_rpc::audit::{CHANGES, DECISIONS};
use quorate_server::Loggers;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

const ROOT: &str = "root";

/// The target of the lines that somebody waits for. No filter hides them.
pub(crate) const ALWAYS: &str = "quorate::process";

/// The loggers that exist even if `--log` does not name them.
const LOGGERS: [&str; 10] = [
    ROOT,
    DECISIONS,
    CHANGES,
    "quorate_controller",
    "quorate_controller::authorizer",
    "quorate_driver",
    "quorate_network",
    "quorate_node",
    "quorate_server",
    "quorate_storage",
];

pub(super) struct Levels {
    /// The loggers by module prefix. Those without a level inherit one.
    loggers: BTreeMap<String, Option<LevelFilter>>,
    /// The directives that select spans or fields, which stay as they are.
    fixed: Vec<String>,
    install: Box<dyn Fn(EnvFilter) + Send>,
}

impl Levels {
    /// Starts from the valid filter `directives`. `install` replaces the filter of the log, and is
    /// called at once.
    pub(super) fn new(directives: &str, install: impl Fn(EnvFilter) + Send + 'static) -> Levels {
        let mut loggers = BTreeMap::from(LOGGERS.map(|name| (name.to_owned(), None)));
        let mut fixed = Vec::new();
        for directive in directives.split(',').filter(|directive| !directive.is_empty()) {
            let (name, level) = match directive.split_once('=') {
                Some(parts) => parts,
                None if directive.parse::<LevelFilter>().is_ok() => (ROOT, directive),
                None => (directive, "trace"),
            };
            match level.parse().ok().filter(|_| !name.contains(['[', ']'])) {
                None => fixed.push(directive.to_owned()),
                level => _ = loggers.insert(name.to_owned(), level),
            }
        }
        let levels = Levels { loggers, fixed, install: Box::new(install) };
        levels.apply();
        levels
    }

    fn apply(&self) {
        let directives = self.loggers.iter().filter_map(|(name, level)| match name.as_str() {
            ROOT => level.map(|level| level.to_string()),
            DECISIONS => Some(format!("{name}={}", self.effective(name))),
            _ => level.map(|level| format!("{name}={level}")),
        });
        let mut directives: Vec<_> = directives.chain(self.fixed.iter().cloned()).collect();
        directives.push(format!("{ALWAYS}=info"));
        (self.install)(EnvFilter::new(directives.join(",")));
    }

    fn effective(&self, logger: &str) -> LevelFilter {
        let mut ancestors = self.loggers.iter().rev().filter(|(name, _)| logger.starts_with(*name));
        let level = ancestors.find_map(|(_, level)| *level);
        level.unwrap_or(match self.loggers[ROOT] {
            // Differs from Kafka, which has a file for them: denials cannot fill the default log.
            Some(LevelFilter::INFO) if logger == DECISIONS => LevelFilter::WARN,
            root => root.unwrap_or(LevelFilter::OFF),
        })
    }
}

/// No line is more severe than ERROR, so FATAL turns a logger off.
impl Loggers for Levels {
    fn levels(&self) -> BTreeMap<String, String> {
        let text = |name| self.effective(name).into_level().map_or("FATAL", |level| level.as_str());
        self.loggers.keys().map(|name| (name.clone(), text(name).to_owned())).collect()
    }

    fn set_level(&mut self, logger: &str, level: Option<&str>) {
        let level = level.map(|level| level.parse().unwrap_or(LevelFilter::OFF));
        self.loggers.insert(logger.to_owned(), level);
        self.apply();
    }
}
