//! Brokers that share an address, hang, or cannot be read.

use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Result, ensure};
use quorate_testkit::{
    End, FakeBroker, NodeSpec, ProcessCluster, Release, TIMEOUT, free_port, run, stdout_of,
    wait_for,
};

use super::Site;
use super::disks::{LOGIN, SECRET, start};
use crate::brokers::KafkaCluster;
use crate::brokers::requests::create_assigned;
use crate::case::Stage;
use crate::faults::Disk;

/// Gives a broker a first listener, which it advertises at the `shared` port. Only the broker that
/// `is_local` listens there.
pub(in crate::interop) fn with_shared_address(
    spec: NodeSpec,
    shared: u16,
    is_local: bool,
) -> Result<NodeSpec> {
    let own = free_port()?;
    let local = if is_local { shared } else { free_port()? };
    Ok(spec.port(own).properties(&format!(
        "listeners=LOCAL://127.0.0.1:{local},PLAINTEXT://127.0.0.1:{own}\n\
         advertised.listeners=LOCAL://127.0.0.1:{shared},PLAINTEXT://127.0.0.1:{own}\n\
         inter.broker.listener.name=PLAINTEXT\n\
         listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,LOCAL:PLAINTEXT"
    )))
}

impl Site {
    fn wait_for_finding(&self, text: &str) -> Result<String> {
        wait_for(text, 2 * TIMEOUT, || {
            thread::sleep(Duration::from_secs(1));
            let mut doctor = Command::new(&self.binary);
            doctor.args(["doctor", "--bootstrap-controller", &self.cluster.bootstrap()]);
            let output = run(&mut doctor, TIMEOUT)?;
            let printed = String::from_utf8(output.stdout)?;
            Ok((!output.status.success() && printed.contains(text)).then_some(printed))
        })
    }

    fn replicas_on(&mut self, broker: i32) -> Result<usize> {
        let partitions = self.cluster.read_log()?.partitions.values();
        Ok(partitions.filter(|partition| partition.replicas.contains(&broker)).count())
    }
}

/// All brokers advertise one address, and broker 14's disk hangs.
pub(super) fn stalled(stage: &Stage, release: &Release) -> Result<String> {
    let shared = free_port()?;
    let controller = NodeSpec::quorate()
        .properties("quorate.broker.heal.after.ms=5000\nreplica.lag.time.max.ms=10000");
    let nodes = stage.builder().controllers([controller]).release(release).start()?;
    let mut cluster = KafkaCluster::new(release, nodes);
    cluster.launch_each(&[11, 12, 13, 14], |_, id| {
        with_shared_address(NodeSpec::broker(release, 2), shared, id == 11)
    })?;
    let mut site = Site { tools: cluster.tools(), cluster, binary: stage.binary.clone() };
    site.load(8, 1)?;
    stage.step("drain through the shared address", || {
        let mut drain = Command::new(&site.binary);
        drain.args(["broker", "drain", "12", "--yes", "--wait", "--bootstrap-server"]);
        stdout_of(drain.arg(format!("127.0.0.1:{shared}")))
    })?;
    site.run("broker undrain 12")?;
    let before = site.replicas_on(14)?;
    stage.step("the controllers of another cluster", || refuse_other_cluster(stage, &site))?;

    stage.step("a broker that does not respond", || plan_beside_silent_broker(&site))?;

    let node = site.cluster.node(14)?;
    let dirs = [node.data()];
    let _hung = Disk::Hung.attach(site.cluster.process(14)?.id(), &dirs)?;
    create_assigned(&site.cluster, "later", std::iter::repeat_n(vec![11, 13], 16))?;
    stage.step("a disk hangs", || site.wait_for_finding("stalled-broker"))?;
    stage.step("plans go on without it", || site.plan("broker drain 14 --dry-run"))?;
    site.cluster.end(13, End::Kill)?;
    site.wait_until_empty(13)?;
    ensure!(site.replicas_on(14)? == before, "the stalled broker has received replicas");
    Ok(format!("broker 12 has received {} replicas, and broker 14 none", site.replicas_on(12)?))
}

/// Broker 15 sends heartbeats and has no replicas, but nothing listens at its address.
fn plan_beside_silent_broker(site: &Site) -> Result<String> {
    let silent = FakeBroker::start(&site.cluster, 15)?;
    let report = site.json("broker drain 13 --dry-run")?;
    let is_named = report["warnings"].to_string().contains("disks of broker 15 cannot be read");
    let planned = &report["brokers"][4];
    let gains_nothing = planned["id"] == 15 && planned["after"]["replicas"] == 0;
    let has_sizes = report["bytes"].as_u64().is_some_and(|bytes| bytes > 0);
    ensure!(is_named && gains_nothing && has_sizes, "{report}");
    site.plan("broker drain 15 --dry-run")?;
    site.plan("rebalance --repair-only --dry-run")?;
    silent.stop()?;
    Ok(String::new())
}

/// The variable names other controllers than the cluster of the flags.
fn refuse_other_cluster(stage: &Stage, site: &Site) -> Result<String> {
    let dir = stage.dir.join("other");
    fs::create_dir(&dir)?;
    let builder = ProcessCluster::builder(&stage.binary, &dir);
    let other = builder.controllers([NodeSpec::quorate()]).start()?;
    let brokers = site.cluster.bootstrap_servers();
    let file = dir.join("client.properties");
    fs::write(&file, format!("bootstrap.servers={brokers}\n"))?;
    let file = file.display().to_string();
    for flags in [["--bootstrap-server", &brokers], ["--command-config", &file]] {
        let mut cancel = Command::new(&stage.binary);
        cancel.env("QUORATE_BOOTSTRAP_CONTROLLER", other.bootstrap()).args(["moves", "cancel"]);
        let output = run(cancel.args(flags), TIMEOUT)?;
        let printed = String::from_utf8(output.stderr)?;
        ensure!(
            !output.status.success() && printed.contains("these controllers do not"),
            "{printed}"
        );
    }
    Ok(String::new())
}

/// The only receiver is too small, and the controllers' password is outdated after a failover.
pub(super) fn password(stage: &Stage, release: &Release) -> Result<String> {
    let client = stage.dir.join("client.properties");
    let write_client = |password: &str| {
        let login = format!("{LOGIN} username=\"quorate\" password=\"{password}\";");
        let settings = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN";
        fs::write(&client, format!("{settings}\nsasl.jaas.config={login}\n"))
    };
    write_client(SECRET)?;
    let controller = format!(
        "quorate.broker.heal.after.ms=5000\nquorate.broker.client.config={}",
        client.display()
    );
    let (mut site, _volume) = start(stage, release, &[60], &controller, || {
        let plain = free_port()?;
        let sasl = free_port()?;
        Ok(NodeSpec::broker(release, 2).port(plain).properties(&format!(
            "listeners=PLAINTEXT://127.0.0.1:{plain},SASL_PLAINTEXT://127.0.0.1:{sasl}\n\
             sasl.enabled.mechanisms=PLAIN\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT\n\
             listener.name.sasl_plaintext.plain.sasl.jaas.config={LOGIN} user_quorate=\"{SECRET}\";"
        )))
    })?;
    site.cluster.end(12, End::Kill)?;
    stage.step("healing stops at a full broker", || site.wait_for_finding("too little space"))?;
    let received = site.replicas_on(13)?;
    write_client("outdated")?;
    let before = site.cluster.wait_for_voters()?;
    site.cluster.fail_over(&before, None, || Ok(()))?;
    let printed = site.wait_for_finding("healing gives no replicas to broker 11 and 1 more")?;
    ensure!(printed.contains("cannot read the disks of brokers [11, 13]"), "{printed}");
    ensure!(site.replicas_on(13)? == received, "an unreadable broker has received replicas");
    Ok(format!("{:?} % full; {}", site.fills(13)?, site.expect_messages(9600)?))
}
