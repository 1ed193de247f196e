//! The typed API, on real sockets and files.

mod databases;
mod digests;
mod disk;
mod download;
mod fairness;
mod fleet;
mod formatting;
mod identities;
mod initial_state;
mod joining;
mod leading;
mod lifecycle;
mod messages;
mod metrics;
mod old_releases;
mod recovery;
mod reentry;
mod retired;
mod rules;
mod scheduler;
mod settings;
mod spares;
mod stalls;
mod timers;
mod tls;
mod two_histories;
mod versions;
mod writes;

use std::time::Duration;

use quorate_admin::Connector;
use quorate_node::app::{App, Builder, Context, Replicated, Result, Snapshot, SnapshotReader};
use quorate_node::testing::Cluster;

/// Lists the commands that it has applied, and replies with their number.
#[derive(Default)]
struct List(Vec<String>);

impl App for List {
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, _: &Context, command: String) -> Result<u64> {
        match command.as_str() {
            "fail" => return Err("the disk is full".into()),
            "panic" => panic!("a bug in {command}"),
            _ => self.0.push(command.chars().take(20).collect()),
        }
        Ok(self.0.len() as u64)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        let item = |item: String| if item == "no snapshot" { Err(item.into()) } else { Ok(item) };
        Ok(Snapshot::try_new(self.0.clone().into_iter().map(item)))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.0 = from.records().collect::<Result<_>>()?;
        if self.0.iter().any(|item| item == "no load") {
            Err("cannot restore".into())
        } else {
            Ok(())
        }
    }
}

/// A timeout that only a hang reaches.
const LONG: Duration = Duration::from_secs(60);

async fn cluster(voters: i32) -> Cluster<List> {
    cluster_with(voters, |builder| builder).await
}

async fn cluster_with(voters: i32, settings: fn(Builder<List>) -> Builder<List>) -> Cluster<List> {
    let settings = move |builder: Builder<List>| settings(builder.timeout(LONG));
    Cluster::start_with(voters, |_| List::default(), settings).await.unwrap()
}

async fn write(node: &Replicated<List>, command: &str) -> u64 {
    node.write(command.to_owned()).await.unwrap().reply
}

async fn list(node: &Replicated<List>) -> Vec<String> {
    node.read(|list| list.0.clone()).await.unwrap()
}

/// The alarms that a node gives to the tools, one per line.
async fn alarms<A: App>(node: &Replicated<A>) -> String {
    let endpoint = quorate_admin::Endpoint::new("127.0.0.1", node.local_addresses()[0].port());
    let mut connection =
        quorate_admin::Connection::open(&Connector::plaintext(), &endpoint, LONG).await.unwrap();
    let findings = quorate_admin::diagnose_node(&connection.describe_replica().await.unwrap());
    findings.iter().map(|it| format!("{}: {}\n", it.kind.code(), it.message)).collect()
}

async fn eventually(mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(LONG, wait).await.expect("the condition never held");
}
