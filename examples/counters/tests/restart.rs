//! Restarts and joins of real processes.

use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_node::app::Recovery;
use quorate_testkit::{End, Process, TIMEOUT, free_port, stdout_of, wait_for};
use redb::{Database, TableDefinition};

const COUNTERS: &str = env!("CARGO_BIN_EXE_counters");

/// Starts a node and increments a counter. Returns the node and its last line.
fn increment(dir: &Path, times: usize) -> (Process, String) {
    let (mut run, log) = (Command::new(COUNTERS), dir.join("log"));
    let mut node = Process::start_piped("counters", run.arg("run").arg(dir), &log).unwrap();
    let lines = node.stdout_lines().unwrap();
    let mut last = String::new();
    for _ in 0..times {
        node.send_line("a").unwrap();
        last = lines.recv_timeout(TIMEOUT).unwrap_or_else(|_| panic!("{:?}", node.check()));
    }
    (node, last)
}

fn has_snapshot(dir: &Path) -> bool {
    let mut paths = dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    paths.any(|path| {
        let name = path.file_name().unwrap().to_string_lossy();
        // The bootstrap checkpoint has offset and epoch 0.
        let is_snapshot =
            name.ends_with(".checkpoint") && name.contains(|c| matches!(c, '1'..='9'));
        is_snapshot || has_snapshot(&path)
    })
}

/// The states that the node has saved before a snapshot replaced them.
fn saved_states(dir: &Path) -> Vec<PathBuf> {
    let paths = dir.join("raft").read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|suffix| suffix == "backup")).collect()
}

/// Creates a database that no node has used, with the counter `own` and the file `large`.
fn create_database(dir: &Path, large: &[u8]) {
    let database = Database::create(dir.join("counters.redb")).unwrap();
    let transaction = database.begin_write().unwrap();
    let counters = TableDefinition::<&str, u64>::new("counters");
    transaction.open_table(counters).unwrap().insert("own", 41).unwrap();
    let files = TableDefinition::<&str, &[u8]>::new("files");
    transaction.open_table(files).unwrap().insert("large", large).unwrap();
    transaction.commit().unwrap();
}

#[test]
fn a_restart_replays_nothing_unless_the_database_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, address) = (dir.path(), format!("127.0.0.1:{}", free_port().unwrap()));
    stdout_of(Command::new(COUNTERS).arg("format").arg(dir).arg(address)).unwrap();

    let (node, line) = increment(dir, 100);
    assert_eq!(line, "a=100 (this run: applied 100, snapshots loaded 0)");
    wait_for("a snapshot", TIMEOUT, || Ok(has_snapshot(dir).then_some(()))).unwrap();
    node.end(End::Kill).unwrap();

    let (mut node, line) = increment(dir, 1);
    assert_eq!(line, "a=101 (this run: applied 1, snapshots loaded 0)");
    node.close_stdin();
    assert!(node.wait(TIMEOUT).unwrap().success());

    std::fs::remove_file(dir.join("counters.redb")).unwrap();
    let (node, line) = increment(dir, 1);
    assert!(line.starts_with("a=102 ") && line.ends_with("snapshots loaded 1)"), "{line}");
    assert!(saved_states(dir).is_empty());
    node.end(End::Kill).unwrap();

    assert_eq!(increment(dir, 1).1, "a=103 (this run: applied 1, snapshots loaded 0)");
}

#[test]
fn a_new_node_saves_its_own_rows_and_loads_counters_and_files_from_a_snapshot() {
    let root = tempfile::tempdir().unwrap();
    let [first, second, file, copy] = ["1", "2", "file", "copy"].map(|it| root.path().join(it));
    let [one, two] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port().unwrap()));
    stdout_of(Command::new(COUNTERS).arg("format").arg(&first).arg(&one)).unwrap();
    stdout_of(Command::new(COUNTERS).arg("join").arg(&second).arg("2")).unwrap();
    let start = |dir: &Path, address: &str| {
        let mut command = Command::new(COUNTERS);
        command.arg("node").arg(dir).args([address, address, &one]);
        let mut node = Process::start_piped("counters", &mut command, &dir.join("log")).unwrap();
        let lines = node.stdout_lines().unwrap();
        move |line: &str| {
            node.send_line(line).unwrap();
            lines.recv_timeout(TIMEOUT).unwrap_or_else(|_| panic!("{:?}", node.check()))
        }
    };
    let mut leader = start(&first, &one);
    leader("add a");
    std::fs::write(&file, b"0123456789".repeat(350_000)).unwrap();
    // These exceed the default snapshot interval.
    for name in ["b"].into_iter().chain(["c"; 9]) {
        let response = leader(&format!("put {name} {}", file.display()));
        assert_eq!(response, format!("{name}: 3500000 bytes"));
    }
    wait_for("a snapshot", TIMEOUT, || Ok(has_snapshot(&first).then_some(()))).unwrap();

    // This file is larger than a record can be.
    let large = vec![7; 9 << 20];
    create_database(&second, &large);
    let mut joiner = start(&second, &two);
    assert_eq!(joiner(&format!("voter 2 {two}")), "node 2 is a voter");
    assert_eq!(joiner("add a"), "a=2 (this run: applied 1, snapshots loaded 1)");
    assert_eq!(joiner(&format!("get b {}", copy.display())), "b: 3500000 bytes");
    assert!(std::fs::read(&copy).unwrap() == std::fs::read(file).unwrap());
    assert!(joiner("get d d").ends_with("no such file"));

    assert!(joiner("add own").starts_with("own=1 "));
    let [saved] = &saved_states(&second)[..] else { panic!("the joiner's rows are lost") };
    let third = root.path().join("3");
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let restore = Recovery::new(third.join("raft"), 1, &address).restore(saved);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(restore).unwrap();
    let mut restored = start(&third, &address);
    assert!(restored("add own").starts_with("own=42 "));
    restored(&format!("get large {}", copy.display()));
    assert!(std::fs::read(copy).unwrap() == large);
}
