//! `cargo xtask interop voters`: each side takes the other's nodes into its quorum, and lets them go.
//!
//! Once a Java controller leads, once Quorate. Nodes of the other make become voters by commands of either side and by
//! themselves (KIP-1186), are removed, and lose their disks. The leader changes only at the end, when
//! Quorate transfers its leadership to a Java voter. A Java leader cannot do that.
//!
//! In a third case, an empty sole voter must tell an empty Java controller from one with records.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_admin::{BlockingConnection, Connector, Endpoint, block_on};
use quorate_testkit::{End, NodeSpec, Probe, ProcessCluster, Release, logs, stdout_of, wait_for};

use super::say_errors;
use crate::case::{Case, LONG_ELECTION_TIMEOUT, LONG_FETCH_TIMEOUT, Stage};
use crate::step::step;
use crate::voters::transfer;

/// Flags of `cargo xtask interop voters`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The release of Apache Kafka. Auto-join needs 4.2 or later.
    #[arg(long, value_name = "VERSION", default_value = "4.4.0")]
    version: String,
}

/// The class of kafka-metadata-quorum.
const METADATA_QUORUM: &str = "org.apache.kafka.tools.MetadataQuorumCommand";

/// The node that leads.
const LEADER: i32 = 1;
/// The one that is added and removed by commands.
const ADDED: i32 = 2;
/// The one that joins by itself.
const JOINS: i32 = 3;

/// How long a change may take: Java's nodes join at the pace of their fetch timeout.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) fn cases(options: &Options) -> Vec<Case> {
    let cases = [Side::Java, Side::Quorate].map(|leads| {
        let name = format!("interop::voters::{}-leads", leads.name().to_lowercase());
        Case::with_kafka(&name, &options.version, move |stage, release| {
            let mut voters = Voters::start(leads, release, stage)?;
            voters.run()?;
            Ok(format!("{} voter changes under one leader", voters.changes))
        })
    });
    let name = "interop::voters::empty-sole-voter";
    cases.into_iter().chain([Case::with_kafka(name, &options.version, empty_sole_voter)]).collect()
}

fn empty_sole_voter(stage: &Stage, release: &Release) -> Result<String> {
    let ours = NodeSpec::quorate().through_launcher();
    let ours = ours.properties("controller.quorum.auto.join.enable=true");
    let specs = [ours.clone(), NodeSpec::java(release), ours];
    let mut quorum = stage.builder().controllers(specs).initial_voters(1).format()?;
    let start_java = |quorum: &mut ProcessCluster| {
        quorum.start(ADDED)?;
        wait_for("the Java controller", PATIENCE, || {
            quorum.check()?;
            let address = Endpoint::new("127.0.0.1", quorum.port(ADDED)?);
            Ok(BlockingConnection::open(&Connector::plaintext(), &address, PATIENCE).ok().map(drop))
        })
    };
    let wait_for_voter = |quorum: &mut ProcessCluster, id| {
        let directory = quorum.directory(id)?;
        wait_for(&format!("the directory of node {id} among the voters"), PATIENCE, || {
            quorum.check()?;
            let voters = block_on(quorum.admin().leader())?.partition.current_voters;
            Ok(voters.iter().find(|it| it.replica_directory_id.to_string() == directory).map(drop))
        })
    };
    step(&stage.name, "creates a cluster beside an empty Java observer", || {
        start_java(&mut quorum)?;
        quorum.start_controllers()?;
        wait_for_voter(&mut quorum, JOINS)?;
        let log = fs::read_to_string(quorum.node(LEADER)?.log())?;
        ensure!(!log.contains("creates a cluster, although"), "a node counted as silent: {log}");
        quorum.run_quorum_command(&["add", &ADDED.to_string()])?;
        Ok(format!("voters {:?}", quorum.wait_for_voters()?.voters))
    })?;
    let lose_disk = |quorum: &mut ProcessCluster| {
        quorum.end(LEADER, End::Kill)?;
        quorum.lose_disk_to_standalone(LEADER)?;
        fs::write(quorum.node(LEADER)?.log(), "")?;
        quorum.start(LEADER)?;
        quorum.wait_for_log(LEADER, "the node joins it instead of creating another")?;
        Ok("under repair".to_owned())
    };
    step(&stage.name, "joins if only a Java follower is left", || {
        quorum.end(JOINS, End::Kill)?;
        lose_disk(&mut quorum)
    })?;
    step(&stage.name, "joins if that follower has lost its quorum-state", || {
        quorum.end(ADDED, End::Kill)?;
        fs::remove_file(quorum.node(ADDED)?.log_dir().join("quorum-state"))?;
        start_java(&mut quorum)?;
        lose_disk(&mut quorum)
    })?;
    quorum.start(JOINS)?;
    wait_for_voter(&mut quorum, LEADER)?;
    Ok(format!("one cluster, {} equal bytes", logs::compare_committed(&mut quorum)?.bytes))
}

/// Who leads; the others are of the other make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Java,
    Quorate,
}

impl Side {
    fn name(self) -> &'static str {
        match self {
            Side::Java => "Java",
            Side::Quorate => "Quorate",
        }
    }

    fn other(self) -> Side {
        match self {
            Side::Java => Side::Quorate,
            Side::Quorate => Side::Java,
        }
    }

    fn plan(self, release: &Release, leads: bool, joins: bool) -> NodeSpec {
        let spec = match self {
            Side::Java => NodeSpec::java(release),
            Side::Quorate if leads => {
                NodeSpec::quorate().args(&["--workload", "inflight=4,size=100,rate=50"])
            }
            Side::Quorate => NodeSpec::quorate(),
        };
        // The node that joins needs a short timeout. The other two reject its pre-votes.
        spec.properties(if joins {
            "controller.quorum.fetch.timeout.ms=4000"
        } else {
            LONG_FETCH_TIMEOUT
        })
        .properties(LONG_ELECTION_TIMEOUT)
        .properties(&format!("controller.quorum.auto.join.enable={joins}"))
    }
}

struct Voters {
    check: String,
    release: Release,
    leads: Side,
    quorum: ProcessCluster,
    epoch: i32,
    changes: u32,
}

impl Voters {
    fn start(leads: Side, release: &Release, stage: &Stage) -> Result<Voters> {
        let (check, other) = (stage.name.clone(), leads.other());
        let plans = [
            leads.plan(release, true, false),
            other.plan(release, false, false),
            other.plan(release, false, true),
        ];
        let mut quorum = stage.builder().controllers(plans).initial_voters(1).format()?;
        quorum.start(LEADER)?;
        quorum.start(ADDED)?;
        let epoch = quorum.wait_for_leader(0)?.epoch;
        Ok(Voters { check, release: release.clone(), leads, quorum, epoch, changes: 0 })
    }

    fn run(&mut self) -> Result<()> {
        let check = self.check.clone();
        let other = self.leads.other().name();
        self.step(&format!("quorate quorum add, {other}"), &[LEADER, ADDED], Voters::we_add)?;
        self.step("kafka-metadata-quorum removes it", &[LEADER], Voters::java_removes)?;
        self.step("kafka-metadata-quorum adds it", &[LEADER, ADDED], Voters::java_adds)?;
        self.step("quorate quorum remove", &[LEADER], Voters::we_remove)?;
        self.step(&format!("joins by itself, {other}"), &[LEADER, JOINS], |voters| {
            voters.quorum.start(JOINS)
        })?;
        self.step("a third one", &[LEADER, ADDED, JOINS], Voters::we_add_at_endpoint)?;
        self.step(
            &format!("{other} lost its disk, and takes its own place"),
            &[LEADER, ADDED, JOINS],
            Voters::lose_disk,
        )?;
        if self.leads == Side::Quorate {
            step(&check, "quorate quorum transfer, to a Java voter", || {
                self.quorum.wait_for_voters()?;
                let epoch = transfer::to_voter(&mut self.quorum, ADDED)?;
                Ok(format!("epoch {epoch}"))
            })?;
        }
        step(&check, "a Java leader refuses a transfer", || self.transfer_is_refused())?;
        step(&check, "the logs are the same", || {
            let compared = logs::compare_committed(&mut self.quorum)?;
            self.quorum.end_all()?;
            Ok(format!("{} bytes", compared.bytes))
        })?;
        say_errors(&check, &self.quorum)
    }

    /// One change, which must end with these voters under the same leader.
    fn step(
        &mut self,
        name: &str,
        wanted: &[i32],
        work: impl FnOnce(&mut Voters) -> Result<()>,
    ) -> Result<()> {
        let check = self.check.clone();
        step(&check, name, || {
            work(self)?;
            let port = self.quorum.port(LEADER)?;
            let account = wait_for(&format!("the voters {wanted:?}"), PATIENCE, || {
                self.quorum.check()?;
                Ok(Probe::new(port).describe()?.filter(|account| account.voters == wanted))
            })?;
            ensure!(
                (account.leader, account.epoch) == (LEADER, self.epoch),
                "node {} leads epoch {} without a reason",
                account.leader,
                account.epoch
            );
            self.changes += 1;
            // The commit of the change, and of what comes after.
            logs::compare_committed(&mut self.quorum)?;
            Ok(format!("epoch {}", account.epoch))
        })
    }

    fn transfer_is_refused(&mut self) -> Result<String> {
        let before = self.quorum.wait_for_leader(0)?;
        let result = self.quorum.run_quorum_command(&["transfer", "--to", &JOINS.to_string()]);
        let error = format!("{:#}", result.err().context("the transfer succeeded")?);
        ensure!(error.contains("is a Java controller"), "{error}");
        let after = self.quorum.wait_for_leader(0)?;
        ensure!(after.epoch == before.epoch, "{before:?} became {after:?}");
        Ok(format!("epoch {}", after.epoch))
    }

    fn java_adds(&mut self) -> Result<()> {
        let config = self.quorum.node(ADDED)?.config();
        self.metadata_quorum(&["--command-config", &config.display().to_string(), "add-controller"])
    }

    fn java_removes(&mut self) -> Result<()> {
        let (id, directory) = (ADDED.to_string(), self.quorum.directory(ADDED)?);
        self.metadata_quorum(&[
            "remove-controller",
            "--controller-id",
            &id,
            "--controller-directory-id",
            &directory,
        ])
    }

    fn metadata_quorum(&self, args: &[&str]) -> Result<()> {
        let mut java = self.release.java(METADATA_QUORUM);
        let leader = format!("127.0.0.1:{}", self.quorum.port(LEADER)?);
        java.args(["--bootstrap-controller", &leader]).args(args);
        stdout_of(&mut java).map(drop).context("kafka-metadata-quorum")
    }

    fn we_add(&mut self) -> Result<()> {
        self.quorum.run_quorum_command(&["add", &ADDED.to_string()]).map(drop)
    }

    fn we_add_at_endpoint(&mut self) -> Result<()> {
        let (id, endpoint) = (ADDED.to_string(), self.quorum.node(ADDED)?.endpoint());
        self.quorum.run_quorum_command(&["add", &id, "--endpoint", &endpoint]).map(drop)
    }

    fn we_remove(&mut self) -> Result<()> {
        self.quorum.run_quorum_command(&["remove", &ADDED.to_string()]).map(drop)
    }

    fn lose_disk(&mut self) -> Result<()> {
        let before = self.quorum.directory(JOINS)?;
        self.quorum.end(JOINS, End::Kill)?;
        self.quorum.lose_disk(JOINS)?;
        self.quorum.start(JOINS)?;
        let now = self.quorum.directory(JOINS)?;
        if now == before {
            bail!("the new disk has the directory id of the old one");
        }
        wait_for("the new directory among the voters", PATIENCE, || {
            self.quorum.check()?;
            let described = self.quorum.run_quorum_command(&["describe", "--json"])?;
            let json: serde_json::Value = serde_json::from_str(&described)?;
            let voters = json["currentVoters"].as_array().context("no currentVoters")?;
            let has = |id: &str| voters.iter().any(|voter| voter["replicaDirectoryId"] == id);
            Ok((has(&now) && !has(&before)).then_some(()))
        })
    }
}
