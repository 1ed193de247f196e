//! A node's alarms and leader history, in a tagged field of the DescribeReplica response.
//!
//! The driver encodes the field and passes it beside the response, like the records of a Fetch.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::{Epoch, NodeId};
use quorate_wire::Message;
use quorate_wire::message::{
    DescribedAlarm, DescribedLeader, DescribedLink, DescribedPool, ReplicaDiagnostics,
    SharedSettings,
};

/// Adds an alarm to the result of [`encode`]. Does nothing if the message is too long.
pub fn add_alarm(encoded: &mut Bytes, kind: AlarmKind, node: NodeId, message: String) {
    let mut alarm = DescribedAlarm::default();
    (alarm.code, alarm.node_id, alarm.message) = (kind.code().to_owned(), node.0, message);
    amend(encoded, |diagnostics| diagnostics.alarms.push(alarm));
}

/// Adds the node's links to the result of [`encode`]. Does nothing if a string is too long.
pub fn add_links(encoded: &mut Bytes, links: Vec<DescribedLink>) {
    amend(encoded, |diagnostics| diagnostics.links = Some(links));
}

/// Adds the node's settings to the result of [`encode`].
pub fn add_settings(encoded: &mut Bytes, settings: SharedSettings) {
    amend(encoded, |diagnostics| diagnostics.settings = Some(settings));
}

/// Adds the leader's voter pool to the result of [`encode`].
pub fn add_pool(encoded: &mut Bytes, pool: DescribedPool) {
    amend(encoded, |diagnostics| diagnostics.pool = Some(pool));
}

/// Notes in the result of [`encode`] that the node has found damaged data.
pub fn add_damage(encoded: &mut Bytes) {
    amend(encoded, |diagnostics| diagnostics.has_found_damage = true);
}

/// Adds the node's free disk space, and the time left for a certificate that is due for renewal.
pub fn add_resources(encoded: &mut Bytes, free_bytes: Option<u64>, certificate: Option<Duration>) {
    let saturate = |number: u128| i64::try_from(number).unwrap_or(i64::MAX);
    amend(encoded, |diagnostics| {
        diagnostics.free_bytes = free_bytes.map_or(-1, |bytes| saturate(bytes.into()));
        diagnostics.certificate_left_ms = certificate.map_or(-1, |left| saturate(left.as_millis()));
    });
}

fn amend(encoded: &mut Bytes, change: impl FnOnce(&mut ReplicaDiagnostics)) {
    let Ok(mut diagnostics) = ReplicaDiagnostics::decode(0, &mut encoded.clone()) else { return };
    change(&mut diagnostics);
    let mut bytes = BytesMut::new();
    if diagnostics.encode(0, &mut bytes).is_ok() {
        *encoded = bytes.freeze();
    }
}

/// Encodes the payload that [`encode_response`](crate::server::encode_response) adds to a
/// DescribeReplica response. Returns `None` if a message is too long for the wire format.
pub fn encode(
    alarms: Vec<Alarm>,
    leaders: impl IntoIterator<Item = (Epoch, NodeId)>,
) -> Option<Bytes> {
    let mut diagnostics = ReplicaDiagnostics::default();
    for alarm in alarms {
        let described = DescribedAlarm {
            code: alarm.kind.code().to_owned(),
            node_id: alarm.node.0,
            message: alarm.message,
            ..Default::default()
        };
        diagnostics.alarms.push(described);
    }
    for (epoch, leader) in leaders {
        let described =
            DescribedLeader { epoch: epoch.0, leader_id: leader.0, ..Default::default() };
        diagnostics.leaders.push(described);
    }
    let mut bytes = BytesMut::new();
    diagnostics.encode(0, &mut bytes).ok()?;
    Some(bytes.freeze())
}
