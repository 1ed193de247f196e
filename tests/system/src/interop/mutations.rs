//! `cargo xtask interop mutations`: recorded frames of Kafka's with random changes, against a quorum that runs.
//!
//! Each mutation goes to a node over a connection of its own, which then ends: the node answers, or closes it. Their
//! cluster id is the quorum's, so that what still decodes goes all the way. Some of it is a vote of a higher epoch,
//! which by the protocol deposes the leader: the quorum elects again, and goes on.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_admin::{BlockingConnection, Connector, Endpoint};
use quorate_rpc::api_versions::SERVED;
use quorate_testkit::frames::{Mutator, recorded_requests};
use quorate_testkit::{NodeSpec, ProcessCluster, Tail, logs};
use quorate_wire::message::ApiKey;

use crate::case::{Case, Stage};

/// Flags of `cargo xtask interop mutations`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The number of mutated frames.
    #[arg(long, default_value_t = 200_000)]
    count: u64,
    /// The random seed for the mutations.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

const NODES: i32 = 3;
const SENDERS: u64 = 16;
/// How long a whole frame may wait for its answer before its sender hangs up: a parked Fetch waits longer.
const HANG_UP: Duration = Duration::from_millis(200);
/// How long a node may take to answer a whole frame or to close.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long the quorum may go without a commit, elections included.
const LONGEST_GAP: Duration = Duration::from_secs(60);
/// What a node may use: its bounds on frames and answers are larger, but nobody sends so much here.
const MOST_MEMORY_KIB: u64 = 256 << 10;

pub(super) fn case(options: Options) -> Case {
    Case::new("interop::mutations", move |stage| run(&options, stage))
}

fn run(options: &Options, stage: &Stage) -> Result<String> {
    let args = ["--workload", "inflight=4,size=100,rate=200", "--log", "error,quorate_node=info"];
    let controllers = (0..NODES).map(|_| NodeSpec::quorate().args(&args));
    let mut quorum = stage.builder().controllers(controllers).start()?;
    quorum.wait_for_leader(0)?;
    stage.step("frames as they are", || as_they_are(&quorum))?;
    let mut figures = String::new();
    stage.step(&format!("{} mutations", options.count), || {
        figures = attack(&mut quorum, options)?;
        Ok(figures.clone())
    })?;
    stage.step("logs compared", || {
        let compared = logs::compare_committed(&mut quorum)?;
        quorum.end_all()?;
        Ok(format!("{} bytes below offset {}", compared.bytes, compared.records))
    })?;
    Ok(figures)
}

/// Every frame of an API that ApiVersions lists is answered as it was recorded, and every other closes its connection.
fn as_they_are(quorum: &ProcessCluster) -> Result<String> {
    let (mut answered, mut closed) = (0, 0);
    let connection = BlockingConnection::open(
        &Connector::plaintext(),
        &Endpoint::new("127.0.0.1", quorum.port(1)?),
        PATIENCE,
    )?;
    for frame in &recorded_requests(quorum.cluster_id())? {
        let api = frame.get(4..6).and_then(|api| <[u8; 2]>::try_from(api).ok());
        let api = i16::from_be_bytes(api.context("a frame without a header")?);
        let version = frame.get(6..8).and_then(|version| <[u8; 2]>::try_from(version).ok());
        let version = i16::from_be_bytes(version.context("a frame without a header")?);
        let served = ApiKey::from_code(api).filter(|api| SERVED.contains(api));
        // ApiVersions of a later version is answered too, with the versions that there are.
        let is_raft_api = served.is_some_and(|served| {
            served == ApiKey::ApiVersions || served.versions().contains(&version)
        });
        let is_served =
            is_raft_api || connection.versions().common(api, &(version..=version)).is_some();
        let is_answered = matches!(send(quorum.port(1)?, frame, PATIENCE)?, Fate::Answered);
        if is_answered != is_served {
            bail!("API {api} version {version}: served {is_served}, answered {is_answered}");
        }
        if is_answered { answered += 1 } else { closed += 1 }
    }
    Ok(format!("{answered} answered, {closed} of APIs that are not served closed"))
}

#[derive(Default)]
struct Counts {
    sent: AtomicU64,
    answered: AtomicU64,
    closed: AtomicU64,
    /// Neither answered nor closed in time.
    hung: AtomicU64,
}

fn attack(quorum: &mut ProcessCluster, options: &Options) -> Result<String> {
    let frames = recorded_requests(quorum.cluster_id())?;
    let ports: Vec<u16> = (1..=NODES).map(|id| quorum.port(id)).collect::<Result<_>>()?;
    let counts = Counts::default();
    let mut watch = Watch::new(quorum)?;
    thread::scope(|scope| {
        let senders: Vec<_> = (0..SENDERS)
            .map(|sender| {
                let seed = options.seed.wrapping_mul(1000).wrapping_add(sender);
                let share = options.count / SENDERS + u64::from(sender < options.count % SENDERS);
                let (frames, ports, counts) = (&frames, &ports, &counts);
                scope.spawn(move || send_all(seed, share, frames, ports, counts))
            })
            .collect();
        let mut result = Ok(());
        while result.is_ok() && senders.iter().any(|sender| !sender.is_finished()) {
            thread::sleep(Duration::from_millis(500));
            result = watch.look(quorum);
            if counts.hung.load(Ordering::Relaxed) > 0 {
                result = result
                    .and_then(|()| bail!("a node neither answered nor closed within {PATIENCE:?}"));
            }
        }
        if result.is_err() {
            // The senders end with the nodes.
            quorum.kill_all();
        }
        for sender in senders {
            match sender.join() {
                Ok(sent) if result.is_ok() => sent?,
                Ok(_) => {}
                Err(_) => bail!("a sender panicked"),
            }
        }
        result
    })?;
    let get = |count: &AtomicU64| count.load(Ordering::Relaxed);
    if get(&counts.answered) * 10 < get(&counts.sent) {
        bail!("{} of {} were answered: too few decode", get(&counts.answered), get(&counts.sent));
    }
    Ok(format!(
        "{} mutations of {} frames, {} answered and {} closed; {} commits, the longest gap {:.1} s, {} elections; {} MiB \
         of memory at most",
        get(&counts.sent),
        frames.len(),
        get(&counts.answered),
        get(&counts.closed),
        watch.commits,
        watch.longest_gap.as_secs_f64(),
        watch.elections,
        watch.most_kib >> 10
    ))
}

/// What the nodes say and take meanwhile.
struct Watch {
    logs: Vec<Tail>,
    commits: usize,
    elections: usize,
    last_commit: Instant,
    longest_gap: Duration,
    most_kib: u64,
}

impl Watch {
    fn new(quorum: &ProcessCluster) -> Result<Watch> {
        let logs =
            quorum.controllers().map(|node| Tail::open(&node.log())).collect::<Result<_>>()?;
        Ok(Watch {
            logs,
            commits: 0,
            elections: 0,
            last_commit: Instant::now(),
            longest_gap: Duration::ZERO,
            most_kib: 0,
        })
    }

    fn read_logs(&mut self) -> Result<()> {
        for log in &mut self.logs {
            while let Some(line) = log.next_line()? {
                self.commits += usize::from(line.starts_with("ack "));
                self.elections += usize::from(line.contains("leader epoch="));
            }
        }
        Ok(())
    }

    fn look(&mut self, quorum: &mut ProcessCluster) -> Result<()> {
        quorum.check()?;
        let before = self.commits;
        self.read_logs()?;
        let gap = self.last_commit.elapsed();
        self.longest_gap = self.longest_gap.max(gap);
        if self.commits > before {
            self.last_commit = Instant::now();
        } else if gap > LONGEST_GAP {
            bail!("nothing was committed for {LONGEST_GAP:?}");
        }
        self.most_kib = self.most_kib.max(quorum.most_resident_kib()?);
        if self.most_kib > MOST_MEMORY_KIB {
            bail!("a node uses {} MiB", self.most_kib >> 10);
        }
        Ok(())
    }
}

fn send_all(
    seed: u64,
    count: u64,
    frames: &[Vec<u8>],
    ports: &[u16],
    counts: &Counts,
) -> Result<()> {
    let mut mutator = Mutator::new(seed);
    for _ in 0..count {
        let (frame, port) = (mutator.pick(frames), *mutator.pick(ports));
        let mutated = mutator.mutate(frame);
        counts.sent.fetch_add(1, Ordering::Relaxed);
        let count = match send(port, &mutated, HANG_UP)? {
            Fate::Answered => &counts.answered,
            Fate::Closed => &counts.closed,
            Fate::Hung => &counts.hung,
        };
        count.fetch_add(1, Ordering::Relaxed);
        if counts.hung.load(Ordering::Relaxed) > 0 {
            return Ok(());
        }
    }
    Ok(())
}

enum Fate {
    Answered,
    Closed,
    Hung,
}

fn send(port: u16, bytes: &[u8], hang_up: Duration) -> Result<Fate> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).context("no connection")?;
    stream.set_nodelay(true)?;
    // A node that has seen enough may have closed already.
    if stream.write_all(bytes).is_err() {
        return Ok(Fate::Closed);
    }
    let size = bytes.first_chunk().map(|size| i64::from(i32::from_be_bytes(*size)));
    let is_whole = size == i64::try_from(bytes.len()).ok().map(|len| len - 4);
    // Of half a frame the node is waiting for the rest.
    if is_whole {
        stream.set_read_timeout(Some(hang_up))?;
        match read(&mut stream) {
            Fate::Hung => {}
            fate => return Ok(fate),
        }
    }
    if stream.shutdown(Shutdown::Write).is_err() {
        return Ok(Fate::Closed);
    }
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(read(&mut stream))
}

fn read(stream: &mut TcpStream) -> Fate {
    match stream.read(&mut [0; 4]) {
        Ok(0) => Fate::Closed,
        Ok(_) => Fate::Answered,
        Err(error) => match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => Fate::Hung,
            _ => Fate::Closed,
        },
    }
}
