//! The limits on connections and requests.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::ListenerName;

use super::properties::{Properties, Value, trim};
use super::{INT_MAX, keys};
use crate::{Config, Error};

const PER_IP: &str = "max.connections.per.ip";
pub(super) const OVERRIDES: &str = "max.connections.per.ip.overrides";

/// Limits on connections and requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NetworkSettings {
    /// `socket.request.max.bytes`.
    pub(crate) request_max_bytes: u32,
    /// The limits of all listeners together.
    pub(crate) total: ConnectionLimits,
    /// The limits under `listener.name.NAME.`.
    pub(crate) listeners: BTreeMap<ListenerName, ConnectionLimits>,
    /// `max.connections.per.ip`.
    pub(crate) max_connections_per_ip: u32,
    /// `max.connections.per.ip.overrides`, with host names not yet resolved.
    pub(crate) per_ip_overrides: Vec<(String, u32)>,
    /// `connections.max.idle.ms`; `None` if it is negative, which disables the timeout.
    pub(crate) max_idle: Option<Duration>,
}

/// The limits that can be set for the node and for each listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    /// `max.connections`.
    pub(crate) max_connections: Option<u32>,
    /// `max.connection.creation.rate`.
    pub(crate) creation_rate: Option<u32>,
}

pub(super) fn settings(
    properties: &Properties,
    names: &[ListenerName],
) -> Result<NetworkSettings, Error> {
    let limits = |listener: Option<&ListenerName>| {
        let read = |key: &str| {
            let key = listener.map_or(key.to_owned(), |name| keys::for_listener(name, key));
            properties.optional(&key, 0..=INT_MAX)
        };
        Ok::<_, Error>(ConnectionLimits {
            max_connections: read("max.connections")?,
            creation_rate: read("max.connection.creation.rate")?.filter(|rate| *rate < INT_MAX),
        })
    };
    let per_ip_overrides = overrides(properties)?;
    let max_connections_per_ip = properties.number(PER_IP, 0..=INT_MAX)?;
    if max_connections_per_ip == 0 && per_ip_overrides.is_empty() {
        return Err(properties
            .bad(PER_IP, "would reject every connection")
            .next(format!("raise the limit, or list the permitted hosts in {OVERRIDES}")));
    }
    let idle = properties.number("connections.max.idle.ms", i64::MIN..=i64::MAX)?;
    let listeners = names.iter().map(|name| Ok((name.clone(), limits(Some(name))?)));
    Ok(NetworkSettings {
        request_max_bytes: properties.number("socket.request.max.bytes", 1..=INT_MAX)?,
        total: limits(None)?,
        listeners: listeners.collect::<Result<_, Error>>()?,
        max_connections_per_ip,
        per_ip_overrides,
        max_idle: u64::try_from(idle).ok().map(Duration::from_millis),
    })
}

impl Config {
    /// Returns the settings with dynamic configs in the place of the file's values.
    pub(crate) fn network_with(
        &self,
        dynamic: &BTreeMap<String, String>,
    ) -> Result<NetworkSettings, Error> {
        let mut properties = self.properties.clone();
        properties.file = "dynamic configs".into();
        for (key, text) in dynamic {
            let value = Value { text: text.clone(), line: Some(0), ..Value::default() };
            properties.values.insert(key.clone(), value);
        }
        settings(&properties, &self.listeners.names)
    }
}

fn overrides(properties: &Properties) -> Result<Vec<(String, u32)>, Error> {
    properties.check_resolved(OVERRIDES)?;
    let parse = |entry: &str| {
        let (host, limit) = entry.rsplit_once(':')?;
        let host = trim(host).trim_matches(['[', ']']);
        let limit = trim(limit).parse::<i32>().ok()?.max(0).unsigned_abs();
        (!host.is_empty()).then(|| (host.to_owned(), limit))
    };
    let invalid = |entry| {
        properties
            .bad(OVERRIDES, format!("has the entry {entry}, which is not HOST:COUNT"))
            .next("for example 192.0.2.10:100,broker1.example.com:200")
    };
    properties.list(OVERRIDES).into_iter().map(|e| parse(e).ok_or_else(|| invalid(e))).collect()
}
