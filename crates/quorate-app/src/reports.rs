//! Version and digest reports, which the nodes send to their leader outside the log.
//!
//! A report travels in an Envelope, whose data is the key 31005 and the version 1 as `i16`, and then
//! the [`Codec`] encoding of [`Wire`]. The response lists the other nodes' digests at the same
//! offset, each as a node id `i32` and a digest `u64`. A leader of release 0.1.1 rejects a report,
//! and such a node sends none.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::{Epoch, Instant, NodeId, Offset};
use quorate_wire::message::EnvelopeRequest;

use super::codec::take;
use super::level::{LATEST_FORMAT, Level};
use super::{Codec, NodeVersion, Result, WriteError, record, versions};

pub(super) const HEADER: [u8; 4] = (31_005_u32 << 16 | 1).to_be_bytes();

/// A report describes its node for this long. The node may then have restarted with a release that
/// sends none.
const LIFETIME: Duration = Duration::from_secs(3);
/// Node ids come from the network, so their number needs a bound.
const MAX_NODES: usize = 4096;
/// The number of digests that the leader keeps of each node, for the nodes that are behind.
const MAX_DIGESTS: usize = 16;
/// The number of ties in a row that raise the alarm. A further node usually decides sooner.
const MAX_TIES: u32 = 5;

type Digest = (i64, u64);
/// The cluster id; the node id, its newest format and its version; the offset and the digest.
type Wire = (String, (i32, u32, u32), Option<Digest>);

/// A replica whose digest differs from those of the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The end offset of the first state that differed.
    pub at: Offset,
    /// The alarm `state-diverged`.
    pub alarm: Alarm,
    /// The nodes that agree with each other and outnumber this one's side. Empty in a tie.
    pub majority: Vec<i32>,
    /// Like `majority`, but without the nodes that have since agreed with this one.
    pub rivals: Vec<i32>,
}

/// The reports of one node and, on a leader, of all others. Its [`Machine`](super::Machine) and
/// the task that sends the reports share it.
#[derive(Clone, Debug)]
pub struct Reports(Arc<Mutex<Inner>>);

#[derive(Debug)]
struct Inner {
    cluster: String,
    max_format: u8,
    /// The format to which this node, as the leader, moves an existing cluster.
    target_format: u8,
    has_waiting_deadline: bool,
    /// The epoch in which this node stamps its appends.
    stamps_in: Option<Epoch>,
    queued: Vec<Bytes>,
    version: u32,
    level: Level,
    /// Whether the directory was formatted for a new cluster, and nothing is applied yet.
    is_new: bool,
    is_unverified: bool,
    is_starting: bool,
    digest: Option<Digest>,
    /// Whether the application has no digest.
    has_no_digest: bool,
    is_changed_since_digest: bool,
    matched_at: Option<i64>,
    ties: u32,
    divergence: Option<Divergence>,
    nodes: BTreeMap<NodeId, Node>,
    /// The leader's latest list. It only explains refusals.
    versions: Vec<NodeVersion>,
}

#[derive(Debug, Default)]
struct Node {
    at: Instant,
    format: u32,
    version: u32,
    digests: VecDeque<Digest>,
}

impl Reports {
    pub(super) fn new(cluster: &str, version: u32, level: Level) -> Reports {
        Reports(Arc::new(Mutex::new(Inner {
            cluster: cluster.to_owned(),
            max_format: LATEST_FORMAT,
            target_format: 2,
            has_waiting_deadline: false,
            stamps_in: None,
            queued: Vec::new(),
            version,
            level,
            is_new: false,
            is_unverified: false,
            is_starting: false,
            digest: None,
            has_no_digest: false,
            is_changed_since_digest: true,
            matched_at: None,
            ties: 0,
            divergence: None,
            nodes: BTreeMap::new(),
            versions: Vec::new(),
        })))
    }

    /// Sets the newest format that this node reports.
    pub fn set_max_format(&self, format: u8) {
        self.lock().max_format = format;
    }

    /// Lets an existing cluster switch to the newest format, although it has no deadline.
    pub fn upgrade_format(&self) {
        self.lock().target_format = LATEST_FORMAT;
    }

    /// Whether the application has named a deadline, but the stored format has no clock yet.
    pub fn has_waiting_deadline(&self) -> bool {
        let inner = self.lock();
        inner.has_waiting_deadline && inner.level.format < 3
    }

    /// Whether an append in this epoch must begin with a [`stamp`](super::stamp). Take the records
    /// before this call, and read the clock after it.
    pub fn is_stamping(&self, epoch: Epoch) -> bool {
        self.lock().stamps_in == Some(epoch)
    }

    /// Replaces the records that the machine appends when it is woken, for a host without a handle.
    pub fn replace_queued(&self, records: Vec<Bytes>) -> Vec<Bytes> {
        std::mem::replace(&mut self.lock().queued, records)
    }

    /// Whether this node, if it leads, is about to append the first record of a new cluster.
    pub fn is_new_cluster(&self) -> bool {
        let inner = self.lock();
        inner.is_new && inner.max_format > 1
    }

    /// Whether this node refuses forwarded writes, because its start may still be refused.
    pub fn is_starting(&self) -> bool {
        self.lock().is_starting
    }

    /// Sets [`is_starting`](Reports::is_starting).
    pub fn set_starting(&self, is_starting: bool) {
        self.lock().is_starting = is_starting;
    }

    /// Whether an earlier release has let this node join with a state on disk that may have had rows
    /// of its own. A loaded snapshot or a matching digest ends that.
    pub fn is_unverified(&self) -> bool {
        self.lock().is_unverified
    }

    /// Sets [`is_unverified`](Reports::is_unverified).
    pub fn set_unverified(&self, is_unverified: bool) {
        self.lock().is_unverified = is_unverified;
    }

    /// This node's divergence, if it has one.
    pub fn divergence(&self) -> Option<Divergence> {
        self.lock().divergence.clone()
    }

    /// Returns this node's report, and passes the data of the leader's response to the closure.
    pub fn report(&self, node: NodeId) -> (EnvelopeRequest, impl FnOnce(&[u8]) + use<>) {
        let (inner, mut data) = (self.lock(), HEADER.to_vec());
        let versions = (node.0, u32::from(inner.max_format), inner.version);
        let (wire, this): (Wire, _) =
            ((inner.cluster.clone(), versions, inner.digest), self.clone());
        wire.encode(&mut data).expect("the fields are smaller than 4 GiB");
        let request = EnvelopeRequest { request_data: data.into(), ..Default::default() };
        (request, move |others: &[u8]| {
            wire.2.into_iter().for_each(|digest| this.lock().compare(node, digest, others));
        })
    }

    /// Stores a report, and returns the data of the response.
    ///
    /// # Errors
    /// The report is malformed or from another cluster.
    pub fn on_report(&self, now: Instant, request: &EnvelopeRequest) -> Result<Vec<u8>> {
        let data = request.request_data.strip_prefix(&HEADER).ok_or("unknown request")?;
        let (cluster, (id, format, version), digest) = Wire::decode(data)?;
        let Inner { cluster: own, nodes, .. } = &mut *self.lock();
        nodes.retain(|_, node| now.since(node.at) < LIFETIME);
        if cluster != *own || (nodes.len() >= MAX_NODES && !nodes.contains_key(&NodeId(id))) {
            return Err("the report is not from a known node".into());
        }
        let node = nodes.entry(NodeId(id)).or_default();
        if node.version != version || digest.is_none() {
            node.digests.clear();
        }
        (node.at, node.format, node.version) = (now, format, version);
        let Some(digest) = digest else { return Ok(Vec::new()) };
        node.digests.retain(|(offset, _)| *offset != digest.0);
        node.digests.push_front(digest);
        node.digests.truncate(MAX_DIGESTS);
        // Another version can compute its digest differently.
        let peers = nodes.iter().filter(|(peer, node)| peer.0 != id && node.version == version);
        let mut response = Vec::new();
        for (peer, node) in peers {
            if let Some((_, value)) = node.digests.iter().find(|(offset, _)| *offset == digest.0) {
                peer.0.encode(&mut response)?;
                value.encode(&mut response)?;
            }
        }
        Ok(response)
    }

    /// On a leader: returns the record that brings the level in line with these nodes, if any.
    ///
    /// A node without a report holds the level where it is. So does `is_complete == false`, which
    /// says that the leader may not have met every node yet.
    pub fn next_level(&self, now: Instant, members: &[NodeId], is_complete: bool) -> Option<Bytes> {
        let Inner { level, nodes, target_format, .. } = &*self.lock();
        let report = |id| nodes.get(id).filter(|node| now.since(node.at) < LIFETIME);
        let known: Vec<_> = members.iter().filter_map(report).collect();
        let has_all = known.len() == members.len();
        let lowest = known.iter().map(|node| node.version).min()?.max(level.required);
        let common = known.iter().map(|node| u8::try_from(node.format).unwrap_or(u8::MAX)).min()?;
        let possible = if has_all && is_complete { common.min(*target_format) } else { 1 };
        let is_due = match level.lowest {
            _ if possible > level.format => true,
            _ if level.format == 1 => false,
            None => has_all,
            Some(current) => lowest < current || (lowest > current && has_all && is_complete),
        };
        is_due.then(|| Level::new(level.format.max(possible), Some(lowest)).record())
    }

    /// On a leader: the version in this node's current report.
    pub fn version_of(&self, now: Instant, node: NodeId) -> Option<u32> {
        let inner = self.lock();
        let report = inner.nodes.get(&node).filter(|report| now.since(report.at) < LIFETIME);
        report.map(|report| report.version)
    }

    /// Stores the leader's list of the nodes that count for the cluster's version.
    pub fn set_versions(&self, versions: Vec<NodeVersion>) {
        self.lock().versions = versions;
    }

    /// Returns the request for the leader's list, if other nodes hold this one's version back.
    pub fn versions_request(&self) -> Option<EnvelopeRequest> {
        let inner = self.lock();
        if inner.version <= inner.level.lowest.unwrap_or(0) {
            return None;
        }
        let data = [&versions::HEADER[..], inner.cluster.as_bytes()].concat();
        Some(EnvelopeRequest { request_data: data.into(), ..Default::default() })
    }

    /// Returns the data of the response to that request.
    pub(super) fn on_versions_request(&self, request: &EnvelopeRequest) -> Result<Vec<u8>> {
        let inner = self.lock();
        if request.request_data.strip_prefix(&versions::HEADER) != Some(inner.cluster.as_bytes()) {
            return Err("the request is from another cluster".into());
        }
        let mut response = Vec::new();
        inner.versions.encode(&mut response)?;
        Ok(response)
    }

    /// The error for a command of node `own` that requires a higher version than `lowest`.
    pub fn version_refusal(&self, own: i32, required: u32, lowest: Option<u32>) -> WriteError {
        let inner = self.lock();
        if inner.version < required {
            let cause = format!("this node, {own}, has version {}", inner.version);
            return WriteError::VersionTooLow { required, lowest, cause };
        }
        versions::refusal(required, lowest, &inner.versions)
    }

    /// On a leader: returns the record that asks every node for a digest, unless that would tell
    /// nothing new.
    pub fn next_check(&self) -> Option<Bytes> {
        let inner = self.lock();
        // A node that has restarted from a snapshot has no digest, even if the cluster is idle.
        let is_unchecked = |node: &Node| node.version == inner.version && node.digests.is_empty();
        let is_due = inner.is_changed_since_digest || inner.nodes.values().any(is_unchecked);
        let is_possible = inner.level.format > 1 && !inner.has_no_digest;
        (is_due && is_possible).then(|| record::begin(record::CHECK).into())
    }

    pub(super) fn first_level(&self) -> Level {
        Level::new(self.lock().max_format, None)
    }

    pub(super) fn on_deadline(&self) {
        let mut inner = self.lock();
        (inner.has_waiting_deadline, inner.target_format) = (true, inner.target_format.max(3));
    }

    pub(super) fn begin_stamping(&self, epoch: Epoch) {
        self.lock().stamps_in = Some(epoch);
    }

    pub(super) fn set_new(&self, is_new: bool) {
        self.lock().is_new = is_new;
    }

    /// Records that a batch of data was applied or a snapshot loaded. Returns whether the level has
    /// changed.
    pub(super) fn on_changed(&self, level: Level) -> bool {
        let mut inner = self.lock();
        (inner.is_new, inner.is_changed_since_digest) = (false, true);
        std::mem::replace(&mut inner.level, level) != level
    }

    pub(super) fn on_digest(&self, at: Offset, digest: Option<u64>) {
        let mut inner = self.lock();
        inner.digest = digest.map(|digest| (at.0, digest));
        (inner.has_no_digest, inner.is_changed_since_digest) = (digest.is_none(), false);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    /// This node has diverged unless more nodes have its digest than have any other.
    fn compare(&mut self, node: NodeId, (at, own): Digest, mut others: &[u8]) {
        let mut groups = BTreeMap::<u64, Vec<i32>>::new();
        while let (Ok(id), Ok(digest)) = (take(&mut others), take(&mut others)) {
            groups.entry(u64::from_be_bytes(digest)).or_default().push(i32::from_be_bytes(id));
        }
        if groups.is_empty() {
            return;
        }
        let agreeing = groups.remove(&own).unwrap_or_default();
        let same = agreeing.len() + 1;
        let rivals = groups.into_values().max_by_key(Vec::len).unwrap_or_default();
        // A node that copies the wrong state must not turn the verdict around.
        if let Some(verdict) = &mut self.divergence
            && !verdict.majority.is_empty()
            && !rivals.is_empty()
        {
            verdict.rivals.retain(|id| !agreeing.contains(id));
            if rivals.len() > verdict.rivals.len() {
                verdict.rivals = rivals;
            }
            return;
        }
        if rivals.len() < same {
            (self.matched_at, self.ties, self.divergence) = (Some(at), 0, None);
            self.is_unverified = false;
            return;
        }
        let is_tie = rivals.len() == same;
        self.ties = self.ties.saturating_add(1);
        if is_tie && self.ties < MAX_TIES {
            return;
        }
        let at = self.divergence.as_ref().map_or(at, |first| first.at.0);
        let since = self.matched_at.filter(|matched| *matched < at);
        let since = since.map(|matched| format!(", but it matched at offset {matched}"));
        let step = match is_tie {
            true => {
                "No majority shows which is right, so delete nothing, and start the other nodes"
            }
            false => {
                "If the others have loaded a snapshot since, `snapshot` or `load` may lose data, \
                 and this may be the only sound state: save it before a restart. Otherwise move its \
                 directory and state away, and start it again"
            }
        };
        let cause = format!(
            "the state of node {node} differs from that of nodes {:?} at offset {at}{}",
            &rivals[..rivals.len().min(8)],
            since.unwrap_or_default(),
        );
        let step = format!(
            "{step}. Look for what makes `apply`, `load` or `digest` differ between nodes",
        );
        let alarm = Alarm::new(AlarmKind::StateDiverged, node, cause, step);
        let majority = if is_tie { Vec::new() } else { rivals };
        self.divergence =
            Some(Divergence { at: Offset(at), alarm, rivals: majority.clone(), majority });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    fn node(version: u32, digest: Option<u64>) -> Reports {
        let reports = Reports::new("test", version, Level::FIRST);
        reports.on_digest(Offset(40), digest);
        reports
    }

    fn send(from: &Reports, id: i32, leader: &Reports, now: Instant) {
        let (request, on_response) = from.report(NodeId(id));
        on_response(&leader.on_report(now, &request).unwrap());
    }

    #[test]
    fn the_level_rises_only_with_a_current_report_of_every_node_and_falls_with_one() {
        let (leader, held) = (node(5, None), node(5, None));
        let level = |lowest| Some(Level::new(2, Some(lowest)).record());
        held.set_max_format(1);
        [1, 2].into_iter().for_each(|id| send(&leader, id, &leader, at(0)));
        assert_eq!(leader.next_level(at(0), &ALL, true), None);
        send(&held, 3, &leader, at(0));
        assert_eq!(leader.next_level(at(0), &ALL, true), None);
        send(&node(4, None), 3, &leader, at(0));
        assert_eq!(leader.next_level(at(0), &ALL, false), None);
        assert_eq!(leader.next_level(at(0), &ALL, true), level(4));
        assert_eq!(leader.next_level(at(3), &ALL, true), None);

        leader.on_changed(Level { required: 2, ..Level::new(2, Some(4)) });
        [1, 2].into_iter().for_each(|id| send(&leader, id, &leader, at(9)));
        assert_eq!(leader.next_level(at(9), &ALL, true), None);
        send(&node(1, None), 2, &leader, at(9));
        assert_eq!(leader.next_level(at(9), &ALL, false), level(2));
    }

    #[test]
    fn format_3_needs_every_node_and_a_deadline_or_the_setting() {
        for request in [Reports::on_deadline, Reports::upgrade_format] {
            let (leader, old) = (node(0, None), node(0, None));
            old.set_max_format(2);
            leader.on_changed(Level::new(2, Some(0)));
            (1..=3).for_each(|id| send(&leader, id, &leader, at(0)));
            assert_eq!(leader.next_level(at(0), &ALL, true), None);
            request(&leader);
            assert_eq!(leader.next_level(at(0), &ALL, true), Some(Level::new(3, Some(0)).record()));
            assert_eq!(leader.next_level(at(0), &ALL, false), None);
            send(&old, 3, &leader, at(0));
            assert_eq!(leader.next_level(at(0), &ALL, true), None);
        }
    }

    #[test]
    fn the_minority_has_diverged_and_so_have_both_sides_of_a_lasting_tie() {
        let nodes = [node(1, Some(7)), node(1, Some(8)), node(1, Some(7)), node(2, Some(9))];
        let round = |ids: &[i32]| {
            for (id, node) in (1..).zip(&nodes).filter(|(id, _)| ids.contains(id)) {
                send(node, id, &nodes[0], at(0));
            }
            nodes.each_ref().map(|node| node.divergence().is_some())
        };
        assert_eq!(round(&[1, 2, 4]), [false; 4]);
        let tied = (0..MAX_TIES).map(|_| round(&[1, 2, 4])).max();
        assert_eq!(tied, Some([true, true, false, false]));
        round(&[3]);
        assert_eq!(round(&[1, 2, 3, 4]), [false, true, false, false]);
        assert!(nodes[1].divergence().unwrap().alarm.cause.contains("at offset 40"));

        // Node 3 is replaced with a copy of node 2.
        nodes[2].on_digest(Offset(40), Some(8));
        round(&[3]);
        assert!(round(&[2])[1]);
        assert_eq!(nodes[1].divergence().unwrap().rivals, [1]);
    }

    #[test]
    fn a_malformed_or_foreign_report_is_refused() {
        let leader = node(1, Some(7));
        let (request, _) = leader.report(NodeId(1));
        for len in 0..request.request_data.len() {
            let request_data = request.request_data.slice(..len);
            let cut = EnvelopeRequest { request_data, ..Default::default() };
            assert!(leader.on_report(at(0), &cut).is_err());
        }
        assert!(Reports::new("other", 1, Level::FIRST).on_report(at(0), &request).is_err());
    }
}
