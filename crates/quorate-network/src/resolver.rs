//! Host name lookups that outlive the request that started them.

use std::collections::HashMap;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io, thread};

use quorate_core::Endpoint;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Bounds the cache and the lookup threads, because host names can come from the network.
const MAX_HOSTS: usize = 128;
/// How long a lookup may delay a connection to a host whose previous addresses are known.
const REFRESH_WAIT: Duration = Duration::from_millis(100);

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Resolves host names. The default uses the operating system. Clones share their cache.
///
/// Every new connection looks its host up again, with at most one lookup in flight per host. If a
/// lookup is slow or fails, the last known addresses are used. Lookups run on detached threads, so
/// they never delay a shutdown.
#[derive(Clone)]
pub struct Resolver(Arc<Mutex<Cache>>);

struct Cache {
    lookup: Arc<Lookup>,
    hosts: HashMap<String, Host>,
}

#[derive(Clone)]
struct Host {
    started: Instant,
    /// The latest result. The channel closes when the lookup ends.
    result: watch::Receiver<Result<Vec<SocketAddr>, String>>,
}

impl Host {
    fn is_in_flight(&self) -> bool {
        self.result.has_changed().is_ok()
    }
}

impl Resolver {
    /// Creates a resolver that calls `lookup`, which may block. Ports in its result are ignored.
    /// It is not called for IP addresses.
    pub fn new(
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Resolver {
        Resolver(Arc::new(Mutex::new(Cache { lookup: Arc::new(lookup), hosts: HashMap::new() })))
    }

    pub(crate) async fn resolve(
        &self,
        endpoint: &Endpoint,
        mut deadline: Instant,
    ) -> Result<Vec<SocketAddr>, String> {
        // `NAME/ADDRESS` stands for one of the addresses of a name.
        let literal = endpoint.host.split_once('/').map_or(&*endpoint.host, |(_, address)| address);
        if let Ok(ip) = literal.parse() {
            return Ok(vec![SocketAddr::new(ip, endpoint.port)]);
        }
        let Host { started, mut result } = self.refresh(&endpoint.host)?;
        if result.borrow().is_ok() {
            let half = deadline.saturating_duration_since(started) / 2;
            deadline = started + REFRESH_WAIT.min(half);
        }
        let _ = timeout_at(deadline, result.changed()).await;
        let mut addresses = result.borrow().clone()?;
        addresses.iter_mut().for_each(|address| address.set_port(endpoint.port));
        Ok(addresses)
    }

    /// Starts a lookup unless one is in flight.
    fn refresh(&self, name: &str) -> Result<Host, String> {
        let Cache { lookup, hosts } = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = match hosts.get(name) {
            Some(host) if host.is_in_flight() => return Ok(host.clone()),
            Some(host) => host.result.borrow().clone(),
            None => Err("the lookup timed out".to_owned()),
        };
        if hosts.len() >= MAX_HOSTS && !hosts.contains_key(name) {
            let finished = hosts.iter().filter(|(_, host)| !host.is_in_flight());
            let least_useful =
                finished.min_by_key(|(_, host)| (host.result.borrow().is_ok(), host.started));
            let evicted = least_useful.ok_or("too many lookups are in flight")?.0.clone();
            hosts.remove(&evicted);
        }
        let (sender, result) = watch::channel(previous);
        let (lookup, owned) = (lookup.clone(), name.to_owned());
        let spawned = thread::Builder::new().name("quorate-dns".to_owned()).spawn(move || {
            let found = lookup(&owned).map_err(|error| error.to_string());
            if found.as_ref().is_ok_and(|found| !found.is_empty()) || sender.borrow().is_err() {
                drop(sender.send_replace(found));
            }
        });
        if let Err(error) = spawned
            && result.borrow().is_err()
        {
            return Err(format!("cannot start a thread: {error}"));
        }
        let host = Host { started: Instant::now(), result };
        hosts.insert(name.to_owned(), host.clone());
        Ok(host)
    }
}

impl Default for Resolver {
    fn default() -> Resolver {
        static SYSTEM: LazyLock<Resolver> =
            LazyLock::new(|| Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));
        SYSTEM.clone()
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_late_result_is_kept_until_a_later_lookup_succeeds() {
        let (results, queue) = mpsc::channel();
        let queue = Mutex::new(queue);
        let resolver =
            Resolver::new(move |_| queue.lock().unwrap().recv().map_err(io::Error::other)?);
        let endpoint = Endpoint::new("peer.invalid", 7);
        let resolve = || resolver.resolve(&endpoint, Instant::now() + Duration::from_millis(5));
        let address = |last, port| vec![SocketAddr::from(([127, 0, 0, last], port))];
        for _ in 0..3 {
            assert_eq!(resolve().await, Err("the lookup timed out".to_owned()));
        }
        let failure = Err(io::Error::other("no server"));
        for (result, expected) in [(Ok(address(1, 0)), 1), (failure, 1), (Ok(address(2, 0)), 2)] {
            let mut lookup = resolver.refresh(&endpoint.host).unwrap().result;
            results.send(result).unwrap();
            let ended = tokio::time::timeout(Duration::from_secs(60), lookup.wait_for(|_| false));
            assert!(ended.await.is_ok(), "a second lookup took the result");
            assert_eq!(resolve().await, Ok(address(expected, 7)));
        }
    }

    #[tokio::test]
    async fn the_cache_is_bounded() {
        let resolver = Resolver::new(|_| Err(io::Error::other("unknown")));
        for n in 0..MAX_HOSTS + 5 {
            let endpoint = Endpoint::new(&format!("{n}.invalid"), 1);
            let found = resolver.resolve(&endpoint, Instant::now() + Duration::from_secs(60));
            assert_eq!(found.await, Err("unknown".to_owned()));
        }
        assert_eq!(resolver.0.lock().unwrap().hosts.len(), MAX_HOSTS);
    }
}
