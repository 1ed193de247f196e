//! The address of the HTTP listener.

use quorate_core::Endpoint;

use super::listeners::split_host_port;
use super::properties::Properties;
use crate::Error;

pub(crate) const KEY: &str = "quorate.http.listener";

/// Reads `HOST:PORT`, with an optional `http://`. An empty value turns the listener off.
pub(super) fn listener(properties: &Properties) -> Result<Option<Endpoint>, Error> {
    properties.check_resolved(KEY)?;
    let Some(value) = properties.get(KEY).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    if value.split_once("://").is_some_and(|(scheme, _)| !scheme.eq_ignore_ascii_case("http")) {
        return Err(properties
            .bad(KEY, "has a scheme other than http")
            .next("write HOST:PORT; for TLS, listen on 127.0.0.1 behind a reverse proxy"));
    }
    let (host, port) = split_host_port(value).ok_or_else(|| {
        properties
            .bad(KEY, "is not HOST:PORT")
            .next("write 127.0.0.1:9404 for this machine only, or :9404 for all addresses")
    })?;
    Ok(Some(Endpoint::new(host, port)))
}
