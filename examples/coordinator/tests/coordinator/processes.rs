//! The service as real processes.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::{fs, thread};

use coordinator::{Entry, Event, LEADER_KEY, Request};
use quorate_testkit::pki::Authority;
use quorate_testkit::{End, Signal, TIMEOUT, wait_for};
use serde_json::{Value, json};

use crate::clients::{COUNTER, Client, Records};
use crate::fleet::{Connection, Fleet, NODES, call};

const ALL: [usize; NODES] = [0, 1, 2, 3, 4];

/// Checks that each epoch has one announcing node, and that none announces after its successor.
/// Returns the number of epochs.
pub(crate) fn leaders_in_order(events: &[Event]) -> usize {
    let announced = events.iter().filter(|event| event.key == LEADER_KEY);
    let mut leaders: Vec<_> = announced.map(|event| event.value.clone().unwrap()).collect();
    leaders.dedup();
    let epoch = |leader: &String| leader.split_once(' ').unwrap().0.parse::<i32>().unwrap();
    assert!(leaders.is_sorted_by(|a, b| epoch(a) < epoch(b)), "{leaders:?}");
    leaders.len()
}

/// Waits until writes succeed, every watcher has seen them, and a further lease has ended.
fn await_progress(records: &Records, after: &str) {
    let ended_leases = || {
        let seen = records.watched[0].lock().unwrap();
        seen.iter().filter(|(event, _)| event.value.is_none()).count()
    };
    let (written, ended) = (records.increments.lock().unwrap().len(), ended_leases());
    wait_for(&format!("progress after {after}"), TIMEOUT, || {
        let increment = records.increments.lock().unwrap().get(written + 5).cloned();
        let Some((revision, _)) = increment else { return Ok(None) };
        let has_seen =
            |watcher: usize| records.watched[watcher].lock().unwrap().len() as u64 >= revision;
        Ok(((0..3).all(has_seen) && ended_leases() > ended).then_some(()))
    })
    .unwrap();
}

/// Waits until the task of a node other than `old` has announced itself.
fn await_successor(records: &Records, old: usize) {
    wait_for(&format!("a successor of node {old}"), TIMEOUT, || {
        let seen = records.watched[0].lock().unwrap();
        let last = seen.iter().rev().find(|(event, _)| event.key == LEADER_KEY);
        let leader = last.and_then(|(event, _)| event.value.as_ref());
        Ok(leader.is_some_and(|leader| !leader.ends_with(&format!(" {old}"))).then_some(()))
    })
    .unwrap();
}

fn inject_faults(fleet: &mut Fleet, records: &Records) {
    (0..3).for_each(|id| fleet.start(id));
    fleet.settle(&[0, 1, 2]);
    await_progress(records, "the start");

    fleet.listed = NODES;
    (3..NODES).for_each(|id| fleet.start(id));
    let leader = fleet.settle(&ALL);
    let neighbor = |id: usize| (id + 1) % NODES;
    for id in [leader, neighbor(leader)] {
        drop(fleet.take(id));
    }
    await_progress(records, "two kills");
    fleet.start(leader);
    fleet.start(neighbor(leader));

    let leader = fleet.settle(&ALL);
    fleet.process(leader).signal(Signal::STOP).unwrap();
    await_progress(records, "a pause of the leader");
    await_successor(records, leader);
    fleet.process(leader).signal(Signal::CONT).unwrap();

    let leader = fleet.settle(&ALL);
    fleet.partition(&[leader, neighbor(leader)]);
    await_progress(records, "a partition of the leader");
    await_successor(records, leader);
    fleet.partition(&[]);

    let leader = fleet.settle(&ALL);
    drop(fleet.take(leader));
    fs::remove_dir_all(fleet.path(leader)).unwrap();
    fleet.start(leader);
    await_progress(records, "a wiped disk");

    let leader = fleet.settle(&ALL);
    fleet.partition(&[neighbor(leader)]);
    fleet.process(leader).signal(Signal::STOP).unwrap();
    await_progress(records, "a pause and a partition");
    fleet.partition(&[]);
    fleet.process(leader).signal(Signal::CONT).unwrap();

    fleet.settle(&ALL);
    for id in ALL {
        drop(fleet.take(id));
    }
    ALL.into_iter().for_each(|id| fleet.start(id));
    await_progress(records, "a kill of all nodes");

    fleet.settle(&ALL);
    fleet.listed = 3;
    for id in [4, 3] {
        let request = Request::RemoveVoter(id.try_into().unwrap());
        let removed = || Ok(call(fleet.ports[0], &request).ok().filter(|it| it["ok"] == id));
        wait_for("the removal", TIMEOUT, removed).unwrap();
        assert!(fleet.take(id).end(End::Terminate).unwrap().success());
    }
    let leader = fleet.settle(&[0, 1, 2]);
    assert!(fleet.take(leader).end(End::Terminate).unwrap().success());
    await_progress(records, "the shrinking");
    fleet.start(leader);
    fleet.settle(&[0, 1, 2]);
}

/// Lets the clients end, also after a failure.
struct StopClients<'a>(&'a Records);

impl Drop for StopClients<'_> {
    fn drop(&mut self) {
        self.0.must_stop_writing.store(true, Relaxed);
        self.0.must_stop_watching.store(true, Relaxed);
    }
}

/// Runs the clients through the faults, and returns the final list of keys.
fn run(fleet: &mut Fleet, records: &Records) -> Value {
    let ports = fleet.ports.clone();
    let client = |node| Client { ports: &ports, node, records };
    thread::scope(|scope| {
        let _stop = StopClients(records);
        let mut writers = Vec::new();
        for node in 0..3 {
            writers.push(scope.spawn(move || client(node).increment()));
            writers.push(scope.spawn(move || client(node).hold_leases()));
            scope.spawn(move || client(node).watch(node));
        }
        inject_faults(fleet, records);
        records.must_stop_writing.store(true, Relaxed);
        writers.into_iter().for_each(|writer| writer.join().unwrap());

        let has_no_lease =
            |list: &Value| list["ok"]["entries"].as_object().is_some_and(|keys| keys.len() == 2);
        let listed = || Ok(call(ports[0], &Request::List).ok().filter(has_no_lease));
        let list = wait_for("the end of all leases", TIMEOUT, listed).unwrap()["ok"].take();
        for seen in &records.watched {
            let last = || seen.lock().unwrap().last().map(|(event, _)| event.revision);
            let has_all = || Ok((last() >= list["revision"].as_u64()).then_some(()));
            wait_for("the last event", TIMEOUT, has_all).unwrap();
        }
        list
    })
}

#[test]
#[ignore = "slow; the gate runs it"]
fn five_processes_keep_watches_leases_and_the_leaders_task_right_through_faults() {
    let mut fleet = Fleet::behind_proxies();
    let flags = ["--failure-timeout-ms=1000", "--announce-ms=50", "--snapshot-bytes=65536"];
    fleet.flags = flags.map(str::to_owned).into();
    let records = Records::default();
    let list = run(&mut fleet, &records);

    let watched = records.watched.map(|seen| seen.into_inner().unwrap());
    let length = usize::try_from(list["revision"].as_u64().unwrap()).unwrap();
    let events: Vec<_> = watched[0][..length].iter().map(|(event, _)| event.clone()).collect();
    for seen in &watched {
        assert!(seen.iter().zip(1..).all(|((event, _), revision)| event.revision == revision));
        assert!(seen[..length].iter().map(|(event, _)| event).eq(&events));
    }
    let mut replayed = BTreeMap::new();
    for Event { revision, key, value } in events.clone() {
        match value {
            Some(value) => replayed.insert(key, Entry { value, revision, lease: None }),
            None => replayed.remove(&key),
        };
    }
    assert_eq!(json!(replayed), list["entries"]);

    let counts = events.iter().filter(|event| event.key == COUNTER);
    assert!(counts.zip(1_u64..).all(|(event, count)| event.value == Some(count.to_string())));
    let increments = records.increments.into_inner().unwrap();
    for (revision, value) in increments.clone() {
        assert!(events.contains(&Event { revision, key: COUNTER.into(), value: Some(value) }));
    }

    let leases = records.held_until.into_inner().unwrap();
    for (key, held_until) in &leases {
        let ends = watched
            .iter()
            .flatten()
            .filter(|(event, _)| event.key == *key && event.value.is_none());
        let first_seen = ends.map(|(_, arrival)| arrival).min().unwrap();
        assert!(first_seen >= held_until, "{key} has ended {:?} early", *held_until - *first_seen);
    }

    let leaders = leaders_in_order(&events);
    assert!(leaders >= 7, "only {leaders} leaders");
    assert_for_programs(&fleet.logs());
    let (increments, leases) = (increments.len(), leases.len());
    println!("{length} events, {increments} increments, {leases} leases, {leaders} leaders");
}

fn assert_for_programs(log: &str) {
    assert!(log.contains("listening"), "{log}");
    for line in log.lines() {
        let words = ["Kafka", "Java", "CONTROLLER", "controller", "broker", "`quorate "];
        assert!(!words.iter().any(|word| line.contains(word)), "{line}");
    }
}

#[test]
fn nodes_with_tls_share_their_port_with_clients_whose_bad_requests_change_nothing() {
    let mut fleet = Fleet::new();
    let authority = Authority::new("test").unwrap();
    let identity = authority.issue("node").unwrap();
    fs::write(fleet.path("node.pem"), identity.chain_pem()).unwrap();
    fs::write(fleet.path("key.pem"), identity.key_pem()).unwrap();
    fs::write(fleet.path("ca.pem"), authority.pem()).unwrap();
    fleet.flags = vec![format!("--tls={}", fleet.path("").display())];
    (0..3).for_each(|id| fleet.start(id));
    fleet.settle(&[0, 1, 2]);

    let send = |node: usize, line: &str| {
        let response = || Ok(Connection::open(fleet.ports[node], line)?.receive().ok());
        wait_for("a response", TIMEOUT, response).unwrap()
    };
    assert!(send(0, r#"{"write": {"put": {"key": "a", "value": "1"}}}"#)["ok"].is_u64());
    for (line, expected) in [
        (r#"{"write": {"put": {"key": "a", "value": "2", "expected": 0}}}"#, "other_revision"),
        (r#"{"write": {"put": {"key": "a", "value": "2", "expectd": 0}}}"#, "unknown field"),
        (r#"{"write": {"put": {"key": "a", "value": "2", "lease": 1}}}"#, "no_lease"),
        (r#"{"write": {"announce": {"epoch": 1, "value": "2"}}}"#, "only the leader's task"),
        ("put a 2", "expected value"),
    ] {
        let response = send(1, line).to_string();
        assert!(response.contains(expected), "{line}: {response}");
    }
    assert_eq!(send(2, "{\"get\": \"a\"}\r")["ok"]["value"], "1");
    assert_for_programs(&fleet.logs());
}
