//! Each fault on each kind of node. Clients, ISRs and DescribeQuorum decide whether it does harm.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_testkit::{NodeSpec, TIMEOUT, run};

use super::site::{BROKERS, Site};
use crate::case::Stage;
use crate::faults::{self, Active, Disk, Fault, Injector};
use crate::network::{self, Cut};
use crate::random::Random;

/// The time within which a fault that does harm must be reported.
const LIMIT: Duration = Duration::from_secs(90);
/// The time for which the report must then hold in every sample.
const STEADY: Duration = Duration::from_secs(6);
/// The time without a symptom after which a fault counts as harmless.
const QUIET: Duration = Duration::from_secs(15);

pub(super) const SHORT_TIMEOUTS: &str = "replica.lag.time.max.ms=5000\n\
    replica.socket.timeout.ms=5000\nbroker.heartbeat.interval.ms=500\nbroker.session.timeout.ms=5000\n";
pub(super) const CLIENT: [&str; 4] = [
    "request.timeout.ms=3000",
    "socket.timeout.ms=4000",
    "socket.connection.setup.timeout.ms=2000",
    "topic.metadata.refresh.interval.ms=2000",
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Victim {
    LeadingVoter,
    FollowingVoter,
    /// It leads one topic, and follows in another.
    LeadingBroker,
    FollowingBroker,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Row {
    Kill,
    /// SIGTERM. A broker then has ten minutes to return, so `column` leaves this row out.
    Terminate,
    Pause,
    CrashLoop,
    Disk(Disk),
    /// A leader's peers cannot connect to it, or a follower cannot connect to its peers.
    OneWayLink,
    WrongAddress,
}

pub(super) fn short(stage: &Stage) -> Result<()> {
    let cells = [(Victim::FollowingVoter, Disk::Slow), (Victim::LeadingBroker, Disk::Hung)];
    check(stage, &BROKERS, &cells.map(|(victim, how)| (victim, Row::Disk(how))))
}

pub(super) fn column(stage: &Stage, victim: Victim) -> Result<()> {
    let disks = [Disk::Slow, Disk::Hung, Disk::Full, Disk::Failed].map(Row::Disk);
    let others = [Row::OneWayLink, Row::WrongAddress, Row::CrashLoop, Row::Pause, Row::Kill];
    let is_voter = matches!(victim, Victim::LeadingVoter | Victim::FollowingVoter);
    let cells = Vec::from_iter(disks.into_iter().chain(others).map(|row| (victim, row)));
    check(stage, if is_voter { &BROKERS[1..2] } else { &BROKERS }, &cells)
}

fn check(stage: &Stage, brokers: &[i32], cells: &[(Victim, Row)]) -> Result<()> {
    let mut site =
        Site::start(stage, vec![NodeSpec::quorate(); 3], brokers, SHORT_TIMEOUTS, &CLIENT)?;
    site.wait_until_clean()?;
    let faults = &mut Injector::new("half-dead", &mut site, Random::new(0));
    cells.iter().try_for_each(|&(victim, row)| {
        stage.step(&format!("{victim:?}, {row:?}"), || {
            let leader = faults.cluster.cluster.wait_for_leader(0)?.leader;
            let id = match victim {
                Victim::LeadingVoter => leader,
                Victim::FollowingVoter => leader % 3 + 1,
                Victim::LeadingBroker => BROKERS[0],
                Victim::FollowingBroker => BROKERS[2],
            };
            let active = begin(faults, id, victim, row)?;
            // The quorum elects another leader, and nobody connects to a follower.
            let may_be_harmless = (victim, row) == (Victim::LeadingVoter, Row::OneWayLink)
                || (victim != Victim::LeadingBroker && row == Row::WrongAddress);
            let summary = judge(faults, &active, id, may_be_harmless)?;
            ensure!(faults.end(active)?, "the fault has not taken effect");
            faults.cluster.wait_until_clean().map(|()| summary)
        })
    })
}

/// Begins a fault of node `id`, whose role is `victim`.
pub(super) fn begin(
    faults: &mut Injector<'_, Site>,
    id: i32,
    victim: Victim,
    row: Row,
) -> Result<Active<Site>> {
    let site = &mut *faults.cluster;
    let (leads, group, listener) = match victim {
        Victim::LeadingVoter => (true, [1, 2, 3], "CONTROLLER"),
        Victim::FollowingVoter => (false, [1, 2, 3], "CONTROLLER"),
        Victim::LeadingBroker => (true, BROKERS, "PLAINTEXT"),
        Victim::FollowingBroker => (false, BROKERS, "PLAINTEXT"),
    };
    let peers = Vec::from_iter(group.into_iter().filter(|it| *it != id));
    site.spares_first_disk = row == Row::Disk(Disk::Failed);
    let active = match row {
        Row::Kill => faults.begin(Fault::Kill, &[id])?,
        Row::Terminate => faults.begin(Fault::Shutdown, &[id])?,
        Row::Pause => faults.begin(Fault::Pause, &[id])?,
        Row::CrashLoop => faults.begin(Fault::CrashLoop, &[id])?,
        Row::Disk(how) => faults.begin(Fault::Disk(how), &[id])?,
        Row::OneWayLink if leads => faults::cut(&[[&peers, &[id]]], Cut::Connections)?,
        Row::OneWayLink => faults::cut(&[[&[id], &peers]], Cut::Connections)?,
        Row::WrongAddress => {
            let (spec, unused) = (site.specs[&id].clone(), network::raft_address(99));
            let wrong = format!("advertised.listeners={listener}://{unused}");
            site.cluster.restart_as(id, spec.clone().properties(&wrong))?;
            site.cluster.wait_for_broker(id)?;
            if victim == Victim::LeadingVoter {
                site.cluster.wait_for_voters()?;
                // The command can fail, because such a leader hands over again.
                let line = format!("quorum transfer --to {id} --timeout 5");
                println!("{:?}", run(&mut site.quorate(&line), TIMEOUT)?);
            }
            Active::new(&[id], move |site: &mut Site| {
                site.cluster.restart_as(id, spec)?;
                site.cluster.wait_for_broker(id)
            })
        }
    };
    Ok(active)
}

/// Samples until a symptom has been seen, and the reports have kept naming the node.
fn judge(
    faults: &mut Injector<'_, Site>,
    active: &Active<Site>,
    id: i32,
    may_be_harmless: bool,
) -> Result<String> {
    let (start, mut symptom, mut samples) = (Instant::now(), None, 0);
    let (mut symptom_at, mut unreported_at) = (start, start);
    loop {
        faults.sustain(active, Duration::from_secs(1))?;
        if let Some(seen) = faults.cluster.symptom()? {
            (symptom, symptom_at) = (Some(seen), Instant::now());
        }
        let report = faults.cluster.report()?;
        samples += 1;
        if !report.names(id) {
            (unreported_at, samples) = (Instant::now(), 0);
        }
        // Three samples span a whole turn of a crash loop.
        if let Some(symptom) = symptom.filter(|_| unreported_at.elapsed() >= STEADY && samples >= 3)
        {
            let seconds = (unreported_at - start).as_secs();
            return Ok(format!("{symptom}; reported after {seconds} s as {:?}", report.findings));
        } else if may_be_harmless && symptom_at.elapsed() >= QUIET {
            return Ok(format!("no lasting harm; doctor reports {:?}", report.findings));
        }
        let is_late =
            unreported_at - start >= LIMIT || (symptom.is_none() && start.elapsed() >= LIMIT);
        ensure!(!is_late, "node {id} has the symptom {symptom:?}, and the report is {report:?}");
    }
}
