//! `cargo xtask interop brokers`: three brokers under load, while brokers and controllers fail.
//!
//! Controllers run with default settings. Their kills are spread over the shutdowns and starts of
//! the brokers, so that a new leader finds controlled shutdowns and registrations under way.

pub(super) mod can_stop;
pub(super) mod demotion;
pub(super) mod elect;
mod elect_quota;
pub(super) mod upgrade;

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::{End, NodeSpec, Release, Signal, TIMEOUT, stdout_of, wait_for};

use super::history::History;
use super::{BROKER_VERSIONS, audit};
use crate::brokers::clients::Clients;
use crate::brokers::observe;
use crate::brokers::{KafkaCluster, kcat};
use crate::case::{Case, Stage, name_of};
use crate::step::step;

const BROKERS: [i32; 3] = [11, 12, 13];

/// Flags of `cargo xtask interop brokers`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// Releases of Apache Kafka, separated by commas.
    #[arg(long, value_delimiter = ',', default_values = BROKER_VERSIONS)]
    #[arg(default_value_if("quick", "true", BROKER_VERSIONS[0]))]
    version: Vec<String>,
    /// Quorums, as Quorate controllers + Java controllers, separated by commas.
    #[arg(long, value_delimiter = ',', default_values = ["3+0", "1+2", "2+1"])]
    #[arg(default_value_if("quick", "true", "3+0"))]
    quorum: Vec<Quorum>,
    /// Kills of the active controller in each run. A mixed quorum may need one more.
    #[arg(long, default_value = "20", default_value_if("quick", "true", "4"))]
    #[arg(value_parser = clap::value_parser!(u32).range(2..))]
    kills: u32,
    /// Roll only one broker, and default to the newest release, the quorum 3+0 and 4 kills.
    #[arg(long)]
    quick: bool,
}

/// The discriminant is the number of Quorate controllers.
#[derive(Clone, Copy, clap::ValueEnum)]
enum Quorum {
    #[value(name = "3+0", alias = "3")]
    Quorate = 3,
    #[value(name = "1+2")]
    JavaMajority = 1,
    #[value(name = "2+1")]
    QuorateMajority = 2,
}

pub(super) fn cases(options: &Options) -> Vec<Case> {
    let (kills, is_quick) = (options.kills, options.quick);
    let cases = options.quorum.iter().flat_map(|&quorum| {
        let name = format!("interop::brokers::{}", name_of(&quorum));
        super::per_release(&name, &options.version, move |stage, release| {
            run(stage, release, quorum, kills, is_quick)
        })
    });
    cases.collect()
}

fn run(
    stage: &Stage,
    release: &Release,
    quorum: Quorum,
    kills: u32,
    is_quick: bool,
) -> Result<String> {
    let mut run = Run::start(stage, release, quorum as i32)?;
    run.disrupt(&stage.name, kills, is_quick)?;
    run.verify(&stage.name)?;
    let (messages, topics) =
        (run.clients.ledger.acknowledged.len(), run.clients.ledger.created.len());
    drop(run.clients);
    stage.step("logs", || audit::finish(&stage.name, &mut run.cluster, release))?;
    Ok(format!(
        "{} controller kills, {messages} messages and {topics} topics, none lost or duplicated, \
         no live broker fenced",
        run.kills
    ))
}

struct Run {
    cluster: KafkaCluster,
    clients: Clients,
    /// Controllers 1 to `ours` run Quorate, and the rest run Java.
    ours: i32,
    kills: u32,
}

impl Run {
    fn start(stage: &Stage, release: &Release, ours: i32) -> Result<Run> {
        kcat::require()?;
        let spec = |id| if id <= ours { NodeSpec::quorate() } else { NodeSpec::java(release) };
        let builder = stage.builder().controllers((1..=3).map(spec));
        let cluster =
            KafkaCluster::with_brokers(builder, release, &BROKERS, &NodeSpec::broker(release, 3))?;
        Ok(Run { clients: cluster.start_clients("start")?, cluster, ours, kills: 0 })
    }

    fn disrupt(&mut self, check: &str, kills: u32, is_quick: bool) -> Result<()> {
        let rolled = if is_quick { &BROKERS[..1] } else { &BROKERS[..] };
        // Each broker restart has two phases, and each phase gets its share of the kills.
        let phases = 2 * (u32::try_from(rolled.len())? + 1);
        let share = |phase| kills / phases + u32::from(phase < kills % phases);
        for (phase, &id) in (0..).step_by(2).zip(rolled) {
            step(check, &format!("roll broker {id}"), || {
                self.shut_down_broker(id, share(phase))?;
                self.restart_broker(id, share(phase + 1))
            })?;
        }
        let id = BROKERS[1];
        step(check, &format!("kill broker {id}"), || {
            self.kill_broker(id, share(phases - 2))?;
            self.restart_broker(id, share(phases - 1))
        })
    }

    fn shut_down_broker(&mut self, id: i32, kills: u32) -> Result<()> {
        self.cluster.expect_stop(id)?;
        let mut process = self.cluster.node_mut(id)?.take_process()?;
        process.signal(Signal::TERM)?;
        self.kill_controllers(kills)?;
        let status = process.wait(TIMEOUT)?;
        ensure!(status.code() == Some(128 + 15), "broker {id} ended with {status} after SIGTERM");
        let fenced = self.cluster.read_log()?.broker(id)?.fenced;
        ensure!(fenced, "broker {id} exited without a controlled shutdown");
        Ok(())
    }

    /// Kills a broker under a Quorate leader, which must fence it on proof of its death.
    fn kill_broker(&mut self, id: i32, kills: u32) -> Result<()> {
        self.kill_controllers(kills)?;
        while self.cluster.wait_for_voters()?.leader > self.ours {
            self.kill_controller(true)?;
        }
        observe::wait_for_probes(&mut self.cluster, id)?;
        self.cluster.fence_early(id, "refused", |cluster| cluster.end(id, End::Kill))
    }

    fn restart_broker(&mut self, id: i32, kills: u32) -> Result<String> {
        let stale =
            self.cluster.history.partitions.values().find(|partition| partition.isr.contains(&id));
        ensure!(stale.is_none(), "fenced broker {id} is still in the ISR of {stale:?}");
        self.clients.wait_for_traffic()?;
        self.cluster.start(id)?;
        self.kill_controllers(kills)?;
        self.cluster.wait_for_broker(id)?;
        self.cluster.wait("all ISRs to return to 3", History::is_in_sync)?;
        self.cluster.check_fencings()?;
        if self.ours == 3 {
            observe::check_registered_at_once(self.cluster.node(id)?)?;
        }
        self.clients.wait_for_traffic()?;
        Ok(format!("{} controller kills so far", self.kills))
    }

    /// Two of every four kills hand a mixed quorum to the other implementation. The others are
    /// followed by a free election.
    fn kill_controllers(&mut self, count: u32) -> Result<()> {
        (0..count).try_for_each(|_| self.kill_controller(self.kills % 4 < 2))
    }

    fn kill_controller(&mut self, change_implementation: bool) -> Result<()> {
        let before = self.cluster.wait_for_voters()?;
        let other = (1..=3).find(|&id| (id > self.ours) != (before.leader > self.ours));
        let successor = if change_implementation { other } else { None };
        if successor.is_some() {
            self.wait_for_unfenced_brokers()?;
        }
        self.cluster.fail_over(&before, successor, || {
            self.clients.burst()?;
            // Varies how far the next CreateTopics request has come.
            thread::sleep(Duration::from_millis((self.kills % 10).into()));
            Ok(())
        })?;
        self.kills += 1;
        Ok(())
    }

    /// Waits until the running, unfenced brokers know the leader. Choosing a successor pauses a
    /// voter, which may be the previous leader. A broker that still takes that voter for the leader
    /// can send no heartbeat for a whole session, and is then rightly fenced.
    fn wait_for_unfenced_brokers(&mut self) -> Result<()> {
        let mut brokers = self.cluster.running();
        let registrations = &self.cluster.read_log()?.brokers;
        brokers.retain(|id| registrations.get(id).is_some_and(|broker| !broker.fenced));
        self.cluster.wait_for_observers(&brokers)
    }

    fn verify(&mut self, check: &str) -> Result<()> {
        step(check, "messages", || self.clients.verify_messages())?;
        step(check, "transaction", || self.verify_transaction())?;
        step(check, "kcat", || self.verify_kcat())?;
        step(check, "topics", || self.verify_topics())?;
        step(check, "leaders", || self.verify_leaders())?;
        observe::check_quiet(&self.cluster)?;
        self.cluster.check_fencings()
    }

    fn verify_transaction(&mut self) -> Result<String> {
        self.clients.execute("transact")?;
        // The coordinator writes the commit markers after its response.
        let values = wait_for("the committed messages", TIMEOUT, || {
            self.clients.execute("read-transactions")?;
            let committed = self.clients.ledger.committed.iter();
            let values: Vec<usize> = committed.map(|message| message.value).collect();
            Ok((values.len() >= 6).then_some(values))
        })?;
        ensure!(values == [6, 7, 8, 9, 10, 11], "committed 6 to 11, but consumed {values:?}");
        Ok("one aborted, one committed".to_owned())
    }

    fn verify_kcat(&self) -> Result<String> {
        let sent: Vec<String> = (0..100).map(|number| format!("{number:03}")).collect();
        kcat::produce(&self.cluster, "kcat", &sent, &["-X", "enable.idempotence=true"])?;
        let output = stdout_of(&mut kcat::consumer(&self.cluster, "kcat"))?;
        let mut received: Vec<&str> = output.lines().collect();
        received.sort_unstable();
        ensure!(received == sent, "kcat produced 000 to 099, but consumed {received:?}");
        Ok(format!("{} messages", received.len()))
    }

    fn verify_topics(&mut self) -> Result<String> {
        let topics = &self.cluster.read_log()?.topics;
        wait_for("a broker to describe every topic with an ISR of 3", TIMEOUT, || {
            self.clients.ledger.described.clear();
            self.clients.execute("describe")?;
            let described = &self.clients.ledger.described;
            let sizes: BTreeSet<usize> = described.values().map(|&(_, isr)| isr).collect();
            Ok((described.keys().eq(topics.keys()) && sizes == [3].into()).then_some(()))
        })?;
        let ledger = &self.clients.ledger;
        ledger.check_topics(topics)?;
        let retried = ledger.created.values().filter(|id| id.is_none()).count();
        Ok(format!("{} exist once, {retried} lost their first response", ledger.created.len()))
    }

    fn verify_leaders(&self) -> Result<String> {
        let is_java: Vec<bool> =
            self.cluster.history.leaders.iter().map(|&id| id > self.ours).collect();
        let count = |change: [bool; 2]| is_java.windows(2).filter(|pair| *pair == change).count();
        let (to_java, to_quorate) = (count([false, true]), count([true, false]));
        let summary = format!(
            "{} changes, {to_java} from Quorate to Java, {to_quorate} from Java to Quorate",
            is_java.len() - 1
        );
        ensure!(is_java.len() > usize::try_from(self.kills)?, "{} kills, {summary}", self.kills);
        ensure!(self.ours == 3 || to_java.min(to_quorate) > 0, "not in both directions: {summary}");
        Ok(summary)
    }
}
