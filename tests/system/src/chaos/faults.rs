//! Injects the faults of each round, and ends them.

use std::collections::BTreeSet;
use std::fs;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use quorate_admin::{Admin, VoterChange, block_on};
use quorate_testkit::{Description, Process, Signal, wait_for};

use super::schedule::Kind::{self, *};
use super::schedule::{Counts, Schedule, State};
use super::site::{CONTROLLERS, HEAL_AFTER, NEW_BROKER, RECOVERY_TIMEOUT, REPLACE_AFTER, Site};
use crate::case::name_of;
use crate::damage::Damage;
use crate::network::{self, Cut};
use crate::random::Random;

/// The step that ends a fault.
enum Undo {
    Nothing,
    Restart(Vec<i32>),
    Resume(Vec<i32>),
    Heal,
    AwaitShutdown(i32, Process),
    AwaitVoterChange(JoinHandle<Result<()>>),
    AwaitReplacement(i32),
    AwaitHealing(i32),
}

pub(super) struct Injector<'a> {
    site: &'a mut Site,
    random: Random,
    schedule: Schedule,
    counts: Counts,
    /// Knows all controllers, whichever are running.
    admin: Admin,
    start: Instant,
    /// The nodes whose processes a fault of this round has taken.
    taken: BTreeSet<i32>,
    /// Each kind of damage is used once before any is repeated.
    unused_damage: Vec<Damage>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(site: &'a mut Site, schedule: Schedule, seed: u64) -> Injector<'a> {
        Injector {
            admin: site.cluster.admin(),
            site,
            random: Random::new(seed),
            schedule,
            counts: Counts::default(),
            start: Instant::now(),
            taken: BTreeSet::new(),
            unused_damage: Vec::new(),
        }
    }

    /// Runs rounds, and leaves the cluster healthy.
    pub(super) fn run(mut self) -> Result<Counts> {
        let (mut round, mut result) = (0, Ok(()));
        while result.is_ok() && !self.schedule.is_finished(self.start.elapsed()) {
            round += 1;
            result = self.round(round).with_context(|| format!("round {round}"));
        }
        self.say(&format!("faults: {}; repairs: {}", self.counts, self.site.repairs));
        result.map(|()| self.counts)
    }

    fn round(&mut self, round: u32) -> Result<()> {
        let plan = self.site.keep_moving()?;
        let mut quorum = self.site.cluster.wait_for_leader(0)?;
        let java = self.site.java_controllers();
        let state = State {
            voters: quorum.voters.len(),
            java_voters: java.iter().filter(|id| quorum.voters.contains(id)).count(),
            java_controllers: java.len(),
        };
        let Description { leader, epoch, voters, .. } = &quorum;
        self.say(&format!(
            "round {round}: leader {leader}, epoch {epoch}, voters {voters:?}, Java {java:?}, {plan}"
        ));
        self.taken.clear();
        let mut active = Vec::new();
        for kind in self.schedule.next_round(state, &mut self.random) {
            match self.begin(kind, &mut quorum).with_context(|| name_of(&kind))? {
                Some((detail, undo)) => {
                    self.say(&format!("  {}: {detail}", name_of(&kind)));
                    active.push((kind, undo));
                }
                None => self.schedule.put_back(kind),
            }
            self.sleep(0, 3000);
        }
        // The longer faults outlast a broker's session and the lag limit of a replica.
        self.sleep(1000, 16_000);
        let mut active = self.random.shuffled(active);
        // These cannot finish while another fault stops the quorum, nor healing without a broker.
        active.sort_by_key(|(kind, _)| match kind {
            BrokerShutdown | AddVoter | RemoveVoter | DeadVoter => 1,
            DeadBroker => 2,
            _ => 0,
        });
        for (kind, undo) in active {
            match self.end(undo).with_context(|| format!("the end of {}", name_of(&kind)))? {
                true => self.counts.add(kind),
                false => self.schedule.put_back(kind),
            }
            self.sleep(0, 2000);
        }
        let ended = Instant::now();
        self.site.wait_until_recovered()?;
        self.say(&format!(
            "  recovered in {:.1} s, {} messages acknowledged",
            ended.elapsed().as_secs_f64(),
            self.site.clients.ledger.acknowledged.len()
        ));
        Ok(())
    }

    /// Begins a fault and describes it. Returns `None` if it has no suitable node.
    fn begin(&mut self, kind: Kind, quorum: &mut Description) -> Result<Option<(String, Undo)>> {
        let victims = self.choose(kind, quorum);
        let Some(&victim) = victims.first() else { return Ok(None) };
        let mut detail = format!("{victims:?}");
        let undo = match kind {
            JavaJoins | JavaLeaves => {
                self.site.switch(&victims, kind == JavaJoins)?;
                Undo::Nothing
            }
            JavaLeads | Transfer => {
                // A busy machine can make another voter win, or the transfer time out.
                let result =
                    (victim != quorum.leader).then(|| block_on(self.admin.transfer(victim)));
                *quorum = self.site.cluster.wait_for_leader(0)?;
                if quorum.leader != victim {
                    let error = result.and_then(Result::err);
                    self.say(&format!("  the transfer to {victim} had no effect: {error:?}"));
                    return Ok(None);
                }
                Undo::Nothing
            }
            DeadVoter => {
                self.site.kill(&victims)?;
                thread::sleep(REPLACE_AFTER - Duration::from_secs(1));
                *quorum = self.site.cluster.wait_for_leader(0)?;
                Undo::AwaitReplacement(victim)
            }
            DeadBroker => {
                let brokers = block_on(self.admin.brokers())?.view.brokers;
                if !brokers.iter().any(|it| it.broker_id == victim && it.leaderships > 0) {
                    return Ok(None);
                }
                self.site.kill(&victims)?;
                thread::sleep(HEAL_AFTER);
                self.site.wait_for_healing()?;
                *quorum = self.site.cluster.wait_for_leader(0)?;
                Undo::AwaitHealing(victim)
            }
            AddVoter | RemoveVoter => {
                if kind == RemoveVoter && quorum.voters.len() == 3 {
                    let spare = self.choose(AddVoter, quorum).pop().context("no spare")?;
                    change_voter(&self.admin, spare, true)?;
                }
                let (admin, delay) = (self.admin.clone(), self.millis(0, 4000));
                Undo::AwaitVoterChange(thread::spawn(move || {
                    thread::sleep(delay);
                    change_voter(&admin, victim, kind == AddVoter)
                }))
            }
            DamagedDisk => {
                self.site.kill(&victims)?;
                if self.unused_damage.is_empty() {
                    self.unused_damage = self.random.shuffled(Damage::ALL);
                }
                let damage = self.unused_damage.pop().context("no kind of damage")?;
                detail += &format!(" {:?}", self.site.damage(victim, damage, &mut self.random)?);
                Undo::Restart(victims)
            }
            DeletedQuorumState => {
                self.site.kill(&victims)?;
                for &id in &victims {
                    let file = self.site.cluster.node(id)?.log_dir().join("quorum-state");
                    fs::remove_file(&file).with_context(|| file.display().to_string())?;
                }
                Undo::Restart(victims)
            }
            ControllerKill | BrokerKill | Blackout => {
                self.site.kill(&victims)?;
                Undo::Restart(victims)
            }
            ControllerPause | BrokerPause => {
                self.signal(&victims, Signal::STOP)?;
                Undo::Resume(victims)
            }
            BrokerShutdown => {
                self.signal(&victims, Signal::TERM)?;
                Undo::AwaitShutdown(victim, self.site.cluster.node_mut(victim)?.take_process()?)
            }
            ControllerIsolation | BrokerIsolation | Split | OneWayPartition | Refusal => {
                detail = self.partition(kind, &victims)?;
                Undo::Heal
            }
        };
        Ok(Some((detail, undo)))
    }

    /// Returns the nodes that a fault is aimed at. No process gets two faults in one round.
    fn choose(&mut self, kind: Kind, quorum: &Description) -> Vec<i32> {
        let java = self.site.java_controllers();
        let is_free = |id: &i32| !self.taken.contains(id);
        let brokers = self.random.shuffled(self.site.brokers.iter().copied().filter(is_free));
        let mut voters = self.random.shuffled(quorum.voters.iter().copied().filter(is_free));
        if self.random.one_in(2) {
            voters.sort_by_key(|id| *id != quorum.leader);
        }
        let (candidates, count) = match kind {
            JavaJoins => (voters, self.random.pick(&[1, 2])),
            JavaLeaves => (java, usize::MAX),
            JavaLeads if java.contains(&quorum.leader) => return vec![quorum.leader],
            // A Java leader cannot hand over.
            Transfer if java.contains(&quorum.leader) => return Vec::new(),
            JavaLeads | Transfer => {
                voters
                    .retain(|id| *id != quorum.leader && java.contains(id) == (kind == JavaLeads));
                return voters.into_iter().take(1).collect();
            }
            AddVoter => {
                let observers = CONTROLLERS.into_iter().filter(|id| !quorum.voters.contains(id));
                return self.random.shuffled(observers).into_iter().take(1).collect();
            }
            RemoveVoter => return voters.into_iter().take(1).collect(),
            DamagedDisk | DeadVoter => (voters, 1),
            DeadBroker => (vec![NEW_BROKER], 1),
            DeletedQuorumState => (voters, self.random.pick(&[1, usize::MAX])),
            ControllerKill => (voters, self.random.pick(&[1, 1, 2, usize::MAX])),
            ControllerPause => (voters, self.random.pick(&[1, 1, 2])),
            BrokerKill => (brokers, self.random.pick(&[1, 1, 1, 2])),
            BrokerPause | BrokerShutdown => (brokers, 1),
            Blackout => (self.site.all_nodes().filter(is_free).collect(), usize::MAX),
            ControllerIsolation => return vec![quorum.leader],
            BrokerIsolation => return vec![self.random.pick(&self.site.brokers)],
            Split => return self.random.shuffled(self.site.all_nodes())[..4].to_vec(),
            OneWayPartition | Refusal => {
                let broker = self.random.pick(&self.site.brokers);
                return vec![self.random.pick(&[quorum.leader, broker])];
            }
        };
        let victims: Vec<i32> = candidates.into_iter().take(count).collect();
        self.taken.extend(&victims);
        victims
    }

    /// Separates some nodes from others. Clients still reach all of them.
    fn partition(&mut self, kind: Kind, side: &[i32]) -> Result<String> {
        let mut others: Vec<i32> = self.site.all_nodes().filter(|id| !side.contains(id)).collect();
        if kind == BrokerIsolation && self.random.one_in(2) {
            others = CONTROLLERS.into();
        }
        let mut sides = [side, &others];
        if kind == OneWayPartition && self.random.one_in(2) {
            sides.reverse();
        }
        let [senders, receivers] = sides;
        let mut links = Vec::new();
        for (&from, &to) in senders.iter().flat_map(|a| receivers.iter().map(move |b| (a, b))) {
            let (from, to) = (u8::try_from(from)?, u8::try_from(to)?);
            links.push((from, to));
            links.extend((kind != OneWayPartition).then_some((to, from)));
        }
        let how = match kind {
            OneWayPartition => Cut::Connections,
            Refusal => Cut::Refused,
            _ => Cut::Packets,
        };
        network::cut(&links, how)?;
        Ok(format!("{senders:?} from {receivers:?}"))
    }

    /// Ends a fault. Returns whether it took effect.
    fn end(&mut self, undo: Undo) -> Result<bool> {
        match undo {
            Undo::Nothing => {}
            Undo::Restart(ids) => ids.into_iter().try_for_each(|id| self.site.restart(id))?,
            Undo::Resume(ids) => self.signal(&ids, Signal::CONT)?,
            Undo::Heal => return Ok(network::heal()? > 0),
            Undo::AwaitShutdown(id, mut process) => {
                process.wait(RECOVERY_TIMEOUT)?;
                self.site.restart(id)?;
            }
            Undo::AwaitReplacement(id) => {
                wait_for(&format!("the replacement of voter {id}"), RECOVERY_TIMEOUT, || {
                    thread::sleep(Duration::from_millis(200));
                    let now = self.site.cluster.describe()?;
                    Ok(now.filter(|it| it.voters.len() >= 3 && !it.voters.contains(&id)))
                })?;
                self.site.restart(id)?;
            }
            Undo::AwaitHealing(id) => {
                self.site.wait_until_healed()?;
                self.site.restart(id)?;
            }
            Undo::AwaitVoterChange(thread) => {
                thread.join().map_err(|_| anyhow!("the admin client panicked"))??;
            }
        }
        Ok(true)
    }

    fn signal(&mut self, ids: &[i32], signal: Signal) -> Result<()> {
        ids.iter().try_for_each(|&id| self.site.cluster.process(id)?.signal(signal))
    }

    /// Returns a random delay. A quick run uses only the lowest quarter of the range.
    fn millis(&mut self, least: usize, most: usize) -> Duration {
        let spread = (most - least) / if self.schedule.is_quick() { 4 } else { 1 };
        Duration::from_millis((least + self.random.below(spread)) as u64)
    }

    fn sleep(&mut self, least_ms: usize, most_ms: usize) {
        thread::sleep(self.millis(least_ms, most_ms));
    }

    fn say(&self, text: &str) {
        println!("chaos: {:6.1} s: {text}", self.start.elapsed().as_secs_f64());
    }
}

/// Repeats a voter change, which other faults can interrupt or make unsafe, until it is in effect.
fn change_voter(admin: &Admin, id: i32, is_addition: bool) -> Result<()> {
    let change = if is_addition { VoterChange::add(id) } else { VoterChange::remove(id) };
    let start = Instant::now();
    loop {
        let Err(error) = block_on(admin.change_voter(change.clone())) else { return Ok(()) };
        thread::sleep(Duration::from_secs(1));
        // The change may have been committed although its response was lost.
        let now = block_on(admin.leader()).map(Description::from);
        let is_done = |now: Description| {
            now.voters.contains(&id) == is_addition
                && now.log_ends.iter().all(|&end| end >= 0 && end == now.high_watermark)
        };
        if now.is_ok_and(is_done) {
            return Ok(());
        }
        if start.elapsed() > RECOVERY_TIMEOUT {
            return Err(error.into());
        }
    }
}
