//! The lists of distribution points. Each request has a thread, so nothing here blocks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};

use super::list::List;
use crate::JvmOptions;
use crate::tls::reload::lock;
use crate::tls::store;

/// As in Java, a list counts only for this long after its distribution point has confirmed it.
const MAX_AGE: Duration = Duration::from_secs(30);
/// Early enough that no handshake waits for a list in use.
const REFRESH: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(3);
/// A list that no handshake has needed for this long is dropped.
const UNUSED: Duration = Duration::from_secs(86_400);
/// How long a handshake waits for a list that the file can stand in for.
const PATIENCE: Duration = Duration::from_secs(1);
const MAX_LISTS: usize = 64;
/// Java's default for both time limits.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);

type Outcome = Result<Arc<List>, String>;

#[derive(Debug)]
pub(super) struct Fetcher {
    entries: Mutex<BTreeMap<String, Entry>>,
    /// The limits on connecting and on reading.
    timeouts: [Duration; 2],
}

#[derive(Debug)]
struct Entry {
    last_success: Option<(Instant, Fetched)>,
    /// The failure of the latest request.
    failure: Option<(Instant, String)>,
    /// The start of the request that is in progress.
    started: Option<Instant>,
    used: Instant,
}

#[derive(Debug, Clone)]
struct Fetched {
    list: Arc<List>,
    last_modified: Option<String>,
}

pub(super) fn is_supported(url: &str) -> bool {
    let scheme = url.split(':').next().unwrap_or_default();
    scheme.eq_ignore_ascii_case("http") || url.starts_with("file:/")
}

impl Fetcher {
    pub(super) fn new(jvm: &JvmOptions) -> Self {
        let names = ["com.sun.security.crl.timeout", "com.sun.security.crl.readtimeout"];
        let timeouts = names.map(|name| jvm.get(name).and_then(timeout).unwrap_or(DEFAULT_TIMEOUT));
        Self { entries: Mutex::default(), timeouts }
    }

    /// Returns the list at `url`, or why it is unavailable. Without `may_connect`, it stays pending
    /// as long as no other call has started a request.
    pub(super) fn get(self: &Arc<Self>, url: &str, may_connect: bool) -> Poll<Outcome> {
        let (mut entries, now) = (lock(&self.entries), Instant::now());
        if entries.is_empty() && !may_connect {
            return Poll::Pending;
        }
        if entries.len() >= MAX_LISTS && !entries.contains_key(url) {
            let idle = entries.iter().filter(|(_, entry)| entry.started.is_none());
            let Some((oldest, _)) = idle.min_by_key(|(_, entry)| entry.used) else {
                return Poll::Pending;
            };
            let oldest = oldest.clone();
            entries.remove(&oldest);
        }
        let empty = Entry { last_success: None, failure: None, started: None, used: now };
        let entry = entries.entry(url.to_owned()).or_insert(empty);
        entry.used = now;
        self.start_if_due(url, entry, now);
        entry.outcome(now)
    }

    /// Returns the last list from `url`, however old it is.
    pub(super) fn last(&self, url: &str) -> Option<Arc<List>> {
        Some(lock(&self.entries).get(url)?.last_success.as_ref()?.1.list.clone())
    }

    pub(super) fn is_slow(&self, url: &str) -> bool {
        let started = lock(&self.entries).get(url).and_then(|entry| entry.started);
        started.is_some_and(|started| started.elapsed() >= PATIENCE)
    }

    /// Starts the requests that are due, and returns the outcome for each URL that has one.
    pub(super) fn refresh(self: &Arc<Self>) -> Vec<(String, Outcome)> {
        let (mut entries, now) = (lock(&self.entries), Instant::now());
        entries.retain(|_, entry| entry.started.is_some() || now - entry.used < UNUSED);
        let outcomes = entries.iter_mut().filter_map(|(url, entry)| {
            self.start_if_due(url, entry, now);
            let Poll::Ready(outcome) = entry.outcome(now) else { return None };
            Some((url.clone(), outcome))
        });
        outcomes.collect()
    }

    fn start_if_due(self: &Arc<Self>, url: &str, entry: &mut Entry, now: Instant) {
        if !entry.is_due(now) {
            return;
        }
        let (fetcher, url) = (self.clone(), url.to_owned());
        let known = entry.last_success.as_ref().map(|(_, fetched)| fetched.clone());
        let request = move || {
            let result = fetch(&url, known, fetcher.timeouts);
            let result = result.map_err(|cause| format!("cannot fetch {url:?}: {cause}"));
            if let Some(entry) = lock(&fetcher.entries).get_mut(&url) {
                entry.finish(result, Instant::now());
            }
        };
        entry.started = Some(now);
        if let Err(error) = std::thread::Builder::new().name("quorate-crl".into()).spawn(request) {
            entry.finish(Err(format!("no thread can fetch its list: {error}")), now);
        }
    }
}

impl Entry {
    fn is_due(&self, now: Instant) -> bool {
        self.started.is_none()
            && match (&self.failure, &self.last_success) {
                (Some((at, _)), _) => now - *at >= RETRY,
                (None, Some((at, _))) => now - *at >= REFRESH,
                (None, None) => true,
            }
    }

    fn finish(&mut self, result: Result<Fetched, String>, now: Instant) {
        (self.started, self.failure) = (None, None);
        match result {
            Ok(fetched) => self.last_success = Some((now, fetched)),
            Err(reason) => self.failure = Some((now, reason)),
        }
    }

    /// A failure stands during the next attempt, so that handshakes do not wait for a dead server.
    fn outcome(&self, now: Instant) -> Poll<Outcome> {
        match (&self.last_success, &self.failure) {
            (Some((at, fetched)), _) if now - *at < MAX_AGE => {
                Poll::Ready(Ok(fetched.list.clone()))
            }
            (_, Some((at, reason))) if now - *at < 2 * MAX_AGE => Poll::Ready(Err(reason.clone())),
            _ => Poll::Pending,
        }
    }
}

/// Parses seconds, or milliseconds with the suffix `ms`. To Java, 0 means no limit.
fn timeout(text: &str) -> Option<Duration> {
    let (number, unit_ms) = match text.strip_suffix("ms") {
        Some(number) => (number, 1),
        None => (text.strip_suffix('s').unwrap_or(text), 1000),
    };
    let number = number.parse::<u32>().ok().filter(|&number| number > 0)?;
    Some(Duration::from_millis(u64::from(number) * unit_ms))
}

fn fetch(url: &str, known: Option<Fetched>, timeouts: [Duration; 2]) -> Result<Fetched, String> {
    let (content, last_modified) = match url.strip_prefix("file:") {
        Some(path) => {
            (store::read_file(path.as_ref()).map_err(|it| it.to_string())?.to_vec(), None)
        }
        None => {
            let since = known.as_ref().and_then(|known| known.last_modified.as_deref());
            match download(url, since, timeouts)? {
                Some(response) => response,
                None => return known.ok_or_else(|| "HTTP status 304".to_owned()),
            }
        }
    };
    let mut lists = List::parse_all(&content).map_err(|_| "it is not a revocation list")?;
    Ok(Fetched { list: Arc::new(lists.swap_remove(0)), last_modified })
}

/// A body and its Last-Modified header, or `None` if it has not changed.
type Download = Option<(Vec<u8>, Option<String>)>;

#[cfg(feature = "http")]
fn download(url: &str, since: Option<&str>, timeouts: [Duration; 2]) -> Result<Download, String> {
    let [connect, read] = timeouts;
    let agent = crate::http::agent(None, connect, connect + read);
    let mut request = agent.get(url).config().max_redirects(5).build().header("Accept", "*/*");
    if let Some(since) = since {
        request = request.header("If-Modified-Since", since);
    }
    let describe = |error: ureq::Error| error.to_string().escape_debug().to_string();
    let mut response = request.call().map_err(describe)?;
    match response.status().as_u16() {
        200 => {}
        304 => return Ok(None),
        status => return Err(format!("HTTP status {status}")),
    }
    let header = response.headers().get("Last-Modified");
    let last_modified = header.and_then(|value| value.to_str().ok()).map(str::to_owned);
    let body = response.body_mut().with_config().limit(store::MAX_FILE_BYTES).read_to_vec();
    Ok(Some((body.map_err(describe)?, last_modified)))
}

#[cfg(not(feature = "http"))]
fn download(_: &str, _: Option<&str>, _: [Duration; 2]) -> Result<Download, String> {
    Err("this build lacks the feature `http` of quorate-security".to_owned())
}

#[cfg(test)]
mod tests {
    use quorate_testkit::pki::{Authority, Identity, Leaf};
    use rustls::pki_types::UnixTime;

    use super::*;
    use crate::tls::certificate::Purpose;
    use crate::tls::revocation::Revocation;
    use crate::tls::trust::Trust;

    #[test]
    fn a_list_outlives_a_failed_refresh_only_as_long_as_in_java() {
        let pem = Authority::new("ca").unwrap().revocation_list(&[], 0..24).unwrap();
        let list = Arc::new(List::parse_all(pem.as_bytes()).unwrap().remove(0));
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let state = |entry: &Entry, seconds| {
            (entry.is_due(at(seconds)), entry.outcome(at(seconds)).map(|it| it.is_ok()))
        };
        let mut entry = Entry { last_success: None, failure: None, started: None, used: start };
        assert_eq!(state(&entry, 0), (true, Poll::Pending));
        entry.finish(Ok(Fetched { list, last_modified: None }), start);
        assert_eq!(state(&entry, 14), (false, Poll::Ready(true)));
        assert_eq!(state(&entry, 15), (true, Poll::Ready(true)));
        assert_eq!(state(&entry, 30), (true, Poll::Pending));
        entry.finish(Err("down".to_owned()), at(28));
        assert_eq!(state(&entry, 29), (false, Poll::Ready(true)));
        assert_eq!(state(&entry, 31), (true, Poll::Ready(false)));
        assert_eq!(state(&entry, 90), (true, Poll::Pending));
    }

    #[test]
    fn a_silent_point_neither_lifts_a_revocation_nor_blocks_a_peer_in_the_file() {
        const URL: &str = "http://127.0.0.1:1/";
        let ca = Authority::new("ca").unwrap();
        let [good, revoked] = ["a", "b"].map(|it| ca.sign(&Leaf::new(it).listed_at(URL)).unwrap());
        let list = ca.revocation_list(&[&revoked], -1..24).unwrap();
        let list = Arc::new(List::parse_all(list.as_bytes()).unwrap().remove(0));
        // The last list is too old to admit anybody, and a request has been in progress since then.
        let long_ago = Instant::now() - MAX_AGE;
        let last_success = Some((long_ago, Fetched { list, last_modified: None }));
        let entry = Entry { last_success, failure: None, started: Some(long_ago), used: long_ago };
        let fetcher = Arc::new(Fetcher::new(&JvmOptions::default()));
        lock(&fetcher.entries).insert(URL.to_owned(), entry);

        let alone = Revocation { lists: Vec::new(), fetcher: Some(fetcher) };
        let older = ca.revocation_list(&[], -2..24).unwrap();
        let with_file = alone.with_file(older.as_bytes()).unwrap();
        let der = |text: &str| pem::parse(text).unwrap().into_contents().into();
        let trust = Trust::new(vec![der(ca.pem())]).unwrap();
        let admits = |revocation: &Revocation, peer: &Identity| {
            let leaf = der(peer.chain_pem());
            let path = trust.verify(&leaf, &[], Purpose::Client, UnixTime::now()).unwrap();
            revocation.check(&path, true).map(|result| result.is_ok())
        };
        assert_eq!(admits(&alone, &good), Poll::Pending);
        assert_eq!(admits(&with_file, &good), Poll::Ready(true));
        assert_eq!(admits(&with_file, &revoked), Poll::Ready(false));
    }

    #[test]
    fn timeouts_have_javas_units() {
        let millis = ["5", "5s", "250ms", "0", "-1", "x"].map(|it| Some(timeout(it)?.as_millis()));
        assert_eq!(millis, [Some(5000), Some(5000), Some(250), None, None, None]);
    }
}
