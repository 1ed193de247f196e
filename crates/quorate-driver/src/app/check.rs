//! The unit test of an [`App`]. `quorate_node::testing::check` documents it.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Instant;
use quorate_wire::batch::{Batch, encode_data};

use super::clock::MIN_TICK;
use super::error::guarded;
use super::state::State;
use super::{App, Level, Output, Proposal, Result, SessionId, record, stamp};
use crate::CommittedBatch;
use crate::lane::FAILURE_PREFIX;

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
    open: impl FnMut(usize) -> Result<A>,
    commands: impl IntoIterator<Item = A::Command>,
) -> Result<Vec<A::Reply>> {
    let mut copies = Copies::start(open).map_err(|error| format!("at the start: {error}"))?;
    let (initial, commands) = (View::of(&copies.original)?, Vec::from_iter(commands));
    let replies = copies.write_all(&commands, "")?;
    let commands_end = copies.time;
    for _ in 0..commands.len() + EXTRA_DEADLINES {
        let Some(deadline) = copies.deadline() else { break };
        copies.pass(deadline).map_err(|error| format!("at the deadline {deadline:?}: {error}"))?;
    }
    // A timer that repeats hides the later ones. A deadline may be handled late, so skip ahead.
    for gap in (0..LONG_JUMPS).map(|step| Duration::from_secs(1 << step)) {
        let Some(deadline) = copies.deadline() else { break };
        copies.time = deadline.max(copies.time + gap);
        let stepped = copies.apply(&[]).and_then(|_| copies.restore());
        stepped.map_err(|error| format!("at the time {:?}: {error}", copies.time))?;
    }
    if copies.time > commands_end {
        copies.write_all(&commands, ", repeated after the deadlines")?;
    }
    copies.finish(&initial).map(|()| replies)
}

struct Copies<A, F> {
    open: F,
    last_store: usize,
    original: State<A>,
    /// A state on disk that is closed and opened after each step.
    reopened: Option<State<A>>,
    /// Loads each snapshot over the previous one, like a node that has fallen behind. On disk,
    /// it is then reopened.
    reloaded: Option<State<A>>,
    /// A new state that has loaded the latest snapshot. It applies the next step too.
    loaded: Option<State<A>>,
    time: Duration,
}

fn open_state<A: App>(open: &mut impl FnMut(usize) -> Result<A>, store: usize) -> Result<State<A>> {
    let mut state = State::open(open(store)?, "check", |_| true)?;
    // `compare` reports the digest, without the advice for a running cluster.
    state.ignores_digest = true;
    Ok(state)
}

impl<A: App, F: FnMut(usize) -> Result<A>> Copies<A, F> {
    fn start(mut open: F) -> Result<Self> {
        let original = open_state(&mut open, ORIGINAL)?;
        let reopened = original.resumed.map(|_| open_state(&mut open, REOPENED)).transpose()?;
        let reloaded = Some(open_state(&mut open, RELOADED)?);
        let (level, time) = (Level::new(3, Some(original.version)), Duration::ZERO);
        let mut copies =
            Copies { open, last_store: RELOADED, original, reopened, reloaded, loaded: None, time };
        copies.apply(&[level.record()])?;
        copies.restore().map(|()| copies)
    }

    fn deadline(&self) -> Option<Duration> {
        self.original.deadline.filter(|it| *it < HORIZON)
    }

    /// A state that claims to be in memory must be as new after a restart.
    fn finish(mut self, initial: &View) -> Result<()> {
        if self.original.resumed.is_some() {
            return Ok(());
        }
        drop(self.original);
        let compared = initial.compare(&open_state(&mut self.open, ORIGINAL)?, "a restarted copy");
        Ok(compared.map_err(|error| format!(
            "`open` returned `None`, but the state is not new at each start; a state on disk must \
             return `Some`, even without entries: {error}"
        ))?)
    }

    fn write_all(&mut self, commands: &[A::Command], when: &str) -> Result<Vec<A::Reply>> {
        let write = |(number, command)| {
            Ok(self
                .write(command)
                .map_err(|error| format!("at command {number}{when}: {error}"))?)
        };
        (1..).zip(commands).map(write).collect()
    }

    /// Each command opens a session, which stores its reply and evicts the previous one. So `commit`
    /// must add and delete entries.
    fn write(&mut self, command: &A::Command) -> Result<A::Reply> {
        self.time += Duration::from_millis(1);
        let session = SessionId(self.original.position.offset.0.cast_unsigned() + 1);
        let records = [Proposal::open_session(1)?, Proposal::of::<A>(command, Some((session, 1)))?];
        let Some(Output::Reply(reply)) =
            self.apply(&records.map(|it| it.into_record(WRITER, 1)))?
        else {
            return Err("the command has no reply".into());
        };
        self.restore().map(|()| reply)
    }

    /// Jumps to a deadline, and ticks like a leader until none is due.
    fn pass(&mut self, deadline: Duration) -> Result<()> {
        self.time = self.time.max(deadline);
        loop {
            self.apply(&[])?;
            no_alarm(&self.original)?;
            if self.original.deadline.is_none_or(|next| self.time < next) {
                return self.restore();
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
        let last = self.original.apply(&batch, WRITER)?.pop();
        for (name, copy) in [("reopened", &mut self.reopened), ("loaded", &mut self.loaded)] {
            let applied = copy.as_mut().map(|copy| copy.apply(&batch, WRITER)).transpose();
            applied.map_err(|error| format!("a {name} copy fails: {error}"))?;
        }
        Ok(last.map(|it| it.result).transpose()?)
    }

    /// Reopens and loads the copies, and compares each with the original.
    fn restore(&mut self) -> Result<()> {
        let records = snapshot(&self.original)?;
        let (expected, position) = (View::of(&self.original)?, self.original.position);
        if let Some(copy) = self.loaded.take() {
            expected.compare(&copy, "a copy that was loaded before this step")?;
        }
        if let Some(copy) = self.reopened.take() {
            expected.compare(&copy, "a copy that was reopened before this step")?;
            self.reopened = Some(self.reopen(copy, REOPENED, &expected, "a reopened copy")?);
        }
        self.last_store += 1;
        let mut loaded = open_state(&mut self.open, self.last_store)?;
        loaded.load(position, &mut records.iter().cloned())?;
        expected.compare(self.loaded.insert(loaded), "a loaded copy")?;
        if let Some(mut copy) = self.reloaded.take() {
            copy.load(position, &mut records.into_iter())?;
            expected.compare(&copy, "a copy that was loaded over an older state")?;
            if copy.resumed.is_some() {
                copy =
                    self.reopen(copy, RELOADED, &expected, "a copy that was loaded and reopened")?;
            }
            self.reloaded = Some(copy);
        }
        Ok(())
    }

    fn reopen(
        &mut self,
        copy: State<A>,
        store: usize,
        expected: &View,
        name: &str,
    ) -> Result<State<A>> {
        drop(copy);
        let copy = open_state(&mut self.open, store)?;
        let has_sessions = copy.sessions.records().eq(expected.sessions.iter());
        if copy.position != self.original.position || !has_sessions {
            return Err("`open` does not return the progress that `commit` was given; store each \
                        entry that is `Some` in the given directory, and delete the others"
                .into());
        }
        expected.compare(&copy, name).map(|()| copy)
    }
}

fn no_alarm<A>(state: &State<A>) -> Result<()> {
    state.deadlines.alarms().pop().map_or(Ok(()), |(_, message)| Err(message.into()))
}

fn snapshot<A: App>(state: &State<A>) -> Result<Vec<Bytes>> {
    let records: Vec<Bytes> = state.snapshot().ok_or("the application has stopped")?.collect();
    match records.iter().find_map(|record| record.strip_prefix(FAILURE_PREFIX)) {
        Some(reason) => Err(format!("the snapshot fails: {}", String::from_utf8_lossy(reason)))?,
        None => Ok(records),
    }
}

/// All that the library can see of a state.
struct View {
    deadline: Option<Duration>,
    digest: Option<u64>,
    /// The sorted records of a snapshot. Equal states can differ in them, so a digest replaces them.
    items: Vec<Bytes>,
    sessions: Vec<Bytes>,
}

impl View {
    fn of<A: App>(state: &State<A>) -> Result<View> {
        let digest = state.shared.read(|app| guarded(|| app.digest())).transpose();
        let digest = digest.map_err(|error| format!("`digest`: {error}"))?.flatten();
        let mut items = if digest.is_none() { snapshot(state)? } else { Vec::new() };
        items.retain(|it| matches!(record::split(it), Ok((record::STATE | record::PART, _))));
        items.sort();
        let sessions = state.sessions.records().collect();
        Ok(View { deadline: state.deadline, digest, items, sessions })
    }

    fn compare<A: App>(&self, copy: &State<A>, name: &str) -> Result<()> {
        let found = View::of(copy)?;
        let difference = if found.deadline != self.deadline {
            format!("has the deadline {:?} instead of {:?}", found.deadline, self.deadline)
        } else if found.digest != self.digest {
            "has another digest".to_owned()
        } else if found.items != self.items {
            format!(
                "has other snapshot items ({} records, and the original {}); if equal states can \
                 have different bytes, implement `App::digest`",
                found.items.len(),
                self.items.len()
            )
        } else if found.sessions != self.sessions {
            "gives another reply".to_owned()
        } else {
            return Ok(());
        };
        Err(format!("{name} {difference}").into())
    }
}
