//! `cargo xtask interop elect`: `quorate topic elect` after the loss of the last in-sync broker.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, ensure};
use quorate_testkit::{End, NO_SNAPSHOTS, NodeSpec, Release, SMALL_JVM, TIMEOUT, run, stdout_of};

use super::BROKERS;
use crate::brokers::requests::{create_assigned, create_topic};
use crate::brokers::{KafkaCluster, kcat};
use crate::case::{Case, Stage};
use crate::interop::BROKER_VERSIONS;

const CONTROLLERS: [&str; 2] = ["quorate", "java"];
/// The command prints a line before each step: two reads, the reordering, the election and the
/// restoration. Each topic is interrupted at one of the last three.
const KILLS: [usize; 3] = [3, 4, 5];

pub(in crate::interop) fn cases() -> Vec<Case> {
    vec![
        Case::with_kafka("interop::elect", BROKER_VERSIONS[0], check),
        Case::with_kafka("interop::elect::quota", BROKER_VERSIONS[0], super::elect_quota::check),
    ]
}

fn check(stage: &Stage, release: &Release) -> Result<String> {
    let builder = stage.builder().properties(NO_SNAPSHOTS).controllers([NodeSpec::quorate()]);
    let mut cluster =
        KafkaCluster::with_brokers(builder, release, &BROKERS, &NodeSpec::broker(release, 3))?;
    stage.step("lose the brokers in turn", || lose_brokers(&mut cluster))?;
    stage.step("under Quorate", || elect(stage, &mut cluster, CONTROLLERS[0]))?;
    let java = NodeSpec::java(release).properties(SMALL_JVM);
    cluster.restart_as(1, java.properties("broker.session.timeout.ms=600000"))?;
    stage.step("under Java", || elect(stage, &mut cluster, CONTROLLERS[1]))?;
    Ok("all 200 surviving messages kept, under Quorate and Java".to_owned())
}

/// Leaves 100 messages on broker 12, and 200 on broker 13. In the forked topics, broker 12 also has
/// 300 that no follower has copied.
fn lose_brokers(cluster: &mut KafkaCluster) -> Result<String> {
    let (forked, mut topics) = (CONTROLLERS.map(|it| format!("{it}-forked")), Vec::new());
    for prefix in CONTROLLERS {
        // One more than a batch of the command.
        create_assigned(cluster, prefix, std::iter::repeat_n(BROKERS.to_vec(), 201))?;
        let killed = KILLS.map(|line| format!("{prefix}-{line}"));
        killed.iter().try_for_each(|it| create_topic(cluster, it, 1, &BROKERS))?;
        topics.extend(killed.into_iter().chain([prefix.to_owned()]));
    }
    forked.iter().try_for_each(|it| create_topic(cluster, it, 1, &[12, 13, 11]))?;
    forked.iter().try_for_each(|it| produce_from_the_future(cluster, it))?;
    let messages = vec!["message".to_owned(); 300];
    for id in [12, 13, 11] {
        let mut all = topics.iter().chain(&forked);
        all.try_for_each(|it| kcat::produce(cluster, it, &messages[..100], &["-p", "0"]))?;
        let paused = if id == 12 { &[11, 13][..] } else { &[] };
        paused.iter().try_for_each(|id| cluster.pause(*id))?;
        if id == 12 {
            // The leader first responds to the Fetch requests that it holds.
            std::thread::sleep(Duration::from_secs(2));
            let flags = ["-X", "acks=1", "-b", &cluster.node(12)?.endpoint()];
            forked.iter().try_for_each(|it| kcat::produce(cluster, it, &messages, &flags))?;
        }
        cluster.end(id, End::Kill)?;
        paused.iter().try_for_each(|id| cluster.resume(*id))?;
        cluster.wait("a fencing", |it| it.broker(id).is_ok_and(|it| it.fenced))?;
    }
    cluster.start_brokers(&[12, 13]).map(|()| String::new())
}

/// Gives the first record the highest timestamp, which kcat cannot do. It sends Produce version 3.
fn produce_from_the_future(cluster: &KafkaCluster, topic: &str) -> Result<()> {
    let timestamp = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())? + 1_800_000;
    let batch = quorate_wire::batch::encode_data(0, -1, timestamp, &["early".into()]);
    let length = |bytes: usize| u32::try_from(bytes).map(u32::to_be_bytes);
    // No client id or transaction, acks=all, a timeout, and one topic with partition 0.
    let header = [0, 0, 0, 3, 0, 0, 0, 1, 255, 255, 255, 255, 255, 255, 0, 1, 0, 0, 0, 0, 0, 1];
    let name = [&length(topic.len())?[2..], topic.as_bytes(), &[0, 0, 0, 1, 0, 0, 0, 0]].concat();
    let request = [&header[..], &name, &length(batch.len())?, &batch].concat();
    quorate_testkit::wait_for("the first record", TIMEOUT, || {
        let mut socket = TcpStream::connect(cluster.node(12)?.endpoint())?;
        socket.write_all(&[&length(request.len())?[..], &request].concat())?;
        let mut up_to_error = vec![0; 12 + name.len() + 2];
        socket.read_exact(&mut up_to_error)?;
        Ok(up_to_error.ends_with(&[0, 0]).then_some(()))
    })
}

fn elect(stage: &Stage, cluster: &mut KafkaCluster, prefix: &str) -> Result<String> {
    let (controllers, brokers) = (cluster.bootstrap(), cluster.bootstrap_servers());
    let command = |line: &str| {
        let mut command = Command::new(&stage.binary);
        command.args(["topic", "elect"]).args(format!("{prefix}{line}").split(' '));
        command.args(["--bootstrap-controller", &controllers, "--bootstrap-server", &brokers]);
        command
    };
    for (line, reason) in [
        (" --yes", "pass --give-up 11"),
        (" --give-up 11", "not confirmed"),
        ("-forked --give-up 11 --yes", "broker 12 has the longer log"),
    ] {
        let output = run(&mut command(line), TIMEOUT)?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.code() == Some(1) && printed.contains(reason), "{line}: {printed}");
    }
    stdout_of(&mut command(" --give-up 11 --yes --dry-run"))?;
    let mut expect = |suffix: &str, leader, replicas: [i32; 3]| {
        let topic = format!("{prefix}{suffix}");
        let state = cluster.read_log()?.topic(&topic)[0];
        ensure!((state.leader, &state.replicas[..]) == (leader, &replicas), "{topic}: {state:?}");
        if leader >= 0 {
            quorate_testkit::wait_for(&format!("200 messages in {topic}"), TIMEOUT, || {
                let read = run(kcat::consumer(cluster, &topic).args(["-p", "0"]), TIMEOUT)?;
                Ok((String::from_utf8(read.stdout)?.matches("message").count() == 200)
                    .then_some(()))
            })?;
        }
        Ok(())
    };
    expect("", -1, BROKERS)?;
    stdout_of(&mut command(" --give-up 11 --yes"))?;
    expect("", 13, BROKERS)?;
    let printed = stdout_of(&mut command("-forked --give-up 11 --yes --from 13"))?;
    expect("-forked", 13, [12, 13, 11])?;

    let states = [(-1, BROKERS), (-1, [13, 11, 12]), (13, [13, 11, 12])];
    for (line, (leader, replicas)) in KILLS.into_iter().zip(states) {
        let (suffix, notes) = (format!("-{line}"), stage.dir.join("notes.txt"));
        let (mut inner, mut strace) =
            (command(&format!("{suffix} --give-up 11 --yes")), Command::new("strace"));
        // A line takes two writes.
        strace.arg(format!("--inject=write:signal=KILL:when={}", 2 * line));
        strace
            .args(["-o", "/dev/null", "-P"])
            .arg(&notes)
            .arg(&stage.binary)
            .args(inner.get_args());
        let status = strace.stderr(std::fs::File::create(&notes)?).output()?.status;
        ensure!(!status.success(), "the command was not killed");
        expect(&suffix, leader, replicas)?;
        stdout_of(&mut inner)?;
        expect(&suffix, 13, replicas)?;
    }
    Ok(printed)
}
