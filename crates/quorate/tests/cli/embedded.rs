//! A cluster of a program that embeds the library, with the tools and with TLS.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use quorate_network::Settings;
use quorate_network::sasl::NoCredentials;
use quorate_node::app::{
    self, App, Backup, Builder, Context, Replicated, Result, Snapshot, SnapshotReader,
};
use quorate_node::raw::{Connector, ListenerName, ListenerSecurity, SecurityProtocol};
use quorate_node::testing::Cluster;
use quorate_testkit::pki::Authority;
use quorate_testkit::{contents, free_port};

use crate::support::{TIMEOUT, quorate, text};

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

/// Keeps a busy machine from deposing the leader or failing a call.
fn patient(builder: Builder<Last>) -> Builder<Last> {
    builder.timeout(TIMEOUT).configure(|config| config.core.fetch_timeout = Duration::from_secs(10))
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
    let mut cluster = Cluster::start_with(3, |_| Last(String::new()), patient).await.unwrap();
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
        let file = files.iter().find(|file| file.contains(name)).unwrap();
        assert!(!run([tool, "dump", file]).await.contains("616263"));
        let dump = run([tool, "dump", "--show-secrets", file]).await;
        assert!(
            dump.lines().any(|line| line.contains(record) && line.ends_with("616263")),
            "{dump}"
        );
        assert!(!dump.contains("Error"), "{dump}");
    }
}

#[tokio::test]
async fn backup_restore_and_recover_work() {
    let root = tempfile::tempdir().unwrap();
    let [dir, file, copy] =
        ["1", "backup", "copy"].map(|it| root.path().join(it).display().to_string());
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let voter = format!("--voters=1@{address}");
    let start = || {
        let builder = Replicated::builder(&dir).create_or_join("one", 1, [(1, &address)]);
        patient(builder).start(Last(String::new()))
    };
    let refused = |args: &[&str], reason: &str| {
        let output = quorate(args);
        let error = text(&output.stderr);
        assert!(!output.status.success() && error.contains(reason), "{error}");
    };
    let node = start().await.unwrap();
    node.write("saved".to_owned()).await.unwrap();
    run(["backup", "--bootstrap-controller", &address, "--output", &file]).await;
    assert_eq!(Backup::verify(&file).unwrap().cluster, "one");
    let args = ["backup", "--bootstrap-controller", &address, "--output", "-"].map(str::to_owned);
    fs::write(&file, tokio::task::spawn_blocking(|| quorate(args)).await.unwrap().stdout).unwrap();
    assert_eq!(Backup::verify(&file).unwrap().cluster, "one");
    node.backup(&file).await.unwrap();
    assert!(run(["backup", "--verify", &file]).await.contains("one (an application)"));
    node.write("later".to_owned()).await.unwrap();
    refused(&["restore", "--backup", &file, "--directory", &copy, &voter], "may be running");
    node.shutdown().await.unwrap();

    refused(&["restore", "--backup", &file, &voter], "with --directory");
    refused(&["recover", "--source", &dir, &voter], "with --directory");
    refused(&["recover", "--directory", &dir, &voter, "--voters=2@127.0.0.1:1"], "exactly one");
    let before = contents(root.path()).unwrap();
    assert!(run(["recover", "--directory", &dir, &voter]).await.contains("dry run"));
    assert!(before == contents(root.path()).unwrap());
    let backup = format!("--backup={file}");
    for (command, source, state) in [("recover", "--json", "later"), ("restore", &backup, "saved")]
    {
        run([command, source, "--directory", &dir, &voter, "--execute"]).await;
        let node = start().await.unwrap();
        assert_eq!(node.read(|last| last.0.clone()).await.unwrap(), state);
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn writes_reads_and_voter_changes_use_the_security_settings() {
    let dir = tempfile::tempdir().unwrap();
    let mut pairs = Authority::new("test").unwrap().settings(dir.path(), "node").unwrap();
    let more = [("security.protocol", "SSL"), ("ssl.client.auth", "required")];
    pairs.extend(more.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let (settings, name) = (Settings::new(pairs), ListenerName::new(app::LISTENER));
    let connector = Connector::new(&settings).unwrap();
    let users = Arc::new(NoCredentials);
    let security = ListenerSecurity::new(&settings, &name, SecurityProtocol::Ssl, users).unwrap();
    let secure = move |builder: Builder<Last>| {
        patient(builder).listener_security(security.clone()).connector(connector.clone())
    };
    let mut cluster = Cluster::start_with(1, |_| Last(String::new()), secure).await.unwrap();
    let id = cluster.join().await.unwrap();
    let node = cluster.node(id);
    node.write("forwarded".to_owned()).await.unwrap();
    node.add_voter(id, cluster.address(id)).await.unwrap();
    assert_eq!(node.read(|last| last.0.clone()).await.unwrap(), "forwarded");

    let endpoint = quorate_admin::Endpoint::new("127.0.0.1", node.local_addresses()[0].port());
    assert!(
        quorate_admin::Connection::open(
            &Connector::plaintext(),
            &endpoint,
            Duration::from_secs(60)
        )
        .await
        .is_err()
    );
}
