//! Chooses the victims of each round's faults, and begins and ends the faults.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use quorate_admin::{Admin, VoterChange, block_on};
use quorate_storage::LOG_DIR;
use quorate_testkit::{Description, End, Process, wait_for};

use super::schedule::Kind::{self, *};
use super::schedule::{Schedule, State};
use super::site::{CONTROLLERS, HEAL_AFTER, NEW_BROKER, RECOVERY_TIMEOUT, REPLACE_AFTER, Site};
use crate::brokers::DISKS;
use crate::brokers::ledger::PARTITIONS;
use crate::case::name_of;
use crate::damage::Damage;
use crate::faults::{self, Active, Cluster, Counts, Disk, Fault};
use crate::network::Cut;
use crate::random::Random;

/// A number of victims.
const ALL: usize = usize::MAX;

/// The time in which a half-dead voter is replaced, and a half-dead broker loses its partitions.
const HALF_DEAD: Duration = Duration::from_secs(45);

/// A fault that has begun, or `None` if it had no suitable node.
type Begun = Option<Active<Site>>;

impl Cluster for Site {
    type Id = i32;

    const EXIT_TIMEOUT: Duration = RECOVERY_TIMEOUT;

    fn ids(&self) -> Vec<i32> {
        self.all_nodes().collect()
    }

    fn data_dir(&self, id: i32) -> Result<PathBuf> {
        Ok(self.cluster.node(id)?.data())
    }

    fn busy_dirs(&self, id: i32) -> Result<Vec<PathBuf>> {
        if CONTROLLERS.contains(&id) {
            return Ok(vec![self.data_dir(id)?]);
        }
        let names = self
            .topics
            .iter()
            .flat_map(|topic| (0..PARTITIONS).map(move |it| format!("{topic}-{it}")));
        let dirs = names
            .chain([LOG_DIR.to_owned()])
            .flat_map(|name| DISKS.map(|it| self.cluster.disk(id, it).join(&name)));
        Ok(dirs.filter(|it| it.exists()).collect())
    }

    fn process(&mut self, id: i32) -> Result<&mut Process> {
        self.cluster.process(id)
    }

    fn take_process(&mut self, id: i32, _: End) -> Result<Process> {
        self.cluster.node_mut(id)?.take_process()
    }

    fn restart_all(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|&id| self.restart(id))
    }

    /// Gives up after a while, because the round's other faults can keep the node from starting.
    fn wait_until_serving(&mut self, id: i32) -> Result<()> {
        let start = Instant::now();
        while start.elapsed() < HALF_DEAD && !self.is_serving(id)? {
            thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }

    fn kill(&mut self, ids: &[i32]) -> Result<()> {
        Site::kill(self, ids)
    }

    fn damage(&mut self, id: i32, how: Damage, random: &mut Random) -> Result<Damage> {
        Site::damage(self, id, how, random)
    }
}

pub(super) struct Injector<'a> {
    faults: faults::Injector<'a, Site>,
    schedule: Schedule,
    counts: Counts,
    /// Knows all controllers, whichever are running.
    admin: Admin,
    /// The nodes whose processes a fault of this round has taken.
    taken: BTreeSet<i32>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(site: &'a mut Site, schedule: Schedule, seed: u64) -> Injector<'a> {
        let admin = site.cluster.admin();
        let faults = faults::Injector::new("chaos", site, Random::new(seed));
        Injector { faults, schedule, counts: Kind::counts(), admin, taken: BTreeSet::new() }
    }

    /// Runs rounds, and leaves the cluster healthy.
    pub(super) fn run(mut self, ends_with_each_kind: bool) -> Result<Counts> {
        let (mut round, mut result) = (0, Ok(()));
        while result.is_ok() && !self.schedule.is_finished(self.faults.elapsed()) {
            round += 1;
            result = self.round(round).with_context(|| format!("round {round}"));
            if ends_with_each_kind && self.counts.missing().is_empty() {
                if self.site().repairs > 0 {
                    break;
                }
                self.schedule.put_back(DamagedDisk);
            }
        }
        let repairs = self.faults.cluster.repairs;
        self.faults.say(&format!("faults: {}; repairs: {repairs}", self.counts));
        result.map(|()| self.counts)
    }

    fn round(&mut self, round: u32) -> Result<()> {
        let plan = self.site().keep_moving()?;
        let mut quorum = self.site().cluster.wait_for_leader(0)?;
        let java = self.site().java_controllers();
        let state = State {
            voters: quorum.voters.len(),
            java_voters: java.iter().filter(|id| quorum.voters.contains(id)).count(),
            java_controllers: java.len(),
        };
        let Description { leader, epoch, voters, .. } = &quorum;
        self.faults.say(&format!(
            "round {round}: leader {leader}, epoch {epoch}, voters {voters:?}, Java {java:?}, {plan}"
        ));
        self.taken.clear();
        let (mut active, before) = (Vec::new(), self.site().reactions()?);
        for kind in self.schedule.next_round(state, &mut self.faults.random) {
            match self.begin(kind, &mut quorum).with_context(|| name_of(&kind))? {
                Some(fault) => {
                    self.faults.say(&format!("  {}: {}", name_of(&kind), fault.detail));
                    active.push((kind, fault));
                }
                None => self.schedule.put_back(kind),
            }
            thread::sleep(self.millis(0..3000));
        }
        self.sustain(&active, HALF_DEAD)?;
        // Healing must also meet a broker that the failover has fenced.
        if active.iter().any(|(kind, _)| *kind == StalledBroker)
            && self.site().has_reacted(StalledBroker, &before)?
        {
            self.sustain(&active, HEAL_AFTER)?;
        }
        // The longer faults outlast a broker's session and the lag limit of a replica.
        thread::sleep(self.millis(1000..16_000));
        let mut active = self.faults.random.shuffled(active);
        // These cannot finish while another fault stops the quorum, nor healing without a broker.
        active.sort_by_key(|(kind, _)| match kind {
            BrokerShutdown | AddVoter | RemoveVoter | DeadVoter => 1,
            DeadBroker => 2,
            _ => 0,
        });
        for (kind, fault) in active {
            let name = name_of(&kind);
            let has_hit = self.faults.end(fault).with_context(|| format!("the end of {name}"))?;
            match has_hit && self.site().has_reacted(kind, &before)? {
                true => self.counts.add(&name),
                false => self.schedule.put_back(kind),
            }
            thread::sleep(self.millis(0..2000));
        }
        let ended = Instant::now();
        self.site().wait_until_recovered()?;
        self.faults.say(&format!(
            "  recovered in {:.1} s, {} messages acknowledged",
            ended.elapsed().as_secs_f64(),
            self.faults.cluster.clients.ledger.acknowledged.len()
        ));
        Ok(())
    }

    /// Lets the half-dead faults go on, if there are any.
    fn sustain(&mut self, active: &[(Kind, Active<Site>)], time: Duration) -> Result<()> {
        let (start, period) = (Instant::now(), self.millis(1000..8000));
        let lasting = active.iter().filter(|(kind, _)| kind.is_half_dead()).cycle();
        lasting
            .take_while(|_| start.elapsed() < time)
            .try_for_each(|(_, fault)| self.faults.sustain(fault, period))
    }

    /// Chooses the victims of a fault, and begins it. No process gets two faults in one round.
    fn begin(&mut self, kind: Kind, quorum: &mut Description) -> Result<Begun> {
        let free =
            |ids: &[i32]| Vec::from_iter(ids.iter().copied().filter(|id| !self.taken.contains(id)));
        let first = self.faults.random.one_in(2).then_some(quorum.leader);
        let voters = self.faults.order(free(&quorum.voters), first);
        let faults::Injector { cluster: site, random, .. } = &mut self.faults;
        let brokers = random.shuffled(free(&site.brokers));
        let broker = random.pick(&site.brokers);
        let either = vec![random.pick(&[quorum.leader, broker])];
        let (fault, candidates, count) = match kind {
            DamagedDisk => (Fault::DamagedDisk, voters, 1),
            DeletedQuorumState => (Fault::DeletedQuorumState, voters, random.pick(&[1, ALL])),
            ControllerKill => (Fault::Kill, voters, random.pick(&[1, 1, 2, ALL])),
            ControllerPause => (Fault::Pause, voters, random.pick(&[1, 1, 2])),
            BrokerKill => (Fault::Kill, brokers, random.pick(&[1, 1, 1, 2])),
            BrokerPause => (Fault::Pause, brokers, 1),
            BrokerShutdown => (Fault::Shutdown, brokers, 1),
            Blackout => (Fault::Kill, free(&site.ids()), ALL),
            ControllerIsolation => (Fault::Partition(Cut::Packets), vec![quorum.leader], 1),
            BrokerIsolation if random.one_in(2) => {
                return faults::partition(&[broker], &CONTROLLERS, Cut::Packets).map(Some);
            }
            BrokerIsolation => (Fault::Partition(Cut::Packets), vec![broker], 1),
            Split => (Fault::Partition(Cut::Packets), random.shuffled(site.ids()), 4),
            OneWayPartition => (Fault::OneWayPartition(Cut::Connections), either, 1),
            Refusal => (Fault::Partition(Cut::Refused), either, 1),
            StalledVoter => (Fault::Disk(random.pick(&[Disk::Slow, Disk::Hung])), voters, 1),
            StalledBroker => (Fault::Disk(random.pick(&[Disk::Slow, Disk::Hung])), brokers, 1),
            FailedVoterDisk => (Fault::Disk(random.pick(&[Disk::Full, Disk::Failed])), voters, 1),
            FailedBrokerDisk => (Fault::Disk(random.pick(&[Disk::Full, Disk::Failed])), brokers, 1),
            CrashLoop => (Fault::CrashLoop, if random.one_in(2) { voters } else { brokers }, 1),
            IsolatedLeader => {
                let others =
                    Vec::from_iter(site.brokers.iter().copied().filter(|it| *it != broker));
                return faults::cut(&[[&others, &[broker]]], Cut::Connections).map(Some);
            }
            JavaJoins | JavaLeaves => return self.switch(kind == JavaJoins, voters).map(Some),
            JavaLeads | Transfer => return self.transfer(kind == JavaLeads, &voters, quorum),
            AddVoter | RemoveVoter => return self.change_voters(kind == AddVoter, &voters, quorum),
            DeadVoter => return self.kill_until_replaced(&voters, quorum),
            DeadBroker => return self.kill_until_healed(quorum),
        };
        self.begin_on(fault, &candidates[..count.min(candidates.len())])
    }

    fn begin_on(&mut self, fault: Fault, victims: &[i32]) -> Result<Begun> {
        if !matches!(fault, Fault::Partition(_) | Fault::OneWayPartition(_)) {
            self.taken.extend(victims);
        }
        if matches!(fault, Fault::Disk(Disk::Full | Disk::Failed)) {
            victims.iter().try_for_each(|&id| self.site().expect_disk_failure(id))?;
        }
        (!victims.is_empty()).then(|| self.faults.begin(fault, victims)).transpose()
    }

    fn switch(&mut self, to_java: bool, mut victims: Vec<i32>) -> Result<Active<Site>> {
        match to_java {
            true => victims.truncate(self.faults.random.pick(&[1, 2])),
            false => victims = self.site().java_controllers(),
        }
        self.taken.extend(&victims);
        self.site().switch(&victims, to_java)?;
        Ok(Active::new(&victims, |_| Ok(())))
    }

    fn transfer(
        &mut self,
        to_java: bool,
        voters: &[i32],
        quorum: &mut Description,
    ) -> Result<Begun> {
        let (java, leader) = (self.site().java_controllers(), quorum.leader);
        let target = match java.contains(&leader) {
            // A Java leader cannot hand over.
            true => to_java.then_some(leader),
            false => {
                voters.iter().copied().find(|id| *id != leader && java.contains(id) == to_java)
            }
        };
        let Some(target) = target else { return Ok(None) };
        // A busy machine can make another voter win, or the transfer time out.
        let result = (target != leader).then(|| block_on(self.admin.transfer(target)));
        *quorum = self.site().cluster.wait_for_leader(0)?;
        if quorum.leader != target {
            let error = result.and_then(Result::err);
            self.faults.say(&format!("  the transfer to {target} had no effect: {error:?}"));
            return Ok(None);
        }
        Ok(Some(Active::new(&[target], |_| Ok(()))))
    }

    fn change_voters(&mut self, adds: bool, voters: &[i32], quorum: &Description) -> Result<Begun> {
        let observers = CONTROLLERS.into_iter().filter(|id| !quorum.voters.contains(id));
        let spare = self.faults.random.shuffled(observers).pop();
        let Some(id) = (if adds { spare } else { voters.first().copied() }) else {
            return Ok(None);
        };
        if !adds && quorum.voters.len() == 3 {
            change_voter(&self.admin, spare.context("no spare")?, true)?;
        }
        let (admin, delay) = (self.admin.clone(), self.millis(0..4000));
        let change = thread::spawn(move || {
            thread::sleep(delay);
            change_voter(&admin, id, adds)
        });
        let join =
            |_: &mut Site| change.join().map_err(|_| anyhow!("the admin client panicked"))?;
        Ok(Some(Active::new(&[id], join)))
    }

    fn kill_until_replaced(&mut self, voters: &[i32], quorum: &mut Description) -> Result<Begun> {
        let Some(&id) = voters.first() else { return Ok(None) };
        let kill = self.begin_on(Fault::Kill, &[id])?;
        thread::sleep(REPLACE_AFTER - Duration::from_secs(1));
        *quorum = self.site().cluster.wait_for_leader(0)?;
        let await_replacement = move |site: &mut Site| {
            wait_for(&format!("the replacement of voter {id}"), RECOVERY_TIMEOUT, || {
                thread::sleep(Duration::from_millis(200));
                let now = site.cluster.describe()?;
                Ok(now.filter(|it| it.voters.len() >= 3 && !it.voters.contains(&id)).map(drop))
            })
        };
        Ok(kill.map(|kill| kill.ending_after(await_replacement)))
    }

    fn kill_until_healed(&mut self, quorum: &mut Description) -> Result<Begun> {
        let brokers = block_on(self.admin.brokers())?.view.brokers;
        if !brokers.iter().any(|it| it.broker_id == NEW_BROKER && it.leaderships > 0) {
            return Ok(None);
        }
        let kill = self.begin_on(Fault::Kill, &[NEW_BROKER])?;
        thread::sleep(HEAL_AFTER);
        self.site().wait_for_healing()?;
        *quorum = self.site().cluster.wait_for_leader(0)?;
        Ok(kill.map(|kill| kill.ending_after(Site::wait_until_healed)))
    }

    fn site(&mut self) -> &mut Site {
        self.faults.cluster
    }

    /// Returns a random delay. A quick run uses only the lowest quarter of the range.
    fn millis(&mut self, range: Range<usize>) -> Duration {
        let spread = range.len() / if self.schedule.is_quick() { 4 } else { 1 };
        self.faults.random.millis(range.start..range.start + spread)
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
