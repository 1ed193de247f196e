//! [`Metrics`] in the text format of Prometheus.

use std::collections::BTreeSet;
use std::fmt::{Display, Write as _};

use super::{Histogram, Metrics};

impl Metrics {
    /// Returns the body of a response to a Prometheus scrape, of the type `text/plain;
    /// version=0.0.4`. All names begin with `quorate_app_`, and each has a `# HELP` line.
    pub fn prometheus(&self) -> String {
        let (mut out, status) = (Text(String::new()), &self.status);
        out.gauge("ready", "Whether the node is ready", u8::from(self.is_ready()));
        out.gauge("is_leader", "Whether the node leads", u8::from(status.is_leader()));
        out.gauge("leader_id", "The id of the leader, or -1", status.leader.unwrap_or(-1));
        out.gauge("epoch", "The current epoch", status.epoch.0);
        out.gauge("format", "The stored format", status.format);
        out.gauge("committed_offset", "The end of the committed records", self.committed.0);
        out.gauge("applied_offset", "The end of the applied records", status.applied.0);
        out.gauge("apply_lag_records", "The committed records not applied yet", self.apply_lag);
        let busy = self.apply_busy_for.as_secs_f64();
        out.gauge("apply_busy_seconds", "The age of the current call of the application", busy);
        out.gauge("log_start_offset", "The first offset of the log", self.log_start.0);
        out.gauge("log_end_offset", "The end of the log", self.log_end.0);
        out.gauge("voters", "The number of voters", self.voters.len());
        if let Some(count) = self.failures_tolerated {
            out.gauge("failures_tolerated", "The further voters that can fail", count);
            out.family("voter_up", "gauge", "Whether a voter fetches, on the leader");
            for id in self.voters.iter().map(|voter| voter.id) {
                let is_up = !self.silent_voters.contains(&id);
                out.sample(format_args!("voter_up{{node=\"{id}\"}}"), u8::from(is_up));
            }
        }
        if let Some(bytes) = self.storage.free_bytes {
            out.gauge("disk_free_bytes", "The free space of the directory's disk", bytes);
        }
        if let Some(version) = status.lowest_version {
            out.gauge("lowest_version", "The lowest version of the application", version);
        }
        if let Some((end, bytes)) = self.snapshot {
            out.gauge("snapshot_offset", "The end of the latest snapshot", end.0);
            out.gauge("snapshot_bytes", "The size of the latest snapshot", bytes);
        }
        if let Some(age) = self.snapshot_age.map(|age| age.as_secs_f64()) {
            out.gauge("snapshot_age_seconds", "The time since a snapshot was written", age);
        }
        if let Some((bytes, _)) = self.download {
            out.gauge("download_bytes", "The bytes received of a snapshot in transfer", bytes);
        }
        let is_repairing = u8::from(self.storage.repair.is_some());
        out.gauge("under_repair", "Whether the node waits for its log before voting", is_repairing);
        out.counter("damage_found_total", "The damage found on disk", self.storage.damage_found);
        out.counter("leader_changes_total", "The epochs with a leader", self.leader_changes);

        out.family("alarm", "gauge", "An active alarm, and the node that it concerns");
        let alarms = self.alarms.iter().map(|alarm| (&alarm.code, alarm.node));
        for (code, node) in BTreeSet::from_iter(alarms) {
            out.sample(format_args!("alarm{{code=\"{code}\",node=\"{node}\"}}"), 1);
        }
        out.family("member_lag_records", "gauge", "The records that a node lacks, on the leader");
        for (role, members) in [("voter", &self.voters), ("observer", &self.observers)] {
            // An old directory of an observer can still be listed.
            let mut seen = BTreeSet::new();
            for (id, lag) in members.iter().filter_map(|it| Some((it.id, it.lag?))) {
                if seen.insert(id) {
                    let labels = format!("node=\"{id}\",role=\"{role}\"");
                    out.sample(format_args!("member_lag_records{{{labels}}}"), lag);
                }
            }
        }
        out.histogram("commit_seconds", "The time from append to commit", &self.commit_latency);
        out.histogram("sync_seconds", "The time to write and sync the log", &self.sync_latency);
        out.0
    }
}

/// Writing to a string cannot fail.
struct Text(String);

impl Text {
    fn family(&mut self, name: &str, kind: &str, help: &str) {
        let _ = writeln!(self.0, "# HELP quorate_app_{name} {help}.");
        let _ = writeln!(self.0, "# TYPE quorate_app_{name} {kind}");
    }

    fn sample(&mut self, name: impl Display, value: impl Display) {
        let _ = writeln!(self.0, "quorate_app_{name} {value}");
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "gauge", help);
        self.sample(name, value);
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, "counter", help);
        self.sample(name, value);
    }

    fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.family(name, "histogram", help);
        let mut total = 0;
        for (bound, count) in histogram.buckets() {
            total += count;
            let bound = bound.map_or("+Inf".to_owned(), |bound| bound.as_secs_f64().to_string());
            self.sample(format_args!("{name}_bucket{{le=\"{bound}\"}}"), total);
        }
        self.sample(format_args!("{name}_sum"), histogram.sum().as_secs_f64());
        self.sample(format_args!("{name}_count"), total);
    }
}
