//! The store of `kv`, behind the faults and optionally a journal.

use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use quorate_node::app::{App, Bytes, Context, Epoch, Offset, Result, Snapshot, SnapshotReader};

use crate::journal::Journal;
pub(crate) use crate::kv::store::Command;

#[derive(Default)]
pub(crate) struct Store {
    inner: crate::kv::store::Store,
    journal: Option<Journal>,
}

impl Store {
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.inner.get(key)
    }

    pub(crate) fn time_to_live(&self, key: &[u8], now: Duration) -> i64 {
        self.inner.time_to_live(key, now)
    }

    /// Applies a command that has no place in the log. Only expiry uses the context.
    fn restore(&mut self, command: Command) -> Result<()> {
        self.change(&Context::new(Offset::ZERO, Epoch(0), 0), command).map(drop)
    }

    fn change(&mut self, at: &Context, command: Command) -> Result<Option<i64>> {
        self.journal.iter_mut().try_for_each(|journal| journal.add(&command))?;
        self.inner.apply(at, command)
    }
}

impl App for Store {
    type Command = Command;
    type Reply = Option<i64>;

    fn apply(&mut self, at: &Context, command: Command) -> Result<Option<i64>> {
        delay("apply")?;
        self.change(at, command)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        delay("snapshot")?;
        // It yields no item, unless the delay fails.
        let end = std::iter::from_fn(|| delay("iterator").err().map(Err::<(), _>));
        Ok(self.inner.snapshot()?.chain(Snapshot::try_new(end)))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        let Some(journal) = &mut self.journal else { return self.inner.load(from) };
        journal.clear()?;
        self.inner = Default::default();
        from.records::<(Bytes, Bytes)>().try_for_each(|item| {
            item.and_then(|(key, value)| self.restore(Command::Set { key, value }))
        })
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        let path = file("journal")?;
        if !path.try_exists()? {
            return Ok(None);
        }
        let (journal, contents) = Journal::open(&path)?;
        contents.commands.into_iter().try_for_each(|command| self.restore(command))?;
        self.journal = Some(journal);
        Ok(Some(contents.progress.into_iter().collect()))
    }

    /// The journal stores no deadlines. This store therefore stays at version 0, and refuses expiry.
    fn required_version(command: &Command) -> u32 {
        crate::kv::store::Store::required_version(command)
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        delay("commit")?;
        self.journal.as_mut().ok_or("the state is in memory")?.commit(progress)
    }
}

/// Waits for as long as the fault of this method says.
fn delay(method: &str) -> Result<()> {
    let (path, began) = (file("fault")?, Instant::now());
    while let Ok(fault) = fs::read_to_string(&path)
        && let Some((_, ms)) = fault.split_once(' ').filter(|(name, _)| *name == method)
        && began.elapsed() < Duration::from_millis(ms.parse()?)
    {
        fs::write(file("hit")?, "")?;
        thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

fn file(name: &str) -> Result<PathBuf> {
    Ok(PathBuf::from(env::var_os("KV_FAULTS").ok_or("KV_FAULTS is not set")?).join(name))
}
