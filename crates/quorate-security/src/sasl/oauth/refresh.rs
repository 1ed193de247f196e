//! A value from an identity provider that a thread keeps fresh, so that logins rarely wait for it.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::sasl::LoginError;
use crate::sasl::config::Prefetch;

/// Fetches the value, and tells how long to keep it.
type Fetch<T> = Box<dyn Fn() -> Result<(T, Duration), LoginError> + Send>;

#[derive(Clone, Copy)]
pub(super) struct Timing {
    /// The delay after a first failure, which doubles with each further one.
    pub(super) backoff: Duration,
    /// The longest such delay, and the shortest time between two fetches that logins ask for.
    pub(super) max_backoff: Duration,
    /// How long after the start of a fetch logins stop waiting for it.
    pub(super) wait: Duration,
}

/// The thread starts on first use or by a prefetch, and ends after this value is dropped.
pub(super) struct Refreshed<T>(Arc<Shared<T>>);

struct Shared<T> {
    timing: Timing,
    state: Mutex<State<T>>,
    changed: Condvar,
}

struct State<T> {
    /// Until the thread takes it.
    fetch: Option<Fetch<T>>,
    value: Option<Arc<T>>,
    /// The result of the last fetch, if it failed.
    error: Option<LoginError>,
    fetching_since: Option<Instant>,
    last_demand: Option<Instant>,
    closed: bool,
}

impl<T: Send + Sync + 'static> Refreshed<T> {
    pub(super) fn new(
        timing: Timing,
        fetch: impl Fn() -> Result<(T, Duration), LoginError> + Send + 'static,
    ) -> Self {
        let state = Mutex::new(State {
            fetch: Some(Box::new(fetch)),
            value: None,
            error: None,
            fetching_since: None,
            last_demand: None,
            closed: false,
        });
        Self(Arc::new(Shared { timing, state, changed: Condvar::new() }))
    }

    /// A function that starts the thread ahead of the first use.
    pub(super) fn prefetch(&self) -> Prefetch {
        let shared = self.0.clone();
        Arc::new(move || shared.start(&mut shared.lock()))
    }

    /// The current value. If it is not `suitable`, tries to fetch a newer one first, which may not
    /// be suitable either.
    pub(super) fn get(&self, suitable: impl Fn(&T) -> bool) -> Result<Arc<T>, LoginError> {
        let Shared { timing, changed, .. } = &*self.0;
        let mut state = self.0.lock();
        if let Some(value) = state.value.as_ref().filter(|value| suitable(value)) {
            return Ok(value.clone());
        }
        self.0.start(&mut state);
        if state.fetching_since.is_none()
            && state.error.is_none()
            && state.last_demand.is_none_or(|last| last.elapsed() >= timing.max_backoff)
        {
            state.last_demand = Some(Instant::now());
            state.fetching_since = state.last_demand;
            changed.notify_all();
        }
        if let Some(since) = state.fetching_since {
            let left = timing.wait.saturating_sub(since.elapsed());
            let waited =
                changed.wait_timeout_while(state, left, |s| s.fetching_since == Some(since));
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        match (&state.value, &state.error) {
            (Some(value), None) => Ok(value.clone()),
            (_, Some(error)) => Err(error.clone()),
            (None, None) => Err(LoginError::retriable("the identity provider has not responded")),
        }
    }
}

impl<T: Send + Sync + 'static> Shared<T> {
    /// Starts the thread, the first time.
    fn start(self: &Arc<Self>, state: &mut State<T>) {
        let Some(fetch) = state.fetch.take() else { return };
        let shared = self.clone();
        let thread = std::thread::Builder::new().name("quorate-oauth".to_owned());
        match thread.spawn(move || shared.run(&fetch)) {
            Ok(_) => state.fetching_since = Some(Instant::now()),
            Err(error) => {
                state.error = Some(LoginError::new(format!("cannot start a thread: {error}")));
            }
        }
    }
}

impl<T> Shared<T> {
    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, fetch: &Fetch<T>) {
        let mut backoff = self.timing.backoff;
        loop {
            let result = fetch();
            let mut state = self.lock();
            let delay = match result {
                Ok((value, keep)) => {
                    if state.error.take().is_some() {
                        tracing::info!("OAuth refresh succeeded again");
                    }
                    state.value = Some(Arc::new(value));
                    backoff = self.timing.backoff;
                    keep
                }
                Err(error) => {
                    if state.error.as_ref() != Some(&error) {
                        tracing::warn!(%error, "OAuth refresh failed; retrying");
                    }
                    let longest = self.timing.max_backoff;
                    let delay = if error.is_retriable() { backoff.min(longest) } else { longest };
                    backoff = delay.saturating_mul(2);
                    state.error = Some(error);
                    delay
                }
            };
            state.fetching_since = None;
            self.changed.notify_all();
            let idle = |state: &mut State<T>| !state.closed && state.fetching_since.is_none();
            let waited = self.changed.wait_timeout_while(state, delay, idle);
            let mut state = waited.unwrap_or_else(PoisonError::into_inner).0;
            if state.closed {
                return;
            }
            state.fetching_since.get_or_insert_with(Instant::now);
        }
    }
}

impl<T> Drop for Refreshed<T> {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.changed.notify_all();
    }
}
