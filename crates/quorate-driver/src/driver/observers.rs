//! Throttling of Fetch responses to observers, so that voters and commits come first.
//!
//! One thread runs the replica and all sockets, and every append concerns every observer. Observers
//! are therefore served in bounded rounds. While records are being appended, each round is followed
//! by a pause proportional to its duration. Responses that need the disk have their own queue and
//! are read one at a time.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::Instant;
use quorate_core::message::{ErrorCode, FetchOutcome, LogRange, Response};

use crate::Limits;

/// The pause as a multiple of the round's duration. Observers get a twelfth of the time.
const PAUSE_FACTOR: u32 = 11;
/// The longest pause. A round's measured duration can include unrelated work.
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// The factor by which responses grow while an observer catches up after a download. It has one
/// request in flight, so small responses would leave most of its link unused.
const CATCH_UP_FACTOR: u32 = 16;

/// A client that appends this soon after a commit is taken to wait for each commit.
const SYNCHRONOUS_GAP: Duration = Duration::from_micros(100);
/// The idle time after which such a client is taken to have stopped.
const IDLE_TIMEOUT: Duration = Duration::from_millis(5);

/// Queued responses, at most one per connection. `R` is a reply token and `C` a disk read.
#[derive(Debug)]
pub(crate) struct Observers<R, C> {
    limits: Limits,
    waiting: VecDeque<(R, Response<LogRange>)>,
    paused_until: Option<Instant>,
    cold: VecDeque<C>,
    is_reading: bool,
    reads_at: Option<Instant>,
}

impl<R, C> Observers<R, C> {
    pub(crate) fn new(limits: Limits) -> Self {
        Observers {
            limits,
            waiting: VecDeque::new(),
            paused_until: None,
            cold: VecDeque::new(),
            is_reading: false,
            reads_at: None,
        }
    }

    /// Queues a successful Fetch response. Returns any other response, to be sent at once.
    pub(crate) fn push(
        &mut self,
        reply: R,
        mut response: Response<LogRange>,
        is_catching_up: bool,
    ) -> Option<(R, Response<LogRange>)> {
        match &mut response {
            Response::Fetch(fetch) if fetch.error == ErrorCode::NONE => {
                if let FetchOutcome::Records(range) = &mut fetch.outcome {
                    let factor = if is_catching_up { CATCH_UP_FACTOR } else { 1 };
                    let limit = self.limits.observer_response_bytes.saturating_mul(factor);
                    range.max_bytes = range.max_bytes.min(limit);
                }
                self.waiting.push_back((reply, response));
                None
            }
            _ => Some((reply, response)),
        }
    }

    /// Queues a disk read, or returns it if the queue is full. A download in progress is bounded
    /// only by the open connections: an error restarts it, so under overload none would finish.
    pub(crate) fn push_cold(
        &mut self,
        job: C,
        is_in_progress: bool,
        is_gone: impl Fn(&C) -> bool,
    ) -> Option<C> {
        if self.cold.len() >= self.limits.observer_cold_reads {
            self.cold.retain(|job| !is_gone(job));
        }
        if self.cold.len() >= self.limits.observer_cold_reads && !is_in_progress {
            return Some(job);
        }
        self.cold.push_back(job);
        None
    }

    /// The time of the next round or read, if any is queued. Pauses apply only while busy.
    pub(crate) fn due(&self, now: Instant, is_busy: bool) -> Option<Instant> {
        let round = (!self.waiting.is_empty()).then(|| resumes_at(self.paused_until, now, is_busy));
        let reading = (!self.cold.is_empty() && !self.is_reading)
            .then(|| resumes_at(self.reads_at, now, is_busy));
        [round, reading].into_iter().flatten().min()
    }

    /// Removes the next response, unless a round with these totals is full.
    pub(crate) fn pop(
        &mut self,
        responses: usize,
        bytes: usize,
    ) -> Option<(R, Response<LogRange>)> {
        let is_full = responses >= self.limits.observer_round_responses
            || bytes >= self.limits.observer_round_bytes;
        if is_full { None } else { self.waiting.pop_front() }
    }

    /// Whether a round is due.
    pub(crate) fn has_round(&self, now: Instant, is_busy: bool) -> bool {
        !self.waiting.is_empty() && resumes_at(self.paused_until, now, is_busy) <= now
    }

    /// Starts the pause after a round. `took` includes the socket writes.
    pub(crate) fn on_round(&mut self, now: Instant, took: Duration) {
        self.paused_until = Some(now + pause(took));
    }

    /// Starts the next read if it is due. [`on_read`](Observers::on_read) ends it.
    pub(crate) fn pop_cold(
        &mut self,
        now: Instant,
        is_busy: bool,
        is_gone: impl Fn(&C) -> bool,
    ) -> Option<C> {
        if self.is_reading || resumes_at(self.reads_at, now, is_busy) > now {
            return None;
        }
        while let Some(job) = self.cold.pop_front() {
            if !is_gone(&job) {
                self.is_reading = true;
                return Some(job);
            }
        }
        None
    }

    /// Starts the pause after a read.
    pub(crate) fn on_read(&mut self, now: Instant, took: Duration) {
        self.is_reading = false;
        self.reads_at = Some(now + pause(took));
    }
}

/// Detects a client that waits for each commit and then appends again at once.
#[derive(Debug, Default)]
pub(crate) struct AppendPattern {
    /// The time since which everything is committed, not counting observer rounds.
    idle_since: Option<Instant>,
    is_synchronous: bool,
}

impl AppendPattern {
    pub(crate) fn on_idle(&mut self, now: Instant) {
        self.idle_since = Some(now);
    }

    pub(crate) fn on_append(&mut self, now: Instant) {
        if let Some(since) = self.idle_since.take() {
            self.is_synchronous = now.since(since) < SYNCHRONOUS_GAP;
        }
    }

    /// Excludes a round from the idle time.
    pub(crate) fn on_round(&mut self, began: Instant, ended: Instant) {
        if let Some(since) = &mut self.idle_since {
            *since = *since + ended.since(began);
        }
    }

    /// Whether another append is imminent.
    pub(crate) fn is_expected(&self, now: Instant) -> bool {
        self.expected_until().is_some_and(|at| now < at)
    }

    /// The time at which the client is taken to have stopped.
    pub(crate) fn expected_until(&self) -> Option<Instant> {
        self.idle_since.filter(|_| self.is_synchronous).map(|since| since + IDLE_TIMEOUT)
    }
}

fn pause(took: Duration) -> Duration {
    (took * PAUSE_FACTOR).min(MAX_PAUSE)
}

fn resumes_at(until: Option<Instant>, now: Instant, is_busy: bool) -> Instant {
    until.filter(|_| is_busy).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use quorate_core::message::{CurrentLeader, FetchResponse};
    use quorate_core::{Epoch, Offset};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn answer(error: ErrorCode) -> Response<LogRange> {
        let range = LogRange { from: Offset(1), to: Offset(2), max_bytes: 8 << 20, generation: 0 };
        Response::Fetch(FetchResponse {
            error,
            current: CurrentLeader { epoch: Epoch(1), leader: None, endpoint: None },
            high_watermark: None,
            log_start: None,
            outcome: FetchOutcome::Records(range),
        })
    }

    fn waiting(count: i32) -> Observers<i32, i32> {
        let mut observers = Observers::new(Limits::default());
        for number in 0..count {
            assert!(observers.push(number, answer(ErrorCode::NONE), false).is_none());
        }
        observers
    }

    fn range(response: &Response<LogRange>) -> LogRange {
        match response {
            Response::Fetch(FetchResponse { outcome: FetchOutcome::Records(range), .. }) => *range,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_round_has_an_end_and_is_followed_by_rest() {
        let now = Instant::default();
        assert_eq!(waiting(0).due(now, true), None, "nobody waits");
        let mut observers = waiting(100);
        assert_eq!(observers.due(now, true), Some(now));
        let round: Vec<i32> = (0..)
            .map_while(|responses| observers.pop(responses, 0))
            .map(|(number, _)| number)
            .collect();
        assert_eq!(round, (0..32).collect::<Vec<_>>(), "first come, first served");
        assert!(
            observers.pop(1, observers.limits.observer_round_bytes).is_none(),
            "so many bytes are enough"
        );
        observers.on_round(now, 2 * MS);
        assert_eq!(observers.due(now, true), Some(now + 22 * MS));
        assert!(!observers.has_round(now, true));
        assert!(observers.has_round(now, false), "nothing else is to be done");
    }

    #[test]
    fn rest_has_an_end_whatever_came_before() {
        let (now, mut observers) = (Instant::default(), waiting(100));
        for _ in 0..1000 {
            observers.on_round(now, 10 * MS);
        }
        assert_eq!(observers.due(now, true), Some(now + MAX_PAUSE));
    }

    #[test]
    fn one_is_read_for_at_a_time_and_holds_up_no_other() {
        let (now, mut observers) = (Instant::default(), waiting(1));
        let stays = |_: &i32| false;
        assert_eq!(
            observers.push_cold(7, false, stays).or(observers.push_cold(8, false, stays)),
            None
        );
        assert_eq!(observers.pop_cold(now, true, stays), Some(7));
        assert_eq!(observers.pop_cold(now, true, stays), None, "7 is still read for");
        assert!(observers.has_round(now, true), "those who need no disk go on");
        observers.on_read(now, MS);
        assert_eq!(observers.pop_cold(now, true, stays), None, "the disk is others'");
        assert_eq!(observers.pop_cold(now + 11 * MS, true, stays), Some(8));
        observers.on_read(now, MS);
        observers.pop(0, 0);
        assert_eq!(observers.due(now, true), None, "nobody waits");
    }

    #[test]
    fn nobody_is_read_for_who_is_gone_and_few_wait_for_the_disk() {
        let (now, mut observers) = (Instant::default(), waiting(0));
        let stays = |_: &i32| false;
        let limit = i32::try_from(observers.limits.observer_cold_reads).expect("small");
        assert!((0..limit).all(|number| observers.push_cold(number, false, stays).is_none()));
        assert_eq!(observers.push_cold(limit, false, stays), Some(limit), "it asks again");
        assert_eq!(observers.push_cold(0, true, stays), None, "a download continues");
        let is_gone = |number: &i32| *number < limit - 1;
        assert_eq!(observers.push_cold(limit, false, is_gone), None, "the others have left");
        assert_eq!(observers.pop_cold(now, true, |number| *number < limit), Some(limit));
    }

    #[test]
    fn a_caller_that_waits_for_each_commit_is_known_and_forgotten() {
        let (start, mut appends) = (Instant::default(), AppendPattern::default());
        let at = |micros| start + Duration::from_micros(micros);
        assert!(!appends.is_expected(start));
        appends.on_idle(at(0));
        appends.on_append(at(20));
        appends.on_idle(at(400));
        assert!(appends.is_expected(at(401)), "it appended 20 us after the commit");
        appends.on_round(at(500), at(9_500));
        assert!(appends.is_expected(at(9_600)), "a round is no quiet");
        assert_eq!(appends.expected_until(), Some(at(14_400)));
        assert!(!appends.is_expected(at(14_400)), "it has gone");
        appends.on_append(at(20_000));
        assert!(!appends.is_expected(at(20_001)), "one that comes at its own time");
        assert_eq!(appends.expected_until(), None);
    }

    #[test]
    fn an_answer_has_an_end_and_an_error_does_not_wait() {
        let mut observers = waiting(1);
        let (_, response) = observers.pop(0, 0).expect("it waits");
        assert_eq!(range(&response).max_bytes, observers.limits.observer_response_bytes);
        assert_eq!(observers.push(0, answer(ErrorCode::NONE), true), None);
        assert_eq!(range(&observers.pop(0, 0).expect("it waits").1).max_bytes, 1 << 20);
        let refusal = answer(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        assert_eq!(observers.push(1, refusal.clone(), false), Some((1, refusal)));
    }
}
