//! The return of the lost broker under traffic, until the controller has given it its leaderships.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_testkit::{NodeSpec, TIMEOUT, wait_for};

use super::brokers::{Brokers, is_balanced, is_in_sync};
use super::{SURVIVORS, Site, VICTIM, all_partitions};

/// Describing all partitions takes CPU time from a broker.
const POLL: Duration = Duration::from_millis(300);

/// The consequences of a return. Times count from the moment at which the broker serves clients.
pub struct Comeback {
    /// Until it is in every ISR, leads its first partition, and leads all that prefer it.
    pub stages: [Duration; 3],
    /// The longest waits from the first election on, as in [`super::ClientOutage`].
    pub waits: [Duration; 4],
    /// The longest wait of the Java producer before that.
    pub usual: Duration,
}

impl Site {
    /// Restarts the broker after [`Site::lose`], and requests no election.
    pub fn bring_back(&mut self, victim: &NodeSpec) -> Result<Comeback> {
        self.producers.iter().for_each(|it| it.set_sending(true));
        self.cluster.restart_as(VICTIM, victim.clone())?;
        self.cluster.wait_for_broker(VICTIM)?;
        let mut survivor = Brokers::connect(&self.cluster, &SURVIVORS[..1])?;
        let (start, count) = (Instant::now(), all_partitions(self.size));
        let (mut in_sync, mut unelected) = (None, start);
        let balanced = wait_for("the controller to elect the preferred leaders", TIMEOUT, || {
            let asked = Instant::now();
            let [synced, led, preferred] =
                survivor.count([is_in_sync, |it| it.leader_id == VICTIM, is_balanced])?;
            in_sync = in_sync.or((synced == count).then(Instant::now));
            unelected = if led == 0 { asked } else { unelected };
            if preferred == count {
                return Ok(Some(Instant::now()));
            }
            sleep(POLL);
            self.cluster.check().map(|()| None)
        })?;
        // New leaders and their followers can still delay later messages.
        sleep(Duration::from_secs(2));
        self.wait_for_clients()?;
        let in_sync = in_sync.context("the ISRs are not full")?;
        Ok(Comeback {
            stages: [in_sync, unelected, balanced].map(|it| it - start),
            waits: self.longest_waits(unelected),
            usual: self.producers[1].longest_waits(start..unelected)[0],
        })
    }
}
