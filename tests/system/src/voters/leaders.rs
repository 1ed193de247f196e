//! Who leads when: each node is asked every few milliseconds.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_testkit::Probe;

const PERIOD: Duration = Duration::from_millis(3);

/// When a leader of an epoch was seen that has committed something, and the voters that it named last.
#[derive(Debug)]
struct Reign {
    first: Instant,
    last: Instant,
    voters: Vec<i32>,
}

type Reigns = Arc<Mutex<BTreeMap<i32, Reign>>>;

/// The threads that ask.
#[derive(Debug)]
pub(super) struct Leaders {
    reigns: Reigns,
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Leaders {
    /// Asks the nodes on these ports from now on, whether they run yet or not.
    pub(super) fn watch(ports: &[u16]) -> Result<Leaders> {
        let reigns = Reigns::default();
        let is_over = Arc::new(AtomicBool::new(false));
        let mut threads = Vec::new();
        for port in ports.iter().copied() {
            let (reigns, is_over) = (reigns.clone(), is_over.clone());
            let work = move || {
                let mut probe = Probe::new(port);
                while !is_over.load(Ordering::Relaxed) {
                    ask(&mut probe, &reigns);
                    thread::sleep(PERIOD);
                }
            };
            threads.push(thread::Builder::new().spawn(work).context("a thread does not start")?);
        }
        Ok(Leaders { reigns, is_over, threads })
    }

    /// The voters by id, as the latest leader named them last.
    pub(super) fn voters(&self) -> Option<Vec<i32>> {
        let reigns = self.reigns.lock().unwrap_or_else(PoisonError::into_inner);
        reigns.last_key_value().map(|(_, reign)| reign.voters.clone())
    }

    /// How long there was no leader between one and the next.
    pub(super) fn gaps(&self) -> Vec<Duration> {
        let reigns = self.reigns.lock().unwrap_or_else(PoisonError::into_inner);
        let pairs = reigns.values().zip(reigns.values().skip(1));
        pairs.map(|(before, after)| after.first.saturating_duration_since(before.last)).collect()
    }
}

fn ask(probe: &mut Probe, reigns: &Reigns) {
    let Ok(answer) = probe.describe() else { return };
    if let Some(account) = answer.filter(|account| account.high_watermark >= 0) {
        let now = Instant::now();
        let mut reigns = reigns.lock().unwrap_or_else(PoisonError::into_inner);
        let reign = reigns.entry(account.epoch).or_insert(Reign {
            first: now,
            last: now,
            voters: Vec::new(),
        });
        (reign.last, reign.voters) = (now, account.voters);
    }
}

impl Drop for Leaders {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // It never panics.
            let _ = thread.join();
        }
    }
}
