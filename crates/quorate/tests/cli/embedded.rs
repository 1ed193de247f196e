//! The tools on a cluster of a program that embeds the library.

use std::fs;

use quorate_node::app::{App, Context, Result, Snapshot, SnapshotReader};
use quorate_node::testing::Cluster;

use crate::support::{quorate, text};

struct Last(String);

impl App for Last {
    type Command = String;
    type Reply = ();

    fn apply(&mut self, _: &Context, command: String) -> Result<()> {
        self.0 = command;
        Ok(())
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([self.0.clone()]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.0 = from.read()?;
        Ok(())
    }
}

/// Runs a command that must succeed, and returns its output. The cluster's proxies run meanwhile.
async fn run<const N: usize>(args: [&str; N]) -> String {
    let args = args.map(str::to_owned);
    let output = tokio::task::spawn_blocking(|| quorate(args)).await.unwrap();
    let printed = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.success(), "{printed}");
    printed
}

#[tokio::test]
async fn describe_verify_and_dump_work() {
    let mut cluster = Cluster::start(3, |_| Last(String::new())).await.unwrap();
    cluster.node(1).write("abc".to_owned()).await.unwrap();
    let end = cluster.node(1).snapshot().await.unwrap();
    let address = cluster.address(2);
    let described =
        run(["quorum", "--bootstrap-controller", &address, "describe", "--status"]).await;
    assert!(cluster.ids().all(|id| described.contains(&cluster.address(id))), "{described}");

    cluster.kill(1).await;
    let dir = cluster.dir(1).join("__cluster_metadata-0");
    assert!(run(["log", "verify", dir.to_str().unwrap()]).await.contains("no damage"));
    let files = fs::read_dir(&dir).unwrap().map(|file| file.unwrap().path().display().to_string());
    let files: Vec<_> = files.collect();
    let snapshot = format!("{:020}-", end.0);
    for (tool, name, record) in
        [("log", "0.log", "22 bytes 510101"), ("snapshot", &snapshot, "6 bytes")]
    {
        let dump =
            run([tool, "dump", files.iter().find(|file| file.contains(name)).unwrap()]).await;
        assert!(
            dump.lines().any(|line| line.contains(record) && line.ends_with("616263")),
            "{dump}"
        );
        assert!(!dump.contains("Error"), "{dump}");
    }
}
