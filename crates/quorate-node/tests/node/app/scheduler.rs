//! A job scheduler with typical bugs, under `testing::check` and on a node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_node::app::{App, Codec, Context, Replicated, Result, Snapshot, SnapshotReader};
use quorate_node::testing::check;

use self::Variant::*;
use crate::app::disk::formatted;
use crate::app::fleet::wait_for;
use crate::app::{LONG, alarms};

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Variant {
    #[default]
    Sound,
    Repeats,
    LoadForgetsTimers,
    OpenForgetsTimers,
    LoadMerges,
    LoadIsNotStored,
    OpenReturnsNone,
    SnapshotOmitsRuns,
    PanicsBehindATick,
    SnapshotOmitsCount,
    CommitDropsProgress,
    CommitDeletesNothing,
    DeadlineStays,
    DeadlinePanics,
}

/// A command is a delay in milliseconds, and the reply is the number of the job.
#[derive(Default)]
struct Jobs {
    variant: Variant,
    version: u32,
    has_digest: bool,
    file: Option<PathBuf>,
    count: u64,
    runs: u64,
    has_loaded: bool,
    jobs: BTreeMap<u64, Duration>,
    index: BTreeSet<(Duration, u64)>,
    progress: BTreeMap<u64, Vec<u8>>,
}

impl Jobs {
    fn new(variant: Variant, dir: Option<&Path>) -> Jobs {
        Jobs { variant, file: dir.map(|dir| dir.join("jobs")), ..Jobs::default() }
    }

    fn reindex(&mut self) {
        self.index = self.jobs.iter().map(|(id, at)| (*at, *id)).collect();
    }
}

impl App for Jobs {
    type Command = u64;
    type Reply = u64;

    fn apply(&mut self, at: &Context, ms: u64) -> Result<u64> {
        self.count += 1;
        self.jobs.insert(at.offset.0.cast_unsigned(), at.time + Duration::from_millis(ms));
        self.reindex();
        if self.variant == OpenReturnsNone {
            self.commit(&[])?;
        }
        Ok(self.count + self.runs)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        let count = if self.variant == SnapshotOmitsCount { 0 } else { self.count };
        Ok(Snapshot::new([count]).chain(Snapshot::new(self.jobs.clone())))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        (self.count, self.has_loaded) = (from.read()?, true);
        self.jobs.retain(|_, _| self.variant == LoadMerges);
        self.jobs.append(&mut from.records().collect::<Result<_>>()?);
        if self.variant != LoadForgetsTimers {
            self.reindex();
        }
        Ok(())
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        let Some(file) = &self.file else { return Ok(None) };
        if file.exists() {
            (self.count, self.jobs, self.progress) = Codec::decode(&std::fs::read(file)?)?;
        }
        if self.variant != OpenForgetsTimers {
            self.reindex();
        }
        Ok((self.variant != OpenReturnsNone).then(|| self.progress.clone().into_iter().collect()))
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        for (key, entry) in progress {
            match (entry, self.variant) {
                (_, CommitDropsProgress) | (None, CommitDeletesNothing) => None,
                (Some(entry), _) => self.progress.insert(*key, entry.clone()),
                (None, _) => self.progress.remove(key),
            };
        }
        let mut bytes = Vec::new();
        let count = if self.variant == LoadIsNotStored && self.has_loaded { 0 } else { self.count };
        (count, self.jobs.clone(), self.progress.clone()).encode(&mut bytes)?;
        Ok(std::fs::write(self.file.as_ref().unwrap(), bytes)?)
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn digest(&self) -> Result<Option<u64>> {
        Ok(self.has_digest.then(|| self.jobs.keys().sum()))
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.index.first().map(|(at, _)| *at)
    }

    /// Runs one job in each call.
    fn on_deadline(&mut self, at: &Context) -> Result<()> {
        let (_, id) = *self.index.first().unwrap();
        self.runs += u64::from(self.variant == SnapshotOmitsRuns);
        match self.variant {
            PanicsBehindATick if at.time.as_secs() > 86_400 => panic!("a daily bug"),
            PanicsBehindATick => self.jobs.insert(id, at.time + Duration::from_secs(1)),
            DeadlineStays => None,
            DeadlinePanics => panic!("a bug"),
            Repeats => self.jobs.insert(id, at.time + Duration::from_secs(86_400)),
            _ => self.jobs.remove(&id),
        };
        self.reindex();
        Ok(())
    }
}

#[test]
fn the_check_passes_sound_applications_and_names_each_bug() {
    // The first three are due together.
    let run = |variant, is_on_disk: bool| {
        check(
            |dir| Ok(Jobs::new(variant, is_on_disk.then_some(dir))),
            [59_999, 59_998, 59_997, 1 << 40],
        )
    };
    for (variant, is_on_disk) in [(Sound, false), (Sound, true), (Repeats, false)] {
        assert_eq!(run(variant, is_on_disk).unwrap(), [1, 2, 3, 4]);
    }
    for (variant, is_on_disk, expected) in [
        (LoadForgetsTimers, false, "at command 1: a loaded copy has the deadline None instead"),
        (OpenForgetsTimers, true, "at command 1: a reopened copy has the deadline None instead"),
        (LoadMerges, false, "at the deadline 60s: a copy that was loaded over an older state"),
        (SnapshotOmitsCount, false, "loaded before this step gives another reply"),
        (SnapshotOmitsRuns, false, "at command 1, repeated after the deadlines: "),
        (LoadIsNotStored, true, "loaded and reopened has other snapshot items"),
        (OpenReturnsNone, true, "a state on disk must return `Some`"),
        (PanicsBehindATick, false, "a daily bug"),
        (CommitDropsProgress, true, "at the start: `open` does not return the progress"),
        (CommitDeletesNothing, true, "at command 2: `open` does not return the progress"),
        (DeadlineStays, false, "at the deadline 60s: `App::on_deadline` has left a deadline due"),
        (DeadlinePanics, false, "`on_deadline`: panicked: a bug"),
    ] {
        let error = run(variant, is_on_disk).unwrap_err().to_string();
        assert!(error.contains(expected), "{variant:?}: {error}");
    }
}

fn builder(dir: &Path) -> quorate_node::app::Builder<Jobs> {
    Replicated::builder(dir).listen("127.0.0.1:0").timeout(LONG)
}

async fn serves_with_alarm(node: Replicated<Jobs>, text: &str) {
    wait_for(&node, |it| it.is_ready() && !it.alarms.is_empty()).await;
    let alarms = alarms(&node).await;
    assert!(alarms.contains(text), "{alarms}");
    node.write(1 << 30).await.unwrap();
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_state_that_comes_back_with_another_deadline_raises_an_alarm_and_serves() {
    for (variant, has_digest, after) in [
        (LoadForgetsTimers, false, "`App::load`"),
        (LoadForgetsTimers, true, "`App::load`"),
        (OpenForgetsTimers, true, "`App::open`"),
    ] {
        let (dir, store) = (formatted("one"), tempfile::tempdir().unwrap());
        let store = (variant == OpenForgetsTimers).then_some(store.path());
        let app = || Jobs { has_digest, ..Jobs::new(variant, store) };
        let scratch = || Ok(Jobs::new(LoadForgetsTimers, None));
        let node = builder(dir.path()).trial_load(scratch).start(app()).await.unwrap();
        node.write(1 << 30).await.unwrap();
        node.snapshot().await.unwrap();
        serves_with_alarm(node, "deadline-changed: `next_deadline` is None after a trial").await;
        serves_with_alarm(builder(dir.path()).start(app()).await.unwrap(), after).await;
    }
}

#[tokio::test]
async fn a_sound_state_or_another_version_raises_no_alarm_and_the_status_has_the_time() {
    let (dir, mut time) = (formatted("one"), Duration::ZERO);
    for (variant, version) in [(Sound, 0), (Sound, 0), (LoadForgetsTimers, 1)] {
        let node =
            builder(dir.path()).start(Jobs { version, ..Jobs::new(variant, None) }).await.unwrap();
        assert!(node.read(|_| node.status().time).await.unwrap() >= time);
        node.write(1 << 30).await.unwrap();
        node.write(300).await.unwrap();
        time += Duration::from_millis(300);
        node.watch().wait_for(|it| it.time >= time).await.map(drop).unwrap();
        node.snapshot().await.unwrap();
        assert_eq!(alarms(&node).await, "");
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "slow; the gate runs it"]
async fn a_deadline_that_stays_due_raises_an_alarm() {
    let dir = formatted("one");
    let node = builder(dir.path()).start(Jobs::new(DeadlineStays, None)).await.unwrap();
    node.write(0).await.unwrap();
    serves_with_alarm(node, "deadline-overdue: ").await;
}

#[tokio::test]
async fn a_founder_in_memory_refuses_only_a_state_on_disk_with_other_rows() {
    let (dir, rows) = (formatted("one"), BTreeMap::from([(0, Duration::MAX)]));
    // Each start replays the log from its first record, as a joining node does.
    for (count, (is_on_disk, has_rows)) in
        (1..).zip([(false, false), (false, true), (true, false), (true, true)])
    {
        let store = tempfile::tempdir().unwrap();
        let mut app = Jobs::new(Sound, is_on_disk.then_some(store.path()));
        app.jobs.extend(rows.iter().filter(|_| has_rows));
        let node = builder(dir.path()).start(app).await.unwrap();
        if is_on_disk && has_rows {
            let stopped = tokio::time::timeout(LONG, node.stopped()).await.unwrap().to_string();
            assert!(stopped.contains("(2 snapshot items here, and 1 there)"), "{stopped}");
        } else {
            assert_eq!(node.write(1 << 30).await.unwrap().reply, count);
            node.shutdown().await.unwrap();
        }
    }
}
