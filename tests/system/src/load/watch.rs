//! The times at which an observer of the log learns that partition changes are committed.

use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_testkit::client::Client;
use quorate_testkit::logs::decode;
use quorate_testkit::{ProcessCluster, TIMEOUT, Task};
use quorate_wire::batch::Batch;
use quorate_wire::metadata::MetadataRecord;

use super::observer::{Fetched, Observer};
use crate::interop::history::NO_LEADER_CHANGE;

/// The replica id with which a watch fetches.
const WATCHER: i32 = 9;

/// An observer in the background. It decodes the records only afterwards.
pub(crate) struct Watch {
    task: Task,
    /// The time, the high watermark and the batches of each response.
    responses: Receiver<(Instant, i64, Vec<Batch>)>,
}

/// The time from a fault until some partition changes were committed.
pub struct Commits {
    pub first_move: Duration,
    /// The last change of a leader.
    pub last_move: Duration,
    /// The fencing record, which the changes of followers can come after.
    pub fenced: Duration,
    /// The last change of any kind.
    pub last_change: Duration,
}

impl Watch {
    /// Watches the records after the current high watermark.
    pub(crate) fn start(cluster: &mut ProcessCluster) -> Result<Watch> {
        let now = cluster.wait_for_leader(0)?;
        let mut observer = Observer::new(Client::new(cluster), WATCHER);
        observer.skip_to(now.high_watermark, now.epoch);
        let (sender, responses) = channel();
        let task = Task::repeat(Duration::ZERO, move || {
            let mut batches = Vec::new();
            observer.poll(i64::MAX, &mut |fetched| {
                // After a truncation, the observer reads the whole log again.
                if let Fetched::Batch(batch) = fetched
                    && batch.base_offset() >= now.high_watermark
                {
                    batches.push(batch);
                }
                Ok(())
            })?;
            let committed = observer.high_watermark.min(observer.offset);
            Ok(sender.send((Instant::now(), committed, batches))?)
        });
        Ok(Watch { task, responses })
    }

    /// Evaluates the records that are committed now, relative to the time of the `fault`.
    pub(crate) fn finish(self, cluster: &mut ProcessCluster, fault: Instant) -> Result<Commits> {
        let end = cluster.wait_for_leader(0)?.high_watermark;
        let (mut watermarks, mut batches) = (Vec::new(), Vec::new());
        while watermarks.last().is_none_or(|&(_, committed)| committed < end) {
            let Ok((time, committed, new)) = self.responses.recv_timeout(TIMEOUT) else { break };
            watermarks.push((time, committed));
            batches.extend(new);
        }
        Task::stop_all([self.task])?;
        let (mut moves, mut changes, mut fencing) = (Vec::new(), Vec::new(), None);
        for batch in batches.iter().filter(|batch| batch.end_offset() <= end) {
            for (record, _) in decode(batch)? {
                if let MetadataRecord::PartitionChange(change) = record {
                    moves.extend((change.leader != NO_LEADER_CHANGE).then(|| batch.end_offset()));
                    changes.push(batch.end_offset());
                } else if let MetadataRecord::BrokerRegistrationChange(change) = record
                    && change.fenced == 1
                {
                    fencing = Some(batch.end_offset());
                }
            }
        }
        let elapsed = |offset: Option<&i64>| -> Result<Duration> {
            let offset = offset.context("no leadership has moved, or no broker is fenced")?;
            let commit = watermarks.iter().find(|(_, committed)| committed >= offset);
            let (time, _) = commit.with_context(|| format!("offset {offset} is not committed"))?;
            time.checked_duration_since(fault).context("a partition changed before the fault")
        };
        elapsed(changes.first())?;
        Ok(Commits {
            fenced: elapsed(fencing.as_ref())?,
            first_move: elapsed(moves.first())?,
            last_move: elapsed(moves.last())?,
            last_change: elapsed(changes.last())?,
        })
    }
}
