//! Runs commands so that every replica gets the same result, however they are batched.

use std::path::Path;

use quorate_node::app::Result;
use rusqlite::functions::FunctionFlags;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, ErrorCode, params_from_iter};

/// Statements with their parameters. All of them take effect, or none.
pub type Transaction = Vec<(String, Vec<String>)>;
/// Rows of values as text.
pub type Rows = Vec<Vec<String>>;
/// The rows of a transaction's last statement, or the reason why it was rolled back.
pub type Reply = Result<Rows, String>;

/// The functions whose results can depend on the node, its clock or its last restart.
///
/// Their replacements need SQLite's own number of arguments and flag. Otherwise the writer and the
/// readers would disagree on whether a schema is valid, such as one with an index on `date(a)`.
const LOCAL_FUNCTIONS: [(&str, i32, FunctionFlags); 5] = [
    ("date time datetime julianday strftime unixepoch", -1, FunctionFlags::SQLITE_DETERMINISTIC),
    ("timediff", 2, FunctionFlags::SQLITE_DETERMINISTIC),
    ("current_date current_time current_timestamp sqlite_version", 0, FunctionFlags::empty()),
    ("random changes total_changes last_insert_rowid sqlite_source_id", 0, FunctionFlags::empty()),
    ("randomblob", 1, FunctionFlags::empty()),
];
const OWN_TABLES: [&str; 2] = ["raft_progress", "raft_seed"];
const LIMITS: &str = "a write is already a transaction, and cannot use BEGIN, COMMIT, ROLLBACK, \
    savepoints, PRAGMA, ATTACH, ANALYZE, temporary or virtual tables, raft_progress or raft_seed";

/// The only connection that writes. A batch is one SQLite transaction, and a command a savepoint.
pub(crate) struct Writer {
    connection: Connection,
    /// The commands that have taken effect since the last commit.
    batch: Vec<Transaction>,
}

impl Writer {
    pub(crate) fn open(path: &Path) -> Result<Writer> {
        let connection = Connection::open(path)?;
        connection.pragma_update(None, "journal_mode", "WAL")?;
        // A power cut can then lose the last commits, which the log restores. With OFF, it could
        // damage the file.
        connection.pragma_update(None, "synchronous", "NORMAL")?;
        // A deferred foreign key would fail the commit of the whole batch.
        connection.pragma_update(None, "foreign_keys", "OFF")?;
        connection.execute_batch(
            "CREATE TABLE IF NOT EXISTS raft_progress (key INTEGER PRIMARY KEY, entry BLOB);
             CREATE TABLE IF NOT EXISTS raft_seed (hash INTEGER)",
        )?;
        if !connection.prepare("SELECT 1 FROM raft_progress")?.exists([])? {
            let seed = digest(&connection, usize::MAX)?;
            connection.execute("REPLACE INTO raft_seed (rowid, hash) VALUES (1, ?)", [seed])?;
        }
        // Unlike the authorizer, this also covers the default value of a column.
        for (names, arguments, flags) in LOCAL_FUNCTIONS {
            let flags = flags | FunctionFlags::SQLITE_UTF8;
            for name in names.split(' ') {
                connection.create_scalar_function(name, arguments, flags, move |_| {
                    let reason = format!("{name}() can differ between nodes; pass a parameter");
                    Err::<i64, _>(Error::UserFunctionError(reason.into()))
                })?;
            }
        }
        Ok(Writer { connection, batch: Vec::new() })
    }

    /// Fails if this database began with data, and the incoming one did not begin with the same.
    pub(crate) fn check_seed(&self, incoming: &Path) -> Result<()> {
        let own = seed(&self.connection)?;
        if own == 0 || own == seed(&Connection::open(incoming)?)? {
            return Ok(());
        }
        Err("this database has tables of its own, and its data is unchanged. To replicate them, \
             start it as the only voter of a new cluster. To join without them, move the \
             database's directory and the node's directory away, and start the node again"
            .into())
    }

    pub(crate) fn apply(&mut self, transaction: Transaction) -> Result<Reply> {
        self.begin()?;
        self.connection.execute_batch("SAVEPOINT command")?;
        self.connection.authorizer(Some(authorize))?;
        let result = transaction.iter().try_fold(Rows::new(), |_, (statement, parameters)| {
            query(&self.connection, statement, parameters)
        });
        self.connection.authorizer(None::<fn(AuthContext<'_>) -> Authorization>)?;
        match &result {
            Ok(_) => {
                self.connection.execute_batch("RELEASE command")?;
                self.batch.push(transaction);
            }
            Err(error) if !is_refusal(error) => return Err(error.to_string().into()),
            // `OR ROLLBACK` has undone the earlier commands of the batch too.
            Err(_) if self.connection.is_autocommit() => {
                for earlier in std::mem::take(&mut self.batch) {
                    self.apply(earlier)??;
                }
            }
            Err(_) => self.connection.execute_batch("ROLLBACK TO command; RELEASE command")?,
        }
        Ok(result.map_err(|error| match error.sqlite_error_code() {
            Some(ErrorCode::AuthorizationForStatementDenied) => format!("{error}: {LIMITS}"),
            _ => error.to_string(),
        }))
    }

    pub(crate) fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        self.begin()?;
        for (key, entry) in progress {
            let key = key.cast_signed();
            self.connection.execute("DELETE FROM raft_progress WHERE key = ?", [key])?;
            if let Some(entry) = entry {
                self.connection.execute("INSERT INTO raft_progress VALUES (?, ?)", (key, entry))?;
            }
        }
        self.batch.clear();
        Ok(self.connection.execute_batch("COMMIT")?)
    }

    pub(crate) fn progress(&self) -> Result<Vec<(u64, Vec<u8>)>> {
        let mut select = self.connection.prepare("SELECT key, entry FROM raft_progress")?;
        let entries =
            select.query_map([], |row| Ok((i64::cast_unsigned(row.get(0)?), row.get(1)?)))?;
        Ok(entries.collect::<Result<_, _>>()?)
    }

    pub(crate) fn clear_progress(&self) -> Result<()> {
        Ok(self.connection.execute_batch("DELETE FROM raft_progress")?)
    }

    /// Moves the WAL into the database file. A drop would hide a failure of that.
    pub(crate) fn close(self) -> Result<()> {
        Ok(self.connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()))?)
    }

    fn begin(&self) -> Result<()> {
        if self.connection.is_autocommit() {
            self.connection.execute_batch("BEGIN IMMEDIATE")?;
        }
        Ok(())
    }
}

/// Returns the hash of all that a database held before it had progress, or 0 if it was empty.
fn seed(connection: &Connection) -> Result<u32> {
    Ok(connection.query_row("SELECT hash FROM raft_seed", [], |row| row.get(0))?)
}

/// Whether every replica gets this error. Any other one, such as a full disk, must stop the node.
fn is_refusal(error: &Error) -> bool {
    use ErrorCode::*;
    matches!(
        error.sqlite_error_code(),
        None | Some(
            Unknown | ConstraintViolation | AuthorizationForStatementDenied | TypeMismatch | TooBig
        )
    )
}

/// Keeps a command from ending the batch, from using the progress, and from storing anything
/// outside the database file.
fn authorize(context: AuthContext<'_>) -> Authorization {
    use AuthAction::*;
    let is_denied = match context.action {
        // `ALTER TABLE` uses it to check a new column.
        Pragma { pragma_name: "quick_check", .. } => false,
        // The rows of a full-text index depend on where the batches end.
        CreateVtable { .. } => true,
        Transaction { .. } | Savepoint { .. } | Pragma { .. } | Attach { .. } => true,
        // Statistics would include the progress. An attachment by parameter appears as unknown.
        Analyze { .. } | Unknown { .. } => true,
        Insert { .. } if context.database_name == Some("temp") => true,
        Read { table_name, .. }
        | Insert { table_name }
        | Update { table_name, .. }
        | Delete { table_name }
        | AlterTable { table_name, .. }
        | CreateIndex { table_name, .. }
        | CreateTrigger { table_name, .. } => {
            OWN_TABLES.iter().any(|own| table_name.eq_ignore_ascii_case(own))
        }
        _ => false,
    };
    if is_denied { Authorization::Deny } else { Authorization::Allow }
}

/// Runs one statement, and returns its rows.
pub fn query(
    connection: &Connection,
    statement: &str,
    parameters: &[String],
) -> Result<Rows, Error> {
    let mut statement = connection.prepare(statement)?;
    statement.query_map(params_from_iter(parameters), values)?.collect()
}

fn values(row: &rusqlite::Row<'_>) -> Result<Vec<String>, Error> {
    let text = |value| match value {
        ValueRef::Null => "NULL".to_owned(),
        ValueRef::Integer(number) => number.to_string(),
        ValueRef::Real(number) => number.to_string(),
        ValueRef::Text(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        ValueRef::Blob(bytes) => bytes.escape_ascii().to_string(),
    };
    (0..row.as_ref().column_count()).map(|column| row.get_ref(column).map(text)).collect()
}

/// Hashes the schema, and about `table_bytes` of each table. The bytes of the file would not do,
/// because they differ between equal databases.
pub(crate) fn digest(view: &Connection, table_bytes: usize) -> Result<u32> {
    let schema = "SELECT type, name, sql FROM sqlite_schema \
                  WHERE tbl_name NOT IN (?, ?) ORDER BY type, name";
    let mut hash = 0;
    for object in query(view, schema, &OWN_TABLES.map(String::from))? {
        hash = crc32c::crc32c_append(hash, object.join("\t").as_bytes());
        if object[0] != "table" {
            continue;
        }
        let name = object[1].replace('"', "\"\"");
        let mut select = view.prepare(&format!("SELECT * FROM \"{name}\" NOT INDEXED"))?;
        let mut rows = select.query([])?;
        let mut bytes = 0;
        while bytes < table_bytes
            && let Some(row) = rows.next()?
        {
            let line = values(row)?.join("\t") + "\n";
            hash = crc32c::crc32c_append(hash, line.as_bytes());
            bytes += line.len();
        }
    }
    Ok(hash)
}
