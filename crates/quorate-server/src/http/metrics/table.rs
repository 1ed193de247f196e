//! Every metric, with the Kafka metrics that derive from it. After a change, regenerate
//! `docs/reference/metrics.md` with `UPDATE=1 cargo test -p quorate-server reference`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_controller::{BrokerOverview, Overview, Statistics};
use quorate_node::raw::{NodeStatistics, RaftStatistics, Traffic};
use quorate_wire::message::DescribeReplicaResponse;

use super::Source::{Counter, Counters, Family, Gauge, Histogram};
use super::mbean::Form::{
    Average, Current, Distribution, Idle, Meter, Millis, Peak, Per, Rate, Same, Text,
};
use super::mbean::{self, MBean};
use super::{Metric, Series, process};
use crate::http::progress::Progress;
use crate::http::sample::{OUTBOUND, Sample};
use crate::http::status;

const ROLES: [&str; 7] =
    ["leader", "follower", "observer", "candidate", "prospective", "unattached", "resigned"];

/// The sections of the reference page.
pub(super) const GROUPS: &[(&str, &[Metric])] = &[
    ("Health", HEALTH),
    ("Raft", RAFT),
    ("Controller", CONTROLLER),
    ("Network", NETWORK),
    ("Storage", STORAGE),
    ("Process", PROCESS),
];

/// A row is `NAME [GROUP "KAFKA'S NAME" FORM, ...] HELP => SOURCE;`.
macro_rules! metrics {
    ($($name:ident [$($group:ident $kafka:literal $form:expr),*] $help:literal => $source:expr;)*) => {
        &[$(Metric {
            name: stringify!($name),
            help: $help,
            mbeans: &[$(MBean { group: mbean::$group, name: $kafka, form: $form }),*],
            source: $source,
        },)*]
    };
}

const HEALTH: &[Metric] = metrics! {
    quorate_ready []
    "1 if the node is in a committing quorum and caught up, as for /ready."
    => Gauge(|s| flag(s.not_ready.is_none()));
    quorate_not_ready []
    "1 for the reason why the node is not ready."
    => Family(&["reason"], |s| Some(vec![one([s.not_ready.as_ref()?.code])]));
    quorate_raft_responsive []
    "1 if the Raft thread responds. While it is 0, the Raft and storage metrics are absent."
    => Gauge(|s| flag(s.node.is_some()));
    quorate_alarms []
    "The number of this node's findings about the quorum. Those about brokers and topics are only in quorate_finding."
    => Gauge(|s| node(s).map(|_| s.findings.len() as f64));
    quorate_alarm []
    "The number of this node's findings of one kind."
    => Family(&["code", "severity"], alarms);
    quorate_finding []
    "1 for each finding on the status page, about the quorum, brokers, topics or settings. The subject is the id of the affected node, or -1. The active controller has the complete list."
    => Family(&["code", "severity", "subject"], findings);
    quorate_certificate_expiry_timestamp_seconds []
    "The earliest expiry in a listener's key store or trust store. The listener outbound stands for connections to other controllers."
    => Family(&["listener", "store"], certificates);
    quorate_revocation_next_update_timestamp_seconds []
    "The earliest next update among a listener's revocation lists from one source: file or fetched. A list stops admitting peers 15 minutes later."
    => Family(&["listener", "source"], revocation_updates);
    quorate_revocation_problems []
    "The number of logged warnings and errors about a listener's revocation lists that still apply."
    => Family(&["listener"], revocation_problems);
};

const RAFT: &[Metric] = metrics! {
    quorate_raft_state []
    "1 for the current role and 0 for the others: leader, follower, observer, candidate, prospective, unattached, resigned."
    => Family(&["state"], states);
    quorate_raft_leader_id [RAFT "current-leader" Same, LOADER "CurrentControllerId" Same]
    "The id of the leader, or -1."
    => Gauge(|s| Some(view(s)?.leader_id.into()));
    quorate_raft_voted_id []
    "The id of the candidate that this node voted for in this epoch, or -1."
    => Gauge(|s| Some(view(s)?.voted_id.into()));
    quorate_raft_epoch [RAFT "current-epoch" Same]
    "The current epoch."
    => Gauge(|s| Some(view(s)?.epoch.into()));
    quorate_raft_high_watermark [RAFT "high-watermark" Same]
    "The high watermark, or -1."
    => Gauge(|s| Some(view(s)?.high_watermark as f64));
    quorate_raft_log_start_offset []
    "The first offset of the log."
    => Gauge(|s| Some(view(s)?.log_start_offset as f64));
    quorate_raft_log_end_offset [RAFT "log-end-offset" Same]
    "The end offset of the log."
    => Gauge(|s| Some(view(s)?.log_end_offset as f64));
    quorate_raft_log_end_epoch [RAFT "log-end-epoch" Same]
    "The epoch of the last record."
    => Gauge(|s| Some(view(s)?.log_end_epoch.into()));
    quorate_raft_voters [RAFT "number-of-voters" Same]
    "The number of voters."
    => Gauge(|s| Some(view(s)?.voters.len() as f64));
    quorate_raft_failures_tolerated []
    "The number of further voters that can fail before commits stop, as in quorate quorum describe. Leader only."
    => Gauge(|s| raft(s)?.quorum.as_ref().and(Some(s.assessment.tolerated_failures? as f64)));
    quorate_raft_observers [RAFT "number-of-observers" Same]
    "The number of observers, including brokers. Leader only."
    => Gauge(|s| Some(raft(s)?.quorum.as_ref()?.observers.len() as f64));
    quorate_raft_uncommitted_voter_change [RAFT "uncommitted-voter-change" Same]
    "1 if a change of the voters is not committed yet. Leader only."
    => Gauge(|s| raft(s)?.quorum.as_ref().and(flag(view(s)?.committed_voters.is_some())));
    quorate_raft_ignored_static_voters [CONTROLLER "IgnoredStaticVoters" Same]
    "1 if controller.quorum.voters is set, but the voters in the log override it."
    => Gauge(|s| flag(raft(s)?.ignores_static_voters));
    quorate_raft_voter_lag_records []
    "The leader's log end minus the voter's. Absent until the voter has fetched in this epoch. Leader only."
    => Family(&["voter"], |s| voters(s, |voter| Some(voter.lag? as f64)));
    quorate_raft_voter_lag_seconds []
    "The time since the voter last had the leader's whole log. Leader only."
    => Family(&["voter"], |s| voters(s, |voter| Some(age(s, voter.last_caught_up)?.as_secs_f64())));
    quorate_raft_voter_last_fetch_age_seconds []
    "The time since the voter's last Fetch, or since the election. Leader only."
    => Family(&["voter"], |s| voters(s, |voter| Some(age(s, voter.last_fetch)?.as_secs_f64())));
    quorate_raft_commit_latency_seconds [RAFT "commit-latency-avg" Average]
    "The time from the append of a batch to its commit, on the leader."
    => Histogram(|s| Some(&raft(s)?.commit_latency));
    quorate_raft_uncommitted_age_seconds []
    "The age of the oldest uncommitted record in the log, or 0."
    => Gauge(|s| Some(raft(s)?.uncommitted_for.unwrap_or_default().as_secs_f64()));
    quorate_raft_election_latency_seconds [RAFT "election-latency-avg" Average]
    "The time from leaving one leader to knowing the next."
    => Histogram(|s| Some(&raft(s)?.election_latency));
    quorate_raft_leader_changes_total [CONTROLLER "NewActiveControllersCount" Same]
    "The epochs whose leader this node has learned."
    => Counter(|s| Some(raft(s)?.leader_changes as f64));
    quorate_raft_appended_records_total [RAFT "append-records-rate" Rate]
    "The records that this node appended as the leader."
    => Counter(|s| Some(raft(s)?.appended_records as f64));
    quorate_raft_fetched_records_total [RAFT "fetch-records-rate" Rate]
    "The records that this node fetched from leaders."
    => Counter(|s| Some(raft(s)?.fetched_records as f64));
    quorate_raft_busy_seconds_total [RAFT "poll-idle-ratio-avg" Idle]
    "The working time of the Raft thread, without socket I/O. The idle ratio is 1 minus its rate."
    => Counter(|s| Some(node(s)?.driver_busy.as_secs_f64()));
};

const CONTROLLER: &[Metric] = metrics! {
    quorate_controller_active [CONTROLLER "ActiveControllerCount" Same]
    "1 if this node is the active controller."
    => Gauge(|s| flag(is_active(s)));
    quorate_controller_active_brokers [CONTROLLER "ActiveBrokerCount" Current]
    "The number of registered brokers that are not fenced."
    => Gauge(|s| Some(counts(s)?.active_brokers as f64));
    quorate_controller_fenced_brokers [CONTROLLER "FencedBrokerCount" Current]
    "The number of fenced brokers."
    => Gauge(|s| Some(counts(s)?.fenced_brokers as f64));
    quorate_controller_retired_brokers []
    "The number of fenced brokers that have no replicas and send no heartbeats."
    => Gauge(|s| counts(s).and(Some(overview(s)?.retired_brokers as f64)));
    quorate_controller_shutting_down_brokers [CONTROLLER "ControlledShutdownBrokerCount" Current]
    "The number of brokers in controlled shutdown. As in Kafka, one that has finished it counts until it registers again."
    => Gauge(|s| counts(s).and(Some(overview(s)?.brokers_in_controlled_shutdown as f64)));
    quorate_controller_broker_state []
    "1 for the state of a broker: active, fenced or controlled-shutdown."
    => Family(&["broker", "state"], broker_states);
    quorate_controller_broker_heartbeat_age_seconds []
    "The time since the last heartbeat of a broker that has a session. Active controller only."
    => Family(&["broker"], heartbeat_ages);
    quorate_controller_broker_demoted []
    "1 if a broker is demoted, so that it leads only where no other in-sync replica can."
    => Family(&["broker"], |s| broker_flags(s, |it| Some(it.is_demoted)));
    quorate_controller_broker_probed []
    "1 if the probe of an unfenced broker is connected. While it is 0, a crash of the broker is by default noticed only when its session ends. Active controller only."
    => Family(&["broker"], |s| broker_flags(s, |it| status::is_probed(s, it)));
    quorate_controller_early_fencings_total []
    "The brokers that this node fenced before their sessions ended, by evidence: refused, disconnected, silent or stalled."
    => Counters(&["evidence"], early_fencings);
    quorate_controller_false_fencings_total []
    "The early fencings after which the broker turned out to be alive."
    => Counter(|s| Some(overview(s)?.false_fencings as f64));
    quorate_controller_topics [CONTROLLER "GlobalTopicCount" Current]
    "The number of topics."
    => Gauge(|s| Some(counts(s)?.topics as f64));
    quorate_controller_partitions [CONTROLLER "GlobalPartitionCount" Current]
    "The number of partitions."
    => Gauge(|s| Some(counts(s)?.partitions as f64));
    quorate_controller_offline_partitions [CONTROLLER "OfflinePartitionsCount" Current]
    "The number of partitions without a leader."
    => Gauge(|s| Some(counts(s)?.offline_partitions as f64));
    quorate_controller_under_min_isr_partitions []
    "The number of partitions that have a leader, but fewer in-sync replicas than their minimum. It lags by up to 20 seconds for each million partitions."
    => Gauge(|s| counts(s).and(Some(overview(s)?.health.under_min_isr.as_ref()?.count.into())));
    quorate_controller_under_replicated_partitions []
    "The number of partitions that have a leader, but lack an in-sync replica. Replicas that a reassignment is adding do not count. It lags like the previous metric."
    => Gauge(|s| counts(s).and(Some(overview(s)?.health.under_replicated.as_ref()?.count.into())));
    quorate_controller_imbalanced_partitions [CONTROLLER "PreferredReplicaImbalanceCount" Current]
    "The number of partitions that are not led by their preferred replica. It includes those whose preferred replica is demoted."
    => Gauge(|s| counts(s).and(Some(overview(s)?.imbalanced_partitions as f64)));
    quorate_controller_moves []
    "The partition moves of the stored plan, by state: pending, running, done or skipped. Active controller only."
    => Family(&["state"], moves);
    quorate_controller_waiting_moves []
    "The moves that wait, by reason: queued, offline, receiver, under-replicated, impaired, space, disk, sizes, deletion, throttle or election. Active controller only."
    => Family(&["reason"], |s| Some(status::plan(s)?.waits.iter().map(|it| (vec![it.reason.clone()], it.count.into())).collect()));
    quorate_controller_moves_remaining_bytes []
    "The planned bytes of the pending and running moves. Active controller only."
    => Gauge(|s| status::plan(s).map(|it| (it.total_bytes - it.done_bytes) as f64));
    quorate_controller_moves_stalled []
    "1 if the plan needs an operator, as in quorate doctor. Active controller only."
    => Gauge(|s| flag(!status::plan(s)?.problem.is_empty()));
    quorate_controller_unclean_elections_total [STATS "UncleanLeaderElectionsPerSec" Meter]
    "The partition leaders elected from outside the ISR and the ELR. Unlike in Kafka, only the active controller counts them."
    => Counter(|s| Some(overview(s)?.unclean_elections as f64));
    quorate_controller_elr_elections_total [STATS "ElectionFromEligibleLeaderReplicasPerSec" Meter]
    "The partition leaders elected from the ELR. Unlike in Kafka, only the active controller counts them."
    => Counter(|s| Some(overview(s)?.elr_elections as f64));
    quorate_controller_queue_time_seconds [EVENTS "EventQueueTimeMs" Distribution]
    "The time that requests waited for the controller."
    => Histogram(|s| Some(&overview(s)?.queue_time));
    quorate_controller_processing_time_seconds [EVENTS "EventQueueProcessingTimeMs" Distribution]
    "The time for one round of work: all waiting heartbeats, the timers and one other request."
    => Histogram(|s| Some(&node(s)?.service_latency));
    quorate_controller_events_total [CONTROLLER "EventQueueOperationsStartedCount" Same]
    "The requests, timers and other events that the controller has handled."
    => Counter(|s| Some(overview(s)?.events as f64));
    quorate_controller_timed_out_operations_total [CONTROLLER "EventQueueOperationsTimedOutCount" Same]
    "The operations that were rejected because their timeout expired in the queue."
    => Counter(|s| Some(overview(s)?.timed_out_operations as f64));
    quorate_controller_busy_seconds_total [EVENTS "AvgIdleRatio" Idle, LOADER "AvgIdleRatio" Idle]
    "The working time of the apply thread, which runs the controller. The idle ratio is 1 minus its rate."
    => Counter(|s| Some(node(s)?.apply_busy.as_secs_f64()));
    quorate_metadata_error [CONTROLLER "MetadataErrorCount" Same]
    "1 if a record could not be replayed. The counts of brokers, topics and partitions are then absent."
    => Gauge(|s| flag(overview(s)?.statistics.has_failed));
    quorate_metadata_last_applied_offset [CONTROLLER "LastAppliedRecordOffset" Same, CONTROLLER "LastCommittedRecordOffset" Same]
    "The offset of the last committed record that the controller has applied."
    => Gauge(|s| Some((node(s)?.applied.0 - 1) as f64));
    quorate_metadata_last_applied_timestamp_seconds [CONTROLLER "LastAppliedRecordTimestamp" Millis]
    "The timestamp of the last applied batch."
    => Gauge(|s| Some(overview(s)?.applied_timestamp_ms? as f64 / 1e3));
    quorate_metadata_lag_seconds [CONTROLLER "LastAppliedRecordLagMs" Millis]
    "The age of the last applied batch."
    => Gauge(metadata_lag);
    quorate_metadata_feature_level []
    "The finalized level of a feature, such as metadata.version."
    => Family(&["feature"], features);
};

const NETWORK: &[Metric] = metrics! {
    quorate_network_connections [CHANNEL "connection-count" Same]
    "The open connections of a listener. The listener outbound stands for Raft's connections to other controllers."
    => Family(&["listener"], |s| traffic(s, |it| Some(it.opened.saturating_sub(it.closed))));
    quorate_network_opened_connections_total [CHANNEL "connection-creation-total" Same, CHANNEL "connection-creation-rate" Rate]
    "The connections that were established."
    => Counters(&["listener"], |s| traffic(s, |it| Some(it.opened)));
    quorate_network_sent_messages_total [CHANNEL "request-total" Same, CHANNEL "request-rate" Rate]
    "The requests or responses that were sent."
    => Counters(&["listener"], |s| traffic(s, |it| Some(it.sent)));
    quorate_network_sent_bytes_total [CHANNEL "outgoing-byte-total" Same, CHANNEL "outgoing-byte-rate" Rate, CHANNEL "request-size-avg" Per("quorate_network_sent_messages_total")]
    "Their size, without TLS overhead."
    => Counters(&["listener"], |s| traffic(s, |it| Some(it.sent_bytes)));
    quorate_network_received_messages_total [CHANNEL "response-total" Same, CHANNEL "response-rate" Rate]
    "The requests or responses that were received."
    => Counters(&["listener"], |s| traffic(s, |it| Some(it.received)));
    quorate_network_received_bytes_total [CHANNEL "incoming-byte-total" Same, CHANNEL "incoming-byte-rate" Rate]
    "Their size, without TLS overhead."
    => Counters(&["listener"], |s| traffic(s, |it| Some(it.received_bytes)));
};

const STORAGE: &[Metric] = metrics! {
    quorate_storage_fsync_latency_seconds []
    "The time for one group of writes to the log or the election state, including its fsync."
    => Histogram(|s| Some(&node(s)?.sync_latency));
    quorate_storage_pending_write_age_seconds []
    "The age of the oldest write that is not durable yet, or 0."
    => Gauge(|s| Some(view(s)?.oldest_unfinished_write_ms.max(0) as f64 / 1e3));
    quorate_storage_free_bytes []
    "The free space of the metadata log's disk."
    => Gauge(|s| Some(node(s)?.storage.free_bytes? as f64));
    quorate_storage_scrubbed_bytes_total []
    "The bytes that the background scrub has checked."
    => Counter(|s| Some(node(s)?.storage.scrubbed_bytes as f64));
    quorate_storage_scrub_passes_total []
    "The scrub's complete passes over the latest snapshot and the log."
    => Counter(|s| Some(node(s)?.storage.scrub_passes as f64));
    quorate_storage_damage_found_total []
    "The times that the scrub, a read or the check at startup found damaged data."
    => Counter(|s| node(s).map(|it| (it.storage.damage_found + u64::from(it.was_damaged_at_start)) as f64));
    quorate_storage_damaged []
    "1 while known damage is not healed."
    => Gauge(|s| flag(node(s)?.storage.damage.is_some()));
    quorate_storage_under_repair []
    "1 while the node restores lost data from the leader, and does not vote."
    => Gauge(|s| flag(node(s)?.storage.repair.is_some()));
    quorate_snapshot_created_bytes [EMITTER "LatestSnapshotGeneratedBytes" Same]
    "The size of the last snapshot that this process created, or 0."
    => Gauge(|s| Some(raft(s)?.created_snapshot.map_or(0, |(_, bytes)| bytes) as f64));
    quorate_snapshot_created_age_seconds [EMITTER "LatestSnapshotGeneratedAgeMs" Millis]
    "The time since this process created a snapshot, or since it started."
    => Gauge(|s| Some(raft(s)?.created_snapshot.map_or(uptime(s), |(age, _)| age).as_secs_f64()));
    quorate_snapshot_loads_total [LOADER "HandleLoadSnapshotCount" Same]
    "The snapshots that the controller has loaded."
    => Counter(|s| Some(node(s)?.loaded_snapshots as f64));
    quorate_snapshot_downloads_total []
    "The snapshots that this node has received from leaders."
    => Counter(|s| Some(raft(s)?.installed_snapshots as f64));
};

pub(super) const PROCESS: &[Metric] = metrics! {
    quorate_info []
    "Always 1. The cluster id is empty while the Raft thread does not respond."
    => Family(&["version", "node_id", "cluster_id"], info);
    quorate_log_dropped_lines_total []
    "The log lines, including audit lines, that were lost because stderr was blocked or failing."
    => Counter(|_| Some(process::dropped_log_lines()));
    process_start_time_seconds []
    "The start time of the process."
    => Gauge(|s| Some(s.started_ms as f64 / 1e3));
    process_cpu_seconds_total []
    "The user and system CPU time."
    => Counter(|_| process::cpu_seconds());
    process_resident_memory_bytes []
    "The resident memory."
    => Gauge(|_| process::memory_bytes("VmRSS:"));
    process_virtual_memory_bytes []
    "The virtual memory."
    => Gauge(|_| process::memory_bytes("VmSize:"));
    process_open_fds []
    "The number of open file descriptors."
    => Gauge(|_| process::open_files());
    process_max_fds []
    "The limit on open file descriptors."
    => Gauge(|_| process::max_files());
};

/// The rows that `/metrics` leaves out. Their labels are Kafka's.
pub(super) const MBEANS_ONLY: &[Metric] = metrics! {
    state [RAFT "current-state" Text]
    "The role, in Kafka's words. See `quorate_raft_state`."
    => Family(&["text"], |s| Some(vec![one([kafka_state(node(s)?)])]));
    vote [RAFT "current-vote" Same]
    "`quorate_raft_voted_id`, but a leader reports its own id."
    => Gauge(|s| Some(kafka_vote(view(s)?).0.into()));
    voted_directory [RAFT "current-vote-directory-id" Text]
    "The directory id of the candidate that this node voted for."
    => Family(&["text"], |s| Some(vec![one([&kafka_vote(view(s)?).1])]));
    unknown_voters [RAFT "number-unknown-voter-connections" Same]
    "The number of voters without an endpoint."
    => Gauge(|s| Some(view(s)?.voters.iter().filter(|it| it.endpoints.is_empty()).count() as f64));
    slowest_commit [RAFT "commit-latency-max" Peak]
    "See `quorate_raft_commit_latency_seconds`."
    => Gauge(|s| Some(millis(raft(s)?.slowest_commit)));
    slowest_election [RAFT "election-latency-max" Peak]
    "See `quorate_raft_election_latency_seconds`."
    => Gauge(|s| Some(millis(raft(s)?.slowest_election)));
    largest_message [CHANNEL "request-size-max" Peak]
    "The size of the largest message that was sent."
    => Family(&["listener"], |s| traffic(s, |it| it.largest_sent_bytes));
    messages [CHANNEL "network-io-total" Same, CHANNEL "network-io-rate" Rate]
    "The messages that were sent or received."
    => Counters(&["listener"], |s| traffic(s, |it| Some(it.sent + it.received)));
    closed_connections [CHANNEL "connection-close-total" Same, CHANNEL "connection-close-rate" Rate]
    "The connections that have ended."
    => Counters(&["listener"], |s| traffic(s, |it| Some(it.closed)));
    logins [CHANNEL "successful-authentication-total" Same, CHANNEL "successful-authentication-rate" Rate]
    "The outbound connections that have passed TLS or SASL."
    => Counter(|s| Some(node(s)?.outbound.logins as f64));
    failed_logins [CHANNEL "failed-authentication-total" Same, CHANNEL "failed-authentication-rate" Rate]
    "The outbound connections that have failed in TLS or SASL."
    => Counter(|s| Some(node(s)?.outbound.failed_logins as f64));
    renewals [CHANNEL "successful-reauthentication-total" Same, CHANNEL "successful-reauthentication-rate" Rate]
    "The outbound SASL sessions that were renewed."
    => Counter(|s| Some(node(s)?.outbound.renewals as f64));
    failed_renewals [CHANNEL "failed-reauthentication-total" Same, CHANNEL "failed-reauthentication-rate" Rate]
    "The outbound SASL sessions that could not be renewed."
    => Counter(|s| Some(node(s)?.outbound.failed_renewals as f64));
    registrations [CONTROLLER "BrokerRegistrationState" Current]
    "10 if the broker is fenced, 20 in controlled shutdown, and 30 if it is active. See `quorate_controller_broker_state`."
    => Family(&["broker"], registration_states);
    heartbeats [CONTROLLER "TimeSinceLastHeartbeatReceivedMs" Millis]
    "`quorate_controller_broker_heartbeat_age_seconds`, but at most the session timeout."
    => Family(&["broker"], capped_heartbeat_ages);
    expired_heartbeats [CONTROLLER "TimedOutBrokerHeartbeatCount" Same]
    "Always 0, because heartbeats go first and never expire in the queue."
    => Gauge(|s| overview(s).map(|_| 0.0));
    metadata_version [LOADER "CurrentMetadataVersion" Same]
    "See `quorate_metadata_feature_level`."
    => Gauge(|s| Some(features(s)?.iter().find(|(name, _)| name[0] == "metadata.version")?.1));
    finalized_levels [LOADER "FinalizedLevel" Same]
    "See `quorate_metadata_feature_level`."
    => Family(&["featureName"], finalized_levels);
    lowest_levels [NODE "minimum-supported-level" Same]
    "The lowest level of a feature that this controller supports."
    => Family(&["feature-name"], |s| supported_levels(s, RangeInclusive::start));
    highest_levels [NODE "maximum-supported-level" Same]
    "The highest level of a feature that this controller supports."
    => Family(&["feature-name"], |s| supported_levels(s, RangeInclusive::end));
    cluster_id [SERVER "ClusterId" Text]
    "The cluster id. See `quorate_info`."
    => Family(&["text"], |s| Some(vec![one([&view(s)?.cluster_id])]));
    read_bytes [SERVER "linux-disk-read-bytes" Same]
    "The bytes that the process has read from disks."
    => Counter(|_| process::disk_bytes("read_bytes:"));
    written_bytes [SERVER "linux-disk-write-bytes" Same]
    "The bytes that the process has written to disks."
    => Counter(|_| process::disk_bytes("write_bytes:"));
};

fn node(sample: &Sample) -> Option<&NodeStatistics> {
    sample.node.as_ref()
}

fn view(sample: &Sample) -> Option<&DescribeReplicaResponse> {
    Some(&node(sample)?.view)
}

fn raft(sample: &Sample) -> Option<&RaftStatistics> {
    Some(&node(sample)?.raft)
}

fn overview(sample: &Sample) -> Option<&Overview> {
    sample.overview.as_deref()
}

fn counts(sample: &Sample) -> Option<&Statistics> {
    Some(&overview(sample)?.statistics).filter(|counts| !counts.has_failed)
}

/// A stuck apply thread cannot report the end of its leadership, so the replica must agree.
pub(super) fn is_active(sample: &Sample) -> bool {
    counts(sample).is_some_and(|it| it.is_active)
        && raft(sample).is_some_and(|it| it.quorum.is_some())
}

fn moves(sample: &Sample) -> Option<Vec<Series>> {
    let plan = status::plan(sample)?;
    let pending = plan.total - plan.running - plan.done - plan.skipped;
    let counts = [
        ("pending", pending),
        ("running", plan.running),
        ("done", plan.done),
        ("skipped", plan.skipped),
    ];
    Some(counts.map(|(state, count)| (vec![state.to_owned()], count.into())).into())
}

fn flag(is_set: bool) -> Option<f64> {
    Some(is_set.into())
}

fn one<const N: usize>(labels: [&str; N]) -> Series {
    (labels.map(str::to_owned).into(), 1.0)
}

fn uptime(sample: &Sample) -> Duration {
    Duration::from_millis(sample.taken_ms.saturating_sub(sample.started_ms))
}

/// For a voter that has not fetched in this epoch, returns the time since the election.
fn age(sample: &Sample, known: Option<Duration>) -> Option<Duration> {
    known.or_else(|| {
        let elected_ms = u64::try_from(raft(sample)?.elections.back()?.wall_ms).ok()?;
        Some(Duration::from_millis(sample.taken_ms.saturating_sub(elected_ms)))
    })
}

fn voters(sample: &Sample, value: impl Fn(&Progress) -> Option<f64>) -> Option<Vec<Series>> {
    raft(sample)?.quorum.as_ref()?;
    Some(
        sample.voters.iter().filter_map(|it| Some((vec![it.id.to_string()], value(it)?))).collect(),
    )
}

fn states(sample: &Sample) -> Option<Vec<Series>> {
    let current = status::role(node(sample)?);
    Some(ROLES.map(|role| (vec![role.to_owned()], f64::from(role == current))).into())
}

fn alarms(sample: &Sample) -> Option<Vec<Series>> {
    let mut counts = BTreeMap::new();
    for finding in &sample.findings {
        let labels = [finding.kind.code(), status::severity(finding)].map(str::to_owned);
        *counts.entry(labels.to_vec()).or_default() += 1.0;
    }
    Some(counts.into_iter().collect())
}

fn findings(sample: &Sample) -> Option<Vec<Series>> {
    let all = sample.assessment.causes.iter();
    Some(all.map(|it| one([it.kind.code(), status::severity(it), &it.node.to_string()])).collect())
}

fn certificates(sample: &Sample) -> Option<Vec<Series>> {
    let stores = sample
        .certificates
        .iter()
        .map(|it| (vec![it.listener.clone(), it.store.to_owned()], it.not_after_ms as f64 / 1e3));
    Some(stores.collect())
}

fn revocation_updates(sample: &Sample) -> Option<Vec<Series>> {
    let series = sample.revocation.iter().flat_map(|(listener, it)| {
        let sources = [("file", it.file_next_update), ("fetched", it.fetched_next_update)];
        sources.map(|(source, time)| {
            let seconds = time?.duration_since(std::time::UNIX_EPOCH).ok()?.as_secs_f64();
            Some((vec![listener.clone(), source.to_owned()], seconds))
        })
    });
    Some(series.flatten().collect())
}

fn revocation_problems(sample: &Sample) -> Option<Vec<Series>> {
    let reports = sample.revocation.iter();
    Some(reports.map(|(name, it)| (vec![name.clone()], it.problems.len() as f64)).collect())
}

fn broker_states(sample: &Sample) -> Option<Vec<Series>> {
    let brokers = overview(sample)?.brokers.iter();
    Some(brokers.map(|it| one([&it.id.to_string(), status::broker_state(it)])).collect())
}

fn broker_flags(
    sample: &Sample,
    read: impl Fn(&BrokerOverview) -> Option<bool>,
) -> Option<Vec<Series>> {
    let brokers = overview(sample)?.brokers.iter();
    Some(brokers.filter_map(|it| Some((vec![it.id.to_string()], read(it)?.into()))).collect())
}

fn early_fencings(sample: &Sample) -> Option<Vec<Series>> {
    let counts = overview(sample)?.early_fencings.iter();
    Some(counts.map(|(evidence, n)| (vec![evidence.name().to_owned()], *n as f64)).collect())
}

fn heartbeat_ages(sample: &Sample) -> Option<Vec<Series>> {
    let ages = overview(sample).filter(|_| is_active(sample))?.brokers.iter().filter_map(|it| {
        Some((vec![it.id.to_string()], (it.heartbeat_age? + sample.overview_age).as_secs_f64()))
    });
    Some(ages.collect())
}

fn metadata_lag(sample: &Sample) -> Option<f64> {
    let lag_ms = sample.taken_ms as f64 - overview(sample)?.applied_timestamp_ms? as f64;
    Some(lag_ms.max(0.0) / 1e3)
}

fn features(sample: &Sample) -> Option<Vec<Series>> {
    const KRAFT: &str = "kraft.version";
    let features = overview(sample)?.features.iter().filter(|(name, _)| name != KRAFT);
    let features = features.map(|(name, level)| (name.as_str(), *level));
    let all = features.chain(view(sample).map(|view| (KRAFT, view.kraft_version)));
    Some(all.map(|(name, level)| (vec![name.to_owned()], level.into())).collect())
}

fn info(sample: &Sample) -> Option<Vec<Series>> {
    let cluster = view(sample).map_or("", |view| &view.cluster_id);
    Some(vec![one([env!("CARGO_PKG_VERSION"), &sample.node_id.to_string(), cluster])])
}

fn traffic(sample: &Sample, value: fn(&Traffic) -> Option<u64>) -> Option<Vec<Series>> {
    let inbound = node(sample)?.inbound.iter().map(|(name, it)| (name.as_str(), it));
    let all = inbound.chain([(OUTBOUND, &node(sample)?.outbound)]);
    Some(
        all.map(|(name, it)| (vec![name.into()], value(it).map_or(f64::NAN, |n| n as f64)))
            .collect(),
    )
}

fn millis(time: Option<Duration>) -> f64 {
    time.map_or(f64::NAN, super::history::millis)
}

/// Kafka reports a resigned leader as unattached.
fn kafka_state(node: &NodeStatistics) -> &str {
    match (status::role(node), node.view.voted_id >= 0) {
        ("prospective", true) => "prospective-voted",
        ("unattached", true) => "unattached-voted",
        ("resigned", _) => "unattached",
        (role, _) => role,
    }
}

fn kafka_vote(view: &DescribeReplicaResponse) -> (i32, String) {
    match view.leader_id == view.node_id || view.role == "candidate" {
        true => (view.node_id, view.directory_id.to_string()),
        false => (view.voted_id, view.voted_directory_id.to_string()),
    }
}

fn registration_states(sample: &Sample) -> Option<Vec<Series>> {
    let states = overview(sample)?.brokers.iter().map(|it| {
        let unfenced = if it.in_controlled_shutdown { 20.0 } else { 30.0 };
        (vec![it.id.to_string()], if it.is_fenced { 10.0 } else { unfenced })
    });
    Some(states.collect())
}

fn capped_heartbeat_ages(sample: &Sample) -> Option<Vec<Series>> {
    let overview = overview(sample).filter(|_| is_active(sample))?;
    let limit = overview.broker_session_timeout;
    let ages = overview.brokers.iter().map(|it| {
        let age = it.heartbeat_age.map_or(limit, |age| limit.min(age + sample.overview_age));
        (vec![it.id.to_string()], age.as_secs_f64())
    });
    Some(ages.collect())
}

/// Kafka names features in camel case here, and leaves out those at level 0.
fn finalized_levels(sample: &Sample) -> Option<Vec<Series>> {
    let levels = features(sample)?.into_iter().filter(|(_, level)| *level > 0.0);
    let levels = levels.map(|(name, level)| {
        let mut words = name[0].split('.').map(str::chars);
        let mut name: String = words.next().into_iter().flatten().collect();
        for mut word in words {
            name.extend(
                word.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(word),
            );
        }
        (vec![name], level)
    });
    Some(levels.collect())
}

fn supported_levels(sample: &Sample, end: fn(&RangeInclusive<i16>) -> &i16) -> Option<Vec<Series>> {
    let ranges = overview(sample)?.supported_features.iter();
    Some(ranges.map(|(name, range)| (vec![name.replace('.', "-")], (*end(range)).into())).collect())
}
