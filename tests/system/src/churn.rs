//! A year of churn in twelve rounds, while one of three voters is stopped. The others never
//! restart, so that leaks accumulate in them.

mod clock;

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_admin::block_on;
use quorate_testkit::client::Client;
use quorate_testkit::{End, NodeSpec, ProcessCluster, Signal, TIMEOUT, logs, stdout_of};
use quorate_wire::message::ApiVersionsRequest;

use self::clock::Clock;
use crate::brokers::requests::{create_topic, delete_topic};
use crate::case::{Case, Stage};
use crate::load::{FIRST_BROKER, Load};
use crate::monitoring::quorum::Listeners;

const MONTHS: i32 = 12;
const MONTH: Duration = Duration::from_hours(30 * 24);

// The work of each month.
const TOPICS: usize = 20_000;
const NEW_BROKERS: i32 = 500;
/// In a year, these exceed the limit of 1,000 on the lists of brokers.
const RETIRED_BROKERS: usize = 100;
const BROKER_RESTARTS: usize = 500;
const TRANSFERS: usize = 300;
const SECURITY_OBJECTS: usize = 2000;
const CONNECTIONS: usize = 1000;

const LIVE_TOPICS: usize = 5000;
const RUNNING: [i32; 2] = [1, 2];
const STOPPED: i32 = 3;
/// Their ids are above those of all retired brokers.
const NEWEST_BROKERS: [i32; 3] = [50_000, 50_001, 50_002];

const MAX_GROWTH_KIB: u64 = 15 << 10;

/// Retention deletes whole segments, so they are small. The long timeouts keep a pause of the
/// machine from deposing the leader or fencing a broker.
const PROPERTIES: &str = "metadata.log.segment.bytes=8388608\n\
    controller.quorum.fetch.timeout.ms=10000\n\
    broker.session.timeout.ms=600000\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
    super.users=User:ANONYMOUS\n\
    delegation.token.secret.key=churn\n\
    delegation.token.expiry.check.interval.ms=500\n";

const COUNTED: [&str; 3] = ["descriptors", "threads", "files"];

/// The resources of one node at the end of a month.
#[derive(Debug)]
struct Reading {
    resident_kib: u64,
    /// The number of each of [`COUNTED`].
    counts: [usize; 3],
}

pub(crate) fn case() -> Case {
    Case::new("churn", run)
}

fn run(stage: &Stage) -> Result<String> {
    let mut clock = Clock::build(&stage.dir)?;
    let pages = Listeners::reserve()?;
    let spec = NodeSpec::quorate().properties(PROPERTIES).within(&clock.wrapper);
    let mut load = Load::start(&stage.binary, &stage.dir, &pages.specs(&spec), 3)?;
    load.cluster.end(STOPPED, End::Terminate)?;
    load.first_write(Instant::now())?;
    // The cache of recent batches would look like a leak until it is full.
    for _ in 0..10 {
        load.fill(20_000, 100, 1)?;
        load.shrink_to(0)?;
    }

    let mut readings = RUNNING.map(|_| Vec::new());
    for month in 1..=MONTHS {
        stage.step(&format!("month {month}"), || {
            churn(&mut load, &mut clock, month)?;
            let mut summary = Vec::new();
            for (id, readings) in RUNNING.into_iter().zip(&mut readings) {
                let reading = read(&mut load.cluster, id)?;
                let mib = reading.resident_kib >> 10;
                summary.push(format!("node {id}: {mib} MiB, {:?}", reading.counts));
                readings.push(reading);
            }
            Ok(format!("{} ({})", summary.join("; "), COUNTED.join(", ")))
        })?;
    }
    let mut growth_kib = 0;
    for (id, readings) in RUNNING.into_iter().zip(&readings) {
        growth_kib = growth_kib.max(check_level(readings).with_context(|| format!("node {id}"))?);
    }
    load.verify_from_start()?;
    load.verify_state()?;
    check_newest_brokers(&mut load, &pages)?;

    load.cluster.start(STOPPED)?;
    load.cluster.wait_for_voters()?;
    pages.wait_until_ready()?;
    let mut doctor = Command::new(&stage.binary);
    doctor.args(["doctor", "--verify-logs", "--bootstrap-controller", &load.cluster.bootstrap()]);
    stdout_of(&mut doctor)?;
    load.finish()?;
    Ok(format!("{MONTHS} months; memory grew by at most {growth_kib} KiB in the last six"))
}

fn churn(load: &mut Load, clock: &mut Clock, month: i32) -> Result<()> {
    load.without_heartbeats(|cluster| skip_month(cluster, clock))?;
    let admin = load.cluster.admin().with_timeout(TIMEOUT);
    // The same node leads at each reading, because a leader needs more of everything.
    for to in RUNNING.into_iter().cycle().take(TRANSFERS) {
        block_on(admin.transfer(to))?;
    }
    load.first_write(Instant::now())?;
    // No topic of an earlier month remains, so the skipped heartbeats have shrunk no ISR.
    for _ in 0..TOPICS / LIVE_TOPICS {
        load.fill(LIVE_TOPICS, 1, 1)?;
        load.shrink_to(LIVE_TOPICS)?;
    }
    let first = month * NEW_BROKERS;
    load.churn_brokers(first..first + NEW_BROKERS, RETIRED_BROKERS)?;
    load.restart_empty_broker(100, BROKER_RESTARTS)?;
    load.churn_users(&format!("month-{month}"), SECURITY_OBJECTS)?;
    load.create_tokens(SECURITY_OBJECTS, clock.now() - MONTH / 2)?;
    let hello = ApiVersionsRequest {
        client_software_name: "churn".to_owned(),
        client_software_version: month.to_string(),
        ..Default::default()
    };
    let mut client = Client::new(&load.cluster);
    for number in 0..CONNECTIONS {
        client.id = format!("client-{month}-{number}");
        client.call(&hello, |_| false)?;
        client.try_next();
    }
    load.settle()
}

fn skip_month(cluster: &mut ProcessCluster, clock: &mut Clock) -> Result<()> {
    RUNNING.into_iter().try_for_each(|id| cluster.process(id)?.signal(Signal::STOP))?;
    clock.advance(MONTH)?;
    RUNNING.into_iter().try_for_each(|id| cluster.process(id)?.signal(Signal::CONT))
}

fn read(cluster: &mut ProcessCluster, id: i32) -> Result<Reading> {
    let pid = cluster.process(id)?.id();
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd"))?.count();
    let threads = fs::read_dir(format!("/proc/{pid}/task"))?.count();
    let files = logs::files(&cluster.node(id)?.log_dir())?.len();
    let resident_kib = cluster.usage(id)?.resident_kib;
    Ok(Reading { resident_kib, counts: [descriptors, threads, files] })
}

/// Compares the end of the year with its middle, and returns the growth of memory.
fn check_level(readings: &[Reading]) -> Result<u64> {
    let middle = &readings[3..6];
    let end = &readings[9..12];
    for (index, name) in COUNTED.into_iter().enumerate() {
        // A snapshot or a connection in progress raises one reading, and a leak raises all.
        let before = middle.iter().map(|reading| reading.counts[index]).max();
        let after = end.iter().map(|reading| reading.counts[index]).min();
        ensure!(after <= before, "the {name} grew from {middle:?} to {end:?}");
    }
    // The allocator returns freed memory late, which adds up to 20 MiB to a single reading.
    let least_kib = |months: &[Reading]| {
        months.iter().map(|reading| reading.resident_kib).fold(u64::MAX, u64::min)
    };
    let growth_kib = least_kib(end).saturating_sub(least_kib(middle));
    ensure!(
        growth_kib < MAX_GROWTH_KIB,
        "memory grew by {growth_kib} KiB in six months (limit {MAX_GROWTH_KIB} KiB)"
    );
    Ok(growth_kib)
}

/// Checks that the retired brokers hide neither a live broker nor a failed one.
fn check_newest_brokers(load: &mut Load, pages: &Listeners) -> Result<()> {
    NEWEST_BROKERS.into_iter().try_for_each(|id| load.add_broker(id))?;
    create_topic(&load.cluster, "newest", 3, &NEWEST_BROKERS)?;
    let leader = load.leader()?;
    let metrics_with_active = |count: usize| {
        let line = format!("\nquorate_controller_active_brokers {count}.0\n");
        pages.wait_for(leader, "/metrics", 200, |metrics| metrics.contains(&line))
    };
    let metrics = metrics_with_active(6)?;
    for id in (FIRST_BROKER..FIRST_BROKER + 3).chain(NEWEST_BROKERS) {
        let line = format!("quorate_controller_broker_state{{broker=\"{id}\",state=\"active\"}} 1");
        ensure!(metrics.contains(&line), "live broker {id} is missing from /metrics");
    }
    let failed = NEWEST_BROKERS[2];
    load.broker(failed)?.leave(false)?;
    pages.wait_for(leader, "/metrics", 200, |metrics| {
        let subject = failed.to_string();
        let mut lines = metrics.lines();
        lines.any(|line| line.contains("code=\"fenced-broker\"") && line.contains(&subject))
    })?;
    delete_topic(&load.cluster, "newest")?;
    load.unfence(failed)?;
    metrics_with_active(6).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_fails_and_a_plateau_passes() {
        let passes = |mib: fn(usize) -> usize, files: fn(usize) -> usize| {
            let reading = |month| Reading {
                resident_kib: (mib(month) as u64) << 10,
                counts: [30, 12, files(month)],
            };
            check_level(&Vec::from_iter((1..=12).map(reading))).is_ok()
        };
        assert!(passes(|month| 10 * month.min(4) + 20 * (month / 12), |month| 9 + month / 12));
        assert!(!passes(|month| 3 * month, |_| 9));
        assert!(!passes(|_| 60, |month| 9 + month / 2));
    }
}
