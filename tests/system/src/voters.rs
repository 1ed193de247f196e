//! Voters come and go in quorums of real processes that commit all the while.
//!
//! - `grow`: from one voter to three and five, and back to one, by commands and by nodes that join by themselves;
//! - `join`: the second voter of a quorum, which must not cost it its leader;
//! - `replace`: three voters for three others, with the command and the leader killed half way, and
//!   cancelled half way back;
//! - `disks`: each disk is replaced as soon as the previous node is ready;
//! - `spares`: the leader replaces dead voters by itself;
//! - `transfer`: the leadership goes to chosen voters.
//!
//! No acknowledged record may be missing in the end, and no leader may change but one that is removed, killed or told to.

mod disks;
mod leaders;
pub(crate) mod spares;
pub(crate) mod transfer;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use quorate_testkit::logs;
use quorate_testkit::{End, NodeSpec, Process, ProcessCluster, Signal, TIMEOUT, wait_for};

use self::leaders::Leaders;
use crate::case::{Case, LONG_FETCH_TIMEOUT, Stage};

/// Flags of `cargo xtask voters`.
#[derive(Subcommand)]
pub(crate) enum Options {
    /// Grows a quorum from 1 voter to 3 and 5, and shrinks it to 1.
    Grow {
        /// The number of rounds. They alternate between commands and auto-join.
        #[arg(long, default_value_t = 20)]
        rounds: u32,
    },
    /// Replaces the disks of controllers with auto-join under load, paced only by readiness.
    Disks {
        /// The number of replacements.
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..))]
        rounds: u16,
        /// Tests the library's `create_or_join` instead.
        #[arg(long)]
        library: bool,
    },
    /// Joins a second node to a single-voter quorum.
    Join {
        /// The number of rounds.
        #[arg(long, default_value_t = 50)]
        rounds: u32,
    },
    /// Replaces voters 1, 2 and 3 by 4, 5 and 6.
    Replace {
        /// The number of rounds.
        #[arg(long, default_value_t = 1)]
        rounds: u32,
    },
    /// Kills voters and zones of a quorum with spares, and restarts its nodes.
    Spares {
        /// Only kill the three first voters.
        #[arg(long)]
        quick: bool,
    },
    /// Transfers the leadership under load.
    Transfer {
        /// The number of transfers: half among three voters, half among five.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(2..))]
        rounds: u32,
    },
}

/// What each node appends while it leads.
const WORKLOAD: &str = "inflight=8,size=100,rate=500";

/// How long a change may take on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let (name, rounds, round): (_, _, fn(&Stage, u32) -> Result<Figures>) = match *options {
        Options::Grow { rounds } => ("grow", rounds, grow),
        Options::Disks { rounds, library } => return vec![disks::case(rounds, library)],
        Options::Join { rounds } => ("join", rounds, |stage, _| join(stage)),
        Options::Replace { rounds } => ("replace", rounds, |stage, _| replace(stage)),
        Options::Spares { quick } => return spares::cases(quick),
        Options::Transfer { rounds } => return transfer::cases(rounds),
    };
    vec![Case::new(format!("voters::{name}"), move |stage| {
        let mut all = Figures::default();
        for number in 1..=rounds {
            stage.step(&format!("round {number} of {rounds}"), || {
                let figures = round(&stage.within(format!("round-{number}")), number)?;
                let text = figures.to_string();
                all.add(figures);
                Ok(text)
            })?;
        }
        Ok(format!("{rounds} rounds, {all}"))
    })]
}

/// What rounds came to.
#[derive(Default)]
struct Figures {
    changes: u32,
    acknowledged: usize,
    /// How long there was no leader, where one was removed or killed.
    leaderless: Vec<Duration>,
    /// How long changes took.
    took: Vec<Duration>,
}

impl Figures {
    fn add(&mut self, other: Figures) {
        self.changes += other.changes;
        self.acknowledged += other.acknowledged;
        self.leaderless.extend(other.leaderless);
        self.took.extend(other.took);
    }
}

impl std::fmt::Display for Figures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} changes of the voters", self.changes)?;
        if let Some((median, longest)) = spread(&self.took) {
            write!(f, " in {median} ms each ({longest} at most)")?;
        }
        write!(f, ", {} records acknowledged and all there", self.acknowledged)?;
        match spread(&self.leaderless) {
            Some((median, longest)) => write!(
                f,
                ", {} leaders removed or killed: {median} ms without one ({longest} at most)",
                self.leaderless.len()
            ),
            None => write!(f, ", the leader never changed"),
        }
    }
}

/// Median and maximum in milliseconds.
fn spread(times: &[Duration]) -> Option<(u128, u128)> {
    let mut times: Vec<u128> = times.iter().map(Duration::as_millis).collect();
    times.sort_unstable();
    Some((*times.get(times.len() / 2)?, *times.last()?))
}

/// A quorum that runs and commits.
struct Cluster {
    quorum: ProcessCluster,
    leaders: Leaders,
    figures: Figures,
}

impl Cluster {
    /// Formats so many nodes, of which the first `voters` vote, and starts those.
    fn start(stage: &Stage, nodes: usize, voters: usize, properties: &str) -> Result<Cluster> {
        let mut quorum = stage
            .builder()
            .properties(LONG_FETCH_TIMEOUT)
            .controllers(vec![NodeSpec::quorate().args(&["--workload", WORKLOAD]); nodes])
            .initial_voters(voters)
            .properties(properties)
            .format()?;
        for id in 1..=i32::try_from(voters)? {
            quorum.start(id)?;
        }
        quorum.wait_for_leader(0)?;
        let ports: Vec<u16> =
            quorum.controllers().map(|node| quorum.port(node.id)).collect::<Result<_>>()?;
        let leaders = Leaders::watch(&ports)?;
        Ok(Cluster { quorum, leaders, figures: Figures::default() })
    }

    /// The leader and its epoch.
    fn leader(&mut self) -> Result<(i32, i32)> {
        let now = self.quorum.wait_for_leader(0)?;
        Ok((now.leader, now.epoch))
    }

    /// Does something that ends with these voters.
    fn change(
        &mut self,
        wanted: &[i32],
        work: impl FnOnce(&mut ProcessCluster) -> Result<()>,
    ) -> Result<()> {
        let began = Instant::now();
        work(&mut self.quorum)?;
        self.wait_for_voters(wanted)?;
        self.figures.took.push(began.elapsed());
        self.figures.changes += 1;
        Ok(())
    }

    fn wait_for_voters(&mut self, wanted: &[i32]) -> Result<()> {
        let mut wanted = wanted.to_vec();
        wanted.sort_unstable();
        wait_for(&format!("the voters {wanted:?}"), PATIENCE, || {
            self.quorum.check()?;
            Ok(self.leaders.voters().filter(|voters| *voters == wanted))
        })?;
        Ok(())
    }

    /// Kills all, and looks for each acknowledged record in the logs of a majority of `voters`.
    /// Commits go on while the nodes are killed, so a minority may lack the last records.
    fn finish(mut self, voters: &[i32]) -> Result<Figures> {
        logs::compare_committed(&mut self.quorum)?;
        // The last voters would wait for a successor.
        self.quorum.kill_all();
        self.figures.leaderless = self.leaders.gaps();
        let said: Vec<PathBuf> = self.quorum.controllers().map(|node| node.log()).collect();
        let mut lacking = Vec::new();
        for voter in voters {
            match logs::check_acknowledged_to_end(&said, &self.quorum.node(*voter)?.log_dir())? {
                (count, None) => self.figures.acknowledged = count,
                (_, Some(line)) => lacking.push(format!("node {voter}'s log ends before {line}")),
            }
        }
        ensure!(lacking.len() * 2 < voters.len(), "{}", lacking.join("; "));
        Ok(self.figures)
    }
}

fn grow(stage: &Stage, round: u32) -> Result<Figures> {
    let joins = round.is_multiple_of(2);
    let properties = format!("controller.quorum.auto.join.enable={joins}\n");
    let mut cluster = Cluster::start(stage, 5, 1, &properties)?;
    let first = cluster.leader()?;
    for pair in [[2, 3], [4, 5]] {
        for id in pair {
            let wanted: Vec<i32> = (1..=id).collect();
            cluster.change(&wanted, |quorum| {
                quorum.start(id)?;
                match joins {
                    true => Ok(()),
                    false => quorum.run_quorum_command(&["add", &id.to_string()]).map(drop),
                }
            })?;
        }
    }
    let now = cluster.leader()?;
    ensure!(
        now == first,
        "leader and epoch were {first:?}, and are {now:?} after four voters came"
    );

    // The leader is the second to go, and whoever leads then stays to the end.
    let mut left = vec![1, 2, 3, 4, 5];
    for turn in 0..4 {
        let before = cluster.leader()?;
        let goes = match turn {
            1 => before.0,
            _ => *left.iter().find(|id| **id != before.0).context("two are left")?,
        };
        left.retain(|id| *id != goes);
        cluster.change(&left, |quorum| {
            quorum.run_quorum_command(&["remove", &goes.to_string()]).map(drop)
        })?;
        let now = cluster.leader()?;
        ensure!(
            (now == before) != (turn == 1),
            "leader and epoch were {before:?}, and are {now:?} after voter {goes} was removed"
        );
    }
    // Whoever was removed fetches on, and does not come back: it would ask twice a second.
    std::thread::sleep(Duration::from_secs(1));
    let now = cluster.leaders.voters().context("voters")?;
    ensure!(now == left, "the voters were {left:?} after the last removal, and are {now:?}");
    cluster.finish(&left)
}

/// The simulator scenario `second-voter` checks that the leader also outlasts its timeouts.
fn join(stage: &Stage) -> Result<Figures> {
    let mut cluster = Cluster::start(stage, 2, 1, "controller.quorum.auto.join.enable=true\n")?;
    let first = cluster.leader()?;
    cluster.change(&[1, 2], |quorum| quorum.start(2))?;
    let now = cluster.leader()?;
    ensure!(now == first, "leader and epoch were {first:?}, and are {now:?}");
    cluster.finish(&[1, 2])
}

fn replace(stage: &Stage) -> Result<Figures> {
    let mut cluster = Cluster::start(stage, 6, 3, "")?;
    (4..=5).try_for_each(|id| cluster.quorum.start(id))?;

    // The reassignment waits for node 6, so the kills come half way.
    let mut command = reassign(&cluster.quorum, "4,5,6")?;
    cluster.wait_for_voters(&[1, 2, 3, 4, 5])?;
    command.signal(Signal::KILL)?;
    command.wait(TIMEOUT)?;
    let (leader, epoch) = cluster.leader()?;
    cluster.quorum.end(leader, End::Kill)?;
    cluster.quorum.wait_for_leader(epoch)?;
    wait_for_target(&mut cluster.quorum, Some(&[4, 5, 6]))?;
    cluster.quorum.start(6)?;
    cluster.wait_for_voters(&[4, 5, 6])?;
    wait_for_target(&mut cluster.quorum, None)?;
    cluster.quorum.start(leader)?;

    // Half way back, and no further: one of them is down, and the leader waits for it.
    let away = if leader == 3 { 2 } else { 3 };
    cluster.quorum.end(away, End::Terminate)?;
    let command = reassign(&cluster.quorum, "1,2,3")?;
    let half = [1, 2, 3, 4, 5, 6].into_iter().filter(|id| *id != away).collect::<Vec<i32>>();
    cluster.wait_for_voters(&half)?;
    cluster.quorum.run_quorum_command(&["reassign", "--target", "1,2,3", "--cancel"])?;
    drop(command);
    // The next leader must not resume it.
    let (leader, epoch) = cluster.leader()?;
    cluster.quorum.end(leader, End::Kill)?;
    cluster.quorum.wait_for_leader(epoch)?;
    cluster.quorum.start(leader)?;
    cluster.quorum.start(away)?;
    std::thread::sleep(Duration::from_secs(1));
    let now = cluster.leaders.voters().context("voters")?;
    ensure!(now == half, "the voters were {half:?} when it was cancelled, and are {now:?}");
    wait_for_target(&mut cluster.quorum, None)?;
    cluster.change(&[4, 5, 6], |quorum| {
        quorum.run_quorum_command(&["reassign", "--target", "4,5,6"]).map(drop)
    })?;
    cluster.finish(&[4, 5, 6])
}

/// Waits until `quorate quorum describe` shows this target, or none.
pub(crate) fn wait_for_target(quorum: &mut ProcessCluster, target: Option<&[i32]>) -> Result<()> {
    wait_for(&format!("the target {target:?}"), TIMEOUT, || {
        quorum.check()?;
        let Ok(described) = quorum.run_quorum_command(&["describe", "--json"]) else {
            return Ok(None);
        };
        let json: serde_json::Value = serde_json::from_str(&described)?;
        let shown = &json["membership"]["reassignment"]["targetVoters"];
        Ok((*shown == serde_json::json!(target)).then_some(()))
    })
}

/// Starts `quorate quorum reassign` in the background.
pub(crate) fn reassign(quorum: &ProcessCluster, target: &str) -> Result<Process> {
    let mut command = quorum.quorum_command(&["reassign", "--target", target]);
    Process::start("quorum reassign", &mut command, &quorum.dir().join("reassign.log"))
}
