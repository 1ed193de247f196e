//! The connections between a controller and the process around it.

use std::collections::BTreeMap;

use quorate_core::Epoch;

use super::controller::Statistics;
use super::overview::Overview;
use crate::features::UnsupportedLevel;
use crate::moves::{DiskReader, Worker};
use crate::security::credentials::CredentialView;
use crate::turn::loggers::Loggers;
use crate::turn::monitor::BrokerMonitor;
use crate::turn::rejections::RejectionSource;

/// A function that gets a value after each change.
pub(super) type Observer<T> = Box<dyn FnMut(&T) + Send>;

/// The optional callbacks and services of a controller. All functions run on the apply
/// thread, and must not block.
#[derive(Default)]
pub struct Hooks {
    /// Runs once in each epoch that this node leads, when its activation records, if any, are
    /// committed. Others may append through the node's handle from then on. It also runs if the
    /// image has failed.
    pub on_active: Option<Box<dyn FnMut(Epoch) + Send>>,
    /// Gets each change of the statistics.
    pub on_statistics: Option<Observer<Statistics>>,
    /// Gets an overview after changes, at most four times per second.
    pub on_overview: Option<Box<dyn FnMut(Overview) + Send>>,
    /// Gets a committed feature level above this node's range. It does not run before the node has
    /// caught up, because a later record may lower the level.
    pub on_unsupported_level: Option<Box<dyn FnOnce(UnsupportedLevel) + Send>>,
    /// Gets all committed `max.connection*` configs for this node whenever one changes, from the
    /// time that the node has caught up. The values are not validated.
    pub on_connection_limits: Option<Observer<BTreeMap<String, String>>>,
    /// Lets clients read and change log levels. Without it, the controller lists no loggers.
    pub loggers: Option<Box<dyn Loggers>>,
    /// Lets the controller fence brokers before their sessions end, unless that is turned off.
    pub broker_monitor: Option<Box<dyn BrokerMonitor>>,
    /// Runs long computations on another thread. Without it, they block.
    pub worker: Option<Worker>,
    /// Lets plans and healing read the brokers' disks. Without it, they count as unreadable.
    pub disk_reader: Option<DiskReader>,
    /// Returns the listeners' new rejections.
    pub rejection_source: Option<RejectionSource>,
    /// Is kept up to date, so that listeners can check SCRAM logins.
    pub credentials: Option<CredentialView>,
}
