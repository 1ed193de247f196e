//! Applies the configured connection limits, within the limit on open files.

use std::collections::BTreeMap;
use std::net::ToSocketAddrs as _;
use std::sync::mpsc;
use std::thread;

use quorate_network::Limits;
use quorate_node::raw::NodeConfig;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{info, warn};

use crate::config::INT_MAX;
use crate::config::network::NetworkSettings;
use crate::{Config, Error};

/// The memory for requests that are being read, on all connections. Kafka has no limit by default.
const MAX_REQUEST_BYTES: usize = 128 << 20;

/// Raises the limit on open files, and resolves the hosts that have their own connection limit.
pub(crate) fn limits(config: &Config) -> Result<Limits, Error> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, the current limit applies.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    build(&config.network)
}

/// Returns a function that applies dynamic configs to `limits`. The work is done on a thread, which
/// ends with the function, because it can involve host name lookups.
pub(crate) fn follow(
    config: Config,
    limits: Limits,
) -> Result<impl FnMut(&BTreeMap<String, String>) + Send + 'static, Error> {
    let (sender, updates) = mpsc::channel::<BTreeMap<String, String>>();
    let apply = move || {
        while let Ok(first) = updates.recv() {
            let dynamic = updates.try_iter().last().unwrap_or(first);
            match config.network_with(&dynamic).and_then(|network| build(&network)) {
                Ok(new) => {
                    limits.replace_connection_limits(&new);
                    info!(?dynamic, "applied the dynamic connection limits");
                }
                Err(error) => {
                    warn!(error = error.to_string(), "the connection limits stay unchanged")
                }
            }
        }
    };
    let spawned = thread::Builder::new().name("quorate-limits".to_owned()).spawn(apply);
    spawned.map_err(|error| Error::internal(format!("cannot start a thread: {error}")))?;
    Ok(move |dynamic: &BTreeMap<String, String>| drop(sender.send(dynamic.clone())))
}

fn build(network: &NetworkSettings) -> Result<Limits, Error> {
    let size = |value: u32| usize::try_from(value).unwrap_or(usize::MAX);
    let requested = network.total.max_connections.map_or(NodeConfig::MAX_CONNECTIONS, size);
    let request_bytes = MAX_REQUEST_BYTES.max(size(network.request_max_bytes));
    let limits = NodeConfig::limits(requested, size(network.max_connections_per_ip), request_bytes);
    // Kafka's default means "as many as possible".
    if limits.max_connections() < requested && requested != size(INT_MAX) {
        warn!(
            requested,
            limit = limits.max_connections(),
            open_files = getrlimit(Resource::Nofile).current,
            "max.connections is reduced to fit the limit on open files; raise that limit \
             (ulimit -n, or LimitNOFILE in systemd) or lower max.connections"
        );
    }
    if let Some(rate) = network.total.creation_rate {
        limits.set_creation_rate(None, rate);
    }
    for (name, listener) in &network.listeners {
        if let Some(limit) = listener.max_connections {
            limits.set_listener_limit(name.clone(), size(limit));
        }
        if let Some(rate) = listener.creation_rate {
            limits.set_creation_rate(Some(name.clone()), rate);
        }
    }
    for (host, limit) in &network.per_ip_overrides {
        let addresses = (host.as_str(), 0).to_socket_addrs().map_err(|error| {
            let key = "max.connections.per.ip.overrides";
            Error::config(format!("cannot resolve {host:?} in {key}: {error}"))
                .next("correct the host name, or use its IP address")
        })?;
        // Differs from Kafka, which uses only the first address of a host.
        addresses.for_each(|address| limits.set_address_limit(address.ip(), size(*limit)));
    }
    Ok(limits)
}
