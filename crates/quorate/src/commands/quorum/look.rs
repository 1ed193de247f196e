//! Looks at a quorum again and again, through any of its nodes, for the commands that change it.

use std::io::Write as _;
use std::time::Duration;

use quorate_core::Endpoint;
use quorate_wire::Uuid;
use quorate_wire::message::{DescribeReplicaResponse, DescribedChanges, Listener, ReplicaState};
use tokio::time::{Instant, sleep};

use super::balance::{Voters, is_live, silence};
use super::survey::{Account, Survey};
use crate::failure::{Exit, Failure};

/// Between two looks.
const PAUSE: Duration = Duration::from_millis(200);

/// Waits a moment for what comes at once in a healthy quorum: that is not told, and no timeout forbids it.
pub(super) async fn glance() {
    sleep(Duration::from_millis(20)).await;
}

/// Runs a conversation with a quorum.
pub(super) fn block_on<T>(talk: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| {
        Failure::new(format!("cannot start the network: {error}")).exit(Exit::Internal)
    })?;
    runtime.block_on(talk)
}

/// Whom to ask, for how long, and what was said last.
pub(super) struct Watch {
    /// As given, and then everybody that the leader told of.
    known: Vec<Endpoint>,
    began: Instant,
    /// The leader's epoch, and when it was first seen since then.
    first_look: Option<(i32, Instant)>,
    patience: Duration,
    said: String,
}

/// A quorum at one moment.
#[derive(Clone, Debug)]
pub(super) struct Quorum {
    /// What its leader says.
    pub(super) account: Account,
    /// Everybody that was asked.
    pub(super) survey: Survey,
    /// For how long this leader had been watched before this look.
    watched: Duration,
}

impl Watch {
    pub(super) fn new(known: Vec<Endpoint>, patience: Duration) -> Watch {
        Watch { known, began: Instant::now(), first_look: None, patience, said: String::new() }
    }

    /// Finds the leader, and asks it.
    pub(super) async fn look(&mut self) -> Result<Quorum, Failure> {
        loop {
            let now = Instant::now();
            let mut survey = Survey::of(&self.known).await;
            if let Some(account) = survey.ask_leader().await {
                for listener in account.nodes.iter().filter_map(|node| node.listeners.first()) {
                    let endpoint = Endpoint::new(&listener.host, listener.port);
                    if !self.known.contains(&endpoint) {
                        self.known.push(endpoint);
                    }
                }
                let epoch = account.partition.leader_epoch;
                self.first_look.take_if(|(seen, _)| *seen != epoch);
                let (_, first) = *self.first_look.get_or_insert((epoch, now));
                return Ok(Quorum { account, survey, watched: now - first });
            }
            if survey.nodes.is_empty() {
                self.wait(no_controller(&survey)).await?;
            } else {
                let step = "`quorate quorum describe` has each node's own view";
                self.wait(Failure::new("there is no leader").next(step)).await?;
            }
        }
    }

    /// Begins to count the time anew, when something has gone forward.
    pub(super) fn renew(&mut self) {
        (self.began, self.first_look) = (Instant::now(), None);
    }

    /// Waits for the commit of what is in the leader's log. A busy one always has something on its way.
    pub(super) async fn wait_for_commit(&mut self, what: &str) -> Result<(), Failure> {
        if self.began.elapsed() < Duration::from_secs(1) {
            glance().await;
            return Ok(());
        }
        let reason = format!(
            "{what} in the leader's log, whose latest voters are not known to be committed"
        );
        self.wait(Failure::new(reason).next("see that a majority of them runs")).await
    }

    /// Waits a moment for something to change, and says on stderr why, once.
    ///
    /// # Errors
    /// This reason, once the time is over.
    pub(super) async fn wait(&mut self, reason: Failure) -> Result<(), Failure> {
        if self.began.elapsed() >= self.patience {
            return Err(reason);
        }
        let first = reason.message.lines().next().unwrap_or_default().to_owned();
        if first != self.said {
            // Nobody is hurt if it does not show.
            let _ = writeln!(
                std::io::stderr(),
                "waiting, for {} s at the most: {first}",
                self.patience.as_secs()
            );
            self.said = first;
        }
        sleep(PAUSE).await;
        Ok(())
    }
}

/// Nobody answers at all.
pub(super) fn no_controller(survey: &Survey) -> Failure {
    let first = survey.silent.first();
    let first = first.map(|silent| format!(": {}: {}", silent.endpoint, silent.reason));
    Failure::new(format!("no controller answers{}", first.unwrap_or_default()))
        .next("check --bootstrap-controller, and that a controller runs there")
}

impl Quorum {
    /// The voters that the leader uses, committed or not.
    pub(super) fn voters(&self) -> Voters {
        Voters::of(&self.account.partition)
    }

    pub(super) fn voter(&self, id: i32) -> Option<&ReplicaState> {
        self.account.partition.current_voters.iter().find(|voter| voter.replica_id == id)
    }

    /// Whether a voter counts as live, but has not fetched while it was watched: it may have just died. Within seconds it has
    /// either fetched or counts no more.
    pub(super) fn is_in_doubt(&self, id: i32) -> bool {
        let partition = &self.account.partition;
        let watched = i64::try_from(self.watched.as_millis()).unwrap_or(i64::MAX);
        id != partition.leader_id
            && self.voter(id).is_some_and(|voter| {
                is_live(partition, voter) && silence(partition, voter) >= watched
            })
    }

    /// The observers of this id that fetch.
    pub(super) fn live_observers(&self, id: i32) -> Vec<&ReplicaState> {
        let partition = &self.account.partition;
        let of_id = partition.observers.iter().filter(|observer| observer.replica_id == id);
        of_id.filter(|observer| is_live(partition, observer)).collect()
    }

    /// A node's own view, if it has one and was asked.
    pub(super) fn view(&self, id: i32) -> Option<&DescribeReplicaResponse> {
        self.survey.views().map(|(_, view)| view).find(|view| view.node_id == id)
    }

    /// The leader's own view; a Java leader has none.
    pub(super) fn leaders_view(&self) -> Option<&DescribeReplicaResponse> {
        self.view(self.account.partition.leader_id)
    }

    /// What a Quorate leader knows of changes.
    pub(super) fn changes(&self) -> Option<&DescribedChanges> {
        self.leaders_view()?.changes.as_ref()
    }

    /// The leader's epoch and log end.
    pub(super) fn end(&self) -> Option<(i32, i64)> {
        let partition = &self.account.partition;
        let all = partition.current_voters.iter().chain(&partition.observers);
        let mut leader = all.filter(|replica| replica.replica_id == partition.leader_id);
        leader.next().map(|leader| (partition.leader_epoch, leader.log_end_offset))
    }

    /// Whether voters have directories: only then they can be changed.
    pub(super) fn is_reconfigurable(&self) -> bool {
        match self.leaders_view() {
            Some(view) => view.kraft_version > 0,
            None => {
                let mut voters = self.account.partition.current_voters.iter();
                voters.any(|voter| voter.replica_directory_id != Uuid::ZERO)
            }
        }
    }

    /// The name of the listener by which controllers speak to each other, as the voters have it.
    pub(super) fn default_listener(&self) -> Option<&str> {
        let listeners: Vec<&Listener> =
            self.account.nodes.iter().flat_map(|node| &node.listeners).collect();
        let asked = &self.account.endpoint;
        let is_asked = |l: &&&Listener| l.host == *asked.host && l.port == asked.port;
        let name = listeners.iter().find(is_asked).or(listeners.first());
        name.map(|listener| listener.name.as_str())
    }
}

/// Whether what a leader's log has is committed: its high watermark passes the end that the log had when it was seen there.
#[derive(Debug, Default)]
pub(super) struct Settling(Option<(i32, i64)>);

impl Settling {
    /// Looks once more at what is in the leader's log.
    pub(super) fn is_committed(&mut self, quorum: &Quorum) -> bool {
        let (seen, end) = (self.0, quorum.end());
        match (seen, end) {
            (Some((epoch, at)), Some((current, _))) if epoch == current => {
                quorum.account.partition.high_watermark >= at
            }
            _ => {
                self.0 = end;
                end.is_some_and(|(_, end)| quorum.account.partition.high_watermark >= end)
            }
        }
    }
}
