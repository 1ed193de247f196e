//! Reports the dynamic connection limits, which the node applies to its own listeners.

use std::collections::BTreeMap;

use quorate_metadata::{BROKER_RESOURCE, Metadata, MetadataImage};

/// Broker config keys and their values.
type Limits = BTreeMap<String, String>;

pub(crate) struct ConnectionLimits {
    node: String,
    reported: Limits,
    callback: Box<dyn FnMut(&Limits) + Send>,
}

impl ConnectionLimits {
    pub(crate) fn new(node: i32, callback: Box<dyn FnMut(&Limits) + Send>) -> ConnectionLimits {
        ConnectionLimits { node: node.to_string(), reported: Limits::new(), callback }
    }

    pub(crate) fn report_changes(&mut self, image: &MetadataImage) {
        // The committed state costs more to obtain, so the latest one is checked first.
        if self.read(image.latest()) == self.reported {
            return;
        }
        let committed = self.read(&image.committed());
        if committed != self.reported {
            (self.callback)(&committed);
            self.reported = committed;
        }
    }

    /// A value for this node replaces the cluster-wide default.
    fn read(&self, metadata: &Metadata) -> Limits {
        let configs = ["", &self.node].map(|name| metadata.configs(BROKER_RESOURCE, name));
        let limits = configs.into_iter().flatten().filter(|(key, _)| {
            key.starts_with("max.connection")
                || (key.starts_with("listener.name.") && key.contains(".max.connection"))
        });
        limits.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}
