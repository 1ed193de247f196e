//! The lists of distribution points. Each request has a thread, so nothing here blocks.
//!
//! All listeners and connectors of a process share the requests for a URL.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;
use std::time::{Duration, Instant};

use percent_encoding::percent_decode_str;

use super::file::{self, Lists};
use super::list::List;
use crate::JvmOptions;
use crate::tls::reload::lock;

/// As in Java, a list counts only for this long after its distribution point has confirmed it.
const MAX_AGE: Duration = Duration::from_secs(30);
/// Early enough that no handshake waits for a list in use.
const REFRESH: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(3);
/// A list that no connection has needed for this long is dropped.
const UNUSED: Duration = Duration::from_secs(86_400);
/// How long a handshake waits for a list that the file can stand in for.
const PATIENCE: Duration = Duration::from_secs(1);
const MAX_LISTS: usize = 64;
/// Java's default for both time limits.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);

type Outcome = Result<Arc<List>, String>;

#[derive(Debug)]
pub(super) struct Fetcher {
    entries: Mutex<BTreeMap<String, Subscription>>,
    /// The limits on connecting and on reading.
    timeouts: [Duration; 2],
}

#[derive(Debug)]
struct Subscription {
    entry: Arc<Mutex<Entry>>,
    used: Instant,
}

#[derive(Debug, Default)]
struct Entry {
    last_success: Option<(Instant, Fetched)>,
    /// The failure of the latest request.
    failure: Option<(Instant, String)>,
    /// The start of the request that is in progress.
    started: Option<Instant>,
}

#[derive(Debug, Clone)]
struct Fetched {
    /// Only the first one counts.
    lists: Lists,
    last_modified: Option<String>,
}

pub(super) fn is_supported(url: &str) -> bool {
    has_scheme(url, "http") || has_scheme(url, "https") || url.starts_with("file:/")
}

fn has_scheme(url: &str, scheme: &str) -> bool {
    url.split_once(':').is_some_and(|(it, _)| it.eq_ignore_ascii_case(scheme))
}

impl Fetcher {
    pub(super) fn new(jvm: &JvmOptions) -> Self {
        let names = ["com.sun.security.crl.timeout", "com.sun.security.crl.readtimeout"];
        let timeouts = names.map(|name| jvm.get(name).and_then(timeout).unwrap_or(DEFAULT_TIMEOUT));
        Self { entries: Mutex::default(), timeouts }
    }

    /// Returns the list at `url`, or why it is unavailable. Without `may_connect`, it stays pending
    /// as long as no other call has started a request, and displaces no other list.
    pub(super) fn get(&self, url: &str, may_connect: bool) -> Poll<Outcome> {
        let (mut entries, now) = (lock(&self.entries), Instant::now());
        if entries.is_empty() && !may_connect {
            return Poll::Pending;
        }
        if entries.len() >= MAX_LISTS && !entries.contains_key(url) {
            let idle =
                entries.iter().filter(|(_, it)| may_connect && lock(&it.entry).started.is_none());
            let Some((oldest, _)) = idle.min_by_key(|(_, entry)| entry.used) else {
                return Poll::Pending;
            };
            let oldest = oldest.clone();
            entries.remove(&oldest);
        }
        let subscribe = || Subscription { entry: Entry::shared(url), used: now };
        let subscription = entries.entry(url.to_owned()).or_insert_with(subscribe);
        subscription.used = now;
        self.poll(url, &subscription.entry)
    }

    /// Returns the last list from `url`, however old it is.
    pub(super) fn last(&self, url: &str) -> Option<Arc<List>> {
        lock(&lock(&self.entries).get(url)?.entry).last()
    }

    /// Returns the last list from each URL.
    pub(super) fn lists(&self) -> Vec<Arc<List>> {
        lock(&self.entries).values().filter_map(|it| lock(&it.entry).last()).collect()
    }

    pub(super) fn is_slow(&self, url: &str) -> bool {
        let started = lock(&self.entries).get(url).and_then(|it| lock(&it.entry).started);
        started.is_some_and(|started| started.elapsed() >= PATIENCE)
    }

    /// Starts the requests that are due, and returns the outcome for each URL that has one.
    pub(super) fn refresh(&self) -> Vec<(String, Outcome)> {
        let mut entries = lock(&self.entries);
        entries.retain(|_, it| it.used.elapsed() < UNUSED);
        let outcomes = entries.iter().filter_map(|(url, it)| {
            let Poll::Ready(outcome) = self.poll(url, &it.entry) else { return None };
            Some((url.clone(), outcome))
        });
        outcomes.collect()
    }

    /// Starts a request if one is due.
    fn poll(&self, url: &str, shared: &Arc<Mutex<Entry>>) -> Poll<Outcome> {
        let (mut entry, now) = (lock(shared), Instant::now());
        if !entry.is_due(now) {
            return entry.outcome(now);
        }
        let (shared, url, timeouts) = (shared.clone(), url.to_owned(), self.timeouts);
        let known = entry.last_success.as_ref().map(|(_, fetched)| fetched.clone());
        let request = move || {
            let result = fetch(&url, known, timeouts);
            let result = result.map_err(|cause| format!("cannot fetch {url:?}: {cause}"));
            lock(&shared).finish(result, Instant::now());
        };
        entry.started = Some(now);
        if let Err(error) = std::thread::Builder::new().name("quorate-crl".into()).spawn(request) {
            entry.finish(Err(format!("no thread can fetch its list: {error}")), now);
        }
        entry.outcome(now)
    }
}

impl Entry {
    fn shared(url: &str) -> Arc<Mutex<Self>> {
        static IN_USE: Mutex<BTreeMap<String, Weak<Mutex<Entry>>>> = Mutex::new(BTreeMap::new());
        let mut in_use = lock(&IN_USE);
        in_use.retain(|_, entry| entry.strong_count() > 0);
        let entry = in_use.get(url).and_then(Weak::upgrade).unwrap_or_default();
        in_use.insert(url.to_owned(), Arc::downgrade(&entry));
        entry
    }

    fn last(&self) -> Option<Arc<List>> {
        Some(self.last_success.as_ref()?.1.lists[0].clone())
    }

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
                Poll::Ready(Ok(fetched.lists[0].clone()))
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
            let path = percent_decode_str(path).decode_utf8_lossy().into_owned();
            (file::read(path.as_ref()).map_err(|it| it.to_string())?, None)
        }
        None => {
            let since = known.as_ref().and_then(|known| known.last_modified.as_deref());
            match download(url, since, timeouts)? {
                Some(response) => response,
                None => return known.ok_or_else(|| "HTTP status 304".to_owned()),
            }
        }
    };
    let lists = file::parse(content).map_err(|_| "it is not a revocation list")?;
    Ok(Fetched { lists, last_modified })
}

/// A body and its Last-Modified header, or `None` if it has not changed.
type Download = Option<(Vec<u8>, Option<String>)>;

#[cfg(feature = "http")]
fn download(url: &str, since: Option<&str>, timeouts: [Duration; 2]) -> Result<Download, String> {
    use std::io::Read;

    use crate::tls::ClientTls;
    use crate::tls::store::MAX_FILE_BYTES;

    let ([connect, read], is_https) = (timeouts, has_scheme(url, "https"));
    let tls = is_https.then(ClientTls::for_distribution_points).transpose();
    let agent = crate::http::agent(tls.map_err(|it| it.to_string())?, connect, connect + read);
    let request = agent.get(url).config().max_redirects(5).https_only(is_https);
    let mut request = request.build().header("Accept", "*/*");
    if let Some(since) = since {
        request = request.header("If-Modified-Since", since);
    }
    let describe = |error: ureq::Error| {
        if let ureq::Error::Io(error) = &error
            && let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref())
        {
            let cause = crate::tls::explain(error);
            return format!("with -Djavax.net.ssl.trustStore or the system's CAs, {cause}");
        }
        error.to_string().escape_debug().to_string()
    };
    let mut response = request.call().map_err(describe)?;
    match response.status().as_u16() {
        200 => {}
        304 => return Ok(None),
        status => return Err(format!("HTTP status {status}")),
    }
    let header = response.headers().get("Last-Modified");
    let last_modified = header.and_then(|value| value.to_str().ok()).map(str::to_owned);
    // A buffer that grows would leave as much again with the allocator.
    let size = response.body().content_length().unwrap_or(MAX_FILE_BYTES).min(MAX_FILE_BYTES);
    let mut body = Vec::with_capacity(size.try_into().unwrap_or(0));
    // The reader fails once it has reached its limit, even at the end of the body.
    let mut reader = response.body_mut().with_config().limit(MAX_FILE_BYTES + 1).reader();
    reader.read_to_end(&mut body).map_err(|error| describe(error.into()))?;
    Ok(Some((body, last_modified)))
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
        let lists = file::parse(pem.into()).unwrap();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let state = |entry: &Entry, seconds| {
            (entry.is_due(at(seconds)), entry.outcome(at(seconds)).map(|it| it.is_ok()))
        };
        let mut entry = Entry::default();
        assert_eq!(state(&entry, 0), (true, Poll::Pending));
        entry.finish(Ok(Fetched { lists, last_modified: None }), start);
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
        let lists = file::parse(list.into()).unwrap();
        // The last list is too old to admit anybody, and a request has been in progress since then.
        let long_ago = Instant::now() - MAX_AGE;
        let last_success = Some((long_ago, Fetched { lists, last_modified: None }));
        let entry = Entry { last_success, failure: None, started: Some(long_ago) };
        let entry = Subscription { entry: Arc::new(entry.into()), used: long_ago };
        let fetcher = Arc::new(Fetcher::new(&JvmOptions::default()));
        lock(&fetcher.entries).insert(URL.to_owned(), entry);

        let alone = Revocation { fetcher: Some(fetcher), ..Revocation::default() };
        let older = ca.revocation_list(&[], -2..24).unwrap();
        let with_file = alone.with_file(file::parse(older.into()).unwrap(), None);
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
