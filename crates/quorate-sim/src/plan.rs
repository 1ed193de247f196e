//! The plan of a run: the cluster, its fault rates and its schedule. The whole plan is generated
//! from the seed in advance, so that the shrinker can remove parts of it.

use std::time::Duration;

use crate::clock::{MS, Micros, SECOND};
use crate::disk::DiskOperation;
use crate::pool::Pool;
use crate::procedure::Procedure;
use crate::random::Random;

/// The plan of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The number of voters.
    pub voters: usize,
    /// The number of observers.
    pub observers: usize,
    /// Voters in the 0-0 checkpoint (kraft.version 1) instead of configured ones.
    pub is_dynamic: bool,
    /// Whether the voters can change. If so, every node is a bootstrap server, and the current
    /// voter set determines which disks may be lost permanently.
    pub changes_voters: bool,
    /// Whether each node joins the voters automatically.
    pub joins: Vec<bool>,
    /// The RPC versions of each node.
    pub generations: Vec<Generation>,
    /// Whether the first voters have heard from each other before the run, so that only their later
    /// disks wait. A voter that ends its wait late can cause an election, which a scenario may count.
    pub have_voters_met: bool,
    /// The nodes that stand for Kafka 4.4 or Quorate 0.1.5, whose empty voters vote at once.
    pub unguarded: Vec<usize>,
    /// Whether each node detects a leader failure on the connection. Otherwise it waits for the
    /// fetch timeout, as Kafka does.
    pub hints: Vec<bool>,
    /// The rate of each node's clock, in microseconds per virtual second.
    pub clock_rates: Vec<u64>,
    /// Timeouts, as in `controller.quorum.*`.
    pub timeouts: Timeouts,
    /// The network's behaviour apart from scheduled faults.
    pub network: Network,
    /// The disks.
    pub disk: Disk,
    /// The snapshot and retention settings.
    pub snapshots: Snapshots,
    /// The delay before a process handles new input.
    pub wake: (Micros, Micros),
    /// The actions and their times.
    pub schedule: Vec<(Micros, Action)>,
    /// The time at which faults end and the quiet phase begins.
    pub quiet_at: Micros,
    /// Each node's initial epochs. An epoch has this many records after its LeaderChange record, or
    /// is absent from the log. An empty list gives an empty directory.
    pub logs: Vec<Vec<(i32, Option<usize>)>>,
    /// The names of checkers to disable, to see whether others find the same fault.
    pub silent: Vec<String>,
}

/// Timeouts of all nodes.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)] // Named as the core's configuration.
pub struct Timeouts {
    pub election: Duration,
    pub election_backoff_max: Duration,
    pub fetch: Duration,
    pub request: Duration,
    pub retry_backoff: Duration,
    pub fetch_max_wait: Duration,
    pub linger: Duration,
    /// `Config::high_watermark_linger`.
    pub high_watermark_linger: Duration,
}

/// The network.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    /// The message latency in microseconds.
    pub latency: (Micros, Micros),
    /// Lost messages per thousand.
    pub lost: u64,
    /// Duplicated requests per thousand.
    pub doubled: u64,
    /// Messages per thousand that are delayed long enough to be reordered.
    pub late: u64,
    /// The longest delay of such a message.
    pub late_by: Micros,
    /// Connection resets per thousand requests.
    pub reset: u64,
    /// The percentage of requests to a stopped process that time out instead of being refused.
    pub silent: u64,
}

/// The disks.
#[derive(Clone, Copy, Debug)]
pub struct Disk {
    /// The time until a group of writes is durable.
    pub sync: (Micros, Micros),
    /// Slow groups of writes per thousand.
    pub slow: u64,
    /// The longest extra delay of such a group. Above zero, the seed also draws low limits for the
    /// event loop, snapshot requests, and stalls of the state machine of up to this length.
    pub slow_by: Micros,
    /// The latency of a disk read.
    pub read: (Micros, Micros),
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: u64,
    /// The bytes of durable batches kept in memory.
    pub tail_bytes: usize,
    /// The size limit in Fetch requests.
    pub fetch_max_bytes: u32,
    /// The batch size limit in bytes.
    pub max_batch_bytes: usize,
    /// The limit on appended but uncommitted bytes.
    pub max_uncommitted_bytes: usize,
}

/// The snapshot and retention settings.
#[derive(Clone, Copy, Debug)]
pub struct Snapshots {
    /// `metadata.log.max.record.bytes.between.snapshots`. Zero disables snapshots.
    pub every: u64,
    /// `metadata.max.retention.bytes`.
    pub retained: u64,
    /// The interval between retention checks.
    pub clean_every: Micros,
    /// The requested snapshot chunk size in bytes.
    pub slice_bytes: u32,
    /// The time that the snapshot worker takes for one batch or chunk.
    pub write: (Micros, Micros),
}

/// The RPC versions that a node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Generation {
    /// Vote 0, Fetch 16: before KIP-853. For static quorums only.
    V37,
    /// Vote 1, Fetch 17: no pre-vote.
    V39,
    /// Vote 2, Fetch 17: no high watermark in Fetch.
    V40,
    /// All versions that Quorate supports.
    Newest,
}

impl Generation {
    /// The highest version of an API, by its key.
    pub(crate) fn highest(self, key: i16, ours: i16) -> i16 {
        let limit = match (self, key) {
            (Generation::Newest, _) => ours,
            (Generation::V37, 1) => 16,
            (_, 1) => 17,
            (Generation::V37, _) => 0,
            (Generation::V39, 52) => 1,
            _ => ours,
        };
        limit.min(ours)
    }
}

/// The node that an action affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// This node, counted from 0.
    Node(usize),
    /// The leader of the highest epoch at that time.
    Leader,
    /// The n-th node that is not the leader at that time.
    Other(usize),
}

/// A fault, or an action of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A client proposes records to one of the nodes that consider themselves the leader.
    Propose {
        /// Selects among those nodes.
        pick: u64,
        /// The number of records.
        records: u64,
        /// The approximate size of each record in bytes.
        size: u64,
    },
    /// A process ends: by `kill -9`, or with its machine in a power cut.
    Crash {
        /// The affected node.
        who: Target,
        /// Whether unsynced writes may be lost.
        power: bool,
        /// Delays the crash until this many operations into the next writes.
        mid_write: Option<u32>,
        /// The time until the restart.
        down: Micros,
    },
    /// A process is paused while its messages queue up.
    Pause {
        /// The affected node.
        who: Target,
        /// The duration.
        lasts: Micros,
    },
    /// A link is cut in one direction or both.
    Cut {
        /// The sender.
        from: Target,
        /// The receiver.
        to: Target,
        /// Whether the reverse direction is also cut.
        both: bool,
        /// The duration.
        lasts: Micros,
    },
    /// A node is cut off from the voters.
    Isolate {
        /// The affected node.
        who: Target,
        /// Whether the node can still send.
        sends: bool,
        /// Whether the node can still receive.
        hears: bool,
        /// Whether observers are cut off as well.
        observers: bool,
        /// The duration.
        lasts: Micros,
    },
    /// The network is partitioned into two sides.
    Split {
        /// A bit mask that assigns each node to a side.
        sides: u64,
        /// Whether only messages to the first side are lost.
        one_way: bool,
        /// The duration.
        lasts: Micros,
    },
    /// A link is slow in one direction.
    Slow {
        /// The sender.
        from: Target,
        /// The receiver.
        to: Target,
        /// The extra delay.
        by: Micros,
        /// The duration.
        lasts: Micros,
    },
    /// All connections of a node are reset.
    Reset {
        /// The affected node.
        who: Target,
    },
    /// The power fails everywhere at once.
    Blackout {
        /// The time until the restart.
        down: Micros,
    },
    /// A process keeps running, but its connections are closed and new ones are refused.
    Refuse {
        /// The affected node.
        who: Target,
        /// The duration.
        lasts: Micros,
    },
    /// Like `Refuse`, but only for connections from one node.
    RefuseOne {
        /// The node that refuses connections.
        who: Target,
        /// The node whose connections are refused.
        from: Target,
        /// The duration.
        lasts: Micros,
    },
    /// Disk writes stall temporarily.
    StickDisk {
        /// The affected node.
        who: Target,
        /// The duration.
        lasts: Micros,
    },
    /// An operation of a disk fails once.
    FailDisk {
        /// The affected node.
        who: Target,
        /// The kind of operation.
        operation: DiskOperation,
        /// The number of such operations that succeed first.
        after: u32,
    },
    /// A disk is temporarily full.
    FillDisk {
        /// The affected node.
        who: Target,
        /// The duration.
        lasts: Micros,
    },
    /// Synced data is damaged or deleted. The seed decides how.
    Rot {
        /// The affected node.
        who: Target,
        /// Whether the process keeps running and finds the damage on a read. Otherwise it stops
        /// first and restarts afterwards.
        live: bool,
        /// The time until the restart.
        down: Micros,
    },
    /// A node comes back with an empty disk and a new directory id.
    Wipe {
        /// The affected node.
        who: Target,
        /// Whether to wipe in a static quorum too, where voters are identified by node id only.
        /// Such a disk starts under repair.
        even_static: bool,
        /// The time until the restart.
        down: Micros,
    },
    /// A monotonic clock jumps forward.
    JumpClock {
        /// The affected node.
        who: Target,
        /// The size of the jump.
        by: Micros,
    },
    /// A wall clock is set.
    SetWall {
        /// The affected node.
        who: Target,
        /// The adjustment in milliseconds.
        by_ms: i64,
    },
    /// The leader's state machine resigns.
    Resign {
        /// The affected node.
        who: Target,
    },
    /// The operator shuts a node down gracefully and restarts it.
    Shutdown {
        /// The affected node.
        who: Target,
        /// The time until the restart.
        down: Micros,
    },
    /// A copy of the last Fetch that a node sent arrives once more, late.
    RepeatFetch {
        /// The affected node.
        who: Target,
    },
    /// The operator adds a voter, first removing any voter with its id and another directory.
    AddVoter {
        /// The affected node.
        who: Target,
    },
    /// The operator removes a voter.
    RemoveVoter {
        /// The affected node.
        who: Target,
    },
    /// The operator sets a target voter set.
    AlterQuorum {
        /// A bit mask of the target voters. Zero cancels the reassignment in progress.
        voters: u64,
    },
    /// The operator raises kraft.version to 1.
    RaiseVersion,
}

/// [`Action`] is exhaustive, so newer actions are proposals of no records with these sizes.
/// The sizes from `TRANSFER` up to `READ` also carry the target.
const POOL: u64 = TRANSFER - 3;
const HOST_PROBES: u64 = TRANSFER - 4;
const PROCEDURE: u64 = TRANSFER - 2;
const START_SCRIPT: u64 = TRANSFER - 1;
const TRANSFER: u64 = u64::MAX - 256;
const READ: u64 = u64::MAX;

/// The script that runs before each start. It always deletes `quorum-state`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartScript {
    /// It also deletes `meta.properties` and formats again.
    pub(crate) formats: bool,
    /// The percentage of the starts that follow a run of Kafka.
    pub(crate) after_kafka: u64,
}

/// A client's call that [`Action`] has no variant for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Call {
    Read { pick: u64 },
    Transfer { pick: u64, to: Target },
}

impl Action {
    /// A linearizable read on the node that `pick` selects.
    pub fn read(pick: u64) -> Action {
        Action::Propose { pick, records: 0, size: READ }
    }

    /// A leadership transfer to the n-th voter that does not lead, asked of the node that `pick`
    /// selects.
    pub fn transfer(pick: u64, nth: u64) -> Action {
        Action::Propose { pick, records: 0, size: TRANSFER + nth % (READ - TRANSFER) }
    }

    /// Installs a start script on all nodes.
    pub(crate) fn start_script(script: StartScript) -> Action {
        let pick = script.after_kafka << 1 | u64::from(script.formats);
        Action::Propose { pick, records: 0, size: START_SCRIPT }
    }

    pub(crate) fn as_start_script(self) -> Option<StartScript> {
        let Action::Propose { pick, records: 0, size: START_SCRIPT } = self else { return None };
        Some(StartScript { formats: pick & 1 == 1, after_kafka: pick >> 1 })
    }

    /// Has an operator carry out a procedure, from the start of the run.
    pub(crate) fn procedure(procedure: Procedure) -> Action {
        Action::Propose { pick: procedure as u64, records: 0, size: PROCEDURE }
    }

    pub(crate) fn as_procedure(self) -> Option<Procedure> {
        Procedure::ALL.into_iter().find(|it| Action::procedure(*it) == self)
    }

    /// Gives all nodes a voter pool.
    pub(crate) fn pool(pool: Pool) -> Action {
        Action::Propose { pick: pool.encode(), records: 0, size: POOL }
    }

    pub(crate) fn as_pool(self) -> Option<Pool> {
        let Action::Propose { pick, records: 0, size: POOL } = self else { return None };
        Some(Pool::decode(pick))
    }

    /// Starts the probes of the leader's host. Of a thousand, this many begin a false hint.
    pub(crate) fn host_probes(false_per_mille: u64) -> Action {
        Action::Propose { pick: false_per_mille, records: 0, size: HOST_PROBES }
    }

    pub(crate) fn as_host_probes(self) -> Option<u64> {
        let Action::Propose { pick, records: 0, size: HOST_PROBES } = self else { return None };
        Some(pick)
    }

    pub(crate) fn as_call(self) -> Option<Call> {
        match self {
            Action::Propose { pick, records: 0, size: READ } => Some(Call::Read { pick }),
            Action::Propose { pick, records: 0, size: size @ TRANSFER.. } => {
                let to = Target::Other(usize::try_from(size - TRANSFER).ok()?);
                Some(Call::Transfer { pick, to })
            }
            _ => None,
        }
    }
}

impl Timeouts {
    /// Generates timeouts similar to those in Kafka's simulation. Shorter timeouts produce more
    /// events in the same time.
    pub fn drawn(random: &mut Random) -> Timeouts {
        let ms = |n: u64| Duration::from_millis(n);
        let election = random.pick(&[200, 300, 500, 1000]);
        let (fetch, request) =
            (election * random.pick(&[1, 2, 3]), election * random.pick(&[1, 2, 3]));
        Timeouts {
            election: ms(election),
            election_backoff_max: ms(random.pick(&[100, 500, 1000])),
            fetch: ms(fetch),
            request: ms(request),
            retry_backoff: ms(random.pick(&[20, 50])),
            // A leader that holds a Fetch for longer than its follower waits is no leader.
            fetch_max_wait: ms(random.pick(&[50, 100, 300]).min(fetch / 3).min(request / 3)),
            linger: ms(random.pick(&[0, 0, 5, 20])),
            high_watermark_linger: ms(random.pick(&[0, 1])),
        }
    }

    /// Kafka's defaults.
    pub fn defaults() -> Timeouts {
        let ms = Duration::from_millis;
        Timeouts {
            election: ms(1000),
            election_backoff_max: ms(1000),
            fetch: ms(2000),
            request: ms(2000),
            retry_backoff: ms(20),
            fetch_max_wait: ms(500),
            linger: ms(0),
            high_watermark_linger: ms(1),
        }
    }

    /// A span in which a healthy cluster has elected and committed whatever was there before, generously.
    pub(crate) fn recovery(&self) -> Micros {
        let span = self.election * 12 + self.fetch * 4 + self.request * 4 + Duration::from_secs(2);
        u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
    }
}

impl Network {
    /// A network without faults.
    pub fn good() -> Network {
        Network {
            latency: (100, 800),
            lost: 0,
            doubled: 0,
            late: 0,
            late_by: 0,
            reset: 0,
            silent: 30,
        }
    }
}

impl Disk {
    /// A disk without faults, and segments that roll now and then.
    pub fn good() -> Disk {
        Disk {
            sync: (200, 2 * MS),
            slow: 0,
            slow_by: 0,
            read: (50, MS),
            segment_bytes: 8 << 10,
            tail_bytes: 4 << 10,
            fetch_max_bytes: 1 << 20,
            max_batch_bytes: 8 << 20,
            max_uncommitted_bytes: 64 << 20,
        }
    }
}

impl Snapshots {
    /// Disables snapshots.
    pub fn never() -> Snapshots {
        let (clean_every, slice_bytes) = (60 * SECOND, 1 << 20);
        Snapshots { every: 0, retained: 100 << 20, clean_every, slice_bytes, write: (50, MS) }
    }

    /// Generates settings for small, frequent snapshots and short log retention.
    pub fn drawn(random: &mut Random) -> Snapshots {
        Snapshots {
            every: random.pick(&[300, 1000, 4000, 20_000]),
            retained: random.pick(&[0, 2000, 10_000, 50_000]),
            clean_every: random.pick(&[100 * MS, 500 * MS, 3 * SECOND]),
            slice_bytes: random.pick(&[100, 700, 700, 64 << 10]),
            write: (50, random.pick(&[MS, 10 * MS, 100 * MS])),
        }
    }
}

impl Plan {
    pub(crate) fn procedure(&self) -> Option<Procedure> {
        self.schedule.iter().find_map(|(_, action)| action.as_procedure())
    }

    /// Whether this checker is not to be heard.
    pub(crate) fn is_silent(&self, checker: &str) -> bool {
        self.silent.iter().any(|name| name == checker)
    }

    /// Creates a plan for an idle cluster without faults, whose quiet phase begins at this time.
    pub fn calm(voters: usize, observers: usize, is_dynamic: bool, quiet_at: Micros) -> Plan {
        let nodes = voters + observers;
        Plan {
            voters,
            observers,
            is_dynamic,
            changes_voters: false,
            joins: vec![false; nodes],
            generations: vec![Generation::Newest; nodes],
            have_voters_met: true,
            unguarded: Vec::new(),
            hints: vec![true; nodes],
            clock_rates: vec![1_000_000; nodes],
            timeouts: Timeouts::defaults(),
            network: Network::good(),
            disk: Disk::good(),
            snapshots: Snapshots::never(),
            wake: (20, 100),
            schedule: Vec::new(),
            quiet_at,
            logs: Vec::new(),
            silent: Vec::new(),
        }
    }

    /// Whether a node waits for the other voters if it starts as an empty voter. Older generations
    /// stand for Java, which does not. A voter without pre-votes cannot confirm that it is empty,
    /// so Java has created a cluster that has one, and only the later disks are guarded.
    pub(crate) fn is_guarded(&self, node: usize, is_first_disk: bool) -> bool {
        let first_voters = &self.generations[..self.voters];
        let is_created_by_java =
            first_voters.iter().any(|generation| *generation < Generation::V40);
        if is_created_by_java && is_first_disk && node < self.voters {
            return false;
        }
        self.generations[node] == Generation::Newest && !self.unguarded.contains(&node)
    }

    /// The number of nodes.
    pub fn nodes(&self) -> usize {
        self.voters + self.observers
    }

    /// Schedules an action.
    pub fn at(&mut self, at: Micros, action: Action) {
        self.schedule.push((at, action));
    }

    /// Schedules continuous proposals at about this interval.
    pub fn propose_every(&mut self, random: &mut Random, from: Micros, gap: Micros) {
        let mut at = from + random.below(gap);
        while at < self.quiet_at {
            // Several clients at a time, now and then.
            for _ in 0..if random.percent(15) { 1 + random.below(4) } else { 1 } {
                let size =
                    if random.percent(10) { random.within(100, 2000) } else { random.below(60) };
                let records = if random.percent(20) { random.within(2, 6) } else { 1 };
                self.at(at, Action::Propose { pick: random.number(), records, size });
            }
            at += 1 + random.below(2 * gap);
        }
    }

    /// The end of the quiet phase: by then there must be a leader, a commit and equal logs.
    pub(crate) fn deadline(&self) -> Micros {
        self.quiet_at + 2 * self.timeouts.recovery() + 20 * SECOND
    }

    pub(crate) fn ordered(mut self) -> Plan {
        self.schedule.sort_by_key(|(at, _)| *at);
        self
    }
}

/// So long a run's cluster is left idle at its end, to see that it comes to rest.
pub(crate) const IDLE: Micros = 3 * SECOND;
