//! The example under `testing::check` and in a cluster, and the usual mistakes with SQLite.

use std::path::{Path, PathBuf};
use std::sync::Mutex;

use quorate_node::app::{App, Context, Result, Snapshot, SnapshotReader};
use quorate_node::testing::{Cluster, check};
use replicated_sqlite::Database;
use replicated_sqlite::sql::{Transaction, query};
use rusqlite::Connection;

const CREATE: &str = "CREATE TABLE c (id INTEGER PRIMARY KEY, n); INSERT INTO c VALUES (1, 0)";
const INCREMENT: &str = "UPDATE c SET n = n + 1 RETURNING n";

fn transaction(statements: &str) -> Transaction {
    statements.split("; ").map(|statement| (statement.to_owned(), Vec::new())).collect()
}

#[test]
fn the_example_passes_the_check_and_a_refused_transaction_changes_nothing() {
    let refused = [
        "no SQL",
        "-- nothing",
        "CREATE VIRTUAL TABLE f USING fts5(a)",
        "SELECT ?",
        "INSERT INTO c VALUES (1, 0)",
        "INSERT INTO c VALUES ('one', 0)",
        "INSERT OR ROLLBACK INTO c VALUES (1, 0)",
        "COMMIT",
        "RELEASE command",
        "VACUUM",
        "PRAGMA query_only = 1",
        "ATTACH ':memory' || ':' AS other",
        "CREATE TEMP TABLE t (a)",
        "CREATE TABLE temp.t (a)",
        "DROP TABLE raft_progress",
        "SELECT count(*) FROM RAFT_PROGRESS",
        "DELETE FROM raft_seed",
        "UPDATE c SET n = random()",
        "CREATE TABLE t (a); CREATE INDEX i ON t (a + random())",
        "CREATE TABLE t (a); CREATE INDEX i ON t (timediff(a))",
        "CREATE TABLE t (a DEFAULT CURRENT_TIMESTAMP); INSERT INTO t DEFAULT VALUES",
    ];
    let mut commands = vec![transaction(CREATE), transaction(INCREMENT)];
    commands.extend(refused.map(|statement| transaction(&format!("{INCREMENT}; {statement}"))));
    commands.push(transaction("ALTER TABLE c ADD m CHECK (m > 0); ALTER TABLE c RENAME n TO k"));
    commands.push(vec![("SELECT k, ? FROM c".to_owned(), vec!["it's".to_owned()])]);
    let mut replies = check(Database::new, commands).unwrap();
    assert_eq!(replies.pop().unwrap().unwrap(), [["1", "it's"]]);
    for (statement, reply) in refused.iter().zip(&replies[2..]) {
        assert!(reply.is_err(), "{statement}");
    }
}

/// Opens a database that had these statements run on it before its first start.
fn seeded(dir: &Path, statements: &str) -> Result<Database> {
    if !dir.exists() {
        std::fs::create_dir_all(dir.join("0"))?;
        Connection::open(dir.join("0/db"))?.execute_batch(statements)?;
    }
    Database::new(dir)
}

#[test]
fn a_refusal_names_the_limit() {
    let commands = ["BEGIN", "PRAGMA user_version", "CREATE TEMP TABLE t (a)"].map(transaction);
    for reply in check(Database::new, commands).unwrap() {
        let error = reply.unwrap_err();
        assert!(error.contains("cannot use BEGIN"), "{error}");
    }
}

/// The check also loads later snapshots over the seed, as a late first voter does.
#[test]
fn a_seed_with_an_index_on_a_date_can_be_altered_and_loaded_over() {
    let seed = "CREATE TABLE t (a); CREATE INDEX i ON t (date(a)); INSERT INTO t VALUES (1)";
    let commands = [CREATE, "ALTER TABLE c ADD m"].map(transaction);
    for reply in check(|dir| seeded(&dir.join("state"), seed), commands).unwrap() {
        reply.unwrap();
    }
}

#[test]
fn the_digest_covers_the_whole_schema() -> Result<()> {
    let digest = |statement: &str| {
        let dir = tempfile::tempdir()?;
        seeded(&dir.path().join("state"), &format!("{CREATE}; {statement}"))?.digest()
    };
    for statement in [
        "CREATE INDEX i ON c (n)",
        "CREATE VIEW v AS SELECT 1",
        "CREATE TRIGGER t AFTER INSERT ON c BEGIN SELECT 1; END",
    ] {
        assert_ne!(digest(statement)?, digest("")?, "{statement}");
    }
    Ok(())
}

#[tokio::test]
async fn a_snapshot_replaces_only_an_empty_database_or_an_equal_seed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let root = dir.path().to_owned();
    let open = move |id: i32| {
        let seeds = [CREATE, CREATE, "", "CREATE TABLE mine AS SELECT 7"];
        seeded(&root.join(id.to_string()), seeds[id as usize - 1]).unwrap()
    };
    let mut cluster = Cluster::start(1, open).await?;
    let count = cluster.node(1).write(transaction(INCREMENT)).await?.reply?;
    cluster.node(1).snapshot().await?;
    for id in [2, 3] {
        cluster.join().await?;
        let view = cluster.node(id).read(Database::reader).await??;
        assert_eq!(query(&view, "SELECT n FROM c", &[])?, count);
    }
    // The node can stop before or after the call returns.
    let error = match cluster.join().await {
        Ok(id) => {
            assert!(cluster.node(id).read(|_| ()).await.is_err());
            cluster.node(id).stopped().await.to_string()
        }
        Err(error) => error.to_string(),
    };
    assert!(error.contains("has tables of its own"), "{error}");
    let kept = Connection::open(dir.path().join("4/0/db"))?;
    assert_eq!(query(&kept, "SELECT * FROM mine", &[])?, [["7"]]);
    Ok(())
}

struct WithoutDigest(Database);

impl App for WithoutDigest {
    type Command = Transaction;
    type Reply = replicated_sqlite::sql::Reply;

    fn apply(&mut self, at: &Context, command: Transaction) -> Result<Self::Reply> {
        self.0.apply(at, command)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        self.0.snapshot()
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.0.load(from)
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        self.0.open()
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        self.0.commit(progress)
    }
}

#[test]
fn the_example_passes_without_a_digest() {
    let commands = [CREATE, INCREMENT, INCREMENT].map(transaction);
    check(|dir| Database::new(dir).map(WithoutDigest), commands).unwrap();
}

#[tokio::test]
async fn a_long_read_is_current_at_its_start_and_delays_no_write() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let root = dir.path().to_owned();
    let open = move |id: i32| Database::new(&root.join(id.to_string())).unwrap();
    let cluster = Cluster::start(3, open).await?;
    cluster.node(1).write(transaction(CREATE)).await?.reply?;
    let mut views = Vec::new();
    for id in [1, 2, 3].repeat(10) {
        let count = cluster.node(id).write(transaction(INCREMENT)).await?.reply?;
        views.push((cluster.node(id % 3 + 1).read(Database::reader).await??, count));
    }
    for (view, count) in views {
        assert_eq!(query(&view, "SELECT n FROM c", &[])?, count);
    }
    Ok(())
}

#[test]
fn the_guide_quotes_the_example() {
    let guide = include_str!("../../../crates/quorate-node/src/app/guide/databases.md");
    let source = concat!(include_str!("../src/lib.rs"), include_str!("../src/main.rs"));
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let recipes: Vec<_> = guide.split("```rs\n").skip(1).collect();
    assert!(!recipes.is_empty());
    for recipe in recipes {
        for paragraph in recipe.split_once("```").unwrap().0.split("\n\n") {
            assert!(words(source).contains(&words(paragraph)), "{paragraph}");
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    NoReadAfterBegin,
    NoTransaction,
    ReadsOutsideTheBatch,
}

struct Counter {
    mistake: Option<Mistake>,
    path: PathBuf,
    connection: Mutex<Connection>,
}

fn count(connection: &Connection) -> Result<i64> {
    Ok(connection.query_row("SELECT ifnull(max(n), 0) FROM c", [], |row| row.get(0))?)
}

impl Counter {
    fn begin(&mut self) -> Result<&Connection> {
        let connection = self.connection.get_mut().unwrap();
        if connection.is_autocommit() && self.mistake != Some(Mistake::NoTransaction) {
            connection.execute_batch("BEGIN")?;
        }
        Ok(connection)
    }

    fn set(&mut self, count: i64) -> Result<()> {
        Ok(self.begin()?.execute("REPLACE INTO c VALUES (1, ?)", [count]).map(drop)?)
    }
}

impl App for Counter {
    type Command = ();
    type Reply = ();

    fn apply(&mut self, _: &Context, (): ()) -> Result<()> {
        let before = match self.mistake {
            Some(Mistake::ReadsOutsideTheBatch) => count(&Connection::open(&self.path)?)?,
            _ => count(self.begin()?)?,
        };
        self.set(before + 1)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        let view = Connection::open(&self.path)?;
        view.execute_batch("BEGIN")?;
        if self.mistake != Some(Mistake::NoReadAfterBegin) {
            count(&view)?;
        }
        Ok(Snapshot::write(move |out| out.item(&count(&view)?)))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.set(from.read()?)
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        let connection = self.connection.get_mut().unwrap();
        connection.pragma_update(None, "journal_mode", "WAL")?;
        connection.execute_batch(
            "CREATE TABLE IF NOT EXISTS c (id PRIMARY KEY, n);
             CREATE TABLE IF NOT EXISTS progress (key PRIMARY KEY, entry)",
        )?;
        let mut select = connection.prepare("SELECT * FROM progress WHERE entry NOT NULL")?;
        let entries =
            select.query_map([], |row| Ok((i64::cast_unsigned(row.get(0)?), row.get(1)?)))?;
        Ok(Some(entries.collect::<Result<_, _>>()?))
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        let connection = self.begin()?;
        for (key, entry) in progress {
            connection
                .execute("REPLACE INTO progress VALUES (?, ?)", (key.cast_signed(), entry))?;
        }
        if !connection.is_autocommit() {
            connection.execute_batch("COMMIT")?;
        }
        Ok(())
    }
}

#[test]
fn the_check_names_each_usual_mistake() {
    let run = |mistake| {
        let open = |path: PathBuf| {
            Ok(Counter { mistake, connection: Mutex::new(Connection::open(&path)?), path })
        };
        check(|dir| open(dir.join("db")), [()])
    };
    run(None).unwrap();
    for (mistake, remedy) in [
        (Mistake::NoReadAfterBegin, "a read after `BEGIN`"),
        (Mistake::NoTransaction, "write to a transaction that `commit` ends"),
        (Mistake::ReadsOutsideTheBatch, "Read through the open transaction"),
    ] {
        let error = run(Some(mistake)).unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
    }
}
