//! Plans on small, uneven disks and under steady writes.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use quorate_testkit::pki::Authority;
use quorate_testkit::{
    End, NodeSpec, Process, Release, TIMEOUT, free_port, matching_lines, stdout_of, wait_for,
};
use serde_json::Value;

use super::{Site, configs};
use crate::brokers::requests::create_assigned;
use crate::brokers::{KafkaCluster, kcat};
use crate::case::Stage;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
pub(super) const SECRET: &str = "not-for-logs";
pub(super) const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
/// Old copies go at once, and the throttle is exact also for small partitions.
const BROKER: &str = "log.segment.delete.delay.ms=1000\nlog.initial.task.delay.ms=1000\nreplica.fetch.max.bytes=262144";

/// Starts a broker with a directory on each volume of these MiB. A single size is a volume for four.
/// The volumes are in the mount namespace of the returned process.
pub(super) fn launch(
    cluster: &mut KafkaCluster,
    id: i32,
    sizes: &[u32],
    base: NodeSpec,
) -> Result<Process> {
    let root = cluster.disk(id, "disks");
    let count = if sizes.len() == 1 { NAMES.len() } else { sizes.len() };
    let names = NAMES.map(|it| format!("disks/{it}"));
    let spec = cluster
        .on_disks(id, base, &names.each_ref().map(String::as_str)[..count])
        .properties(BROKER);
    let spec =
        spec.properties(&format!("metadata.log.dir={}", cluster.disk(id, "metadata").display()));
    cluster.add_broker(id, spec.clone())?;
    let mut script = "cp -r disks formatted".to_owned();
    for (size, name) in sizes.iter().zip(if sizes.len() == 1 { [""; 4] } else { NAMES }) {
        script += &format!("; mount -t tmpfs -o size={size}m tmpfs disks/{name}");
    }
    script += "; cp -r formatted/. disks; echo mounted; exec sleep infinity";
    let (mut unshare, log) = (Command::new("unshare"), root.with_extension("log"));
    unshare.current_dir(cluster.disk(id, "")).args([
        "--map-root-user",
        "--mount",
        "sh",
        "-euc",
        &script,
    ]);
    let mut holder = Process::start("the volumes", &mut unshare, &log)?;
    wait_for("the volumes", TIMEOUT, || {
        holder.check()?;
        Ok(matching_lines(&log, |it| it == "mounted")?.pop())
    })?;
    let mut enter = Command::new("nsenter");
    enter.args([
        "--user",
        "--mount",
        "--preserve-credentials",
        "--target",
        &holder.id().to_string(),
    ]);
    cluster.replace(id, spec.within(&enter))?;
    cluster.start(id).map(|()| holder)
}

impl Site {
    pub(super) fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.plan(&format!("{line} --json"))?)?)
    }

    /// Returns how full each working directory of a broker is, in percent.
    pub(super) fn fills(&self, id: i32) -> Result<Vec<u64>> {
        let report = self.json("rebalance --disks --dry-run --rate 1GiB")?;
        let own =
            report["directories"].as_array().into_iter().flatten().filter(|it| it["broker"] == id);
        let fills = Vec::from_iter(
            own.filter_map(|it| Some(100 * it["before"].as_u64()? / it["capacity"].as_u64()?)),
        );
        ensure!(fills.len() == 4 && fills.iter().all(|it| *it <= 90), "broker {id}: {report}");
        Ok(fills)
    }

    fn wait_for_status(&self, text: &str) -> Result<String> {
        wait_for(text, 2 * TIMEOUT, || {
            thread::sleep(Duration::from_millis(500));
            Ok(Some(self.run("moves")?).filter(|it| it.contains(text)))
        })
    }

    /// Creates partitions of this many MB on brokers 11 and 12.
    pub(super) fn load(&self, partitions: usize, megabytes: usize) -> Result<()> {
        create_assigned(&self.cluster, "orders", std::iter::repeat_n(vec![11, 12], partitions))?;
        let messages = vec!["x".repeat(10_000); megabytes * 100];
        (0..partitions).try_for_each(|it| {
            kcat::produce(
                &self.cluster,
                "orders",
                &messages,
                &["-p", &it.to_string(), "-X", "batch.size=100000"],
            )
        })
    }

    /// Runs `work` while `orders` gets this many messages of 1 KiB per second. Returns their number.
    pub(super) fn under_writes(
        &mut self,
        rate: u128,
        work: impl FnOnce(&mut Site) -> Result<()>,
    ) -> Result<usize> {
        let mut command = kcat::command(&self.cluster, "orders");
        command.args([
            "-P",
            "-E",
            "-X",
            "sticky.partitioning.linger.ms=0",
            "-X",
            "linger.ms=100",
            "-X",
            "enable.idempotence=true",
        ]);
        let log = self.cluster.dir().join("kcat.log");
        let mut child = command.stdin(Stdio::piped()).stderr(fs::File::create(&log)?).spawn()?;
        let (mut input, (stop, stopped)) =
            (child.stdin.take().context("no pipe")?, std::sync::mpsc::channel());
        let writer = thread::spawn(move || {
            let (start, mut sent) = (Instant::now(), 0);
            while stopped.recv_timeout(Duration::from_millis(50)).is_err() {
                while (sent as u128) < start.elapsed().as_millis() * rate / 1000 {
                    input.write_all(format!("{sent:<1014}\n").as_bytes())?;
                    sent += 1;
                }
            }
            anyhow::Ok(sent)
        });
        work(self).inspect_err(|_| drop(child.kill()))?;
        stop.send(())?;
        let sent = writer.join().ok().context("a panic")??;
        ensure!(
            child.wait()?.success(),
            "not all messages were acknowledged; see {}",
            log.display()
        );
        Ok(sent)
    }

    pub(super) fn expect_messages(&self, count: usize) -> Result<String> {
        let stored = stdout_of(kcat::consumer(&self.cluster, "orders").args(["-f", "."]))?.len();
        ensure!(stored == count, "{stored} of {count} messages are stored");
        Ok(format!("all {count} messages kept"))
    }

    fn fail_over_and_restart(&mut self, id: i32) -> Result<()> {
        let before = self.cluster.wait_for_voters()?;
        self.cluster.fail_over(&before, None, || Ok(()))?;
        self.cluster.restart_broker(id, End::Kill)
    }
}

/// Starts three controllers, two ordinary brokers, and broker 13 on small volumes.
pub(super) fn start(
    stage: &Stage,
    release: &Release,
    sizes: &[u32],
    controller: &str,
    broker: impl Fn() -> Result<NodeSpec>,
) -> Result<(Site, Process)> {
    let spec =
        NodeSpec::quorate().properties("quorate.broker.heal.rate=3000000").properties(controller);
    let mut cluster = KafkaCluster::new(
        release,
        stage.builder().controllers(vec![spec; 3]).release(release).start()?,
    );
    let volumes = launch(&mut cluster, 13, sizes, broker()?)?;
    cluster.launch_each(&[11, 12], |_, _| broker())?;
    cluster.wait_for_broker(13)?;
    let site = Site { tools: cluster.tools(), cluster, binary: stage.binary.clone() };
    site.load(12, 8).map(|()| (site, volumes))
}

/// The broker's own choice would put 24 MB into its first directory.
const UNEVEN: [u32; 4] = [14, 80, 90, 100];

pub(super) fn drain(stage: &Stage, release: &Release) -> Result<String> {
    let (mut site, _volumes) =
        start(stage, release, &UNEVEN, "", || Ok(NodeSpec::broker(release, 2)))?;
    let sent = site.under_writes(20, |site| {
        stage.step("drain", || site.plan("broker drain 12 --rate 3MiB"))?;
        site.moving("orders")?;
        site.fail_over_and_restart(13)?;
        site.wait_until_empty(12)?;
        stage.step("the end", || {
            Ok(format!("{}{:?} % full", site.run("moves --wait")?, site.fills(13)?))
        })?;
        let (tool, last) = ("kafka-configs --alter --broker 13", site.cluster.disk(13, "disks/d"));
        site.tools
            .succeeds(&format!("{tool} --add-config cordoned.log.dirs={}", last.display()), &[])?;
        stage.step("empty a cordoned directory, with interruptions", || {
            let (mut command, log) = (Command::new(&site.binary), stage.dir.join("disks.log"));
            command.args([
                "rebalance",
                "--disks",
                "--yes",
                "--rate",
                "512KiB",
                "--bootstrap-controller",
                &site.cluster.bootstrap(),
            ]);
            command.args(["--bootstrap-server", &site.cluster.bootstrap_servers()]);
            let mut first = Process::start("rebalance --disks", &mut command, &log)?;
            let wait = |text: &str| {
                wait_for(text, 2 * TIMEOUT, || {
                    Ok(matching_lines(&log, |it| it.contains(text) && it.contains("moves to"))?
                        .pop())
                })
            };
            wait("[0 of")?;
            site.fail_over_and_restart(13)?;
            wait("[1 of")?;
            first.check()?;
            drop(first);
            ensure!(
                configs(site.cluster.read_log()?).iter().any(|it| it.ends_with("per.second")),
                "no throttle"
            );
            site.plan("rebalance --disks")
        })?;
        ensure!(site.fills(13)?[3] == 0, "the cordoned directory is not empty");
        site.tools.succeeds(&format!("{tool} --delete-config cordoned.log.dirs"), &[])?;
        stage.step("even out", || site.plan("rebalance --disks"))?;
        let fills = site.fills(13)?;
        ensure!(fills[1..].iter().all(|it| it.abs_diff(fills[2]) <= 15), "{fills:?} % full");
        ensure!(site.json("rebalance --disks")?["moves"] == 0, "a second run moves replicas");
        site.expect_configs(&["12/quorate.draining"])
    })?;
    site.expect_messages(9600 + sent)
}

pub(super) fn shared_volume(stage: &Stage, release: &Release) -> Result<String> {
    let (site, volume) = start(stage, release, &[70], "", || Ok(NodeSpec::broker(release, 2)))?;
    let report = site.json("broker drain 12 --rate 1MiB")?;
    ensure!(report["warnings"].to_string().contains("share a volume"), "{report}");
    site.wait_for_status("5 running")?;
    let foreign = PathBuf::from(format!(
        "/proc/{}/root{}",
        volume.id(),
        site.cluster.disk(13, "disks/foreign").display()
    ));
    fs::write(&foreign, vec![1; 42 << 20])?;
    stage.step("another program takes space", || {
        wait_for("a revert", TIMEOUT, || {
            let logs = (1..=3).map(|id| {
                matching_lines(&site.cluster.node(id)?.log(), |it| it.contains("would fill"))
            });
            Ok(logs.collect::<Result<Vec<_>>>()?.concat().pop())
        })
    })?;
    site.run("moves rate 20MiB")?;
    site.wait_for_status("3 of 12 moves done")?;
    fs::remove_file(foreign)?;
    stage.step("the volume is full", || site.wait_for_status("problem: "))?;
    site.wait_for_status("8 of 12 moves done")?;
    site.fills(13)?;
    site.expect_messages(9600)
}

/// With `is_secure`, the controllers read the disks over SASL_SSL.
pub(super) fn heal(stage: &Stage, release: &Release, is_secure: bool) -> Result<String> {
    let (client, mut controller) =
        (stage.dir.join("client.properties"), "quorate.broker.heal.after.ms=5000\n".to_owned());
    let tls = String::from_iter(
        Authority::new("ca")?
            .settings(&stage.dir, "node")?
            .iter()
            .map(|(key, value)| format!("{key}={value}\n")),
    );
    fs::write(
        &client,
        format!(
            "{tls}security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config={LOGIN} username=\"quorate\" password=\"{SECRET}\";\n"
        ),
    )?;
    controller
        .extend(is_secure.then(|| format!("quorate.broker.client.config={}", client.display())));
    let (mut site, _volumes) = start(stage, release, &UNEVEN, &controller, || {
        let (plain, secure) = (free_port()?, free_port()?);
        Ok(NodeSpec::broker(release, 2).port(plain).properties(&format!(
            "{tls}listeners=PLAINTEXT://127.0.0.1:{plain},SASL_SSL://127.0.0.1:{secure}\nsasl.enabled.mechanisms=PLAIN\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL\n\
             listener.name.sasl_ssl.plain.sasl.jaas.config={LOGIN} user_quorate=\"{SECRET}\";"
        )))
    })?;
    let sent = site.under_writes(20, |site| {
        site.cluster.end(12, End::Kill)?;
        site.wait_for_status("(heal)")?;
        site.moving("orders")?;
        site.fail_over_and_restart(13)?;
        site.wait_until_empty(12)
    })?;
    for id in 1..=3 {
        let lines = matching_lines(&site.cluster.node(id)?.log(), |it| it.contains(SECRET))?;
        ensure!(lines.is_empty(), "controller {id} has logged the password");
    }
    Ok(format!("{:?} % full; {}", site.fills(13)?, site.expect_messages(9600 + sent)?))
}

/// Drains five partitions that are each written at 300 KiB/s, with a rate of 1 MiB/s.
pub(super) fn busy(stage: &Stage, release: &Release) -> Result<String> {
    let (mut site, mut summary) = (Site::start(stage, release, 1)?, String::new());
    site.load(5, 1)?;
    let sent = site.under_writes(1500, |site| {
        let estimate = site.json("broker drain 12 --rate 1MiB")?["expectedSeconds"].clone();
        let start = Instant::now();
        site.wait_until_empty(12)?;
        summary = format!("{} s, with an estimate of {estimate} s", start.elapsed().as_secs());
        site.run("moves --wait")?;
        site.run("broker undrain 12")?;
        let refusal = site
            .plan("broker drain 13 --rate 200KiB")
            .err()
            .context("a plan without an end was stored")?;
        ensure!(format!("{refusal:#}").contains("it needs --rate"), "{refusal:#}");
        Ok(())
    })?;
    Ok(format!("{summary}; {}", site.expect_messages(500 + sent)?))
}
