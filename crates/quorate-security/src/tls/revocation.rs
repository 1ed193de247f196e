//! Revocation checking with lists from a file and from distribution points.
//!
//! As in Java, each certificate below the trusted one needs a current list from its issuer. A
//! certificate whose status is unknown is refused, but only a revoked one loses its connections.

mod entries;
mod fetch;
mod file;
mod list;
mod watch;

use std::sync::Arc;
use std::task::Poll;
use std::time::SystemTime;

use rustls::CertificateError;
use x509_parser::extensions::{DistributionPointName, GeneralName, ParsedExtension};

use self::fetch::Fetcher;
pub(super) use self::file::ListFile;
use self::file::Lists;
use self::list::{List, Status};
pub use self::watch::RevocationWatch;
pub(super) use self::watch::Watches;
use super::certificate::{Certificate, id};
use super::explain::Problem;
use super::notice::{Notice, Severity};
use super::options::flag;
use super::path::Path;
use crate::{JvmOptions, SecurityError, Settings};

const LOCATION: &str = "quorate.ssl.crl.location";
const FETCH: &str = "quorate.ssl.crl.fetch.enable";
/// The most URLs that one certificate can cause to be fetched.
const MAX_URLS: usize = 4;
/// Java takes lists from only this many intermediate CAs that have no key usage at all.
const MAX_CAS_WITHOUT_USAGE: usize = 2;

#[derive(Debug, Clone, Default)]
pub(super) struct Revocation {
    /// The lists of the file.
    pub(super) lists: Lists,
    /// Earlier lists of the file that the own chain still needs.
    kept: Vec<Arc<List>>,
    fetcher: Option<Arc<Fetcher>>,
}

/// The state of the revocation lists of a listener or a connector, as of the last reload.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RevocationReport {
    /// The warnings and errors in the log that still apply, errors first.
    pub problems: Vec<Notice>,
    /// The earliest next update among the lists of the file.
    pub file_next_update: Option<SystemTime>,
    /// The earliest next update among the lists of the distribution points that respond.
    pub fetched_next_update: Option<SystemTime>,
}

/// A distribution point of a certificate.
struct Point<'a> {
    names: &'a [GeneralName<'a>],
    /// Whether its list covers every reason for a revocation.
    is_complete: bool,
}

impl Revocation {
    /// Returns `None` if revocation is not checked.
    pub(super) fn read(
        settings: &Settings,
        jvm: &JvmOptions,
    ) -> Result<Option<Self>, SecurityError> {
        let is_true = |name| jvm.get(name).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let checks = is_true("com.sun.net.ssl.checkRevocation");
        let fetches = flag(settings, FETCH, checks && is_true("com.sun.security.enableCRLDP"))?;
        let has_file = settings.get(LOCATION).is_some_and(|path| !path.is_empty());
        let fetcher = fetches.then(|| Arc::new(Fetcher::new(jvm)));
        Ok((checks || fetches || has_file).then(|| Self { fetcher, ..Self::default() }))
    }

    /// Replaces the lists of the file. If they lack a usable one for a certificate of the `own`
    /// path, the previous lists of its CA stay until they expire: peers usually have the same CA.
    pub(super) fn with_file(&self, lists: Lists, own: Option<&Path<'_>>) -> Self {
        let mut kept = Vec::new();
        for (issuer, certificate) in own.iter().flat_map(|path| path.links()) {
            let status = |lists: &[Arc<List>]| status_in_file(lists, issuer, certificate);
            let admits = |lists: &&[Arc<List>]| status(lists) == Some(Status::Valid);
            if matches!(status(&lists), None | Some(Status::Unknown(_)))
                && let Some(previous) = [&self.lists[..], &self.kept[..]].into_iter().find(admits)
            {
                let name = certificate.issuer_name();
                kept.extend(previous.iter().filter(|list| list.issuer == name).cloned());
            }
        }
        // Two CAs of a path can have the same name.
        kept.sort_by_key(|list| list.id);
        kept.dedup_by_key(|list| list.id);
        Self { lists, kept, fetcher: self.fetcher.clone() }
    }

    /// Identifies the lists in use, to detect a change.
    pub(super) fn list_ids(&self) -> Vec<u64> {
        let fetched = self.fetcher.as_deref().map(Fetcher::lists).unwrap_or_default();
        self.lists.iter().chain(&self.kept).chain(&fetched).map(|list| list.id).collect()
    }

    pub(super) fn fetches(&self) -> bool {
        self.fetcher.is_some()
    }

    /// Checks a valid path. It is pending while a list is being fetched. Without `may_connect`,
    /// nothing is fetched until a handshake has needed a list.
    pub(super) fn check(
        &self,
        path: &Path<'_>,
        may_connect: bool,
    ) -> Poll<Result<(), CertificateError>> {
        let (mut without_usage, mut result) = (0, Poll::Ready(Ok(())));
        for (index, (issuer, certificate)) in path.links().enumerate() {
            without_usage += usize::from(index > 0 && issuer.extension(id::KEY_USAGE).is_none());
            let may_sign = issuer.may_sign_lists() && without_usage <= MAX_CAS_WITHOUT_USAGE;
            let status = match index == 0 || may_sign {
                true => match self.status(issuer, certificate, may_connect) {
                    Poll::Ready(status) => status,
                    // A peer's URL is not fetched while its CA may be revoked.
                    Poll::Pending if may_connect => return Poll::Pending,
                    Poll::Pending => {
                        result = Poll::Pending;
                        continue;
                    }
                },
                false => Status::Unknown("its CA lacks the key usage cRLSign".to_owned()),
            };
            let problem = match status {
                Status::Valid => continue,
                Status::Revoked => revoked(),
                Status::Unknown(reason) => Problem::new(
                    format!("has an unknown revocation status, because {reason}"),
                    format!(
                        "publish a current list of {:?} at an http: or https: distribution point, \
                         or add it to {LOCATION}",
                        issuer.subject()
                    ),
                ),
            };
            return Poll::Ready(Err(within(path, certificate, problem).into()));
        }
        result
    }

    /// Looks for a revoked certificate, also below one whose status is unknown.
    fn find_revoked(&self, path: &Path<'_>) -> Option<Problem> {
        let (_, certificate) = path.links().find(|(issuer, certificate)| {
            self.status(issuer, certificate, false) == Poll::Ready(Status::Revoked)
        })?;
        Some(within(path, certificate, revoked()))
    }

    /// Any list can revoke a certificate. The file stands in for a point that is unreachable.
    fn status(
        &self,
        issuer: &Certificate<'_>,
        certificate: &Certificate<'_>,
        may_connect: bool,
    ) -> Poll<Status> {
        let (points, now) = (points(certificate), SystemTime::now());
        let in_file = status_in_file(self.lists.iter().chain(&self.kept), issuer, certificate);
        let mut status = in_file.unwrap_or_else(|| {
            Status::Unknown(match self.fetcher {
                Some(_) => "it has no usable distribution point".to_owned(),
                None => format!("there is no list of its CA, and {FETCH} is false"),
            })
        });
        let Some(fetcher) = self.fetcher.as_ref().filter(|_| status != Status::Revoked) else {
            return Poll::Ready(status);
        };
        let urls = points.iter().flat_map(|point| point.urls().map(move |url| (point, url)));
        for (point, url) in urls.take(MAX_URLS) {
            let status_in = |list: &List| list.status(issuer, certificate, point.names, now);
            let found = match fetcher.get(url, may_connect) {
                Poll::Ready(Ok(list)) => status_in(&list),
                // An outage of the point must not lift a revocation that the file lacks.
                _ if fetcher.last(url).is_some_and(|it| status_in(&it) == Status::Revoked) => {
                    Status::Revoked
                }
                Poll::Ready(Err(reason)) => Status::Unknown(reason),
                Poll::Pending if status == Status::Valid && fetcher.is_slow(url) => continue,
                Poll::Pending => return Poll::Pending,
            };
            match found {
                Status::Valid if !point.is_complete => {}
                Status::Unknown(_) => status = status.and(found),
                Status::Valid | Status::Revoked => return Poll::Ready(found),
            }
        }
        Poll::Ready(status)
    }

    /// Starts the refreshes that are due, and reports everything that is wrong with the lists.
    pub(super) fn refresh(&self, now: SystemTime) -> RevocationReport {
        let mut problems = Vec::from_iter(self.kept.iter().map(|list| {
            let text = format!(
                "{LOCATION}: the file has no usable revocation list of {:?}, which this node's own \
                 certificate needs, so the previous list stays in use until it expires or the node \
                 restarts; add a current list of that CA",
                list.issuer_text
            );
            Notice::new(Severity::Error, text)
        }));
        problems.extend(self.lists.iter().filter_map(|list| list.ignored(LOCATION)));
        problems.dedup();
        let in_file = Vec::from_iter(latest(&self.lists).chain(latest(&self.kept)));
        // An operator needs days to replace a file, but a CA publishes shortly before the expiry.
        problems.extend(in_file.iter().filter_map(|list| list.expiry(LOCATION, 4, now)));
        let fetched = self.fetcher.as_deref().map(Fetcher::refresh).unwrap_or_default();
        for (url, result) in &fetched {
            problems.extend(match result {
                Ok(list) => list.ignored(url).or_else(|| list.expiry(url, 20, now)),
                Err(reason) => Some(Notice::warning(format!(
                    "{reason}; peers that depend on this revocation list are refused until it is \
                     available, unless {LOCATION} has one"
                ))),
            });
        }
        let fetched = fetched.iter().flat_map(|(_, result)| result);
        RevocationReport {
            problems,
            file_next_update: in_file.iter().filter_map(|list| list.next_update()).min(),
            fetched_next_update: fetched.filter_map(|list| list.next_update()).min(),
        }
    }
}

fn latest(lists: &[Arc<List>]) -> impl Iterator<Item = &Arc<List>> {
    lists.iter().filter(|list| !lists.iter().any(|it| it.replaces(list)))
}

/// Returns `None` if no list is from the certificate's CA.
fn status_in_file<'a>(
    lists: impl IntoIterator<Item = &'a Arc<List>>,
    issuer: &Certificate<'_>,
    certificate: &Certificate<'_>,
) -> Option<Status> {
    // A certificate without a distribution point has the implied one of its issuer's name.
    let mut names: Vec<_> = points(certificate).iter().flat_map(|it| it.names).cloned().collect();
    if certificate.extension(id::DISTRIBUTION_POINTS).is_none() {
        names.push(GeneralName::DirectoryName(certificate.0.issuer().clone()));
    }
    let (name, now) = (certificate.issuer_name(), SystemTime::now());
    let lists = lists.into_iter().filter(|list| list.issuer == name);
    lists.map(|list| list.status(issuer, certificate, &names, now)).reduce(Status::and)
}

fn revoked() -> Problem {
    Problem::new("is revoked", "issue a new one")
}

/// Turns a problem with any certificate of a path into one with the peer's certificate.
fn within<'a>(path: &Path<'a>, certificate: &Certificate<'a>, problem: Problem) -> Problem {
    match std::ptr::eq(certificate, path.leaf()) {
        true => problem,
        false => problem.after(format!("is under {:?}, which", certificate.subject())),
    }
}

impl Point<'_> {
    fn urls(&self) -> impl Iterator<Item = &str> {
        self.names.iter().filter_map(|name| match name {
            GeneralName::URI(url) if fetch::is_supported(url) => Some(*url),
            _ => None,
        })
    }
}

/// Returns the points at which the certificate's own issuer publishes a list.
fn points<'a>(certificate: &'a Certificate<'_>) -> Vec<Point<'a>> {
    let extension = certificate.extension(id::DISTRIBUTION_POINTS);
    let Some(ParsedExtension::CRLDistributionPoints(all)) =
        extension.map(|it| it.parsed_extension())
    else {
        return Vec::new();
    };
    let direct = all.iter().filter(|point| point.crl_issuer.is_none());
    let points = direct.filter_map(|point| match &point.distribution_point {
        Some(DistributionPointName::FullName(names)) => {
            Some(Point { names, is_complete: point.reasons.is_none() })
        }
        _ => None,
    });
    points.collect()
}
