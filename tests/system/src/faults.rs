//! The faults that `kill-loop`, `linearizability`, `chaos` and `half-dead` inject into processes.
//!
//! A check implements [`Cluster`], decides which [`Fault`] hits which nodes and when, and judges
//! the result. [`Injector::begin`] has one arm for each fault, which also says how the fault ends.

mod disk;

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result};
use quorate_storage::LOG_DIR;
use quorate_testkit::{End, Process, Signal, wait_for};
use serde::{Deserialize, Serialize};

pub use self::disk::Disk;
use crate::damage::Damage;
use crate::network::{self, Cut};
use crate::random::Random;

/// A fault of one or more nodes, the victims. Those that it stops restart when it ends.
#[derive(Clone, Copy)]
pub enum Fault {
    Kill,
    /// SIGTERM. The victims have exited when the fault has begun.
    Stop,
    /// SIGTERM. The victims need not exit until the fault ends, so other faults can interrupt them.
    Shutdown,
    Pause,
    /// A kill. Each [`Injector::sustain`] then starts the victims, or kills them again.
    CrashLoop,
    /// A fault of the data directory. After a full or failed disk, the victims restart.
    Disk(Disk),
    /// A kill, and the [next kind of damage](Injector::next_damage).
    DamagedDisk,
    /// A kill, and the loss of the whole data directory.
    WipedDisk,
    /// A kill, and the loss of `quorum-state`.
    DeletedQuorumState,
    /// The links between the victims and the other nodes fail. Clients still reach all nodes.
    Partition(Cut),
    /// A partition in one random direction.
    OneWayPartition(Cut),
}

/// The nodes of a check.
pub trait Cluster: Sized + 'static {
    type Id: Copy + Debug + PartialEq + Into<i32> + 'static;

    /// The limit for a process to exit after a signal.
    const EXIT_TIMEOUT: Duration;

    /// Returns all nodes, running or not.
    fn ids(&self) -> Vec<Self::Id>;

    /// Returns the directory that holds a controller's metadata log.
    fn data_dir(&self, id: Self::Id) -> Result<PathBuf>;

    /// Returns the directories that a [`Fault::Disk`] hits. Each of their files is an argument.
    fn busy_dirs(&self, id: Self::Id) -> Result<Vec<PathBuf>> {
        Ok(vec![self.data_dir(id)?])
    }

    fn process(&mut self, id: Self::Id) -> Result<&mut Process>;

    /// Hands over a process that is about to be ended. Its node counts as stopped from then on.
    fn take_process(&mut self, id: Self::Id, how: End) -> Result<Process>;

    /// Starts stopped nodes.
    fn restart_all(&mut self, ids: &[Self::Id]) -> Result<()>;

    /// Waits until a node that has just started responds.
    fn wait_until_serving(&mut self, _id: Self::Id) -> Result<()> {
        Ok(())
    }

    /// Checks a node whose process has exited as requested.
    fn check_exit(&mut self, _id: Self::Id, _how: End, _status: ExitStatus) -> Result<()> {
        Ok(())
    }

    /// Lets time pass. A check that must keep reading its nodes' output does that here.
    fn wait(&mut self, time: Duration) -> Result<()> {
        thread::sleep(time);
        Ok(())
    }

    /// Kills nodes at the same time, and waits until they have exited.
    fn kill(&mut self, ids: &[Self::Id]) -> Result<()> {
        Exits::request(self, ids, End::Kill)?.wait(self)
    }

    /// Sends SIGTERM to nodes at the same time, and waits until they have exited.
    fn stop(&mut self, ids: &[Self::Id]) -> Result<()> {
        Exits::request(self, ids, End::Terminate)?.wait(self)
    }

    /// Damages the directory of a stopped controller, and returns the damage done.
    fn damage(&mut self, id: Self::Id, how: Damage, random: &mut Random) -> Result<Damage> {
        how.apply(&self.data_dir(id)?.join(LOG_DIR), &mut random.0)
    }

    /// Returns the path of a controller's `quorum-state`.
    fn quorum_state(&self, id: Self::Id) -> Result<PathBuf> {
        Ok(self.data_dir(id)?.join(LOG_DIR).join("quorum-state"))
    }
}

/// Processes that have been signalled to exit.
struct Exits<C: Cluster> {
    processes: Vec<(C::Id, Process)>,
    how: End,
}

impl<C: Cluster> Exits<C> {
    fn request(cluster: &mut C, ids: &[C::Id], how: End) -> Result<Self> {
        let take = |&id: &C::Id| Ok((id, cluster.take_process(id, how)?));
        let mut processes = ids.iter().map(take).collect::<Result<Vec<_>>>()?;
        let signal = if how == End::Kill { Signal::KILL } else { Signal::TERM };
        processes.iter_mut().try_for_each(|(_, process)| process.signal(signal))?;
        Ok(Exits { processes, how })
    }

    fn wait(self, cluster: &mut C) -> Result<()> {
        for (id, mut process) in self.processes {
            let status = wait_for(&format!("the exit of node {id:?}"), C::EXIT_TIMEOUT, || {
                cluster.wait(Duration::from_millis(2))?;
                process.try_wait()
            })?;
            cluster.check_exit(id, self.how, status)?;
        }
        Ok(())
    }
}

/// The step that ends a fault. It returns whether the fault took effect.
type Undo<C> = Box<dyn FnOnce(&mut C) -> Result<bool>>;

/// A fault that has begun.
#[must_use = "a fault lasts until it is ended"]
pub struct Active<C: Cluster> {
    /// The victims, and the choices that the fault made.
    pub detail: String,
    undo: Undo<C>,
    /// The nodes that are in a crash loop.
    looping: Vec<C::Id>,
}

impl<C: Cluster> Active<C> {
    /// Returns a fault that always takes effect, and that `undo` ends.
    pub fn new(victims: &[C::Id], undo: impl FnOnce(&mut C) -> Result<()> + 'static) -> Self {
        let undo = Box::new(|cluster: &mut C| undo(cluster).map(|()| true));
        Active { detail: format!("{victims:?}"), undo, looping: Vec::new() }
    }

    /// Makes the end of the fault begin with another step.
    pub fn ending_after(self, step: impl FnOnce(&mut C) -> Result<()> + 'static) -> Self {
        let Active { detail, undo, looping } = self;
        Active {
            detail,
            looping,
            undo: Box::new(|cluster| step(cluster).and_then(|()| undo(cluster))),
        }
    }
}

/// Begins and ends faults, and makes a run's random choices.
pub struct Injector<'a, C> {
    pub cluster: &'a mut C,
    pub random: Random,
    check: &'static str,
    start: Instant,
    unused_damage: Vec<Damage>,
}

impl<'a, C: Cluster> Injector<'a, C> {
    /// `check` is the prefix of the printed lines.
    pub fn new(check: &'static str, cluster: &'a mut C, random: Random) -> Self {
        Injector { cluster, random, check, start: Instant::now(), unused_damage: Vec::new() }
    }

    /// Begins a fault on running nodes.
    pub fn begin(&mut self, fault: Fault, victims: &[C::Id]) -> Result<Active<C>> {
        let ids = victims.to_vec();
        let mut others = self.cluster.ids();
        others.retain(|id| !victims.contains(id));
        let mut restart = Active::new(victims, move |cluster: &mut C| cluster.restart_all(&ids));
        match fault {
            Fault::Kill => self.cluster.kill(victims).map(|()| restart),
            Fault::Stop => self.cluster.stop(victims).map(|()| restart),
            Fault::Shutdown => {
                let exits = Exits::request(self.cluster, victims, End::Terminate)?;
                Ok(restart.ending_after(|cluster| exits.wait(cluster)))
            }
            Fault::Pause => {
                signal(self.cluster, victims, Signal::STOP)?;
                let ids = victims.to_vec();
                Ok(Active::new(victims, move |cluster| signal(cluster, &ids, Signal::CONT)))
            }
            Fault::CrashLoop => {
                self.cluster.kill(victims)?;
                let looping = victims.to_vec();
                Ok(Active { looping, ..restart.ending_after(discard(victims)) })
            }
            Fault::Disk(how) => {
                let attach = |&id: &C::Id| {
                    how.attach(self.cluster.process(id)?.id(), &self.cluster.busy_dirs(id)?)
                };
                let tracers = victims.iter().map(attach).collect::<Result<Vec<_>>>()?;
                let detach = move |_: &mut C| {
                    drop(tracers);
                    Ok(())
                };
                Ok(match how {
                    Disk::Slow | Disk::Hung => Active::new(victims, detach),
                    Disk::Full | Disk::Failed => {
                        restart.ending_after(discard(victims)).ending_after(detach)
                    }
                })
            }
            Fault::DamagedDisk => {
                self.cluster.kill(victims)?;
                for &id in victims {
                    let how = self.next_damage()?;
                    let done = self.cluster.damage(id, how, &mut self.random)?;
                    restart.detail += &format!(" {done:?}");
                }
                Ok(restart)
            }
            Fault::WipedDisk => {
                self.cluster.kill(victims)?;
                for &id in victims {
                    let dir = self.cluster.data_dir(id)?;
                    fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())?;
                }
                Ok(restart)
            }
            Fault::DeletedQuorumState => {
                self.cluster.kill(victims)?;
                victims.iter().try_for_each(|&id| delete_quorum_state(self.cluster, id))?;
                Ok(restart)
            }
            Fault::Partition(how) => partition(victims, &others, how),
            Fault::OneWayPartition(how) => match self.random.one_in(2) {
                true => cut(&[[victims, &others]], how),
                false => cut(&[[&others, victims]], how),
            },
        }
    }

    /// Lets a fault go on for a time. A node in a crash loop is up in one call, and down in the next.
    pub fn sustain(&mut self, active: &Active<C>, time: Duration) -> Result<()> {
        for &id in &active.looping {
            if self.cluster.process(id).is_ok() {
                self.cluster.kill(&[id])?;
                self.cluster.wait(3 * time)?;
            } else {
                self.cluster.restart_all(&[id])?;
                self.cluster.wait_until_serving(id)?;
            }
        }
        self.cluster.wait(time)
    }

    /// Ends a fault. Returns whether it took effect.
    pub fn end(&mut self, active: Active<C>) -> Result<bool> {
        (active.undo)(self.cluster)
    }

    /// Ends faults in a random order.
    pub fn end_all(&mut self, all: impl IntoIterator<Item = Active<C>>) -> Result<()> {
        self.random.shuffled(all).into_iter().try_for_each(|active| self.end(active).map(drop))
    }

    /// Begins a fault, and ends it after a random time.
    pub fn inject(&mut self, fault: Fault, victims: &[C::Id], millis: Range<usize>) -> Result<()> {
        let active = self.begin(fault, victims)?;
        self.sleep(millis)?;
        self.end(active).map(drop)
    }

    /// Orders possible victims at random, except that `first` comes first if it is among them.
    pub fn order(&mut self, ids: Vec<C::Id>, first: Option<C::Id>) -> Vec<C::Id> {
        let mut ids = self.random.shuffled(ids);
        ids.sort_by_key(|id| Some(*id) != first);
        ids
    }

    /// Returns a random kind of damage. Each is used once before any is repeated.
    pub fn next_damage(&mut self) -> Result<Damage> {
        if self.unused_damage.is_empty() {
            self.unused_damage = self.random.shuffled(Damage::ALL);
        }
        self.unused_damage.pop().context("no kind of damage")
    }

    /// Waits for a random time.
    pub fn sleep(&mut self, millis: Range<usize>) -> Result<()> {
        self.cluster.wait(self.random.millis(millis))
    }

    /// Returns the time since the start of the run.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Prints a line with the time.
    pub fn say(&self, text: &str) {
        println!("{}: {:6.1} s: {text}", self.check, self.elapsed().as_secs_f64());
    }
}

/// Returns a step that kills those of the nodes that still run.
fn discard<C: Cluster>(ids: &[C::Id]) -> impl FnOnce(&mut C) -> Result<()> + use<C> {
    let mut ids = ids.to_vec();
    move |cluster| {
        ids.retain(|id| cluster.process(*id).is_ok());
        ids.into_iter().try_for_each(|id| cluster.take_process(id, End::Kill).map(drop))
    }
}

/// Deletes a stopped controller's `quorum-state`, which must exist.
pub fn delete_quorum_state<C: Cluster>(cluster: &C, id: C::Id) -> Result<()> {
    let file = cluster.quorum_state(id)?;
    fs::remove_file(&file).with_context(|| file.display().to_string())
}

/// Begins a partition between two sides. A node on neither side still reaches both.
pub fn partition<C: Cluster>(left: &[C::Id], right: &[C::Id], how: Cut) -> Result<Active<C>> {
    cut(&[[left, right], [right, left]], how)
}

/// Cuts all links from each group of senders to its receivers. The end of one cut ends all.
pub(crate) fn cut<C: Cluster>(directions: &[[&[C::Id]; 2]], how: Cut) -> Result<Active<C>> {
    let (mut links, mut details) = (Vec::new(), Vec::new());
    for [senders, receivers] in directions {
        for (&from, &to) in senders.iter().flat_map(|a| receivers.iter().map(move |b| (a, b))) {
            links.push((u8::try_from(from.into())?, u8::try_from(to.into())?));
        }
        details.push(format!("{senders:?} to {receivers:?}"));
    }
    network::cut(&links, how)?;
    Ok(Active {
        detail: details.join(", "),
        looping: Vec::new(),
        undo: Box::new(|_| Ok(network::heal()? > 0)),
    })
}

fn signal<C: Cluster>(cluster: &mut C, ids: &[C::Id], signal: Signal) -> Result<()> {
    ids.iter().try_for_each(|&id| cluster.process(id)?.signal(signal))
}

/// Counts of events by name, such as the faults that took effect.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Counts(pub BTreeMap<String, u64>);

impl Counts {
    /// Returns a count of zero for each name.
    pub fn zero(names: impl IntoIterator<Item = String>) -> Counts {
        Counts(names.into_iter().map(|name| (name, 0)).collect())
    }

    pub fn add(&mut self, name: &str) {
        *self.0.entry(name.to_owned()).or_default() += 1;
    }

    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns the names whose count is still zero.
    pub fn missing(&self) -> Vec<&str> {
        self.0.iter().filter(|(_, count)| **count == 0).map(|(name, _)| name.as_str()).collect()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().map(|(name, count)| format!("{name}: {count}"));
        f.write_str(&entries.collect::<Vec<_>>().join(", "))
    }
}
