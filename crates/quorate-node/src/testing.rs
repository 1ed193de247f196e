//! Tests of an [`App`]: [`check`] for a unit test, and a [`Cluster`] in one process.
//!
//! A cluster's nodes use real threads, files and loopback sockets. For reproducible runs with disk and
//! network faults, see `quorate_sim::app`.

mod network;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs};

use tokio::time::{sleep, timeout};

use self::network::Network;
use crate::app::{self, App, Builder, Replicated, Result};

const LEADER_TIMEOUT: Duration = Duration::from_secs(60);

type Settings<A> = Box<dyn Fn(Builder<A>) -> Builder<A> + Send + Sync>;

/// Checks that an application follows the rules of [`App`], and returns its replies. It needs no
/// runtime and no network, and waits for no timer.
///
/// It applies the commands a millisecond apart, and then jumps to each deadline: up to one for each
/// command and 100 more, within 100 years. If a timer still repeats then, it skips three more days in
/// doubling steps. After any deadlines, and for any state on disk, it applies the commands again, and
/// discards those replies. If no deadline has passed, a command that fails the second time only ends
/// that repetition. After each step it compares the state with copies:
///
/// | Rule | Test |
/// |---|---|
/// | `apply`, `on_deadline` and `digest` are deterministic. | A second copy takes the same steps. |
/// | A bad command is refused in the reply. | No step may fail or panic. |
/// | `snapshot` and `digest` work on every state. | They are called before the first command too. |
/// | A snapshot's view never changes. | It is read only after the next step, or after a load. It may then fail, but not have other content. |
/// | `load` reads all items, and replaces the whole state. | A new and an older copy load each snapshot. The new one takes the next step. |
/// | `open` returns what `commit` has stored, and `None` only for a state in memory. | Copies are closed and opened again. |
/// | `apply` sees the changes that are not committed yet. | Copies take many steps in one batch, and are then reopened. |
/// | So does `next_deadline`. | It must be the same before and after `commit`. |
/// | Only `commit` stores a change or a load. | Copies are dropped before `commit`, and in the middle of `load`. |
/// | `on_deadline` handles all that is due. | No deadline may stay due for 3,000 calls. |
/// | `required_version` is at most `version`. | They are compared for each command. |
///
/// The copies must agree in their next deadline, their replies and their [digest](App::digest).
/// Without a digest, their snapshot items must have the same bytes, in any order. The bytes of a
/// database file depend on where the commits fall. So if `load` reads a stream, or a commit alone
/// changes the snapshot, copies with other batches are compared only by deadlines and replies.
///
/// The check interrupts `load` with a truncated snapshot. A `load` that unwraps then prints panics,
/// which do not fail the check.
///
/// **It cannot test:**
///
/// - that `commit` is atomic in itself, as one transaction or one rename is, or survives a power cut;
/// - for such a file without a digest, a change that a long batch loses and no reply shows;
/// - what a kill leaves behind, because a dropped copy runs its destructors;
/// - a dependence on something that all copies share, such as the machine, the build or the date;
/// - that `version` rises with a new command or digest, and that `required_version` is high enough;
/// - that `snapshot`, `digest` and `next_deadline` are cheap;
/// - code that your commands do not reach, and state that neither the comparison nor a reply shows.
///
/// `open` returns the application for a temporary directory. A state on disk must keep its files
/// there, because the same directory is passed again to reopen it. The [guide](app::guide::testing#unit-tests)
/// has an example.
///
/// # Errors
/// A rule is broken. The message names the step, the rule and the remedy. It counts commands from 1.
pub fn check<A: App>(
    mut open: impl FnMut(&Path) -> Result<A>,
    commands: impl IntoIterator<Item = A::Command>,
) -> Result<Vec<A::Reply>> {
    let root = temporary_path()?;
    let open = |store: usize| {
        let dir = root.join(store.to_string());
        fs::create_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        open(&dir)
    };
    let replies = quorate_app::check(open, commands);
    drop(fs::remove_dir_all(&root));
    replies
}

fn temporary_path() -> Result<PathBuf> {
    Ok(std::env::temp_dir().join(format!("quorate-{}", crate::raw::random_directory_id()?)))
}

/// Nodes with the ids 1, 2, 3 and so on, in a temporary directory. Dropping it stops the nodes and
/// deletes the directory.
///
/// The methods panic if an id is unknown.
pub struct Cluster<A: App> {
    dir: PathBuf,
    nodes: Vec<Option<Replicated<A>>>,
    network: Network,
    app: Box<dyn Fn(i32) -> A + Send + Sync>,
    settings: Settings<A>,
}

impl<A: App> Cluster<A> {
    /// Starts this many voters and waits for a leader. `app` is called with the id of each node
    /// that starts or restarts.
    ///
    /// # Errors
    /// A node cannot start, or no leader is elected.
    pub async fn start(
        voters: i32,
        app: impl Fn(i32) -> A + Send + Sync + 'static,
    ) -> Result<Cluster<A>> {
        Cluster::start_with(voters, app, |builder| builder).await
    }

    /// Like [`start`](Cluster::start), with a function that changes the settings of each node.
    ///
    /// # Errors
    /// A node cannot start, or no leader is elected.
    pub async fn start_with(
        voters: i32,
        app: impl Fn(i32) -> A + Send + Sync + 'static,
        settings: impl Fn(Builder<A>) -> Builder<A> + Send + Sync + 'static,
    ) -> Result<Cluster<A>> {
        let mut cluster = Cluster {
            dir: temporary_path()?,
            nodes: Vec::new(),
            network: Network::default(),
            app: Box::new(app),
            settings: Box::new(settings),
        };
        fs::create_dir(&cluster.dir)?;
        for _ in 0..voters {
            cluster.add_slot().await?;
        }
        for id in cluster.ids() {
            let voters = cluster.ids().map(|id| (id, cluster.address(id)));
            app::format(cluster.dir(id), "test", id).voters(voters)?;
            cluster.restart(id).await?;
        }
        let voting = timeout(LEADER_TIMEOUT, cluster.all_can_vote()).await;
        voting.map_err(|_| "the first voters have not all heard from each other")?;
        cluster.leader().await?;
        Ok(cluster)
    }

    /// Waits until each first voter has heard from the others, or has copied a leader's log. Until
    /// then, the cluster would not survive the loss of its leader.
    async fn all_can_vote(&self) {
        for node in self.nodes.iter().flatten() {
            while node.metrics().await.storage.repair.is_some() {
                sleep(Duration::from_millis(5)).await;
            }
        }
    }

    /// The ids of all nodes, running or not.
    pub fn ids(&self) -> impl Iterator<Item = i32> + use<A> {
        (1..).take(self.nodes.len())
    }

    /// Returns a node. It panics if the node was killed.
    pub fn node(&self, id: i32) -> Replicated<A> {
        self.nodes[index(id)].clone().unwrap_or_else(|| panic!("node {id} is not running"))
    }

    /// The advertised `host:port` of a node.
    pub fn address(&self, id: i32) -> String {
        self.network.address(id).to_string()
    }

    /// The directory of a node's log.
    pub fn dir(&self, id: i32) -> PathBuf {
        self.dir.join(id.to_string())
    }

    /// Waits for a leader that a majority of its voters follows and can reach, and returns its id.
    ///
    /// # Errors
    /// There is none within a minute.
    pub async fn leader(&self) -> Result<i32> {
        let elected = async {
            loop {
                match self.find_leader() {
                    Some(id) => return id,
                    None => sleep(Duration::from_millis(5)).await,
                }
            }
        };
        Ok(timeout(LEADER_TIMEOUT, elected).await.map_err(|_| "the cluster has no leader")?)
    }

    /// Starts a new node as an observer, and returns its id.
    ///
    /// # Errors
    /// The node cannot start.
    pub async fn join(&mut self) -> Result<i32> {
        let id = self.add_slot().await?;
        app::format(self.dir(id), "test", id).joining()?;
        self.restart(id).await?;
        Ok(id)
    }

    /// Stops a node as if it crashed: its connections close, and it does not hand over. Its files
    /// are still closed cleanly.
    pub async fn kill(&mut self, id: i32) {
        self.network.set_listener(id, None);
        if let Some(node) = self.nodes[index(id)].take() {
            node.abandon_writes();
            drop(node.shutdown().await);
        }
    }

    /// Starts a node again with a new application. A running node is killed first.
    ///
    /// # Errors
    /// The node cannot start.
    pub async fn restart(&mut self, id: i32) -> Result<()> {
        self.kill(id).await;
        let builder = Replicated::builder(self.dir(id))
            .listen("127.0.0.1:0")
            .advertise(self.address(id))
            .peers(self.ids().map(|id| self.address(id)))
            .configure(|config| {
                config.core.election_timeout = Duration::from_millis(200);
                config.core.election_backoff_max = Duration::from_millis(200);
                config.core.fetch_timeout = Duration::from_secs(1);
                config.core.fetch_max_wait = Duration::from_millis(200);
                config.core.shutdown_timeout = Duration::from_millis(100);
            });
        let node = (self.settings)(builder).start((self.app)(id)).await?;
        self.network.set_listener(id, node.local_addresses().first().copied());
        self.nodes[index(id)] = Some(node);
        Ok(())
    }

    /// Separates these nodes from all others, in both directions, and ends any earlier partition.
    /// Administrative clients, including voter changes, still reach every node. So do nodes that
    /// use TLS, because their requests cannot be told apart.
    pub fn partition(&self, side: &[i32]) {
        self.network.partition(side);
    }

    /// Ends the partition.
    pub fn heal(&self) {
        self.partition(&[]);
    }

    async fn add_slot(&mut self) -> Result<i32> {
        let id = self.ids().last().unwrap_or(0) + 1;
        self.network.add(id).await?;
        self.nodes.push(None);
        Ok(id)
    }

    fn find_leader(&self) -> Option<i32> {
        let all: Vec<_> = self.nodes.iter().flatten().map(Replicated::status).collect();
        let leader = all.iter().filter(|status| status.is_leader()).find(|leader| {
            let followers = all.iter().filter(|status| {
                (status.epoch, status.leader) == (leader.epoch, leader.leader)
                    && leader.voters.contains(&status.id)
                    && self.network.connects(status.id, leader.id)
            });
            followers.count() * 2 > leader.voters.len()
        });
        leader.map(|status| status.id)
    }
}

fn index(id: i32) -> usize {
    usize::try_from(id).ok().and_then(|id| id.checked_sub(1)).expect("node ids start at 1")
}

impl<A: App> Drop for Cluster<A> {
    fn drop(&mut self) {
        let nodes: Vec<_> = self.nodes.drain(..).flatten().collect();
        nodes.iter().for_each(Replicated::abandon_writes);
        // The nodes stop on their own threads, so a small runtime of its own can wait for them.
        let stop = std::thread::spawn(move || {
            quorate_admin::block_on(async {
                for node in nodes {
                    drop(node.shutdown().await);
                }
                Ok(())
            })
        });
        drop(stop.join());
        drop(fs::remove_dir_all(&self.dir));
    }
}

impl<A: App> fmt::Debug for Cluster<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cluster { dir, nodes, .. } = self;
        f.debug_struct("Cluster").field("dir", dir).field("nodes", nodes).finish_non_exhaustive()
    }
}
