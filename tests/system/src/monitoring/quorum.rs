//! Three controllers with HTTP listeners, and a client for servers on this machine.

use std::sync::LazyLock;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{NodeSpec, TIMEOUT, free_ports, wait_for};
use serde_json::Value;
use ureq::Agent;

/// Returns every status code as a response, and ignores proxies in the environment.
pub(crate) static CLIENT: LazyLock<Agent> = LazyLock::new(|| {
    let config = Agent::config_builder().proxy(None).http_status_as_error(false);
    config.timeout_global(Some(TIMEOUT)).build().into()
});

/// The HTTP ports of nodes 1 to 3.
pub(crate) struct Listeners(Vec<u16>);

impl Listeners {
    pub(crate) fn reserve() -> Result<Listeners> {
        free_ports(3).map(Listeners)
    }

    /// Adds a listener to `spec` for each node.
    pub(crate) fn specs(&self, spec: &NodeSpec) -> Vec<NodeSpec> {
        let line = |id| format!("quorate.http.listener={}", self.address(id));
        (1..=3).map(|id| spec.clone().properties(&line(id))).collect()
    }

    pub(crate) fn address(&self, id: i32) -> String {
        format!("127.0.0.1:{}", self.0[id.unsigned_abs() as usize - 1])
    }

    /// Waits until a node's response has this status code, and a body that `accepts` takes.
    pub(crate) fn wait_for(
        &self,
        id: i32,
        path: &str,
        code: u16,
        accepts: impl Fn(&str) -> bool,
    ) -> Result<String> {
        let (url, mut last) = (format!("http://{}{path}", self.address(id)), None);
        let found =
            wait_for(&format!("status {code} and the expected text at {url}"), TIMEOUT, || {
                last = get(&url).ok();
                Ok(last.clone().filter(|(status, body)| *status == code && accepts(body)))
            });
        found.map(|(_, body)| body).with_context(|| format!("the last response was {last:?}"))
    }

    pub(crate) fn wait_until_ready(&self) -> Result<()> {
        (1..=3).try_for_each(|id| self.wait_for(id, "/ready", 200, |_| true).map(drop))
    }
}

pub(crate) fn get(url: &str) -> Result<(u16, String)> {
    let mut response = CLIENT.get(url).call()?;
    Ok((response.status().as_u16(), response.body_mut().read_to_string()?))
}

/// Parses a successful response.
pub(crate) fn json(mut response: ureq::http::Response<ureq::Body>) -> Result<Value> {
    let body = response.body_mut().read_to_string()?;
    ensure!(response.status().is_success(), "status {}: {body}", response.status());
    Ok(serde_json::from_str(&body)?)
}
