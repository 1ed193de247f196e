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
const LOCAL_FUNCTIONS: &str = "random randomblob changes total_changes last_insert_rowid \
    current_date current_time current_timestamp date time datetime julianday strftime timediff \
    unixepoch sqlite_version sqlite_source_id";
/// Writes wait for the digest, so it reads only about this much of each table.
const DIGEST_BYTES: usize = 256 << 10;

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
            "CREATE TABLE IF NOT EXISTS raft_progress (key INTEGER PRIMARY KEY, entry BLOB)",
        )?;
        // Unlike the authorizer, this also covers the default value of a column.
        for name in LOCAL_FUNCTIONS.split(' ') {
            connection.create_scalar_function(name, -1, FunctionFlags::SQLITE_UTF8, move |_| {
                let reason = format!("{name}() can differ between nodes; pass a parameter");
                Err::<i64, _>(Error::UserFunctionError(reason.into()))
            })?;
        }
        Ok(Writer { connection, batch: Vec::new() })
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
        Ok(result.map_err(|error| error.to_string()))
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
        | CreateTrigger { table_name, .. } => table_name.eq_ignore_ascii_case("raft_progress"),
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

/// Hashes the definition and the first rows of each table. The bytes of the file would not do,
/// because they differ between equal databases.
pub(crate) fn digest(view: &Connection) -> Result<u64> {
    let tables = "SELECT name, sql FROM sqlite_schema \
                  WHERE type = 'table' AND name != 'raft_progress' ORDER BY name";
    let mut hash = 0;
    for table in query(view, tables, &[])? {
        let name = table[0].replace('"', "\"\"");
        let mut select = view.prepare(&format!("SELECT * FROM \"{name}\" NOT INDEXED"))?;
        let mut rows = select.query([])?;
        let mut sample = table.join("\t");
        while sample.len() < DIGEST_BYTES
            && let Some(row) = rows.next()?
        {
            sample.push('\n');
            sample.push_str(&values(row)?.join("\t"));
        }
        hash = crc32c::crc32c_append(hash, sample.as_bytes());
    }
    Ok(hash.into())
}
