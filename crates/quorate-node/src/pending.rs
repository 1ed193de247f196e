//! The channel that carries the outcome of one append.
//!
//! Unlike a oneshot channel, it separates storing the outcome from waking the caller. All outcomes
//! of a commit are stored first, so a caller with many appends in flight wakes once, and its next
//! appends share a batch again.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use quorate_core::{Epoch, Offset};
use quorate_driver::Outcome;
use tokio::task::coop;

/// The future outcome of an append. Dropping it does not cancel the append.
#[derive(Debug)]
pub struct Pending(Arc<Mutex<Slot>>);

/// The other end of a [`Pending`]. Dropping it makes the outcome unknown.
pub(crate) struct OutcomeSender {
    slot: Option<Arc<Mutex<Slot>>>,
    epoch: Epoch,
}

#[derive(Debug, Default)]
struct Slot {
    outcome: Option<Outcome>,
    waker: Option<Waker>,
}

pub(crate) fn channel(epoch: Epoch) -> (OutcomeSender, Pending) {
    let slot = Arc::<Mutex<Slot>>::default();
    (OutcomeSender { slot: Some(slot.clone()), epoch }, Pending(slot))
}

/// Stores all outcomes, and then wakes their callers in order.
pub(crate) fn send_all(outcomes: impl IntoIterator<Item = (OutcomeSender, Outcome)>) {
    let wakers = outcomes.into_iter().filter_map(|(mut sender, outcome)| sender.store(outcome));
    Vec::from_iter(wakers).into_iter().for_each(Waker::wake);
}

impl OutcomeSender {
    pub(crate) fn send(self, outcome: Outcome) {
        send_all([(self, outcome)]);
    }

    fn store(&mut self, outcome: Outcome) -> Option<Waker> {
        let slot = self.slot.take()?;
        let mut slot = lock(&slot);
        slot.outcome = Some(outcome);
        slot.waker.take()
    }
}

impl Drop for OutcomeSender {
    fn drop(&mut self) {
        let unknown = Outcome::OutcomeUnknown { offset: Offset(-1), epoch: self.epoch };
        if let Some(waker) = self.store(unknown) {
            waker.wake();
        }
    }
}

impl Future for Pending {
    type Output = Outcome;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        // A task that retries rejected appends in a loop must still yield to its runtime.
        let budget = ready!(coop::poll_proceed(context));
        let mut slot = lock(&self.0);
        if let Some(outcome) = &slot.outcome {
            budget.made_progress();
            return Poll::Ready(outcome.clone());
        }
        let _previous = slot.waker.replace(context.waker().clone());
        // Dropping a waker runs the caller's code, which must not hold up the driver.
        drop(slot);
        Poll::Pending
    }
}

fn lock(slot: &Mutex<Slot>) -> MutexGuard<'_, Slot> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::task::Wake;

    use super::*;

    fn poll(pending: &mut Pending, waker: &Waker) -> Poll<Outcome> {
        Pin::new(pending).poll(&mut Context::from_waker(waker))
    }

    /// Polls another append when it is woken, and keeps the result.
    struct Caller(Mutex<(Pending, Poll<Outcome>)>);

    impl Wake for Caller {
        fn wake(self: Arc<Self>) {
            let (other, seen) = &mut *self.0.lock().unwrap();
            *seen = poll(other, Waker::noop());
        }
    }

    #[test]
    fn a_caller_that_is_woken_sees_all_outcomes_of_the_commit() {
        let [(first, mut waiting), (second, other)] = [1, 1].map(Epoch).map(channel);
        let caller = Arc::new(Caller(Mutex::new((other, Poll::Pending))));
        assert!(poll(&mut waiting, &caller.clone().into()).is_pending());
        let committed = |offset| Outcome::Committed { offset: Offset(offset), epoch: Epoch(1) };
        send_all([(first, committed(4)), (second, committed(5))]);
        assert_eq!(caller.0.lock().unwrap().1, Poll::Ready(committed(5)));
        assert_eq!(poll(&mut waiting, Waker::noop()), Poll::Ready(committed(4)));
    }

    #[test]
    fn a_dropped_sender_wakes_the_caller_with_an_unknown_outcome() {
        let (sender, mut pending) = channel(Epoch(3));
        let caller = Arc::new(Caller(Mutex::new((Pending(pending.0.clone()), Poll::Pending))));
        assert!(poll(&mut pending, &caller.clone().into()).is_pending());
        drop(sender);
        let unknown = Outcome::OutcomeUnknown { offset: Offset(-1), epoch: Epoch(3) };
        assert_eq!(caller.0.lock().unwrap().1, Poll::Ready(unknown));
    }
}
