//! The unit test of an [`App`]. `quorate_node::testing::check` documents it.

mod replay;
mod rule;
mod view;

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_core::{Instant, OffsetAndEpoch};
use quorate_driver::CommittedBatch;
use quorate_wire::batch::{Batch, encode_data};

use self::rule::Rule;
use self::view::{View, snapshot};
use super::clock::MIN_TICK;
use super::error::guarded;
use super::state::State;
use super::{App, Level, Output, Proposal, Result, SessionId, stamp};

const WRITER: u64 = 1;
/// The wall clock at time zero: 2027-01-01.
const START_MS: i64 = 1_798_761_600_000;
/// The number of deadlines beyond one for each command, because a timer can repeat for ever.
const EXTRA_DEADLINES: usize = 100;
/// The number of doubling steps after those. They add up to three days.
const LONG_JUMPS: u32 = 18;
/// A later deadline only keeps the clock running.
const HORIZON: Duration = Duration::from_secs(100 * 366 * 86_400);

const ORIGINAL: usize = 0;
const REOPENED: usize = 1;
const RELOADED: usize = 2;

/// `open` gets the number of a store, and returns the application on it.
pub fn check<A: App>(
    mut open: impl FnMut(usize) -> Result<A>,
    commands: impl IntoIterator<Item = A::Command>,
) -> Result<Vec<A::Reply>> {
    let stores = Stores { open: &mut open, last: RELOADED };
    let mut copies = Copies::open(stores).map_err(|error| format!("at the start: {error}"))?;
    let level = Level::new(3, Some(copies.original.version));
    copies.step("at the start".to_owned(), |copies| copies.apply(&[level.record()]))?;
    let commands = Vec::from_iter(commands);
    let replies = copies.write_all(&commands, "")?;
    let commands_end = copies.time;
    for _ in 0..commands.len() + EXTRA_DEADLINES {
        let Some(deadline) = copies.deadline() else { break };
        copies.step(format!("at the deadline {deadline:?}"), |copies| copies.pass(deadline))?;
    }
    // A timer that repeats hides the later ones. A deadline may be handled late, so skip ahead.
    for gap in (0..LONG_JUMPS).map(|step| Duration::from_secs(1 << step)) {
        let Some(deadline) = copies.deadline() else { break };
        copies.time = deadline.max(copies.time + gap);
        copies.step(format!("at the time {:?}", copies.time), |copies| copies.apply(&[]))?;
    }
    if copies.time > commands_end {
        copies.write_all(&commands, ", repeated after the deadlines")?;
    } else if copies.original.resumed.is_some() {
        // A batch must change some row twice, even if no two of the commands do.
        let repeated = copies.write_all(&commands, ", repeated");
        // A program that never repeats a command may stop at one. The steps before it still count.
        let has_stopped = copies.original.shared.read(|_| ()).is_none();
        if !has_stopped {
            repeated?;
        }
    }
    copies.finish().map(|()| replies)
}

/// Opens the application on numbered stores.
struct Stores<'a, A> {
    open: &'a mut dyn FnMut(usize) -> Result<A>,
    last: usize,
}

impl<A: App> Stores<'_, A> {
    fn open(&mut self, store: usize) -> Result<State<A>> {
        let mut state = State::open((self.open)(store)?, "check", |_| true)?;
        // `compare` reports the digest, without the advice for a running cluster.
        state.ignores_digest = true;
        Ok(state)
    }

    /// Returns an empty state, and the number of its store.
    fn create(&mut self) -> Result<(State<A>, usize)> {
        self.last += 1;
        Ok((self.open(self.last)?, self.last))
    }
}

/// A command or a deadline, and the original's state after it.
struct Step {
    name: String,
    batches: Vec<CommittedBatch>,
    end: OffsetAndEpoch,
    view: View,
}

struct Copies<'a, A> {
    stores: Stores<'a, A>,
    original: State<A>,
    /// Gets the same calls as the original.
    twin: State<A>,
    /// A state on disk that is closed and opened after each step.
    reopened: Option<State<A>>,
    /// Loads each snapshot over the previous one, like a node that has fallen behind. On disk,
    /// it is then reopened.
    reloaded: Option<State<A>>,
    /// A new state that has loaded the latest snapshot. It applies the next step too.
    loaded: Option<State<A>>,
    time: Duration,
    steps: Vec<Step>,
    /// The batches of the current step.
    batches: Vec<CommittedBatch>,
}

impl<'a, A: App> Copies<'a, A> {
    fn open(mut stores: Stores<'a, A>) -> Result<Self> {
        let original = stores.open(ORIGINAL)?;
        let reopened = if original.resumed.is_some() { Some(stores.open(REOPENED)?) } else { None };
        Ok(Copies {
            original,
            twin: stores.create()?.0,
            reopened,
            reloaded: Some(stores.open(RELOADED)?),
            loaded: None,
            stores,
            time: Duration::ZERO,
            steps: Vec::new(),
            batches: Vec::new(),
        })
    }

    fn deadline(&self) -> Option<Duration> {
        self.original.deadline.filter(|it| *it < HORIZON)
    }

    fn finish(mut self) -> Result<()> {
        let is_on_disk = self.original.resumed.is_some();
        drop((self.original, self.twin, self.reopened, self.reloaded, self.loaded));
        // A state that claims to be in memory must be as new after a restart.
        if !is_on_disk {
            let restarted = self.stores.open(ORIGINAL)?;
            self.steps[0].view.compare(&restarted, "a restarted copy").map_err(|error| {
                format!(
                    "`open` returned `None`, but the state is not new at each start; a state on \
                     disk must return `Some`, even without entries: {error}"
                )
            })?;
        }
        replay::run(&mut self.stores, &self.steps, is_on_disk)
    }

    /// Changes the copies, compares them, and records the step for the replays.
    fn step<T>(&mut self, name: String, change: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let result = change(self).map_err(|error| format!("{name}: {error}"))?;
        let view = self.compare().map_err(|error| format!("{name}: {error}"))?;
        let batches = std::mem::take(&mut self.batches);
        self.steps.push(Step { name, batches, end: self.original.position, view });
        Ok(result)
    }

    fn write_all(&mut self, commands: &[A::Command], when: &str) -> Result<Vec<A::Reply>> {
        let write = |(number, command)| {
            self.step(format!("at command {number}{when}"), |copies| copies.write(command))
        };
        (1..).zip(commands).map(write).collect()
    }

    /// Each command opens a session, which stores its reply and evicts the previous one. So `commit`
    /// must add and delete entries.
    fn write(&mut self, command: &A::Command) -> Result<A::Reply> {
        let required = A::required_version(command);
        if required > self.original.version {
            return Err(Rule::RequiredVersion.broken(format!("it requires version {required}")));
        }
        self.time += Duration::from_millis(1);
        let session = SessionId(self.original.position.offset.0.cast_unsigned() + 1);
        let records = [Proposal::open_session(1)?, Proposal::of::<A>(command, Some((session, 1)))?];
        let Some(Output::Reply(reply)) =
            self.apply(&records.map(|it| it.into_record(WRITER, 1)))?
        else {
            return Err("the command has no reply".into());
        };
        Ok(reply)
    }

    /// Jumps to a deadline, and ticks like a leader until none is due.
    fn pass(&mut self, deadline: Duration) -> Result<()> {
        self.time = self.time.max(deadline);
        loop {
            self.apply(&[])?;
            no_alarm(&self.original)?;
            if self.original.deadline.is_none_or(|next| self.time < next) {
                return Ok(());
            }
            self.time += MIN_TICK;
        }
    }

    /// Applies a batch of a stamp and these records, and returns the result of the last one.
    fn apply(&mut self, records: &[Bytes]) -> Result<Option<Output<A::Reply>>> {
        let records = [&[stamp(Instant::from_start(self.time))], records].concat();
        let timestamp = START_MS + i64::try_from(self.time.as_millis())?;
        let bytes = encode_data(self.original.position.offset.0, 1, timestamp, &records);
        let batch = CommittedBatch::new(Batch::parse(&bytes)?.0).ok_or("the batch has no data")?;
        let applied = self.original.apply(&batch, WRITER);
        let last = applied.map_err(|error| Rule::NoFailure.broken(error))?.pop();
        let committed = self.original.shared.read(|app| guarded(|| Ok(app.next_deadline())));
        if committed.transpose()?.flatten() != self.original.deadline {
            return Err(Rule::UncommittedDeadline.broken("`commit` changes the next deadline"));
        }
        for (name, copy, rule) in [
            ("second", Some(&mut self.twin), Rule::Deterministic),
            ("reopened", self.reopened.as_mut(), Rule::CompleteOpen),
            ("loaded", self.loaded.as_mut(), Rule::CompleteLoad),
        ] {
            let applied = copy.map(|copy| copy.apply(&batch, WRITER)).transpose();
            applied.map_err(|error| rule.broken(format!("a {name} copy fails: {error}")))?;
        }
        self.batches.push(batch);
        Ok(last.map(|it| it.result).transpose()?)
    }

    /// Reopens and loads the copies, and compares each with the original, whose view it returns.
    fn compare(&mut self) -> Result<View> {
        let records = snapshot(&self.original).map_err(|error| Rule::AnyState.broken(error))?;
        let expected = View::of(&self.original).map_err(|error| Rule::AnyState.broken(error))?;
        let compared = expected.compare(&self.twin, "a second copy");
        compared.map_err(|error| Rule::Deterministic.broken(error))?;
        self.compare_loaded(&records, &expected)
            .map_err(|error| Rule::CompleteLoad.broken(error))?;
        self.compare_reopened(&expected).map_err(|error| Rule::CompleteOpen.broken(error))?;
        Ok(expected)
    }

    fn compare_loaded(&mut self, records: &[Bytes], expected: &View) -> Result<()> {
        if let Some(copy) = self.loaded.take() {
            expected.compare(&copy, "a copy that was loaded before this step")?;
        }
        let (mut loaded, _) = self.stores.create()?;
        loaded.load(self.original.position, &mut records.iter().cloned())?;
        expected.compare(self.loaded.insert(loaded), "a loaded copy")?;
        if let Some(copy) = &mut self.reloaded {
            copy.load(self.original.position, &mut records.iter().cloned())?;
            expected.compare(copy, "a copy that was loaded over an older state")?;
        }
        Ok(())
    }

    fn compare_reopened(&mut self, expected: &View) -> Result<()> {
        let Some(copy) = self.reopened.take() else { return Ok(()) };
        expected.compare(&copy, "a copy that was reopened before this step")?;
        drop((copy, self.reloaded.take()));
        self.reopened = Some(self.reopen(REOPENED, expected, "a reopened copy")?);
        self.reloaded =
            Some(self.reopen(RELOADED, expected, "a copy that was loaded and reopened")?);
        Ok(())
    }

    fn reopen(&mut self, store: usize, expected: &View, name: &str) -> Result<State<A>> {
        let copy = self.stores.open(store)?;
        if copy.position != self.original.position || !expected.has_sessions_of(&copy) {
            return Err("`open` does not return the progress that `commit` was given; store each \
                        entry that is `Some` in the given directory, and delete the others"
                .into());
        }
        expected.compare(&copy, name).map(|()| copy)
    }
}

fn no_alarm<A>(state: &State<A>) -> Result<()> {
    state.deadlines.alarms(NodeId(0)).pop().map_or(Ok(()), |alarm| Err(alarm.message().into()))
}
