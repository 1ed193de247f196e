//! Gives the controller the state of the brokers' connections, and runs its probes on a thread.

use std::collections::BTreeMap;
use std::net::ToSocketAddrs as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use quorate_controller::monitor::{BrokerMonitor, Listener, Observation, ProbeTarget};
use quorate_network::{Limits, Probe, ProbeState, Resolver};
use quorate_node::raw::Handle;
use rustix::process::{Resource, getrlimit};
use tokio::runtime;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tracing::warn;

use crate::Error;

/// The most brokers that are probed. Each takes a file descriptor.
const MAX_PROBES: usize = 1000;

/// The thread ends when this is dropped.
pub(crate) struct Monitor {
    limits: Limits,
    runtime: runtime::Handle,
    /// Brokers' names must not displace the voters' from the node's own cache.
    resolver: Resolver,
    probes: BTreeMap<i32, (ProbeTarget, Arc<Probe>, AbortHandle)>,
    /// Never runs. All probes are its siblings.
    template: Probe,
    max_probes: usize,
    has_warned: bool,
    /// Whether the controller was woken and has not looked yet. It bounds the queued wake-ups.
    is_woken: Arc<AtomicBool>,
    _stop: oneshot::Sender<()>,
}

impl Monitor {
    /// Starts the thread. It wakes the controller through the handle that arrives on `node`.
    pub(crate) fn start(limits: Limits, node: oneshot::Receiver<Handle>) -> Result<Monitor, Error> {
        let failed = |error| Error::internal(format!("cannot start a thread: {error}"));
        let runtime =
            runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let (stop, stopped) = oneshot::channel();
        let (changed, is_woken) = (limits.node_closed(), Arc::new(AtomicBool::new(false)));
        let files = getrlimit(Resource::Nofile).current.and_then(|it| usize::try_from(it).ok());
        let spare_files = files.unwrap_or(usize::MAX).saturating_sub(limits.max_connections());
        let monitor = Monitor {
            limits,
            runtime: runtime.handle().clone(),
            resolver: Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())),
            probes: BTreeMap::new(),
            template: Probe::default(),
            max_probes: MAX_PROBES.min(spare_files / 4),
            has_warned: false,
            is_woken: is_woken.clone(),
            _stop: stop,
        };
        let forward = async move {
            let Ok(node) = node.await else { return };
            loop {
                changed.notified().await;
                if !is_woken.swap(true, Ordering::SeqCst) {
                    node.wake_service().await;
                }
            }
        };
        runtime.spawn(forward);
        let run = move || _ = runtime.block_on(stopped);
        thread::Builder::new().name("quorate-probe".to_owned()).spawn(run).map_err(failed)?;
        Ok(monitor)
    }
}

impl BrokerMonitor for Monitor {
    fn probe(&mut self, mut targets: BTreeMap<i32, ProbeTarget>) {
        if targets.len() > self.max_probes && !std::mem::replace(&mut self.has_warned, true) {
            warn!(
                brokers = targets.len(),
                limit = self.max_probes,
                "some brokers are not probed, so their failure takes longer to detect; a limit \
                 below {MAX_PROBES} follows from the limit on open files"
            );
        }
        self.probes.retain(|id, (target, _, task)| {
            let is_current = targets.get(id) == Some(target);
            match is_current {
                true => drop(targets.remove(id)),
                false => task.abort(),
            }
            is_current
        });
        for (id, target) in targets.into_iter().take(self.max_probes - self.probes.len()) {
            let (probe, changed) = (Arc::new(self.template.sibling()), self.limits.node_closed());
            let run = probe.clone().run(target.endpoints.clone(), self.resolver.clone(), changed);
            self.probes.insert(id, (target, probe, self.runtime.spawn(run).abort_handle()));
        }
    }

    fn recheck(&mut self, broker: i32) {
        if let Some((_, probe, _)) = self.probes.get(&broker) {
            probe.recheck();
        }
    }

    fn observe(&mut self) -> BTreeMap<i32, Observation> {
        self.is_woken.store(false, Ordering::SeqCst);
        let mut brokers = BTreeMap::<i32, Observation>::new();
        for (node, connections) in self.limits.node_connections() {
            let broker = brokers.entry(node.0).or_default();
            broker.connected_for = Some(connections.opened.elapsed());
            broker.silent_for =
                connections.has_raft_client.then(|| connections.last_heard.elapsed());
        }
        for (id, (_, probe, _)) in &self.probes {
            brokers.entry(*id).or_default().listener = match probe.state() {
                ProbeState::Unreachable => Listener::Unreachable,
                ProbeState::Open => Listener::Accepts,
                ProbeState::Refused { address, since } => {
                    Listener::Refuses { address, age: since.elapsed() }
                }
            };
        }
        brokers
    }
}
