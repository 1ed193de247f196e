//! The HTTP listener, with bad clients and with stuck threads. These
//! tests have their own binary because they block threads through the global log subscriber.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Condvar, Mutex, MutexGuard, Once, PoisonError};

use quorate_server::{Config, ErrorKind, Server};
use quorate_storage::RealFs;
use quorate_storage::fs::{FileSystem, OpenHow};
use quorate_testkit::{End, NodeSpec, ProcessCluster, Signal, TIMEOUT, free_port, wait_for};
use tempfile::TempDir;

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");

/// The name of the thread that blocks at its next log line or file check.
static STUCK: Mutex<&str> = Mutex::new("");
static RELEASED: Condvar = Condvar::new();
/// Servers share thread names, so only one runs at a time.
static ONE_SERVER: Mutex<()> = Mutex::new(());

fn block_if_stuck() {
    let thread = std::thread::current();
    drop(RELEASED.wait_while(STUCK.lock().unwrap(), |name| thread.name() == Some(*name)));
}

fn set_stuck(name: &'static str) {
    *STUCK.lock().unwrap() = name;
    RELEASED.notify_all();
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

/// The real disk, except that the commit thread's periodic check of its files can block.
#[derive(Clone, Debug)]
struct StallingFs;

impl FileSystem for StallingFs {
    type File = <RealFs as FileSystem>::File;
    type Lock = <RealFs as FileSystem>::Lock;

    fn is_same_file(&self, path: &Path, file: &Self::File) -> io::Result<bool> {
        block_if_stuck();
        RealFs.is_same_file(path, file)
    }
    fn open(&self, path: &Path, how: OpenHow) -> io::Result<Self::File> {
        RealFs.open(path, how)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealFs.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        RealFs.remove(path)
    }
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        RealFs.create_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealFs.sync_dir(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealFs.list(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Option<Self::Lock>> {
        RealFs.lock(path)
    }
}

struct Client(SocketAddr);

impl Client {
    /// Returns the response, which is empty if the server refuses or closes the connection.
    fn send(&self, request: &str) -> String {
        let Ok(mut stream) = TcpStream::connect(self.0) else { return String::new() };
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut response = String::new();
        let _ = stream.write_all(request.as_bytes());
        let _ = stream.read_to_string(&mut response);
        response
    }

    fn request(&self, method: &str, path: &str) -> String {
        self.send(&format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\n\r\n"))
    }

    #[track_caller]
    fn wait_for(&self, path: &str, text: &str) -> String {
        let mut last = String::new();
        let found = wait_for(text, TIMEOUT, || {
            last = self.request("GET", path);
            Ok(last.contains(text).then_some(()))
        });
        assert!(found.is_ok(), "{path} never had {text:?}: {last}");
        last
    }
}

/// A ready quorum of one.
struct Running {
    server: Server,
    client: Client,
    config: Config,
    /// The address of the controller listener.
    controller: String,
    _dir: TempDir,
    _turn: MutexGuard<'static, ()>,
}

fn configure(dir: &TempDir, listener: &str) -> Result<Config, quorate_server::Error> {
    let builder = ProcessCluster::builder(Path::new(BINARY), dir.path());
    let cluster = builder.controllers([NodeSpec::quorate()]).format().unwrap();
    let file = cluster.node(1).unwrap().config();
    Config::load_with_overrides(&file, &[("quorate.http.listener", listener)])
}

impl Running {
    fn start() -> Running {
        static SUBSCRIBER: Once = Once::new();
        SUBSCRIBER.call_once(|| {
            let writer = || {
                block_if_stuck();
                io::sink()
            };
            tracing_subscriber::fmt().with_writer(writer).init();
        });
        let turn = ONE_SERVER.lock().unwrap_or_else(PoisonError::into_inner);
        let dir = tempfile::tempdir().unwrap();
        let config = configure(&dir, "127.0.0.1:0").unwrap();
        let server = Server::start(&config, StallingFs).unwrap();
        let client = Client(server.http_address().unwrap());
        let view = block_on(server.node().handle().statistics()).unwrap().view;
        let controller = format!("127.0.0.1:{}", view.listeners[0].port);
        let running = Running { server, client, config, controller, _dir: dir, _turn: turn };
        running.client.wait_for("/ready", "200 OK");
        running
    }

    /// Waits until `quorate doctor` prints this text.
    fn wait_for_doctor(&self, text: &str) {
        let mut doctor = std::process::Command::new(BINARY);
        doctor.args(["doctor", "--timeout=0", "--bootstrap-controller", &self.controller]);
        let printed = wait_for(text, TIMEOUT, || {
            let output = quorate_testkit::run(&mut doctor, TIMEOUT)?;
            Ok(String::from_utf8_lossy(&output.stdout).contains(text).then_some(()))
        });
        printed.unwrap();
    }

    /// Blocks a thread at the log line of a resignation, and waits for this reason from `/ready`.
    fn block(&self, thread: &'static str, reason: &str) {
        set_stuck(thread);
        let handle = self.server.node().handle();
        let reported = wait_for(reason, TIMEOUT, || {
            let token = handle.leadership().borrow().token.clone();
            token.iter().for_each(|token| block_on(handle.resign(token)));
            Ok(self.client.request("GET", "/ready").contains(reason).then_some(()))
        });
        reported.unwrap();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        set_stuck("");
        block_on(self.server.node().shutdown());
    }
}

#[test]
fn a_stuck_raft_thread_is_reported_without_stale_metrics() {
    let running = Running::start();
    running.block("quorate-driver", "not ready: unresponsive: the Raft thread");
    let metrics = running.client.wait_for("/metrics", "\nquorate_raft_responsive 0");
    assert!(metrics.contains("\nquorate_ready 0") && !metrics.contains("quorate_raft_epoch"));
    set_stuck("");
    running.client.wait_for("/ready", "200 OK");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_stuck_apply_thread_is_reported() {
    let running = Running::start();
    running.block("quorate-apply", "not ready: unresponsive: the apply thread");
    running.client.wait_for("/metrics", "\nquorate_raft_responsive 1");
    running.client.wait_for("/metrics", "\nquorate_alarm{code=\"stalled-apply\"");
    running.client.wait_for("/live", "200 OK");
    set_stuck("");
    running.client.wait_for("/ready", "200 OK");
}

#[test]
fn a_record_that_cannot_be_replayed_is_reported_by_ready_and_doctor() {
    let running = Running::start();
    let handle = running.server.node().handle();
    let reported = wait_for("the metadata error", TIMEOUT, || {
        // A metadata record of type 127, which no release has.
        let token = handle.leadership().borrow().token.clone();
        token.iter().for_each(|token| drop(handle.append(token, vec![vec![1, 127, 0].into()])));
        let response = running.client.request("GET", "/ready");
        Ok(response.contains("not ready: metadata-error: ").then_some(()))
    });
    reported.unwrap();
    running.wait_for_doctor("Alarm: metadata-error: node 1 cannot replay");
}

#[test]
fn a_node_is_catching_up_until_it_has_loaded_its_snapshot() {
    let mut running = Running::start();
    let node = running.server.node();
    wait_for("a snapshot", TIMEOUT, || Ok(block_on(node.handle().snapshot()).ok())).unwrap();
    block_on(node.shutdown());
    // The thread blocks at the log line of the load.
    set_stuck("quorate-apply");
    running.server = Server::start(&running.config, StallingFs).unwrap();
    running.client = Client(running.server.http_address().unwrap());
    running.client.wait_for("/ready", "not ready: catching-up: the controller has applied");
    set_stuck("");
    running.client.wait_for("/ready", "200 OK");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_node_with_a_stalled_disk_is_live_but_not_ready() {
    let running = Running::start();
    set_stuck("quorate-commit");
    running.client.wait_for("/ready", "not ready: stalled-disk: ");
    running.client.wait_for("/metrics", "\nquorate_alarm{code=\"stalled-disk\"");
    running.client.wait_for("/live", "200 OK");
    set_stuck("");
    running.client.wait_for("/ready", "200 OK");
}

#[test]
fn only_small_reads_are_served_and_idle_clients_lock_nobody_out() {
    let running = Running::start();
    let page = running.client.request("GET", "/");
    assert!(page.contains("content-security-policy: default-src 'none';"), "{page}");
    let head = running.client.request("HEAD", "/");
    assert!(head.starts_with("HTTP/1.1 200") && head.ends_with("\r\n\r\n"), "{head}");
    for (method, path, code) in [("POST", "/ready", 405), ("PUT", "/", 405), ("GET", "/../x", 404)]
    {
        let response = running.client.request(method, path);
        assert!(response.starts_with(&format!("HTTP/1.1 {code}")), "{response}");
    }
    assert!(running.client.send("no request\r\n\r\n").starts_with("HTTP/1.1 400"));
    assert_eq!(
        running.client.send(&format!("GET / HTTP/1.1\r\nA: {}\r\n\r\n", "a".repeat(40_000))),
        ""
    );

    let idle: Vec<_> = (0..100).map(|_| TcpStream::connect(running.client.0).unwrap()).collect();
    assert!(running.client.request("GET", "/live").ends_with("\r\n\r\nlive\n"));
    idle[0].set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!((&idle[0]).read(&mut [0]).unwrap(), 0);
}

#[test]
fn a_bad_or_occupied_address_is_a_configuration_error() {
    for value in ["9404", "host:99999", "https://host:9404"] {
        let error = configure(&tempfile::tempdir().unwrap(), value).unwrap_err().to_string();
        assert!(error.contains("quorate.http.listener") && error.contains(value), "{error}");
    }
    let (dir, taken) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let config = configure(&dir, &taken.local_addr().unwrap().to_string()).unwrap();
    let error = Server::start(&config, RealFs).unwrap_err();
    assert!(error.kind() == ErrorKind::Config && error.to_string().contains("free the port"));
}

#[test]
fn an_observer_of_an_idle_quorum_is_ready_until_the_leader_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let client = Client(([127, 0, 0, 1], free_port().unwrap()).into());
    let observer = NodeSpec::quorate().properties(&format!("quorate.http.listener={}", client.0));
    let mut cluster = ProcessCluster::builder(Path::new(BINARY), dir.path())
        .controllers([NodeSpec::quorate(), observer])
        .initial_voters(1)
        .properties(quorate_testkit::NO_IDLE_WRITES)
        .format()
        .unwrap();
    cluster.start(2).unwrap();
    client.wait_for("/ready", "not ready: no-leader: ");
    cluster.start(1).unwrap();
    client.wait_for("/ready", "200 OK");
    client.wait_for("/status", r#""role":"observer""#);
    // The voter's lag comes from the leader.
    client.wait_for("/status", r#""lag":0"#);
    cluster.end(1, End::Kill).unwrap();
    client.wait_for("/ready", "not ready: no-leader: ");
}

#[test]
fn a_voter_under_repair_is_not_ready_until_it_has_the_log_again() {
    let dir = tempfile::tempdir().unwrap();
    let client = Client(([127, 0, 0, 1], free_port().unwrap()).into());
    let third = NodeSpec::quorate().properties(&format!("quorate.http.listener={}", client.0));
    let mut cluster = ProcessCluster::builder(Path::new(BINARY), dir.path())
        .controllers([NodeSpec::quorate(), NodeSpec::quorate(), third])
        .static_voters(true)
        .format()
        .unwrap();
    let node = cluster.node(3).unwrap();
    std::fs::remove_dir_all(node.data()).unwrap();
    let mut format = std::process::Command::new(BINARY);
    format.args(["format", "--repair", "-t", cluster.cluster_id(), "-c"]).arg(node.config());
    quorate_testkit::stdout_of(&mut format).unwrap();
    // Empty voters would take a voter under repair for a sign that the cluster exists.
    cluster.end_empty_wait(&[1, 2]).unwrap();
    cluster.start(3).unwrap();
    client.wait_for("/ready", "not ready: under-repair: ");
    let metrics = client.wait_for("/metrics", "\nquorate_storage_under_repair 1");
    assert!(metrics.contains("\nquorate_storage_damage_found_total 0"), "a new disk is no damage");
    cluster.start_controllers().unwrap();
    client.wait_for("/ready", "200 OK");
}

/// Starts three controllers. The client is that of node 3.
fn three_nodes(dir: &TempDir, voters: usize, first_two: &NodeSpec) -> (ProcessCluster, Client) {
    let client = Client(([127, 0, 0, 1], free_port().unwrap()).into());
    let third = NodeSpec::quorate().properties(&format!("quorate.http.listener={}", client.0));
    let mut cluster = ProcessCluster::builder(Path::new(BINARY), dir.path())
        .controllers([first_two.clone(), first_two.clone(), third])
        .initial_voters(voters)
        .start()
        .unwrap();
    cluster.wait_for_voters().unwrap();
    client.wait_for("/ready", "200 OK");
    (cluster, client)
}

#[test]
fn an_observer_is_not_ready_while_its_leader_cannot_commit() {
    // The leader does not resign during the test.
    let patient = NodeSpec::quorate().properties("controller.quorum.fetch.timeout.ms=600000");
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, client) = three_nodes(&dir, 2, &patient);
    let follower = 3 - cluster.wait_for_leader(0).unwrap().leader;
    cluster.process(follower).unwrap().signal(Signal::STOP).unwrap();
    client.wait_for("/ready", "not ready: not-committing: records have been uncommitted");
    cluster.process(follower).unwrap().signal(Signal::CONT).unwrap();
    client.wait_for("/ready", "200 OK");
}

#[test]
fn damage_at_startup_is_counted_and_a_replaced_disk_is_not_ready() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, client) = three_nodes(&dir, 3, &NodeSpec::quorate());
    client.wait_for("/metrics", "\nquorate_storage_damage_found_total 0");
    cluster.end(3, End::Terminate).unwrap();
    let segment = cluster.node(3).unwrap().log_dir().join("00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[70] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    cluster.start(3).unwrap();
    client.wait_for("/ready", "200 OK");
    client.wait_for("/metrics", "\nquorate_storage_damage_found_total 1");
    let diagnosis = quorate_admin::block_on(async { Ok(cluster.admin().diagnose().await) });
    let mut facts = diagnosis.unwrap().information;
    facts.retain(|it| it.contains("has found damaged data"));
    assert!(matches!(&facts[..], [fact] if fact.starts_with("node 3 ")), "{facts:?}");

    cluster.end(3, End::Kill).unwrap();
    cluster.lose_disk(3).unwrap();
    cluster.start(3).unwrap();
    client.wait_for("/ready", "not ready: replaced-directory: ");
    cluster.run_quorum_command(&["remove", "3"]).unwrap();
    cluster.run_quorum_command(&["add", "3"]).unwrap();
    client.wait_for("/ready", "200 OK");
}
