//! The stores in use, and their replacement when their content changes.
//!
//! The stores and the revocation lists reload independently, so that a bad key store never delays
//! the removal of a CA.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime};

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use super::certificate::{Certificate, Purpose};
use super::explain::Problem;
use super::host;
use super::identity::Identities;
use super::notice::{Expiry, ExpiryWatch, Notice, Reminders, Severity};
use super::options::{ALLOW_DN_CHANGES, ALLOW_SAN_CHANGES, ClientAuth, Options};
use super::path::Path;
use super::revocation::{ListFile, Revocation, RevocationReport, RevocationWatch, Watches};
use super::store::{Content, Source};
use super::trust::Trust;
use super::verifier::Checks;
use crate::{JvmOptions, SecurityError, Settings};

/// A rejected file is tried again, because a certificate can become valid.
const RETRY: Duration = Duration::from_secs(10);
const REPEAT_ERROR: Duration = Duration::from_secs(600);

type Build<C> = dyn Fn(Arc<Identities>, Checks) -> C + Send + Sync;

/// A rustls configuration that follows its stores.
pub(super) struct Reloading<C> {
    /// Held while files are read, so connections never take it.
    stores: Mutex<Stores>,
    current: Mutex<Arc<Current<C>>>,
    build: Box<Build<C>>,
    watches: Watches,
    report: Mutex<Option<RevocationReport>>,
}

/// The configuration for the next connection, and its parts.
pub(super) struct Current<C> {
    pub(super) config: Arc<C>,
    pub(super) identities: Arc<Identities>,
    pub(super) checks: Checks,
    pub(super) expiries: Vec<Expiry>,
}

impl<C: 'static> Reloading<C> {
    pub(super) fn new(
        stores: Stores,
        build: impl Fn(Arc<Identities>, Checks) -> C + Send + Sync + 'static,
    ) -> Arc<Self> {
        let current = Mutex::new(stores.current(&build));
        Arc::new(Self {
            stores: Mutex::new(stores),
            current,
            build: Box::new(build),
            watches: Watches::default(),
            report: Mutex::default(),
        })
    }

    pub(super) fn current(&self) -> Arc<Current<C>> {
        lock(&self.current).clone()
    }

    /// Returns a configuration whose handshakes do not wait for revocation lists.
    pub(super) fn deferring(&self) -> Arc<C> {
        let current = self.current();
        if !current.checks.fetches() {
            return current.config.clone();
        }
        let checks = Checks { defers: true, ..current.checks.clone() };
        Arc::new((self.build)(current.identities.clone(), checks))
    }

    pub(super) fn reload(&self) -> Vec<Notice> {
        let mut stores = lock(&self.stores);
        if stores.reload() {
            let current = stores.current(&self.build);
            *lock(&self.current) = current;
        }
        let mut notices = std::mem::take(&mut stores.notices);
        let report = stores.revocation_report();
        let standing = report.iter().flat_map(|report| report.problems.clone()).collect();
        notices.extend(stores.reminders.due(standing, Instant::now()));
        *lock(&self.report) = report;
        notices.extend(stores.checks.revocation.iter().flat_map(|it| self.watches.update(it)));
        notices
    }

    pub(super) fn revocation_report(&self) -> Option<RevocationReport> {
        lock(&self.report).clone()
    }

    pub(super) fn watch(
        &self,
        chain: Option<&[CertificateDer<'_>]>,
        purpose: Purpose,
        peer: impl std::fmt::Display,
    ) -> Result<Option<Arc<RevocationWatch>>, rustls::Error> {
        let checks = &self.current().checks;
        let (Some(_), Some([leaf, intermediates @ ..])) = (&checks.revocation, chain) else {
            return Ok(None);
        };
        let path = checks.trust.verify(leaf, intermediates, purpose, UnixTime::now())?;
        Ok(Some(self.watches.add(&path, peer.to_string())))
    }

    pub(super) fn check_host(&self, name: &ServerName<'_>) -> Result<(), SecurityError> {
        let stores = lock(&self.stores);
        let (Some(leaf), Some(file)) = (stores.identities.leaf(), &stores.key_file) else {
            return Ok(());
        };
        match host::verify(&leaf, name, &[]) {
            Err(error) if stores.options.verify_host => {
                Err(rejection(&leaf, &error).about(&file.source.label))
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) struct Stores {
    options: Options,
    /// Whether peers ask for this side's certificate, as far as is known.
    presented: bool,
    key_file: Option<Watched>,
    trust_file: Option<Watched>,
    list_file: Option<ListFile>,
    /// Why the present content of `list_file` is not in use.
    list_error: Option<Notice>,
    identities: Arc<Identities>,
    checks: Checks,
    /// Whether this is a node's side that verifies peers, as opposed to a tool's or an HTTPS client's.
    admits_peers: bool,
    reminders: Reminders,
    notices: Vec<Notice>,
}

impl Stores {
    /// `auth` is what the server demands, whichever side this is.
    pub(super) fn open(
        settings: &Settings,
        mut options: Options,
        auth: ClientAuth,
    ) -> Result<Self, SecurityError> {
        let is_server = options.purpose == Purpose::Server;
        let verifies_peers = !is_server || auth != ClientAuth::None;
        let mut stores = Self {
            notices: std::mem::take(&mut options.warnings),
            options,
            presented: is_server || auth != ClientAuth::None,
            key_file: None,
            trust_file: None,
            list_file: None,
            list_error: None,
            identities: Arc::default(),
            checks: Checks::default(),
            admits_peers: verifies_peers && settings.listener().is_some(),
            reminders: Reminders::default(),
        };
        if verifies_peers && !stores.options.skips_revocation {
            stores.checks.revocation = Revocation::read(settings, &JvmOptions::current())?;
            stores.list_file = ListFile::new(settings);
        }
        if let (Some(file), Some(revocation)) =
            (&mut stores.list_file, &mut stores.checks.revocation)
        {
            revocation.lists = file.lists().map_err(|problem| problem.about(&file.label))?;
        }
        let source = match Source::trust_store(settings)? {
            None if verifies_peers => {
                Source::trust_store(&Settings::new(JvmOptions::current().trust_store()?))?
            }
            source => source,
        };
        if let Some(source) = source {
            stores.trust_file =
                Some(Watched::open(source, |source, content| stores.load_trust(source, content))?);
        } else if verifies_peers {
            stores.checks.trust = Arc::new(Trust::system());
            if is_server {
                let cause =
                    "not set, so any client with a certificate from a public CA can connect";
                let error = settings.error("ssl.truststore.location", cause, "set it to your CA");
                stores.notices.push(Notice::warning(error));
            }
        }
        if let Some(source) = Source::key_store(settings)? {
            stores.key_file = Some(Watched::open(source, |source, content| {
                stores.load_identities(source, content)
            })?);
        } else if is_server || auth == ClientAuth::Required {
            let next_step = "set it, or ssl.keystore.key and ssl.keystore.certificate.chain";
            let cause = "not set, but a TLS listener needs a certificate";
            return Err(settings.error("ssl.keystore.location", cause, next_step));
        }
        // Nodes that connect to each other usually have the same trust store.
        if !is_server
            && (settings.listener().is_some() || settings.pem_files.is_some())
            && let (Some(leaf), Some(file)) = (stores.identities.leaf(), &stores.key_file)
            && let Err(error @ (CertificateError::UnknownIssuer | CertificateError::BadSignature)) =
                stores.verify(&stores.identities)
        {
            stores
                .notices
                .push(Notice::warning(rejection(&leaf, &error).about(&file.source.label)));
        }
        if settings.listener().is_none()
            && let (Some(leaf), Some(file)) = (stores.identities.leaf(), &stores.key_file)
            && let Err(problem) = leaf.check_usage(stores.options.purpose)
        {
            let error = problem.after(leaf.described()).about(&file.source.label);
            stores.notices.push(Notice::warning(error));
        }
        Ok(stores)
    }

    fn current<C>(&self, build: &Build<C>) -> Arc<Current<C>> {
        let files = self.key_file.iter().chain(&self.trust_file);
        let expiries = files.flat_map(|file| file.expiry.expiries()).collect();
        let (identities, checks) = (self.identities.clone(), self.checks.clone());
        let config = Arc::new(build(identities.clone(), checks.clone()));
        Arc::new(Current { config, identities, checks, expiries })
    }

    /// Whether a store changed.
    fn reload(&mut self) -> bool {
        let (mut trust_file, mut key_file) = (self.trust_file.take(), self.key_file.take());
        let mut notices = Vec::new();
        let new_trust = trust_file.as_mut().is_some_and(|file| {
            file.poll(false, &mut notices, |source, content| self.load_trust(source, content))
        });
        let new_keys = key_file.as_mut().is_some_and(|file| {
            file.poll(new_trust, &mut notices, |source, content| {
                self.load_identities(source, content)
            })
        });
        (self.trust_file, self.key_file) = (trust_file, key_file);
        self.notices.append(&mut notices);
        let new_lists = self.reload_lists();
        new_trust || new_keys || new_lists
    }

    /// Whether the lists in use changed, which they also do when a kept one is no longer needed.
    fn reload_lists(&mut self) -> bool {
        let (Some(file), Some(old)) = (&mut self.list_file, &self.checks.revocation) else {
            return false;
        };
        let result = file.lists();
        self.list_error = result.as_ref().err().map(|problem| not_reloaded(&file.label, problem));
        let lists = result.unwrap_or_else(|_| old.lists.clone());
        if !Arc::ptr_eq(&lists, &old.lists) {
            self.notices.push(reloaded(&file.label));
        }
        let own = self.admits_peers.then(|| self.verify(&self.identities).ok()).flatten();
        let new = old.with_file(lists, own.as_ref());
        let has_changed = new.list_ids() != old.list_ids();
        self.checks.revocation = Some(new);
        has_changed
    }

    /// Also checks this side's own chain, as its peers do. That keeps the usual lists fetched.
    fn revocation_report(&self) -> Option<RevocationReport> {
        let revocation = self.checks.revocation.as_ref()?;
        let mut report = revocation.refresh(SystemTime::now());
        report.problems.extend(self.list_error.clone());
        if self.admits_peers
            && let (Ok(path), Some(file)) = (self.verify(&self.identities), &self.key_file)
            && let Poll::Ready(Err(error)) = revocation.check(&path, false)
        {
            let error = rejection(path.leaf(), &error).about(&file.source.label);
            report.problems.push(Notice::new(Severity::Error, error));
        }
        report.problems.sort_by_key(|notice| notice.severity() != Severity::Error);
        Some(report)
    }

    fn load_trust(&mut self, source: &Source, content: &[u8]) -> Result<ExpiryWatch, Problem> {
        let trust = Arc::new(Trust::new(source.trusted(content)?)?);
        if self.admits_peers {
            let differences = trust.differences().into_iter();
            self.notices.extend(differences.map(|it| Notice::warning(it.about(&source.label))));
        }
        self.checks.trust = trust;
        Ok(ExpiryWatch::new(self.checks.trust.certificates(), true))
    }

    fn load_identities(&mut self, source: &Source, content: &[u8]) -> Result<ExpiryWatch, Problem> {
        let new = Identities::new(source.keys(content)?, self.options.purpose)?;
        if let Some(leaf) = new.leaf() {
            self.check_usable(&new, &leaf)?;
            if let Some(old) = self.identities.leaf() {
                self.check_replacement(&old, &new, &leaf)?;
            }
        }
        self.identities = Arc::new(new);
        Ok(ExpiryWatch::new(self.identities.certificates(), false))
    }

    /// Verifies a key store against this side's own trust store.
    fn verify<'a>(&'a self, identities: &'a Identities) -> Result<Path<'a>, CertificateError> {
        let (leaf, intermediates) = identities.chain().ok_or(CertificateError::UnknownIssuer)?;
        let purpose = if self.presented { self.options.purpose } else { Purpose::Server };
        self.checks.trust.verify(leaf, intermediates, purpose, UnixTime::now())
    }

    /// Rejects what no trust store and no passage of time can fix.
    fn check_usable(&self, new: &Identities, leaf: &Certificate<'_>) -> Result<(), Problem> {
        if self.options.purpose == Purpose::Server && !new.can_serve(&self.options.suites) {
            let cause =
                format!("no enabled cipher suite works with the key of {}", leaf.described());
            return Err(Problem::new(cause, "add a suite for its type to ssl.cipher.suites"));
        }
        match self.verify(new) {
            Err(error @ CertificateError::Other(_)) if self.presented => {
                Err(rejection(leaf, &error))
            }
            _ => Ok(()),
        }
    }

    /// Rejects a replacement that would fail where the certificate in use works.
    fn check_replacement(
        &self,
        old: &Certificate<'_>,
        new: &Identities,
        leaf: &Certificate<'_>,
    ) -> Result<(), Problem> {
        leaf.check_validity(UnixTime::now()).map_err(|error| rejection(leaf, &error))?;
        if self.verify(&self.identities).is_ok() {
            self.verify(new).map_err(|error| rejection(leaf, &error))?;
        }
        let restart = |key| format!("restart to use it, or set {key}=true for the future");
        if !self.options.allow_dn_changes && leaf.subject() != old.subject() {
            let cause =
                format!("{} has another subject than {}", leaf.described(), old.described());
            return Err(Problem::new(cause, restart(ALLOW_DN_CHANGES)));
        }
        let names = leaf.alternative_names().unwrap_or_default();
        let old_names = old.alternative_names().unwrap_or_default();
        match old_names.iter().find(|name| !names.contains(name)) {
            Some(name) if !self.options.allow_san_changes => {
                let name = name.to_string();
                let cause = format!("{} lacks the alternative name {name:?}", leaf.described());
                Err(Problem::new(cause, restart(ALLOW_SAN_CHANGES)))
            }
            _ => Ok(()),
        }
    }
}

fn rejection(leaf: &Certificate<'_>, error: &CertificateError) -> Problem {
    Problem::of_certificate(error).after(leaf.described())
}

fn reloaded(label: &str) -> Notice {
    Notice::new(Severity::Info, format!("{label}: reloaded"))
}

fn not_reloaded(label: &str, problem: &Problem) -> Notice {
    let text = format!("{label}: not reloaded, the old content stays in use: {problem}");
    Notice::new(Severity::Error, text)
}

/// One store's source, and what was last read from it.
struct Watched {
    source: Source,
    in_use: Content,
    expiry: ExpiryWatch,
    rejected: Option<Rejected>,
}

struct Rejected {
    content: Result<Content, Problem>,
    problem: Problem,
    tried: Instant,
    reported: Instant,
}

impl Watched {
    fn open(
        source: Source,
        load: impl FnOnce(&Source, &[u8]) -> Result<ExpiryWatch, Problem>,
    ) -> Result<Self, SecurityError> {
        let about = |problem: Problem| problem.about(&source.label);
        let in_use = source.initial().map_err(about)?;
        let expiry = load(&source, &in_use).map_err(about)?;
        Ok(Self { source, in_use, expiry, rejected: None })
    }

    /// Whether `load` took new content. With `retry`, rejected content is tried again at once.
    fn poll(
        &mut self,
        retry: bool,
        notices: &mut Vec<Notice>,
        load: impl FnOnce(&Source, &[u8]) -> Result<ExpiryWatch, Problem>,
    ) -> bool {
        let content = self.source.read();
        let waits =
            |last: &Rejected| !retry && last.content == content && last.tried.elapsed() < RETRY;
        let mut changed = false;
        if content.as_ref() == Ok(&self.in_use) {
            self.rejected = None;
        } else if !self.rejected.as_ref().is_some_and(waits) {
            match content.clone().and_then(|new| Ok((load(&self.source, &new)?, new))) {
                Ok((expiry, new)) => {
                    (self.expiry, self.in_use, self.rejected, changed) = (expiry, new, None, true);
                    notices.push(reloaded(&self.source.label));
                }
                Err(problem) => notices.extend(self.reject(content, problem)),
            }
        }
        notices.extend(self.expiry.notices(&self.source.label, SystemTime::now()));
        changed
    }

    fn reject(&mut self, content: Result<Content, Problem>, problem: Problem) -> Option<Notice> {
        let tried = Instant::now();
        let last = self.rejected.take().filter(|last| last.problem == problem);
        let recent = last.map(|last| last.reported).filter(|at| at.elapsed() < REPEAT_ERROR);
        let notice = not_reloaded(&self.source.label, &problem);
        self.rejected =
            Some(Rejected { content, problem, tried, reported: recent.unwrap_or(tried) });
        recent.is_none().then_some(notice)
    }
}
