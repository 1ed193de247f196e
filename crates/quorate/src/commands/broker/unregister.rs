//! `quorate broker unregister`. It uses only Kafka's APIs, so the leader can be Quorate or Java.

use std::io::Write;
use std::time::{Duration, Instant};

use quorate_admin::{Admin, block_on};
use quorate_core::message::ErrorCode;
use quorate_metadata::Metadata;
use quorate_offline::replay::quorum::Mirror;
use quorate_wire::message::UnregisterBrokerRequest;
use serde_json::json;

use super::{Change, warn};
use crate::failure::Failure;
use crate::progress::printer;
use crate::terminal::{note, say};
use crate::units::count;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The leader can still be holding the last Fetch of a stopped broker, for less than this time.
const LAST_FETCH_MS: i64 = 1000;

/// Removes retired brokers from the cluster. Drain and stop them first.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  quorate broker unregister 13 --bootstrap-controller c1:9093

It also works against Java controllers. The command needs DESCRIBE, ALTER and CLUSTER_ACTION on the
cluster.

Exit codes: 0 the brokers were unregistered; 1 otherwise (see stderr).")]
pub(super) struct Args {
    #[command(flatten)]
    pub(super) change: Change,
    /// Also unregister a broker that runs or has replicas. Partitions can go offline, and a running
    /// broker must be restarted to join again.
    #[arg(long)]
    force: bool,
}

pub(super) fn check_registered(metadata: &Metadata, ids: &[i32]) -> Result<(), Failure> {
    let Some(id) = ids.iter().find(|id| metadata.broker(**id).is_none()) else { return Ok(()) };
    let known = quorate_maintenance::condition::format_registered(metadata);
    Err(Failure::new(format!("broker {id} is not registered"))
        .next(format!("the registered brokers are: {known}")))
}

/// A broker that has just stopped still counts as a live observer for a few seconds.
fn wait_until_silent(admin: &Admin, ids: &[i32], timeout: Duration) -> Result<(), Failure> {
    let started = Instant::now();
    let mut first_fetch = None;
    loop {
        let quorum = block_on(admin.leader())?;
        let observers = ids.iter().flat_map(|id| quorum.live_observers(*id));
        let Some(fetched) = observers.map(|observer| observer.last_fetch_timestamp).max() else {
            return Ok(());
        };
        if first_fetch.is_none() {
            note("waiting a few seconds, to see whether the brokers have stopped");
        }
        // One that keeps fetching is running, so waiting would not help.
        let first = *first_fetch.get_or_insert(fetched);
        if fetched.saturating_sub(first) > LAST_FETCH_MS || started.elapsed() >= timeout {
            return Ok(());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(super) fn run(admin: &Admin, args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let Change { ids, flags } = &args.change;
    let timeout = Duration::from_secs(flags.timeout);
    if !args.force {
        wait_until_silent(admin, ids, timeout)?;
    }
    let quorum = block_on(admin.leader())?;
    let metadata = Mirror::default().read(admin, timeout, &printer())?;
    check_registered(&metadata, ids)?;
    let mut obstacles = Vec::new();
    for &id in ids {
        let replicas = metadata.partitions(None).filter(|it| it.replicas().contains(&id)).count();
        if replicas > 0 {
            let problem = format!("broker {id} still has {}", count(replicas as u64, "replica"));
            obstacles.push((problem, format!("run `quorate broker drain {id} --wait` first")));
        }
        if metadata.broker(id).is_some_and(|it| !it.is_fenced()) {
            obstacles.push((format!("broker {id} is running"), "stop it first".to_owned()));
        } else if quorum.live_observers(id).next().is_some() {
            // A broker is fenced while it starts.
            let problem = format!("broker {id} is fenced, but keeps fetching metadata");
            obstacles.push((problem, "stop it first".to_owned()));
        }
    }
    if let Some((problem, step)) = obstacles.first().filter(|_| !args.force) {
        return Err(Failure::new(format!("{problem}; nothing was changed"))
            .next(format!("{step}, or pass --force")));
    }
    warn(&Vec::from_iter(obstacles.into_iter().map(|(problem, _)| problem)));
    for &id in ids {
        let request = UnregisterBrokerRequest { broker_id: id, ..Default::default() };
        match ErrorCode(block_on(admin.send_to_controller(&request))?.error_code) {
            // The second is the response to a retry.
            ErrorCode::NONE | ErrorCode::BROKER_ID_NOT_REGISTERED => {}
            error => {
                return Err(Failure::new(format!(
                    "the leader refused to unregister broker {id} with {error}"
                ))
                .next("the command needs ALTER on the cluster"));
            }
        }
        match flags.json {
            true => say(out, &json!({ "brokerId": id }).to_string())?,
            false => say(out, &format!("unregistered broker {id}"))?,
        }
    }
    Ok(())
}
