//! `cargo xtask images`: builds the committed Containerfiles, and runs clusters from the images.
//!
//! No image is pulled: stand-ins made of this machine's files replace the vendors' base images.

mod build;
mod engine;

use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::{TIMEOUT, matching_lines, run, stdout_of, wait_for};
use serde_json::Value;

use self::engine::{Container, Engine, Image, Service};
use crate::case::{Case, Stage};
use crate::confine::{self, Confined, Users};
use crate::step::root;
use crate::{binary, licenses};

const KAFKA: &str = VERSIONS[0];

pub(crate) const CASES: &[Confined] =
    &[("own", own), ("overlay", overlay), ("compose", compose), ("kerberos", kerberos)];

const CONTROLLERS: [&str; 3] = ["controller-1", "controller-2", "controller-3"];

const BROKER_STARTED: &str = "Kafka Server started";

/// Flags of `cargo xtask images`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Run only these cases.
    #[arg(value_parser = CASES.iter().map(|(name, _)| *name).collect::<Vec<_>>())]
    cases: Vec<String>,
}

pub(crate) fn cases(options: &Options) -> Vec<Case> {
    let is_selected =
        |name: &&str| options.cases.is_empty() || options.cases.iter().any(|case| case == name);
    let cases = CASES.iter().map(|(name, _)| *name).filter(is_selected).map(|name| {
        let case = Case::with_kafka(&format!("images::{name}"), KAFKA, move |stage, _| {
            confine::run(name, stage, Users::All)?;
            Ok("the image works".to_owned())
        });
        case.built_by(if name == "kerberos" { binary::gssapi } else { binary::self_contained })
    });
    cases.collect()
}

/// Our image has no C library. Each controller finds its peers in another way.
fn own(stage: &Stage) -> Result<()> {
    let image = build::own(stage)?;
    let prefix = image.root.join("opt/quorate");
    licenses::check(&prefix.join("bin/quorate"), &prefix.join("share/doc/quorate/third-party"))?;
    let libraries = stdout_of(Command::new("find").arg(&image.root).args(["-name", "*.so*"]))?;
    ensure!(libraries.is_empty(), "the image has shared libraries: {libraries}");

    let engine = Engine::start(stage, [&CONTROLLERS[..], &["broker"]].concat())?;
    let resolvers = [
        vec![("hosts", engine.hosts()), ("resolv.conf", String::new())],
        vec![("nsswitch.conf", "hosts: files dns\n".to_owned())],
        // The binary must ignore this file: a module of another glibc could crash it.
        vec![("nsswitch.conf", "hosts: myhostname\n".to_owned())],
    ];
    let mut controllers = Vec::new();
    for (id, etc) in (1..).zip(resolvers) {
        let service = Service { etc, ..controller(id) }.with("QUORATE_NEW_CLUSTER", "static");
        controllers.push(engine.run(&image, &service)?);
    }
    wait_for_voters(&mut controllers)?;
    stage.step("resolve names", || {
        for container in &controllers {
            for peer in CONTROLLERS {
                stdout_of(&mut describe(container, peer))?;
            }
            let output = run(describe(container, "typo").arg("--timeout=1"), TIMEOUT)?;
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.code() == Some(1) && error.contains("resolve"), "{output:?}");
        }
        Ok(String::new())
    })?;
    let overlay = build::overlay(stage, &build::kafka()?)?;
    round_trip(stage, &mut engine.run(&overlay, &broker())?, "own")?;
    controllers.into_iter().try_for_each(Container::stop_cleanly)
}

/// The variant with Kerberos has the libraries to resolve its name and to load a keytab.
fn kerberos(stage: &Stage) -> Result<()> {
    // A keytab of version 2 with one AES key for the principal `k@R`.
    const KEYTAB: &str = "\x05\x02\0\0\0\x25\0\x01\0\x01R\0\x01k\0\0\0\x01\0\0\0\0\x01\
        \0\x11\0\x100123456789abcdef";
    const JAAS: &str = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \
        keyTab=\"/etc/keytab\" principal=\"k@R\";";
    let image = build::own_with(stage, &["--build-arg=KERBEROS=true"])?;
    let prefix = image.root.join("opt/quorate");
    let texts = prefix.join("share/doc/quorate/third-party");
    licenses::check(&prefix.join("bin/quorate"), &texts)?;
    ensure!(texts.join("libgssapi-krb5-2/copyright").exists(), "Kerberos has no licence text");
    let engine = Engine::start(stage, vec![CONTROLLERS[0]])?;
    let service = Service { etc: vec![("keytab", KEYTAB.to_owned())], ..controller(1) }
        .with("QUORATE_NEW_CLUSTER", "static")
        .with("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@controller-1:9093")
        .with("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER,LOGIN")
        .with("KAFKA_LISTENERS", "CONTROLLER://:9093,LOGIN://:9094")
        .with("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "CONTROLLER:PLAINTEXT,LOGIN:SASL_PLAINTEXT")
        .with("KAFKA_LISTENER_NAME_LOGIN_GSSAPI_SASL_JAAS_CONFIG", JAAS);
    let mut container = engine.run(&image, &service)?;
    container.wait_for_line("leader epoch=")?;
    stdout_of(&mut describe(&container, CONTROLLERS[0]))?;
    container.stop_cleanly()
}

/// Only the image differs from a cluster of Apache's image, so Kafka's wrapper formats the volumes.
fn overlay(stage: &Stage) -> Result<()> {
    let base = build::kafka()?;
    let own = build::own(stage)?;
    let image = build::overlay(stage, &base)?;
    // An upgrade may take the previous overlay as its base.
    let upgraded = build::overlay(stage, &image)?;
    let java = format!("QUORATE_JAVA_HOME={}", build::JAVA_HOME);
    ensure!(upgraded.list("Env").contains(&java), "the real Java is lost: {}", upgraded.config);

    let engine = Engine::start(stage, [&CONTROLLERS[..], &["broker"]].concat())?;
    let combined = Service { volume: None, ..controller(1) }
        .with("KAFKA_PROCESS_ROLES", "broker,controller")
        .with("KAFKA_LISTENERS", "CONTROLLER://:9093,PLAINTEXT://:9092");
    let mut combined = engine.run(&image, &combined)?;
    let status = combined.process.wait(TIMEOUT)?;
    let reasons = matching_lines(&combined.log, |line| line.contains("Leave combined mode"))?;
    ensure!(status.code() == Some(1) && !reasons.is_empty(), "combined mode: {status}");

    let start = |image: &Image, id, program: &str| {
        let mut container = engine.run(image, &controller(id))?;
        container.wait_for_program(program)?;
        anyhow::Ok(container)
    };
    let mut controllers: Vec<_> =
        (1..=3).map(|id| start(&image, id, "quorate")).collect::<Result<_>>()?;
    wait_for_voters(&mut controllers)?;
    let mut broker = engine.run(&image, &broker())?;
    round_trip(stage, &mut broker, "first")?;
    for (image, program) in [(&base, "java"), (&upgraded, "quorate")] {
        controllers.pop().context("no controller")?.stop()?;
        controllers.push(start(image, 3, program)?);
        // Without controller 2, nothing commits unless controller 3 has rejoined.
        wait_for_voters(&mut controllers)?;
        controllers.remove(1).stop_cleanly()?;
        round_trip(stage, &mut broker, program)?;
        // Our own image takes over the same volume and variables.
        controllers.insert(1, start(&own, 2, "quorate")?);
        wait_for_voters(&mut controllers)?;
    }
    Ok(())
}

/// Starts every service of the Compose file as Compose reads it, and replaces a volume.
fn compose(stage: &Stage) -> Result<()> {
    let mut config = Command::new("docker-compose");
    config.arg("--file").arg(root().join("packaging/compose.yaml")).env_remove("CLUSTER_ID");
    let config = stdout_of(config.args(["config", "--format", "json"]))
        .context("this case needs docker-compose 2 or newer, but no Docker engine")?;
    let config: Value = serde_json::from_str(&config)?;
    let services = config["services"].as_object().context("no services")?;
    build::own(stage)?;
    let kafka = build::kafka()?;
    let overlay = build::overlay(stage, &kafka)?;
    let engine = Engine::start(stage, services.keys().map(String::as_str).collect())?;
    let (mut controllers, mut brokers) = (Vec::new(), Vec::new());
    for (name, spec) in services {
        let (image, started) = match spec["image"].as_str().unwrap_or_default() {
            it if it == format!("kafka-quorate:{KAFKA}") => (&overlay, &mut controllers),
            it if it == format!("docker.io/apache/kafka:{KAFKA}") => (&kafka, &mut brokers),
            other => bail!("{name} has the untested image {other}"),
        };
        started.push(engine.run(image, &composed(name, spec)?)?);
    }
    ensure!((controllers.len(), brokers.len()) == (3, 3), "expected three of each role");
    controllers.iter_mut().try_for_each(|it| it.wait_for_program("quorate"))?;
    wait_for_voters(&mut controllers)?;
    brokers.iter_mut().try_for_each(|it| it.wait_for_line(BROKER_STARTED))?;
    round_trip(stage, &mut brokers[0], "before")?;
    let topic = stdout_of(kcat(&brokers[0], "before").args(["-L", "-J"]))?;
    let topic: Value = serde_json::from_str(&topic)?;
    let replicas = topic["topics"][0]["partitions"][0]["replicas"].as_array();
    ensure!(replicas.is_some_and(|it| it.len() == 3), "expected three replicas: {topic}");

    controllers.pop().context("no controller")?.stop_cleanly()?;
    let service = composed(CONTROLLERS[2], &services[CONTROLLERS[2]])?;
    fs::remove_dir_all(engine::volume(&service.volume.as_ref().context("no volume")?.0))?;
    let mut replaced = engine.run(&overlay, &service)?;
    replaced.wait_for_line("the repair is complete")?;
    controllers.push(replaced);
    wait_for_voters(&mut controllers)?;
    controllers.remove(0).stop_cleanly()?;
    round_trip(stage, &mut brokers[1], "after")
}

fn composed(name: &str, spec: &Value) -> Result<Service> {
    let text = |value: &Value| value.as_str().map(str::to_owned).context("expected a string");
    let volume = &spec["volumes"][0];
    let volume = Some((text(&volume["source"])?, text(&volume["target"])?));
    let mut service = Service { name: name.to_owned(), volume, ..Service::default() };
    for (key, value) in spec["environment"].as_object().context("no environment")? {
        service = service.with(key, &text(value)?);
    }
    Ok(service)
}

/// Returns a controller in the style of Kafka's Compose examples: static voters, a listener without
/// a host, and some settings that only brokers use.
fn controller(id: usize) -> Service {
    node(CONTROLLERS[id - 1], id)
        .with("KAFKA_PROCESS_ROLES", "controller")
        .with("KAFKA_LISTENERS", "CONTROLLER://:9093")
}

fn broker() -> Service {
    node("broker", 11)
        .with("KAFKA_PROCESS_ROLES", "broker")
        .with("KAFKA_LISTENERS", "PLAINTEXT://:9092")
}

fn node(name: &str, id: usize) -> Service {
    let voters: Vec<_> = (1..).zip(CONTROLLERS).map(|(id, it)| format!("{id}@{it}:9093")).collect();
    let volume = Some((name.to_owned(), "/var/lib/kafka/data".to_owned()));
    Service { name: name.to_owned(), volume, ..Service::default() }
        .with("CLUSTER_ID", "aW1hZ2VzLXRlc3QtMDAwMQ")
        .with("KAFKA_NODE_ID", &id.to_string())
        .with("KAFKA_CONTROLLER_QUORUM_VOTERS", &voters.join(","))
        .with("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER")
        .with("KAFKA_LOG_DIRS", "/var/lib/kafka/data")
        .with("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1")
        .with("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0")
}

/// Returns the manual's check, to run in a container.
fn describe(container: &Container, host: &str) -> Command {
    let mut command = container.exec();
    command.args(["quorate", "quorum", "describe", "--json", "--bootstrap-controller"]);
    command.arg(format!("{host}:9093"));
    command
}

/// Waits until all three voters are healthy.
fn wait_for_voters(controllers: &mut [Container]) -> Result<()> {
    let mut last = String::new();
    wait_for("three healthy voters", TIMEOUT, || {
        controllers.iter_mut().try_for_each(|it| it.process.check())?;
        let output = run(&mut describe(&controllers[0], "localhost"), TIMEOUT)?;
        let quorum: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        last = format!("{quorum} {}", String::from_utf8_lossy(&output.stderr));
        let is_healthy = quorum["membership"]["toleratedFailures"] == 1;
        if !is_healthy {
            thread::sleep(Duration::from_millis(500));
        }
        Ok(is_healthy.then_some(()))
    })
    .with_context(|| last)
}

/// Produces a message to a new topic, which the controllers must create, and consumes it.
fn round_trip(stage: &Stage, broker: &mut Container, topic: &str) -> Result<()> {
    stage.step(&format!("use the topic {topic:?}"), || {
        broker.wait_for_line(BROKER_STARTED)?;
        let message = stage.dir.join("message");
        fs::write(&message, "hello")?;
        let wait = ["-X", "topic.metadata.propagation.max.ms=150000"];
        stdout_of(kcat(broker, topic).args(wait).arg("-P").arg(message))?;
        let consumed = stdout_of(kcat(broker, topic).args(["-C", "-c", "1"]))?;
        ensure!(consumed == "hello\n", "consumed {consumed:?}");
        Ok(String::new())
    })
}

fn kcat(broker: &Container, topic: &str) -> Command {
    let mut kcat = Command::new("kcat");
    kcat.args(["-m", "60", "-b", &format!("{}:9092", broker.name), "-t", topic]);
    kcat
}
