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
        let of_resource = |name| {
            let with_prefix = |prefix| metadata.configs_with_prefix(BROKER_RESOURCE, name, prefix);
            let of_listeners = with_prefix("listener.name.");
            let of_listeners = of_listeners.filter(|(key, _)| key.contains(".max.connection"));
            with_prefix("max.connection").chain(of_listeners)
        };
        let limits = ["", &self.node].into_iter().flat_map(of_resource);
        limits.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}
