//! A counter in a file that breaks one rule of `App` at a time. `scheduler.rs` has the bugs of
//! timers, of incomplete snapshots and of the progress table.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use quorate_node::app::{App, Codec, Context, Result, Snapshot, SnapshotReader};
use quorate_node::testing::check;

use self::Variant::*;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Variant {
    #[default]
    Sound,
    ViewBlocksWrites,
    UsesTimestamps,
    LoadClearsProgressFirst,
    ViewFailsAfterLoad,
    StreamCountsBatches,
    CommitStoresFirstChange,
    FileLosesChanges,
    ViewIsLazy,
    LoadDeletesTheView,
    ApplyStores,
    ApplyReadsCommitted,
    LoadStores,
    LoadOverwritesTheFile,
    LoadReadsNothing,
    ApplyIsRandom,
    DigestIsRandom,
    RefusesWithAnError,
    EmptySnapshotPanics,
    DeadlineReadsCommitted,
}

/// The command that sets the count to zero. The others add to it.
const RESET: u64 = 0;
/// The command that requires version 1.
const NEWER: u64 = 99;
/// Its multiples stand for bytes of the file that are not part of the state.
const BATCH: u64 = 1 << 56;

type Progress = BTreeMap<u64, Vec<u8>>;

#[derive(Default)]
struct Counter {
    variant: Variant,
    has_digest: bool,
    file: PathBuf,
    count: u64,
    progress: Progress,
    /// The count after the first command of the open batch.
    first_change: Option<u64>,
    /// Closes when the latest view has been read.
    view: Mutex<Option<mpsc::Receiver<()>>>,
}

fn stored(file: &std::path::Path) -> Result<(u64, Progress)> {
    if file.exists() { Codec::decode(&fs::read(file)?) } else { Ok(Default::default()) }
}

impl App for Counter {
    type Command = u64;
    /// Most variants reply `None`, so that only the state can show their mistake.
    type Reply = Option<u64>;

    fn apply(&mut self, at: &Context, amount: u64) -> Result<Option<u64>> {
        match self.variant {
            ApplyReadsCommitted => self.count = stored(&self.file)?.0,
            ApplyIsRandom => self.count += RandomState::new().hash_one(0) >> 8,
            UsesTimestamps => self.count += (at.timestamp_ms + at.offset.0).cast_unsigned(),
            RefusesWithAnError if self.count > 0 => return Err("the row exists".into()),
            ViewBlocksWrites => self.view.lock().unwrap().iter().flatten().for_each(drop),
            _ => {}
        }
        self.count = if amount == RESET { 0 } else { self.count + amount };
        self.first_change.get_or_insert(self.count);
        if self.variant == ApplyStores {
            self.commit(&[])?;
        }
        Ok((self.variant == FileLosesChanges).then_some(self.count))
    }

    fn snapshot(&self) -> Result<Snapshot> {
        assert!(self.variant != EmptySnapshotPanics || self.count > 0, "no rows");
        if matches!(self.variant, ApplyReadsCommitted | CommitStoresFirstChange) {
            // In a file, only a digest or a reply would show these mistakes.
            return Ok(Snapshot::new([self.count]));
        }
        if self.variant == StreamCountsBatches {
            return Ok(Snapshot::new([(self.count, Progress::new())]));
        }
        let mut source = self.file.clone();
        if self.variant != ViewIsLazy {
            // Like many applications, it has only one checkpoint at a time.
            source.set_extension("checkpoint");
            fs::copy(&self.file, &source)?;
        }
        let (lock, view) = mpsc::channel();
        *self.view.lock().unwrap() = Some(view);
        Ok(Snapshot::write(move |out| {
            let _lock = lock;
            out.item(&fs::read(source)?)
        }))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        match self.variant {
            ApplyReadsCommitted | CommitStoresFirstChange => {
                self.count = from.read()?;
                return Ok(());
            }
            LoadReadsNothing => return Ok(()),
            LoadDeletesTheView => fs::write(self.file.with_extension("checkpoint"), [])?,
            ViewFailsAfterLoad => drop(fs::remove_file(self.file.with_extension("checkpoint"))),
            LoadClearsProgressFirst => self.progress.clear(),
            LoadOverwritesTheFile => {
                std::io::copy(&mut from.stream()?, &mut fs::File::create(&self.file)?)?;
                return self.open().map(drop);
            }
            _ => {}
        }
        let mut bytes = Vec::new();
        from.stream()?.read_to_end(&mut bytes)?;
        self.count = <(u64, Progress)>::decode(&bytes)?.0;
        if matches!(self.variant, LoadStores | LoadClearsProgressFirst) {
            self.commit(&[])?;
        }
        Ok(())
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        (self.count, self.progress) = stored(&self.file)?;
        Ok(Some(self.progress.clone().into_iter().collect()))
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        for (key, entry) in progress {
            match entry {
                Some(entry) => self.progress.insert(*key, entry.clone()),
                None => self.progress.remove(key),
            };
        }
        let mut bytes = Vec::new();
        let first_change = self.first_change.take();
        match (self.variant, first_change) {
            (StreamCountsBatches, Some(_)) => self.count += BATCH,
            (FileLosesChanges, Some(first)) => self.count = first,
            _ => {}
        }
        let partial = first_change.filter(|_| self.variant == CommitStoresFirstChange);
        (partial.unwrap_or(self.count), self.progress.clone()).encode(&mut bytes)?;
        Ok(fs::write(&self.file, bytes)?)
    }

    fn required_version(command: &u64) -> u32 {
        u32::from(*command == NEWER)
    }

    fn digest(&self) -> Result<Option<u64>> {
        if self.variant == DigestIsRandom {
            return Ok(Some(RandomState::new().hash_one(self.count)));
        }
        Ok(self.has_digest.then_some(self.count % BATCH))
    }

    fn next_deadline(&self) -> Option<Duration> {
        let has_timer = self.variant == DeadlineReadsCommitted && stored(&self.file).unwrap().0 > 0;
        has_timer.then_some(Duration::MAX)
    }
}

/// Runs the check without and with a digest.
fn run(variant: Variant, commands: &[u64]) -> impl Iterator<Item = Result<Vec<Option<u64>>>> {
    [false, true].into_iter().map(move |has_digest| {
        let new = |file| Counter { variant, has_digest, file, ..Counter::default() };
        check(|dir| Ok(new(dir.join("count"))), commands.iter().copied())
    })
}

#[test]
fn sound_databases_pass() {
    for variant in
        [Sound, UsesTimestamps, LoadClearsProgressFirst, ViewFailsAfterLoad, StreamCountsBatches]
    {
        for commands in [&[][..], &[1, 2, RESET]] {
            for result in run(variant, commands) {
                assert_eq!(result.unwrap().len(), commands.len(), "{variant:?}");
            }
        }
    }
}

#[test]
fn a_view_may_hold_a_lock_for_which_writes_wait() {
    assert_eq!(run(ViewBlocksWrites, &[1]).next().unwrap().unwrap(), [None]);
}

#[test]
fn a_command_may_fail_when_the_check_repeats_it() {
    for result in run(RefusesWithAnError, &[1]) {
        assert_eq!(result.unwrap(), [None]);
    }
}

#[test]
fn without_a_digest_a_later_reply_shows_what_a_file_has_lost() {
    let error = run(FileLosesChanges, &[1, 2]).next().unwrap().unwrap_err().to_string();
    assert!(error.contains("after a batch of several steps gives another reply"), "{error}");
}

#[test]
fn each_mistake_fails_with_its_rule() {
    for (variant, commands, rule) in [
        (ViewIsLazy, &[1][..], "later commands and loads do not change"),
        (LoadDeletesTheView, &[1], "later commands and loads do not change"),
        (ApplyStores, &[1], "changes are stored only by `commit`"),
        (ApplyReadsCommitted, &[1], "`apply` and `on_deadline` see all earlier changes"),
        (ApplyReadsCommitted, &[1, 1, RESET], "`apply` and `on_deadline` see all earlier changes"),
        (LoadStores, &[1], "a load is stored only by `commit`"),
        (LoadOverwritesTheFile, &[1], "a load is stored only by `commit`"),
        (LoadReadsNothing, &[1], "`load` replaces the whole state"),
        (ApplyIsRandom, &[1], "the state, its digest and the replies depend only"),
        (DigestIsRandom, &[1], "the state, its digest and the replies depend only"),
        (CommitStoresFirstChange, &[1], "a state on disk is the same after a restart"),
        (RefusesWithAnError, &[1, 2], "`apply`, `on_deadline` and `commit` fail only"),
        (EmptySnapshotPanics, &[1], "`snapshot` and `digest` work on every state"),
        (DeadlineReadsCommitted, &[1], "`next_deadline` includes the changes"),
        (Sound, &[NEWER], "`required_version` is at most `version`"),
    ] {
        for result in run(variant, commands) {
            let error = result.expect_err(&format!("{variant:?}")).to_string();
            assert!(error.contains(&format!("Rule: {rule}")), "{variant:?}: {error}");
        }
    }
}
