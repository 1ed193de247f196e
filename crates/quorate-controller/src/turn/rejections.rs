//! The requests of brokers that this node has rejected recently. The findings report them.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;
use quorate_driver::service::ServiceRequest;
use quorate_wire::message::{ApiKey, DescribedRejection as Rejection};

use super::error::{ApiError, code};

/// Senders choose their ids, so the number of rejections needs a bound.
const MAX_REJECTIONS: usize = 64;
/// A running broker repeats a heartbeat or a failed request within this time.
pub(crate) const RETRY: Duration = Duration::from_secs(10);

/// Returns the listeners' new rejections.
pub type RejectionSource = Box<dyn FnMut() -> Vec<Rejection> + Send>;

#[derive(Default)]
pub(crate) struct Rejections {
    source: Option<RejectionSource>,
    by_node: BTreeMap<i32, Entry>,
}

/// The latest rejection of one node.
pub(crate) struct Entry {
    pub(crate) rejection: Rejection,
    pub(crate) first: Instant,
    pub(crate) last: Instant,
    /// Whether a heartbeat with this id was accepted after the first rejection.
    pub(crate) is_id_in_use: bool,
}

impl Rejections {
    pub(crate) fn new(source: Option<RejectionSource>) -> Rejections {
        Rejections { source, by_node: BTreeMap::new() }
    }

    pub(crate) fn by_node(&self) -> &BTreeMap<i32, Entry> {
        &self.by_node
    }

    /// Records a denial, if only brokers send such requests. Their client id is their node id.
    pub(crate) fn on_denied(&mut self, now: Instant, request: &ServiceRequest, error: &ApiError) {
        use ApiKey::*;
        let (api, context) = (request.api(), request.context());
        if error.code == code::CLUSTER_AUTHORIZATION_FAILED
            && matches!(
                api,
                BrokerRegistration
                    | BrokerHeartbeat
                    | AlterPartition
                    | AllocateProducerIds
                    | AssignReplicasToDirs
                    | Envelope
            )
            && let Some(id @ 0..) = request.client_id().and_then(|id| id.parse::<i32>().ok())
        {
            let detail = format!("{} by {}", api.name(), context.principal);
            self.record(now, Rejection::new(id, Rejection::UNAUTHORIZED, context.address, &detail));
        }
    }

    /// Records the failure of a registration or a heartbeat.
    pub(crate) fn on_rejected(&mut self, id: i32, request: &ServiceRequest, error: &ApiError) {
        let (message, context) = (error.message.as_deref().unwrap_or_default(), request.context());
        let (reason, detail) = match error.code {
            _ if id < 0 => return,
            code::INCONSISTENT_CLUSTER_ID => (Rejection::CLUSTER_ID, message),
            code::UNSUPPORTED_VERSION => (Rejection::UNSUPPORTED, message),
            code::DUPLICATE_BROKER_REGISTRATION => {
                (Rejection::DUPLICATE, "DUPLICATE_BROKER_REGISTRATION")
            }
            code::STALE_BROKER_EPOCH => (Rejection::UNREGISTERED, "STALE_BROKER_EPOCH"),
            code::INVALID_REGISTRATION | code::BROKER_ID_NOT_REGISTERED => {
                (Rejection::INVALID, message)
            }
            _ => return,
        };
        self.record(context.arrival, Rejection::new(id, reason, context.address, detail));
    }

    /// Forgets the rejections of a broker that has now been able to register.
    pub(crate) fn on_registered(&mut self, now: Instant, id: i32) {
        self.collect(now);
        self.by_node.remove(&id);
    }

    /// Forgets a rejection that has not been repeated. One that has comes from another process.
    pub(crate) fn on_heartbeat(&mut self, now: Instant, id: i32) {
        self.collect(now);
        match self.by_node.get_mut(&id) {
            Some(entry) if now.since(entry.last) < RETRY => entry.is_id_in_use = true,
            Some(_) => drop(self.by_node.remove(&id)),
            None => {}
        }
    }

    /// Takes over the listeners' new rejections.
    pub(crate) fn collect(&mut self, now: Instant) {
        for rejection in self.source.as_mut().map(|source| source()).unwrap_or_default() {
            let age = Duration::from_millis(rejection.age_ms.unsigned_abs());
            let at = Instant::from_start(now.since(Instant::default()).saturating_sub(age));
            self.record(at, rejection);
        }
    }

    fn record(&mut self, at: Instant, rejection: Rejection) {
        let (first, is_id_in_use) = match self.by_node.get(&rejection.node_id) {
            Some(old) if old.rejection.reason == rejection.reason && at < old.last + RETRY => {
                (old.first, old.is_id_in_use)
            }
            _ => (at, false),
        };
        self.by_node.insert(rejection.node_id, Entry { rejection, first, last: at, is_id_in_use });
        if self.by_node.len() > MAX_REJECTIONS
            && let Some((&oldest, _)) = self.by_node.iter().min_by_key(|(_, entry)| entry.last)
        {
            self.by_node.remove(&oldest);
        }
    }
}
