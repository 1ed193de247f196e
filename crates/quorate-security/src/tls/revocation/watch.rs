//! Finds the open connections whose peers have been revoked since their handshakes.

use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::Waker;
use std::time::{Duration, Instant};

use rustls::CertificateError;

use super::Revocation;
use crate::tls::certificate::Certificate;
use crate::tls::explain::Problem;
use crate::tls::notice::Notice;
use crate::tls::path::Path;
use crate::tls::reload::lock;

/// Without a new list, a check finds entries whose date has come, and keeps fetched lists in use.
const RECHECK: Duration = Duration::from_secs(15);

/// The revocation status of the peer of one connection. A reload updates it.
#[derive(Debug)]
pub struct RevocationWatch {
    /// The path as it was validated. It can be revoked even after it has expired or lost its CA.
    path: Vec<Vec<u8>>,
    peer: String,
    revoked: OnceLock<Problem>,
    waker: Mutex<Waker>,
}

impl RevocationWatch {
    /// Fails if the peer is revoked. Otherwise a revocation wakes the `waker` of the latest call.
    pub fn check(&self, waker: &Waker) -> Result<(), rustls::Error> {
        lock(&self.waker).clone_from(waker);
        self.revoked.get().map_or(Ok(()), |it| Err(CertificateError::from(it.clone()).into()))
    }

    fn update(&self, revocation: &Revocation) -> Option<Notice> {
        let path = self.path.iter().map(|der| Certificate::parse(der).ok());
        let path = Path::of_validated(path.collect::<Option<_>>()?);
        let problem = revocation.find_revoked(&path)?;
        self.revoked.set(problem.clone()).ok()?;
        let waker = lock(&self.waker).clone();
        waker.wake();
        let (peer, problem) = (self.peer.escape_debug(), problem.after(path.leaf().described()));
        Some(Notice::warning(format!("closing the connection with {peer}: {problem}")))
    }
}

/// The open connections of a listener or a connector.
#[derive(Default)]
pub(in crate::tls) struct Watches(Mutex<State>);

#[derive(Default)]
struct State {
    /// Each connection with the time of its next check.
    open: Vec<(Weak<RevocationWatch>, Instant)>,
    list_ids: Vec<u64>,
}

impl Watches {
    pub(in crate::tls) fn add(&self, path: &Path<'_>, peer: String) -> Arc<RevocationWatch> {
        let path = path.issuers().iter().chain([path.leaf()]);
        let watch = Arc::new(RevocationWatch {
            path: path.map(|certificate| certificate.0.as_raw().to_vec()).collect(),
            peer,
            revoked: OnceLock::new(),
            waker: Mutex::new(Waker::noop().clone()),
        });
        let open = &mut lock(&self.0).open;
        if open.len() == open.capacity() {
            open.retain(|(watch, _)| watch.strong_count() > 0);
        }
        // Due at once, because the handshake may have begun with older lists.
        open.push((Arc::downgrade(&watch), Instant::now()));
        watch
    }

    /// Marks the connections that the lists revoke, and returns a notice for each.
    pub(in crate::tls) fn update(&self, revocation: &Revocation) -> Vec<Notice> {
        let (list_ids, now, mut due) = (revocation.list_ids(), Instant::now(), Vec::new());
        let mut state = lock(&self.0);
        let has_changed = state.list_ids != list_ids;
        state.list_ids = list_ids;
        for (watch, next) in state.open.iter_mut().filter(|(_, next)| has_changed || *next <= now) {
            *next = now + RECHECK;
            due.extend(watch.upgrade());
        }
        // Handshakes do not wait for the checks.
        drop(state);
        due.iter().filter_map(|watch| watch.update(revocation)).collect()
    }
}
