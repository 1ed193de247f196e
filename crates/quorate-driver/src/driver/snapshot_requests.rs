//! Pending snapshot requests, and the progress of the snapshot being written.
//!
//! A local request, from the embedding program, waits for the result. A remote request
//! (CreateSnapshot) gets a progress report when it times out. Any client can send one, so they are
//! limited: one snapshot at a time, only of new records, and only a few retained.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::io::Snapshot;
use quorate_core::{Instant, Offset, OffsetAndEpoch};
use quorate_rpc::create_snapshot::{SnapshotAnswer, SnapshotOutcome, SnapshotWish};

use super::{Actions, Replies};
use crate::{Limits, SnapshotRecords};

/// The reason why a requested snapshot was not created.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotTaken {
    /// The state machine returned no snapshot.
    #[error("the state machine cannot provide a snapshot now")]
    NotNow,
    /// Too many requests are waiting for a snapshot.
    #[error("too many snapshot requests are pending")]
    Busy,
    /// The snapshot could not be written.
    #[error("the snapshot could not be written: {0}")]
    Failed(String),
    /// A later snapshot from the leader replaced the log meanwhile.
    #[error("a later snapshot was received from the leader in the meantime")]
    Overtaken,
    /// The node has stopped, or is about to.
    #[error("the node is stopping")]
    Stopped,
}

/// The longest time that a remote request waits for its response.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

enum Waiter<R: Replies> {
    /// A local request and its number.
    Local(R::Snapshot, u64),
    /// A remote request and its deadline.
    Remote(R::CreateSnapshot, Instant),
}

/// The records and bytes written so far.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    records: AtomicU64,
    bytes: AtomicU64,
}

impl Progress {
    /// Wraps `records` to count them as they are consumed.
    pub(crate) fn count(self: Arc<Progress>, records: SnapshotRecords) -> SnapshotRecords {
        Box::new(records.inspect(move |record| {
            self.records.fetch_add(1, Ordering::Relaxed);
            let len = u64::try_from(record.len()).unwrap_or(u64::MAX);
            self.bytes.fetch_add(len, Ordering::Relaxed);
        }))
    }
}

struct Writing<R: Replies> {
    id: OffsetAndEpoch,
    began: Instant,
    progress: Arc<Progress>,
    /// The bytes written, and the time at which that number was first seen.
    seen: (u64, Instant),
    is_remote: bool,
    waiters: Vec<Waiter<R>>,
}

pub(crate) struct SnapshotRequests<R: Replies> {
    limits: Limits,
    /// The number of the latest local request.
    pub(super) last_local: u64,
    /// Requests for a snapshot that has not been taken yet.
    waiting: Vec<Waiter<R>>,
    writing: Option<Writing<R>>,
    /// The result of the last snapshot.
    last: Option<SnapshotAnswer>,
    /// The snapshots that remote requests caused.
    kept: Vec<OffsetAndEpoch>,
}

impl<R: Replies> SnapshotRequests<R> {
    pub(crate) fn new(limits: Limits) -> Self {
        SnapshotRequests {
            limits,
            last_local: 0,
            waiting: Vec::new(),
            writing: None,
            last: None,
            kept: Vec::new(),
        }
    }

    /// The time at which the snapshot being written was taken.
    pub(crate) fn writing_since(&self) -> Option<Instant> {
        self.writing.as_ref().map(|writing| writing.began)
    }

    /// The bytes of records in the snapshot being written.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.writing.as_ref().map_or(0, |writing| writing.progress.bytes.load(Ordering::Relaxed))
    }

    /// The time for which calls have seen no progress of the snapshot being written.
    pub(crate) fn stalled_for(&mut self, now: Instant) -> Duration {
        let bytes = self.written_bytes();
        let Some(writing) = &mut self.writing else { return Duration::ZERO };
        if writing.seen.0 != bytes {
            writing.seen = (bytes, now);
        }
        now.since(writing.seen.1)
    }

    /// Adds a local request. Returns whether to ask the state machine for a snapshot.
    pub(crate) fn on_local(&mut self, out: &mut Actions<R>, reply: R::Snapshot) -> bool {
        self.forget_gone();
        if self.waiting.len() >= self.limits.snapshot_waiters {
            out.snapshot_results.push((reply, Err(NotTaken::Busy)));
            return false;
        }
        self.last_local += 1;
        self.waiting.push(Waiter::Local(reply, self.last_local));
        true
    }

    /// Removes the waiting local requests that came after the one with this number.
    pub(crate) fn remove_after(&mut self, last_local: u64) -> Vec<R::Snapshot> {
        let mut late = Vec::new();
        for waiter in std::mem::take(&mut self.waiting) {
            match waiter {
                Waiter::Local(reply, number) if number > last_local => late.push(reply),
                waiter => self.waiting.push(waiter),
            }
        }
        late
    }

    /// Handles a CreateSnapshot request. `known` lists the snapshots in the directory. Returns
    /// whether to ask the state machine for a snapshot.
    pub(crate) fn on_remote(
        &mut self,
        out: &mut Actions<R>,
        request: SnapshotWish,
        reply: R::CreateSnapshot,
        known: &[Snapshot],
        now: Instant,
    ) -> bool {
        self.forget_gone();
        let due = now + request.max_wait.min(LONGEST_WAIT);
        let writing = self.writing.as_mut();
        let response: SnapshotAnswer = match (request.awaited, writing) {
            (Some(id), Some(writing)) if writing.id == id => {
                if writing.waiters.len() < self.limits.snapshot_waiters {
                    writing.waiters.push(Waiter::Remote(reply, due));
                    return false;
                }
                SnapshotOutcome::Busy.into()
            }
            (Some(id), _) => self.ended(id, known),
            (None, Some(writing)) => writing.response(SnapshotOutcome::UnderWay, now),
            (None, None) => {
                self.kept.retain(|id| known.iter().any(|known| known.id == *id));
                if self.kept.len() >= self.limits.requested_snapshots {
                    SnapshotOutcome::TooMany.into()
                } else if self.waiting.len() >= self.limits.snapshot_waiters {
                    SnapshotOutcome::Busy.into()
                } else {
                    self.waiting.push(Waiter::Remote(reply, due));
                    return true;
                }
            }
        };
        out.snapshot_responses.push((reply, response));
        false
    }

    /// The result of a snapshot that is not being written.
    fn ended(&self, id: OffsetAndEpoch, known: &[Snapshot]) -> SnapshotAnswer {
        let last = self.last.as_ref().filter(|last| last.id == Some(id));
        let known = known.iter().find(|known| known.id == id);
        match (last, known) {
            (Some(last), _) => last.clone(),
            (None, Some(known)) => made(*known),
            (None, None) => SnapshotAnswer { id: Some(id), ..SnapshotOutcome::Unknown.into() },
        }
    }

    /// Responds that nothing was applied since `at`, the end of the latest snapshot if there is
    /// one.
    pub(crate) fn on_nothing_new(
        &mut self,
        out: &mut Actions<R>,
        at: Offset,
        latest: Option<Snapshot>,
    ) {
        let latest = latest.filter(|latest| latest.id.offset == at);
        for waiter in self.waiting.drain(..) {
            waiter.respond(out, latest.ok_or(NotTaken::NotNow), || SnapshotAnswer {
                outcome: SnapshotOutcome::NothingNew,
                ..latest.map_or(SnapshotOutcome::NothingNew.into(), made)
            });
        }
    }

    /// Responds that the state machine returned no snapshot.
    pub(crate) fn on_declined(&mut self, out: &mut Actions<R>) {
        for waiter in self.waiting.drain(..) {
            waiter.respond(out, Err(NotTaken::NotNow), || SnapshotOutcome::NoneToGive.into());
        }
    }

    /// Attaches the waiting requests to a snapshot that was just taken, and returns its counters.
    /// `is_remote` holds even if the request that caused it has timed out.
    pub(crate) fn on_taken(
        &mut self,
        id: OffsetAndEpoch,
        is_remote: bool,
        now: Instant,
    ) -> Arc<Progress> {
        let waiters = std::mem::take(&mut self.waiting);
        let progress = Arc::new(Progress::default());
        self.writing = Some(Writing {
            id,
            began: now,
            progress: progress.clone(),
            seen: (0, now),
            is_remote,
            waiters,
        });
        progress
    }

    /// Responds with the result of the snapshot being written.
    pub(crate) fn on_ended(
        &mut self,
        out: &mut Actions<R>,
        result: &Result<Snapshot, NotTaken>,
        now: Instant,
    ) {
        let Some(writing) = self.writing.take() else { return };
        let outcome = match result {
            Ok(_) => SnapshotOutcome::Made,
            Err(NotTaken::Failed(reason)) => SnapshotOutcome::Failed(reason.clone()),
            Err(NotTaken::Overtaken) => SnapshotOutcome::Overtaken,
            Err(NotTaken::Busy) => SnapshotOutcome::Busy,
            Err(NotTaken::NotNow) => SnapshotOutcome::NoneToGive,
            Err(NotTaken::Stopped) => SnapshotOutcome::Stopping,
        };
        let mut response = writing.response(outcome, now);
        if let Ok(snapshot) = result {
            response.bytes = snapshot.size;
            if writing.is_remote {
                self.kept.push(snapshot.id);
            }
        }
        for waiter in writing.waiters {
            waiter.respond(out, result.clone(), || response.clone());
        }
        self.last = Some(response);
    }

    /// The earliest deadline of a remote request.
    pub(crate) fn due(&self) -> Option<Instant> {
        let written = self.writing.iter().flat_map(|writing| &writing.waiters);
        written.chain(&self.waiting).filter_map(Waiter::due).min()
    }

    /// Reports the progress to the remote requests that have timed out.
    pub(crate) fn expire(&mut self, out: &mut Actions<R>, now: Instant) {
        let is_due = |waiter: &mut Waiter<R>| waiter.due().is_some_and(|due| due <= now);
        for waiter in self.waiting.extract_if(.., is_due) {
            waiter.respond(out, Err(NotTaken::NotNow), || SnapshotOutcome::Waiting.into());
        }
        let Some(writing) = &mut self.writing else { return };
        let due: Vec<Waiter<R>> = writing.waiters.extract_if(.., is_due).collect();
        for waiter in due {
            waiter.respond(out, Err(NotTaken::NotNow), || {
                writing.response(SnapshotOutcome::Writing, now)
            });
        }
    }

    /// Fails all requests.
    pub(crate) fn stop(&mut self, out: &mut Actions<R>) {
        let writing = self.writing.take().map(|writing| writing.waiters);
        for waiter in self.waiting.drain(..).chain(writing.into_iter().flatten()) {
            waiter.respond(out, Err(NotTaken::Stopped), || SnapshotOutcome::Stopping.into());
        }
    }

    fn forget_gone(&mut self) {
        self.waiting.retain(|waiter| !waiter.is_gone());
        if let Some(writing) = &mut self.writing {
            writing.waiters.retain(|waiter| !waiter.is_gone());
        }
    }
}

impl<R: Replies> Writing<R> {
    fn response(&self, outcome: SnapshotOutcome, now: Instant) -> SnapshotAnswer {
        SnapshotAnswer {
            outcome,
            id: Some(self.id),
            bytes: self.progress.bytes.load(Ordering::Relaxed),
            records: Some(self.progress.records.load(Ordering::Relaxed)),
            elapsed: Some(now.since(self.began)),
        }
    }
}

fn made(snapshot: Snapshot) -> SnapshotAnswer {
    SnapshotAnswer { id: Some(snapshot.id), bytes: snapshot.size, ..SnapshotOutcome::Made.into() }
}

impl<R: Replies> Waiter<R> {
    fn respond(
        self,
        out: &mut Actions<R>,
        result: Result<Snapshot, NotTaken>,
        response: impl FnOnce() -> SnapshotAnswer,
    ) {
        match self {
            Waiter::Local(reply, _) => out.snapshot_results.push((reply, result)),
            Waiter::Remote(reply, _) => out.snapshot_responses.push((reply, response())),
        }
    }

    fn due(&self) -> Option<Instant> {
        match self {
            Waiter::Local(..) => None,
            Waiter::Remote(_, due) => Some(*due),
        }
    }

    fn is_gone(&self) -> bool {
        match self {
            Waiter::Local(reply, _) => R::is_snapshot_closed(reply),
            Waiter::Remote(reply, _) => R::is_create_snapshot_closed(reply),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use bytes::Bytes;
    use quorate_core::Epoch;

    use super::*;

    const WAIT: Duration = Duration::from_secs(2);

    type Slot<T> = Rc<Cell<Option<T>>>;

    struct Slots;

    impl Replies for Slots {
        type Request = ();
        type Append = ();
        type Snapshot = Slot<Result<Snapshot, NotTaken>>;
        type CreateSnapshot = Slot<SnapshotAnswer>;

        fn is_request_closed((): &()) -> bool {
            false
        }

        fn is_snapshot_closed(reply: &Self::Snapshot) -> bool {
            Rc::strong_count(reply) == 1
        }

        fn is_create_snapshot_closed(reply: &Self::CreateSnapshot) -> bool {
            Rc::strong_count(reply) == 1
        }
    }

    fn slot<T>() -> (Slot<T>, Slot<T>) {
        let slot = Slot::default();
        (slot.clone(), slot)
    }

    fn deliver<T>(call: impl FnOnce(&mut Actions<Slots>) -> T) -> T {
        let mut out = Actions::default();
        let result = call(&mut out);
        out.snapshot_results.into_iter().for_each(|(slot, value)| slot.set(Some(value)));
        out.snapshot_responses.into_iter().for_each(|(slot, value)| slot.set(Some(value)));
        result
    }

    fn id(offset: i64) -> OffsetAndEpoch {
        OffsetAndEpoch::new(Offset(offset), Epoch(1))
    }

    fn ask(
        requests: &mut SnapshotRequests<Slots>,
        awaited: Option<OffsetAndEpoch>,
        known: &[Snapshot],
        now: Instant,
    ) -> (bool, Slot<SnapshotAnswer>) {
        let (reply, response) = slot();
        let request = SnapshotWish { max_wait: WAIT, awaited };
        (deliver(|out| requests.on_remote(out, request, reply, known, now)), response)
    }

    #[test]
    fn a_tool_is_told_how_it_stands_until_it_is_made() {
        let (mut requests, now) =
            (SnapshotRequests::<Slots>::new(Limits::default()), Instant::default());
        let (asks, first) = ask(&mut requests, None, &[], now);
        assert!(asks, "the state machine is asked");
        assert_eq!(requests.due(), Some(now + WAIT));
        deliver(|out| requests.expire(out, now + WAIT));
        assert_eq!(first.take().unwrap().outcome, SnapshotOutcome::Waiting);

        let (_, second) = ask(&mut requests, None, &[], now);
        let progress = requests.on_taken(id(9), true, now);
        let records = [Bytes::from_static(b"four"), Bytes::from_static(b"5five")];
        assert_eq!(progress.count(Box::new(records.into_iter())).count(), 2);
        deliver(|out| requests.expire(out, now + WAIT));
        let response = second.take().unwrap();
        assert_eq!((response.outcome, response.id), (SnapshotOutcome::Writing, Some(id(9))));
        assert_eq!((response.records, response.bytes, response.elapsed), (Some(2), 9, Some(WAIT)));

        // The client polls again. A request for another snapshot is refused meanwhile.
        let (asks, third) = ask(&mut requests, Some(id(9)), &[], now);
        assert!(!asks && third.take().is_none());
        let (asks, other) = ask(&mut requests, None, &[], now);
        assert!(!asks);
        assert_eq!(other.take().unwrap().outcome, SnapshotOutcome::UnderWay);
        let snapshot = Snapshot { id: id(9), size: 500 };
        deliver(|out| requests.on_ended(out, &Ok(snapshot), now));
        let response = third.take().unwrap();
        assert_eq!((&response.outcome, response.bytes), (&SnapshotOutcome::Made, 500));
        // Later polls get the same result. Older snapshots are looked up in the directory.
        let (_, again) = ask(&mut requests, Some(id(9)), &[snapshot], now);
        assert_eq!(again.take().unwrap(), response);
        let earlier = Snapshot { id: id(3), size: 5 };
        let (_, known) = ask(&mut requests, Some(id(3)), &[earlier], now);
        assert_eq!(known.take().unwrap(), made(earlier));
        let (_, unknown) = ask(&mut requests, Some(id(4)), &[earlier], now);
        assert_eq!(unknown.take().unwrap().outcome, SnapshotOutcome::Unknown);
        assert_eq!(requests.due(), None);
    }

    #[test]
    fn each_waiter_hears_why_there_is_none() {
        let (mut requests, now) =
            (SnapshotRequests::<Slots>::new(Limits::default()), Instant::default());
        let latest = Snapshot { id: id(7), size: 1 };
        let (reply, handle) = slot();
        assert!(deliver(|out| requests.on_local(out, reply)));
        let (_, tool) = ask(&mut requests, None, &[], now);
        deliver(|out| requests.on_nothing_new(out, Offset(7), Some(latest)));
        assert_eq!(handle.take().unwrap(), Ok(latest), "to an embedder that is it");
        let response = tool.take().unwrap();
        assert_eq!((response.outcome, response.id), (SnapshotOutcome::NothingNew, Some(id(7))));

        let (_, tool) = ask(&mut requests, None, &[], now);
        deliver(|out| requests.on_declined(out));
        assert_eq!(tool.take().unwrap().outcome, SnapshotOutcome::NoneToGive);

        let (_, tool) = ask(&mut requests, None, &[], now);
        requests.on_taken(id(8), true, now);
        deliver(|out| requests.on_ended(out, &Err(NotTaken::Failed("full".to_owned())), now));
        let failed = SnapshotOutcome::Failed("full".to_owned());
        assert_eq!(tool.take().unwrap().outcome, failed);
        let (_, later) = ask(&mut requests, Some(id(8)), &[], now);
        assert_eq!(later.take().unwrap().outcome, failed);

        let (_, tool) = ask(&mut requests, None, &[], now);
        deliver(|out| requests.stop(out));
        assert_eq!(tool.take().unwrap().outcome, SnapshotOutcome::Stopping);
    }

    #[test]
    fn tools_fill_neither_the_disk_nor_the_memory() {
        let (mut requests, now) =
            (SnapshotRequests::<Slots>::new(Limits::default()), Instant::default());
        let mut known = Vec::new();
        let make = |requests: &mut SnapshotRequests<Slots>, known: &mut Vec<Snapshot>, offset| {
            let (asks, response) = ask(requests, None, known, now);
            if asks {
                let snapshot = Snapshot { id: id(offset), size: 1 };
                requests.on_taken(snapshot.id, true, now);
                deliver(|out| requests.on_ended(out, &Ok(snapshot), now));
                known.push(snapshot);
            }
            response.take().unwrap().outcome
        };
        for offset in 1..=8 {
            assert_eq!(make(&mut requests, &mut known, offset), SnapshotOutcome::Made);
        }
        assert_eq!(make(&mut requests, &mut known, 9), SnapshotOutcome::TooMany);
        known.remove(0);
        assert_eq!(make(&mut requests, &mut known, 9), SnapshotOutcome::Made, "one was cleaned");

        let mut requests = SnapshotRequests::<Slots>::new(Limits::default());
        let waiting: Vec<_> = (0..requests.limits.snapshot_waiters)
            .map(|_| ask(&mut requests, None, &[], now))
            .collect();
        let (asks, response) = ask(&mut requests, None, &[], now);
        assert!(!asks);
        assert_eq!(response.take().unwrap().outcome, SnapshotOutcome::Busy);
        drop(waiting);
        assert!(ask(&mut requests, None, &[], now).0, "who has left needs no place");
        requests.on_taken(id(1), true, now);
        let waiting: Vec<_> = (0..requests.limits.snapshot_waiters)
            .map(|_| ask(&mut requests, Some(id(1)), &[], now))
            .collect();
        let (_, response) = ask(&mut requests, Some(id(1)), &[], now);
        assert_eq!(response.take().unwrap().outcome, SnapshotOutcome::Busy);
        drop(waiting);
    }
}
