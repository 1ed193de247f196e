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
//! [`check`] makes commands from random numbers; `examples/counter.rs` is a complete example. If a
//! command needs an earlier reply, such as the id of a lease, use [`Apps::with_state`]. The
//! repository's `examples/coordinator` does so.

mod checked;
mod clients;
mod history;
pub mod leases;
mod reports;
mod rules;

use std::collections::BTreeMap;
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
pub use self::rules::Count;
use self::rules::{Kinds, Rules};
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
    Apps::new(app, command).run(seeds)
}

type Generator<A> = dyn Fn(&A, u64) -> <A as App>::Command + Send + Sync;

/// The workload in which every node runs an application. [Check](Apps::check) it, or use it with
/// [`SCENARIO`] to [trace](crate::story) a seed that has failed.
pub struct Apps<A: App> {
    app: Arc<dyn Fn() -> A + Send + Sync>,
    command: Arc<Generator<A>>,
    rules: Rules<A>,
    /// Whether a run ends only once no deadline is left.
    awaits_deadlines: bool,
}

/// The result of runs that have passed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The number of runs.
    pub runs: u64,
    /// The number of committed records.
    pub committed: u64,
    /// The commands of each of the [kinds](Apps::kinds).
    pub commands: BTreeMap<&'static str, Count>,
}

impl<A: App> Apps<A> {
    /// Creates the workload from the same arguments as [`check`].
    pub fn new(
        app: impl Fn() -> A + Send + Sync + 'static,
        command: impl Fn(u64) -> A::Command + Send + Sync + 'static,
    ) -> Apps<A> {
        Apps::with_state(app, move |_, number| command(number))
    }

    /// Like [`new`](Apps::new), but `command` also sees the state of a random replica. That state can
    /// be stale or empty, as a client's knowledge can. For a seed to reproduce a failure, the command
    /// must depend only on the two arguments, and not on the order of a hash map.
    pub fn with_state(
        app: impl Fn() -> A + Send + Sync + 'static,
        command: impl Fn(&A, u64) -> A::Command + Send + Sync + 'static,
    ) -> Apps<A> {
        Apps {
            app: Arc::new(app),
            command: Arc::new(command),
            rules: Rules::default(),
            awaits_deadlines: false,
        }
    }

    /// Adds a condition that must hold on every replica after each command, deadline and load.
    #[must_use]
    pub fn invariant(
        mut self,
        invariant: impl Fn(&A) -> quorate_app::Result<()> + Send + Sync + 'static,
    ) -> Apps<A> {
        self.rules.invariants.push(Arc::new(invariant));
        self
    }

    /// Counts the commands by their kind, and those whose reply is a success. [`check`](Apps::check)
    /// then fails unless some command has succeeded for each of `names`: a run in which all are refused
    /// tests little. Other kinds are only counted.
    #[must_use]
    pub fn kinds(
        mut self,
        names: &[&'static str],
        kind_of: impl Fn(&A::Command) -> &'static str + Send + Sync + 'static,
        is_success: impl Fn(&A::Reply) -> bool + Send + Sync + 'static,
    ) -> Apps<A> {
        self.rules.kinds = Some(Arc::new(Kinds::new(names, kind_of, is_success)));
        self
    }

    /// Runs these seeds.
    ///
    /// # Errors
    /// A run fails, and the message names its seed. Or no command of some kind has succeeded.
    pub fn check(self, seeds: Range<u64>) -> anyhow::Result<Report> {
        let statistics = self.run(seeds)?;
        let commands = self.rules.kinds.map(|kinds| kinds.finish()).transpose()?;
        Ok(Report {
            runs: statistics.runs,
            committed: statistics.committed,
            commands: commands.unwrap_or_default(),
        })
    }

    fn run(&self, seeds: Range<u64>) -> anyhow::Result<Statistics> {
        let jobs = std::thread::available_parallelism().map_or(1, usize::from);
        match run_seeds(&SCENARIO, seeds, Options::with_jobs(jobs), self)? {
            (statistics, None) => Ok(statistics),
            (_, Some((seed, failure))) => {
                bail!("seed {seed}: {}: {}", failure.checker, failure.what)
            }
        }
    }

    /// The command for this number, of a client that has seen no replica.
    fn first_command(&self, number: u64) -> A::Command {
        (self.command)(&(self.app)(), number)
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
        let app = Checked::new((self.app)(), Rules::default(), None);
        let machine = Machine::open(app, CLUSTER, 0, |_| true, report);
        ServiceHost::new(machine.expect("the state is new"), HostConfig::new([0; 32]))
    }

    /// Builds a record that bypasses the clients. Their command ids are lower.
    fn command(&self, n: u64, _: usize) -> Bytes {
        let command = (1 << 63 | n, self.first_command(Random::new(n).number()));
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
        Apps {
            app: self.app.clone(),
            command: self.command.clone(),
            rules: self.rules.clone(),
            ..*self
        }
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
