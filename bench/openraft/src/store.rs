//! The state machine: the example's hash map, with snapshots in one file.

use std::collections::HashMap;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, Snapshot, StoredMembership};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify};
use tokio::task::spawn_blocking;

use crate::Types;

const POISONED: &str = "a panic has interrupted a write to the map";

/// The only command.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Set {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
}

impl Set {
    /// Returns the size of this command's record in the log, to within a few bytes.
    pub(crate) fn log_bytes(&self) -> u64 {
        // The record's type, log id, lengths and checksum.
        const OVERHEAD_BYTES: usize = 29;
        (self.key.len() + self.value.len() + OVERHEAD_BYTES) as u64
    }
}

impl fmt::Display for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SET {}", self.key.escape_ascii())
    }
}

/// The applied keys and values. Reads use them directly, without a message to the state machine.
#[derive(Clone, Default)]
pub(crate) struct Map(Arc<RwLock<HashMap<Bytes, Bytes>>>);

impl Map {
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.0.read().expect(POISONED).get(key).cloned()
    }
}

pub(crate) struct Store {
    map: Map,
    /// The last applied entry and membership.
    applied: SnapshotMetaOf<Types>,
    file: SnapshotFile,
    snapshot_bytes: u64,
    bytes_since_snapshot: u64,
    snapshot_due: Arc<Notify>,
}

impl Store {
    /// Loads the snapshot, if there is one. openraft applies the rest of the log.
    pub(crate) fn open(dir: &Path, snapshot_bytes: u64) -> io::Result<Store> {
        let latest = SnapshotFile::read(dir)?;
        let mut store = Store {
            map: Map::default(),
            applied: Default::default(),
            file: SnapshotFile { dir: dir.to_owned(), latest: Arc::new(latest.clone().into()) },
            snapshot_bytes,
            bytes_since_snapshot: 0,
            snapshot_due: Arc::default(),
        };
        latest.iter().try_for_each(|snapshot| store.load(snapshot))?;
        Ok(store)
    }

    pub(crate) fn map(&self) -> Map {
        self.map.clone()
    }

    /// Returns a signal that is raised after every `snapshot_bytes` of applied log.
    pub(crate) fn snapshot_due(&self) -> Arc<Notify> {
        Arc::clone(&self.snapshot_due)
    }

    fn load(&mut self, snapshot: &SnapshotOf<Types, Bytes>) -> io::Result<()> {
        let map = postcard::from_bytes(&snapshot.snapshot).map_err(io::Error::other)?;
        *self.map.0.write().expect(POISONED) = map;
        (self.applied, self.bytes_since_snapshot) = (snapshot.meta.clone(), 0);
        Ok(())
    }
}

impl RaftStateMachine<Types> for Store {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Frozen;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.applied.last_log_id, self.applied.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.applied.last_log_id = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(set) => {
                    self.bytes_since_snapshot += set.log_bytes();
                    self.map.0.write().expect(POISONED).insert(set.key, set.value);
                }
                EntryPayload::Membership(voters) => {
                    self.applied.last_membership = StoredMembership::new(Some(entry.log_id), voters)
                }
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        if self.bytes_since_snapshot >= self.snapshot_bytes {
            self.bytes_since_snapshot = 0;
            self.snapshot_due.notify_one();
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Frozen {
        // The clone shares the keys and values, and is written out on another thread.
        let map = Arc::new(self.map.0.read().expect(POISONED).clone());
        Frozen { map, meta: self.applied.clone(), file: self.file.clone() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: Bytes,
    ) -> io::Result<()> {
        let snapshot = Snapshot { meta: meta.clone(), snapshot };
        self.file.save(snapshot.clone()).await?;
        self.load(&snapshot)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Bytes>>> {
        Ok(self.file.latest.lock().await.clone())
    }
}

/// The state at the start of a snapshot.
pub(crate) struct Frozen {
    map: Arc<HashMap<Bytes, Bytes>>,
    meta: SnapshotMetaOf<Types>,
    file: SnapshotFile,
}

impl RaftSnapshotBuilder<Types> for Frozen {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Bytes>> {
        let map = Arc::clone(&self.map);
        let bytes = spawn_blocking(move || postcard::to_vec(&*map)).await?;
        let bytes = bytes.map_err(io::Error::other)?;
        let snapshot = Snapshot { meta: self.meta.clone(), snapshot: bytes.into() };
        self.file.save(snapshot.clone()).await?;
        Ok(snapshot)
    }
}

/// The latest snapshot, on disk and in memory. The file has its metadata, followed by the map.
#[derive(Clone)]
struct SnapshotFile {
    dir: PathBuf,
    latest: Arc<Mutex<Option<SnapshotOf<Types, Bytes>>>>,
}

impl SnapshotFile {
    fn read(dir: &Path) -> io::Result<Option<SnapshotOf<Types, Bytes>>> {
        let bytes = match fs::read(dir.join("snapshot")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => Bytes::from(bytes?),
        };
        let (meta, map) = postcard::take_from_bytes(&bytes).map_err(io::Error::other)?;
        Ok(Some(Snapshot { meta, snapshot: bytes.slice_ref(map) }))
    }

    /// Replaces the file durably, unless a later snapshot was installed while this one was built.
    async fn save(&self, snapshot: SnapshotOf<Types, Bytes>) -> io::Result<()> {
        let (mut latest, dir) = (Arc::clone(&self.latest).lock_owned().await, self.dir.clone());
        if latest.as_ref().is_some_and(|it| it.meta.last_log_id > snapshot.meta.last_log_id) {
            return Ok(());
        }
        let write = move || {
            let mut file = File::create(dir.join("snapshot.part"))?;
            file.write_all(&postcard::to_vec(&snapshot.meta).map_err(io::Error::other)?)?;
            file.write_all(&snapshot.snapshot)?;
            file.sync_data()?;
            fs::rename(dir.join("snapshot.part"), dir.join("snapshot"))?;
            File::open(&dir)?.sync_all()?;
            *latest = Some(snapshot);
            Ok(())
        };
        spawn_blocking(write).await?
    }
}
