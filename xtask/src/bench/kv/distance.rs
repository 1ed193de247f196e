//! The loads with a round trip between the voters, their limit and their targets.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{DelayedLink, free_port};

use super::{
    BASELINE, Bench, Cluster, ETCD, ETCD_SHARED, Kind, Load, OPENRAFT, P50, P99, QUORATE, RATE,
    System,
};
use crate::bench::commit::generator::number;
use crate::bench::harness::{Bound, Report, Sample, Target, best, median, ratios};

const TABLE: &str = "Voters at a distance";
const LIMITS: &str = "Limit of a write on the leader";
const LIMIT: &str = "Limit, ms";
const MEASURED: &str = "Measured, ms";
const ROUND_TRIP: &str = "Round trip";

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Requests per second at random times, and the connections that carry them.
const RANDOM_RATE: u32 = 200;
const RANDOM_CONNECTIONS: u32 = 64;
/// The clients that write on the leader while reads are measured.
const WRITERS: u32 = 4;

#[derive(Clone, Copy)]
enum Arrivals {
    /// Each client keeps one request in flight.
    Clients(u32),
    Random,
}

#[derive(Clone, Copy)]
struct Case {
    load: Load,
    arrivals: Arrivals,
}

impl Case {
    fn name(self) -> String {
        let load = self.load.name();
        match self.arrivals {
            Arrivals::Clients(1) => format!("{load}, 1 client"),
            Arrivals::Clients(count) => format!("{load}, {count} clients"),
            Arrivals::Random => format!("{load}, {RANDOM_RATE}/s"),
        }
    }
}

/// A round trip and its loads.
pub(super) struct Distance {
    ms: u32,
    cases: Vec<Case>,
}

impl Distance {
    /// Selects those of `loads` that run at this round trip.
    pub(super) fn new(ms: u32, loads: &[Load], clients: u32) -> Distance {
        use Arrivals::{Clients, Random};
        let mut distance = Distance { ms, cases: Vec::new() };
        for &load in loads {
            let all = match load {
                Load::Writes if distance.is_near() => vec![Clients(clients)],
                Load::Writes => vec![Clients(1), Clients(16), Random],
                Load::ManyWrites | Load::Pings => Vec::new(),
                _ if !distance.is_far() || load.is_spread() => Vec::new(),
                Load::Reads | Load::FollowerReads => vec![Clients(1), Clients(16), Random],
                _ => vec![Clients(16), Random],
            };
            distance.cases.extend(all.into_iter().map(|arrivals| Case { load, arrivals }));
        }
        distance
    }

    /// Whether the figure of interest is throughput rather than latency.
    fn is_near(&self) -> bool {
        self.ms < 10
    }

    fn is_far(&self) -> bool {
        self.ms >= 40
    }

    fn round_trip(&self) -> Duration {
        Duration::from_millis(self.ms.into())
    }

    fn name(&self) -> String {
        format!("{} ms", self.ms)
    }

    /// Returns whether a system has a load at this round trip.
    pub(super) fn includes(&self, system: &System) -> bool {
        (self.is_near() || system.name != ETCD_SHARED)
            && self.cases.iter().any(|case| system.runs(case.load))
    }

    /// Measures the limit and then each system.
    pub(super) fn run_round(
        &self,
        report: &mut Report,
        bench: &Bench,
        systems: &[System],
        round: u32,
    ) -> Result<()> {
        let systems: Vec<_> = systems.iter().filter(|system| self.includes(system)).collect();
        if systems.is_empty() {
            return Ok(());
        }
        let limit = report.in_dir(|dir| self.measure_limit(dir))?;
        report.add(LIMITS, round, limit);
        let mut samples = Vec::new();
        for system in systems.iter().cycle().skip(round as usize - 1).take(systems.len()) {
            for has_five in [false, true] {
                let measured = report.in_dir(|dir| self.measure(bench, system, has_five, dir));
                samples.extend(
                    measured.with_context(|| format!("{} at {} ms", system.name, self.ms))?,
                );
            }
        }
        // The rows of one load belong together.
        samples.sort_by_key(|(index, _)| *index);
        for (_, sample) in samples {
            report.add(TABLE, round, sample);
        }
        Ok(())
    }

    /// Measures a round trip through the proxy, and a small append with its sync.
    fn measure_limit(&self, dir: &Path) -> Result<Sample> {
        let any = SocketAddr::new(LOOPBACK, 0);
        let listener = TcpListener::bind(any)?;
        let link = DelayedLink::start(any, listener.local_addr()?, self.round_trip())?;
        let mut near = TcpStream::connect(link.address())?;
        let (mut far, _) = listener.accept()?;
        let mut bytes = [1; 256];
        let network = median_ms(|| {
            near.write_all(&bytes)?;
            far.read_exact(&mut bytes)?;
            far.write_all(&bytes)?;
            near.read_exact(&mut bytes)
        })?;
        let mut file = File::create(dir.join("sync"))?;
        let sync = median_ms(|| file.write_all(&bytes).and_then(|()| file.sync_data()))?;
        Ok(Sample::default()
            .label(ROUND_TRIP, self.name())
            .with(MEASURED, network)
            .with("Sync, ms", sync)
            .with(LIMIT, network + sync))
    }

    /// Runs the loads of one size on a new cluster. Each sample comes with the index of its case.
    fn measure(
        &self,
        bench: &Bench,
        system: &System,
        has_five: bool,
        dir: &Path,
    ) -> Result<Vec<(usize, Sample)>> {
        let runs = |case: &Case| system.runs(case.load) && case.load.has_five_voters() == has_five;
        if !self.cases.iter().any(runs) {
            return Ok(Vec::new());
        }
        let cluster = Cluster::of_size(system, dir, if has_five { 5 } else { 3 }, has_five.into())?;
        let (mut links, mut nodes) = (Vec::new(), Vec::new());
        for member in &cluster.members {
            let listen = SocketAddr::new(LOOPBACK, free_port()?);
            links.push(DelayedLink::start(member.raft, listen, self.round_trip())?);
            let flags = match system.kind {
                // `kv` would advertise a specific address, and its peers would bypass the proxy.
                Kind::Quorate if member.id <= 5 => format!("--raft 0.0.0.0:{}", listen.port()),
                // Nobody connects to the observer.
                Kind::Quorate => format!("--raft {listen}"),
                Kind::Openraft => format!("--raft {listen} --overlap-reads"),
                Kind::Etcd { .. } => format!("--listen-peer-urls http://{listen}"),
            };
            nodes.push(cluster.start(member, &flags.split(' ').collect::<Vec<_>>())?);
        }
        let mut samples = Vec::new();
        for (index, case) in self.cases.iter().enumerate().filter(|(_, it)| runs(it)) {
            let (clients, rate) = match case.arrivals {
                Arrivals::Clients(count) => (count, 0),
                Arrivals::Random => (RANDOM_CONNECTIONS, RANDOM_RATE),
            };
            let flags = [
                format!("--clients={clients}"),
                format!("--rate={rate}"),
                format!("--round-trip={}ms", self.ms),
                format!("--follower={}", case.load.is_on_follower()),
                format!("--observer={}", case.load == Load::ObserverReads),
                format!("--writers={}", if case.load.reads() { WRITERS } else { 0 }),
            ];
            let output = bench.run_load(&cluster, &mut nodes, case.load, &flags);
            let report = output.with_context(|| case.name())?.report;
            let fastest = number(&report, "/min_us")? / 1e3;
            ensure!(
                fastest >= f64::from(self.ms),
                "{}: a request took {fastest} ms, less than a round trip: the nodes bypass the \
                 proxies, or do not wait for a majority",
                case.name()
            );
            let sample = bench.sample(&report)?.label(ROUND_TRIP, self.name());
            samples.push((index, sample.label("Load", case.name()).label("System", system.name)));
        }
        Ok(samples)
    }

    /// Adds the targets whose two sides were measured.
    pub(super) fn add_targets(&self, report: &mut Report) {
        use Bound::{AtLeast, AtMost};
        let (at, mut targets) = (self.name(), Vec::new());
        let limit = report.series(LIMITS, &[at.as_str()], LIMIT);
        let round_trip = report.series(LIMITS, &[at.as_str()], MEASURED);
        for case in &self.cases {
            let load = case.name();
            let of = |system: &str, figure: &str| {
                report.series(TABLE, &[at.as_str(), load.as_str(), system], figure)
            };
            let peers = |figure: &str| [OPENRAFT, ETCD, ETCD_SHARED].map(|it| of(it, figure));
            let mut rivals = Vec::new();
            if self.is_near() {
                rivals.push((RATE, "the baseline", of(BASELINE, RATE), AtLeast(1.4)));
                rivals.push((RATE, "the best peer", best(peers(RATE), f64::max), AtLeast(1.0)));
            } else if case.load == Load::Writes {
                rivals.push((P50, "the limit", limit.clone(), AtMost(1.1)));
                rivals.push((P50, "the best peer", best(peers(P50), f64::min), AtMost(1.05)));
                if self.is_far() {
                    rivals.push((P99, "the limit", limit.clone(), AtMost(1.25)));
                }
            } else if case.load.has_five_voters() {
                rivals.push((P50, "the round trip", round_trip.clone(), AtMost(2.2)));
            } else if case.load.reads() {
                rivals.push((P50, "the round trip", round_trip.clone(), AtMost(1.15)));
                rivals.push((P99, "the round trip", round_trip.clone(), AtMost(1.4)));
                if case.load.is_on_follower() && !matches!(case.arrivals, Arrivals::Clients(1)) {
                    rivals.push((P50, "the best peer", best(peers(P50), f64::min), AtMost(0.5)));
                }
            } else {
                rivals.push((P50, ETCD, of(ETCD, P50), AtMost(1.05)));
            }
            for (figure, rival, theirs, bound) in rivals {
                let values = ratios(&of(QUORATE, figure), &theirs);
                let figure = figure.trim_end_matches(" ms");
                let name = format!("{figure} at {at}, {load}: Quorate / {rival}");
                targets.extend((!values.is_empty()).then(|| Target::new(name, bound, values)));
            }
        }
        report.targets.extend(targets);
    }
}

fn median_ms(mut work: impl FnMut() -> std::io::Result<()>) -> Result<f64> {
    let mut times = Vec::new();
    for _ in 0..31 {
        let start = Instant::now();
        work()?;
        times.push(start.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(&times))
}
