//! An [`App`] under simulation.
//!
//! Every node runs the application with the production code for sessions and forwarding. Clients
//! write on all nodes and retry across crashes and elections. In addition to the Raft checkers, a
//! run fails if a command is applied twice, if a reply or a digest differs between replicas, if a
//! snapshot does not restore the state, or if the application returns an error or panics.
//!
//! A run lasts about 30 simulated seconds and waits for no later deadline, and every restart gets an
//! empty store. `quorate_node::testing::check` covers both: use it too.
//!
//! `examples/counter.rs` is a complete example.

mod checked;
mod clients;
mod history;
pub mod leases;
mod reports;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use anyhow::bail;
use bytes::Bytes;
use quorate_app::{App, Machine, Proposal, Snapshot, SnapshotReader, Update, Writer};
use quorate_core::{Epoch, Instant, NodeId};
use quorate_driver::service::{HostConfig, ServiceHost};

pub use self::checked::Checked;
use self::clients::AppClients;
use crate::clock::MS;
use crate::machine::CLUSTER;
use crate::plan::{Action, Generation, Plan};
use crate::random::{Digest, Random};
use crate::runner::{Options, run_seeds};
use crate::scenarios::{self, Scenario};
use crate::service::Simulation;
use crate::statistics::Statistics;
use crate::workload::Workload;

/// The names of the checkers of this scenario.
pub const CHECKERS: &[&str] = &[history::NAME, leases::NAME];

/// The scenario for an [`Apps`] workload.
pub const SCENARIO: Scenario = Scenario {
    name: "app",
    row: None,
    about: "forwarded writes and sessions of the typed API, under every kind of fault",
    plan,
    expect: |_, _| Ok(()),
};

/// Runs these seeds with an application. `app` creates an empty one; a state on disk needs a new
/// store each time. `command` turns a random number into a command of at most about 3 KiB.
///
/// # Errors
/// A run fails. The message names its seed.
pub fn check<A: App>(
    seeds: Range<u64>,
    app: impl Fn() -> A + Send + Sync + 'static,
    command: impl Fn(u64) -> A::Command + Send + Sync + 'static,
) -> anyhow::Result<Statistics> {
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    match run_seeds(&SCENARIO, seeds, Options::with_jobs(jobs), &Apps::new(app, command))? {
        (statistics, None) => Ok(statistics),
        (_, Some((seed, failure))) => bail!("seed {seed}: {}: {}", failure.checker, failure.what),
    }
}

/// The workload in which every node runs an application. Use it with [`SCENARIO`] to
/// [trace](crate::story) a seed that [`check`] has reported.
pub struct Apps<A: App> {
    app: Arc<dyn Fn() -> A + Send + Sync>,
    command: Arc<dyn Fn(u64) -> A::Command + Send + Sync>,
    /// Whether a run ends only once no deadline is left.
    awaits_deadlines: bool,
}

impl<A: App> Apps<A> {
    /// Creates the workload from the same arguments as [`check`].
    pub fn new(
        app: impl Fn() -> A + Send + Sync + 'static,
        command: impl Fn(u64) -> A::Command + Send + Sync + 'static,
    ) -> Apps<A> {
        Apps { app: Arc::new(app), command: Arc::new(command), awaits_deadlines: false }
    }
}

impl<A: App> Workload for Apps<A> {
    type Machine = ServiceHost<Machine<Checked<A>>>;

    /// Creates a machine that only replays, for the snapshot checker.
    fn machine(&self, _: NodeId) -> Self::Machine {
        let report = |update| {
            if let Update::Failed(error) = update {
                panic!("{error}");
            }
        };
        let machine = Machine::open(Checked::new((self.app)(), None), CLUSTER, 0, |_| true, report);
        ServiceHost::new(machine.expect("the state is new"), HostConfig::new([0; 32]))
    }

    /// Builds a record that bypasses the clients. Their command ids are lower.
    fn command(&self, n: u64, _: usize) -> Bytes {
        let command = (1 << 63 | n, (self.command)(Random::new(n).number()));
        let mut writer = Writer::<(), ()>::new(0, CLUSTER, usize::MAX);
        let proposal = Proposal::of::<Checked<A>>(&command, None).expect("the command is valid");
        writer.submit(proposal, Instant::default(), ());
        writer.next_batch(Epoch(0)).expect("it was submitted").1.remove(0)
    }

    /// Ignores the order of the snapshot's items, which can come from a hash map.
    fn digest(&self, machine: &Self::Machine) -> u64 {
        let own = machine.service().state().read(|app| app.digest().ok()?).flatten();
        machine.service().records().into_iter().flatten().fold(
            own.unwrap_or(0),
            |sum: u64, record| {
                let mut digest = Digest::default();
                digest.add_bytes(&record);
                sum.wrapping_add(digest.value())
            },
        )
    }

    fn service(&self, plan: &Plan, seed: u64) -> Option<Simulation<Self::Machine>> {
        let clients = Box::new(AppClients::new(self.clone(), plan, seed));
        Some(Simulation { clients, host: |host| host })
    }
}

impl<A: App> Clone for Apps<A> {
    fn clone(&self) -> Apps<A> {
        Apps { app: self.app.clone(), command: self.command.clone(), ..*self }
    }
}

impl<A: App> fmt::Debug for Apps<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Apps").finish_non_exhaustive()
    }
}

/// The built-in application: a hash of all commands, which it also returns.
#[derive(Debug, Default)]
pub struct Chain(Digest);

impl App for Chain {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: &quorate_app::Context, command: u64) -> quorate_app::Result<u64> {
        self.0.add(command);
        Ok(self.0.value())
    }

    fn snapshot(&self) -> quorate_app::Result<Snapshot> {
        Ok(Snapshot::new([self.0.value()]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> quorate_app::Result<()> {
        self.0 = Digest::resumed(from.read()?);
        Ok(())
    }
}

fn plan(random: &mut Random) -> Plan {
    let base = random.pick(&["default", "snapshot-faults", "membership"]);
    let mut plan = (scenarios::find(base).expect("a built-in scenario").plan)(random);
    plan.generations.fill(Generation::Newest);
    plan.schedule.retain(|(_, action)| !matches!(action, Action::Propose { .. }));
    let mut at = 0;
    while at < plan.quiet_at {
        plan.at(at, Action::Propose { pick: random.number(), records: 0, size: 0 });
        let longest = if random.percent(50) { 2 * MS } else { 400 * MS };
        at += random.below(longest);
    }
    plan
}
