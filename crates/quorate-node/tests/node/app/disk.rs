//! An application whose state outlives its node.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use quorate_node::app::{
    self, App, Context, Replicated, Result, Snapshot, SnapshotReader, StartError, StateError,
};

/// The state that a database would have committed.
#[derive(Clone, Default)]
pub(crate) struct Stored {
    pub(crate) sum: u64,
    pub(crate) progress: BTreeMap<u64, Vec<u8>>,
    /// Added at each load, as by a lossy snapshot.
    pub(crate) error: u64,
}

#[derive(Default)]
pub(crate) struct Sum {
    stored: Arc<Mutex<Stored>>,
    pub(crate) sum: u64,
    pub(crate) applies: u32,
    pub(crate) loads: u32,
}

impl Sum {
    pub(crate) fn on(stored: &Arc<Mutex<Stored>>) -> Sum {
        Sum { stored: stored.clone(), ..Sum::default() }
    }
}

impl App for Sum {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, _: &Context, amount: u64) -> Result<u64> {
        (self.sum, self.applies) = (self.sum + amount, self.applies + 1);
        Ok(self.sum)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot::new([self.sum]))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        (self.sum, self.loads) = (from.read()?, self.loads + 1);
        self.sum += self.stored.lock().unwrap().error;
        Ok(())
    }

    fn digest(&self) -> Result<Option<u64>> {
        Ok(Some(self.stored.lock().unwrap().sum))
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        let stored = self.stored.lock().unwrap().clone();
        self.sum = stored.sum;
        Ok(Some(stored.progress.into_iter().collect()))
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        let mut stored = self.stored.lock().unwrap();
        stored.sum = self.sum;
        for (key, entry) in progress {
            stored.progress.remove(key);
            stored.progress.extend(entry.clone().map(|entry| (*key, entry)));
        }
        Ok(())
    }
}

pub(crate) async fn start(
    dir: &Path,
    stored: &Arc<Mutex<Stored>>,
) -> Result<Replicated<Sum>, StartError> {
    let app = Sum::on(stored);
    Replicated::builder(dir).listen("127.0.0.1:0").timeout(crate::app::LONG).start(app).await
}

pub(crate) fn formatted(cluster: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    app::format(dir.path(), cluster, 1).standalone("127.0.0.1:1").unwrap();
    dir
}

#[tokio::test]
async fn a_state_resumes_with_its_sessions_and_only_on_its_own_log() {
    let (dir, stored) = (formatted("one"), Arc::default());
    let node = start(dir.path(), &stored).await.unwrap();
    let mut session = node.session().await.unwrap();
    session.write(1).await.unwrap();
    let before_snapshot = stored.lock().unwrap().clone();
    session.write(10).await.unwrap();
    node.snapshot().await.unwrap();
    let after_snapshot = stored.lock().unwrap().clone();
    session.write(100).await.unwrap();
    node.shutdown().await.unwrap();
    let latest = stored.lock().unwrap().clone();

    // A crash can lose the last commits. The node then applies or loads only what is missing.
    for (state, applies, loads) in [(latest, 0, 0), (after_snapshot, 1, 0), (before_snapshot, 1, 1)]
    {
        *stored.lock().unwrap() = state;
        let node = start(dir.path(), &stored).await.unwrap();
        assert_eq!(node.write_once(session.id(), 3, 100).await.unwrap().reply, 111);
        let found = node.read(|app| (app.sum, app.applies, app.loads)).await;
        assert_eq!((found, node.status().format), (Ok((111, applies, loads)), 3));
        node.shutdown().await.unwrap();
    }

    let other = start(formatted("two").path(), &stored).await.unwrap_err();
    assert!(matches!(other, StartError::State(StateError::OtherCluster { .. })), "{other}");

    // A cluster of the same name has neither the offset nor, later, the epoch.
    let again = formatted("one");
    for _ in 0..2 {
        let ahead = start(again.path(), &stored).await.unwrap_err();
        assert!(matches!(ahead, StartError::State(StateError::AheadOfLog { .. })), "{ahead}");
        let node = start(again.path(), &Arc::default()).await.unwrap();
        for _ in 0..20 {
            node.write(1).await.unwrap();
        }
        node.shutdown().await.unwrap();
    }
}
