//! A metadata log directory that a node may start on.

use std::io;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use quorate_core::config::Recovered;
use quorate_core::repair::Loss;
use quorate_core::voters::VoterSet;
use quorate_core::wording::term;
use quorate_core::{DirectoryId, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_rpc::records;
use quorate_storage::checkpoint::{self, Checkpoint};
use quorate_storage::fs::FileSystem;
use quorate_storage::meta_properties::{self, MetaProperties};
use quorate_storage::{LogReader, Note, Opened, Options, StorageError, Store};
use quorate_wire::batch::BatchHeader;
use quorate_wire::control::ControlRecord;

/// An open directory: locked, recovered, and known to be this node's.
#[derive(Debug)]
pub struct Directory<F: FileSystem> {
    id: DirectoryId,
    cluster: String,
    node: NodeId,
    notes: Vec<Note>,
    recovered: Recovered,
    bootstrap: Vec<Bytes>,
    has_data_records: bool,
    is_empty_voter: bool,
    store: Store<F>,
    fs: F,
    options: Options,
}

/// The reason why a directory cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A storage error.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The directory id is missing, but a dynamic quorum requires it (KIP-853).
    #[error(
        "{file} has no directory.id, but the log is at kraft.version 1: add the directory.id under which this node \
         is a voter{}",
        term(" (`quorate quorum describe --replication` on another node shows it)", "")
    )]
    NoDirectoryId {
        /// The file.
        file: String,
    },
    /// A directory id is missing, and the operating system gives no random numbers for one.
    #[error("cannot get random numbers from the operating system: {0}")]
    NoRandomness(io::Error),
    /// A control record is invalid.
    #[error("{dir}: {reason}")]
    BadControlRecord {
        /// The directory.
        dir: String,
        /// A description of the problem.
        reason: String,
    },
}

impl<F: FileSystem> Directory<F> {
    /// Opens a directory for writing: checks its identity, locks it and recovers the log.
    ///
    /// # Errors
    /// See [`OpenError`]. Changes made before the error remain, such as the lock file, a new empty
    /// log or the truncation of a torn write.
    pub fn open(fs: F, options: Options) -> Result<Directory<F>, OpenError> {
        let dir = options.dir.clone();
        let opened = Store::open(fs.clone(), options.clone())?;
        let Opened {
            meta,
            election,
            removed_at,
            log_start,
            log_end,
            epochs,
            mut control,
            snapshots,
            snapshot_control,
            bootstrap,
            is_retired,
            committed,
            contradiction,
            mut notes,
            store,
        } = opened;
        let bad =
            |reason: String| OpenError::BadControlRecord { dir: dir.display().to_string(), reason };
        let has_kraft_version = |record: &ControlRecord| match record {
            ControlRecord::KRaftVersion(record) => record.kraft_version >= 1,
            _ => false,
        };
        let Checkpoint { control: bootstrap, data } = bootstrap.unwrap_or_default();
        let has_data_records =
            !snapshots.is_empty() || has_data(&store.reader(), log_start, log_end)?;
        // Formatters of Kafka before 4.4 put the data records elsewhere. With a snapshot they have done their service.
        let data = match data.is_empty() && snapshots.is_empty() {
            true => read_bootstrap(&fs, &dir, has_data_records, &mut notes)?,
            false => data,
        };
        let in_log = control.iter().map(|(_, record)| record);
        let is_reconfigurable =
            bootstrap.iter().chain(&snapshot_control).chain(in_log).any(has_kraft_version);
        let id = match meta.directory {
            Some(id) => id,
            None if is_reconfigurable => {
                let file = dir.join(meta_properties::FILE_NAME).display().to_string();
                return Err(OpenError::NoDirectoryId { file });
            }
            // A static quorum's directory of before KIP-853: it gets its id now, as in Kafka.
            None => give_id(&fs, &dir, &meta)?,
        };
        if !is_reconfigurable {
            // The core compares its voters with the configured ones.
            control.extend_from_slice(store.leader_changes());
            control.sort_by_key(|(offset, _)| *offset);
        }
        let recovered = Recovered {
            election,
            removed_at,
            log_start,
            log_end,
            epochs,
            bootstrap: bootstrap
                .into_iter()
                .map(|record| records::control_in(record).map_err(bad))
                .collect::<Result<_, _>>()?,
            snapshots,
            snapshot_control: snapshot_control
                .into_iter()
                .map(|record| records::control_in(record).map_err(bad))
                .collect::<Result<_, _>>()?,
            control: control
                .into_iter()
                .map(|(offset, record)| match records::control_in(record) {
                    Ok(record) => Ok((offset, record)),
                    Err(error) => Err(bad(format!("offset {offset}: {error}"))),
                })
                .collect::<Result<_, _>>()?,
            // `guard_empty_voter` can still change the loss, so `into_parts` sets it.
            loss: None,
            is_retired,
            committed,
            contradiction,
        };
        Ok(Directory {
            id,
            cluster: meta.cluster,
            node: meta.node,
            notes,
            recovered,
            bootstrap: data,
            has_data_records,
            is_empty_voter: false,
            store,
            fs,
            options,
        })
    }

    /// Its `directory.id`.
    pub fn id(&self) -> DirectoryId {
        self.id
    }

    /// Its `cluster.id`.
    pub fn cluster_id(&self) -> &str {
        &self.cluster
    }

    /// Its `node.id`.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The anomalies and truncations found during recovery, for logging.
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }

    /// Whether recovery found damage, or the directory is still under repair after damage.
    pub fn is_damaged(&self) -> bool {
        let repair = self.store.repair();
        self.notes.iter().any(Note::is_damage) || repair.is_some_and(|it| it.is_damage())
    }

    /// The data records written by formatting, for the first leader's state machine. Empty once
    /// there is a snapshot.
    pub fn bootstrap_records(&self) -> &[Bytes] {
        &self.bootstrap
    }

    /// Whether the directory has a state machine's records or snapshot. If not, a leader must first
    /// append the [`Directory::bootstrap_records`].
    pub fn has_data_records(&self) -> bool {
        self.has_data_records
    }

    /// Whether the log or a snapshot reaches `position`, the end and the epoch of a batch.
    pub fn has_position(&self, position: OffsetAndEpoch) -> bool {
        let Recovered { log_start, log_end, epochs, .. } = &self.recovered;
        let epoch = epochs.iter().rfind(|(_, start)| *start < position.offset);
        position.offset <= *log_start
            || position.offset <= *log_end && epoch.is_some_and(|(e, _)| *e == position.epoch)
    }

    /// The latest voter set in the directory, which may not be committed. It is `None` before a
    /// joining node has fetched one, and in a static quorum.
    pub fn voters(&self) -> Option<&VoterSet> {
        let Recovered { bootstrap, snapshot_control, control, .. } = &self.recovered;
        let in_log = control.iter().map(|(_, record)| record);
        bootstrap.iter().chain(snapshot_control).chain(in_log).rev().find_map(|record| match record
        {
            quorate_core::message::ControlRecord::Voters(voters) => Some(voters),
            _ => None,
        })
    }

    /// Keeps an empty voter from voting until every other voter has responded that it has no
    /// records, or a leader has restored its log. Every start needs this, because a disk that
    /// replaces a lost one can be formatted exactly like a new one. It has no effect on a used
    /// directory, an observer or a sole voter.
    ///
    /// # Errors
    /// An I/O error.
    pub fn guard_empty_voter(&mut self, static_voters: &VoterSet) -> Result<(), StorageError> {
        let voters = self.voters().unwrap_or(static_voters);
        if voters.len() > 1 && voters.contains(&ReplicaKey::new(self.node, Some(self.id))) {
            self.is_empty_voter = self.store.await_other_voters()?;
        }
        Ok(())
    }

    /// The synced data that the directory has lost, if it is under repair.
    pub fn loss(&self) -> Option<Loss> {
        if self.is_empty_voter {
            return Some(Loss::Unknown);
        }
        let repair = self.store.repair()?;
        if repair.is_log_intact {
            return Some(Loss::Votes);
        }
        Some(if repair.is_vote_unknown { Loss::ElectionState } else { Loss::Records })
    }

    /// When the directory was formatted, or a later time, in milliseconds since 1970.
    pub fn formatted_ms(&self) -> Option<i64> {
        self.fs.changed_ms(&self.options.dir.join(meta_properties::FILE_NAME))
    }

    /// The arguments with which the directory was opened.
    pub fn opened_with(&self) -> (F, Options) {
        (self.fs.clone(), self.options.clone())
    }

    /// Splits the directory into the core's recovered state and the store.
    pub fn into_parts(self) -> (Recovered, Store<F>) {
        let loss = self.loss();
        (Recovered { loss, ..self.recovered }, self.store)
    }
}

/// So many bytes of the log are read at once.
const READ_BYTES: usize = 64 << 10;

fn has_data<F: FileSystem>(
    reader: &LogReader<F>,
    log_start: Offset,
    log_end: Offset,
) -> Result<bool, StorageError> {
    let mut position = log_start;
    while position < log_end {
        let batches = reader.read(position, log_end, READ_BYTES)?;
        let headers = batches.iter().map_while(|batch| BatchHeader::parse(batch).ok());
        let before = position;
        for header in headers {
            if !header.is_control() {
                return Ok(true);
            }
            position = Offset(header.end_offset());
        }
        if position == before {
            break;
        }
    }
    Ok(false)
}

/// A file that is damaged is refused only where its records may still be needed: not once the log has records of a state
/// machine (KAFKA-19192).
fn read_bootstrap<F: FileSystem>(
    fs: &F,
    dir: &Path,
    has_data_records: bool,
    notes: &mut Vec<Note>,
) -> Result<Vec<Bytes>, OpenError> {
    match checkpoint::read_bootstrap(fs, dir) {
        Ok(data) => Ok(data.unwrap_or_default()),
        Err(StorageError::Corrupt { path, position, reason }) if has_data_records => {
            let reason = format!("{reason}; the file is ignored because the log supersedes it");
            notes.push(Note { path, position, reason, bytes_lost: 0 });
            Ok(Vec::new())
        }
        Err(error) => Err(checkpoint::needed(error).into()),
    }
}

fn give_id<F: FileSystem>(
    fs: &F,
    dir: &Path,
    meta: &MetaProperties,
) -> Result<DirectoryId, OpenError> {
    let id = random_directory_id().map_err(OpenError::NoRandomness)?;
    let meta = MetaProperties { directory: Some(id), ..meta.clone() };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
    meta_properties::write(fs, dir, &meta, now_ms)?;
    Ok(id)
}

/// Generates a random directory id that is not reserved and has no `-` in its text form.
///
/// # Errors
/// The operating system provides no random bytes.
pub fn random_directory_id() -> io::Result<DirectoryId> {
    loop {
        let bytes = crate::random::bytes()?;
        if let Some(id) = DirectoryId::from_bytes(bytes)
            && !meta_properties::is_reserved(&bytes)
            && !id.to_string().contains('-')
        {
            return Ok(id);
        }
    }
}
