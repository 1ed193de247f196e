//! Revocation checking with lists from a file and from distribution points.
//!
//! As in Java, each certificate below the trusted one needs a current list from its issuer. A
//! certificate whose status is unknown is refused.

mod fetch;
mod list;

use std::sync::Arc;
use std::task::Poll;
use std::time::SystemTime;

use rustls::CertificateError;
use x509_parser::extensions::{DistributionPointName, GeneralName, ParsedExtension};

use self::fetch::Fetcher;
use self::list::{List, Status};
use super::certificate::{Certificate, id};
use super::explain::Problem;
use super::notice::Notice;
use super::options::flag;
use super::path::Path;
use crate::{JvmOptions, SecurityError, Settings};

pub(super) const LOCATION: &str = "quorate.ssl.crl.location";
const FETCH: &str = "quorate.ssl.crl.fetch.enable";
/// The most URLs that one certificate can cause to be fetched.
const MAX_URLS: usize = 4;
/// Java takes lists from only this many intermediate CAs that have no key usage at all.
const MAX_CAS_WITHOUT_USAGE: usize = 2;

#[derive(Debug, Clone, Default)]
pub(super) struct Revocation {
    /// The lists of the file.
    lists: Vec<Arc<List>>,
    fetcher: Option<Arc<Fetcher>>,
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
        Ok((checks || fetches || has_file).then(|| Self { lists: Vec::new(), fetcher }))
    }

    /// Replaces the lists of the file.
    pub(super) fn with_file(&self, content: &[u8]) -> Result<Self, Problem> {
        let lists = List::parse_all(content)?.into_iter().map(Arc::new).collect();
        Ok(Self { lists, fetcher: self.fetcher.clone() })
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
            let about = |cause: &str| match std::ptr::eq(certificate, path.leaf()) {
                true => cause.to_owned(),
                false => format!("is under {:?}, which {cause}", certificate.subject()),
            };
            let problem = match status {
                Status::Valid => continue,
                Status::Revoked => Problem::new(about("is revoked"), "issue a new one"),
                Status::Unknown(reason) => Problem::new(
                    about(&format!("has an unknown revocation status, because {reason}")),
                    format!(
                        "publish a current list of {:?} at an http: distribution point, or add it \
                         to {LOCATION}",
                        issuer.subject()
                    ),
                ),
            };
            return Poll::Ready(Err(problem.into()));
        }
        result
    }

    /// Any list can revoke a certificate. The file stands in for a point that is unreachable.
    fn status(
        &self,
        issuer: &Certificate<'_>,
        certificate: &Certificate<'_>,
        may_connect: bool,
    ) -> Poll<Status> {
        let (points, now) = (points(certificate), SystemTime::now());
        let mut status = Status::Unknown(match self.fetcher {
            Some(_) => "it has no usable distribution point".to_owned(),
            None => format!("there is no list of its CA, and {FETCH} is false"),
        });
        // A certificate without a distribution point has the implied one of its issuer's name.
        let mut names: Vec<_> = points.iter().flat_map(|point| point.names).cloned().collect();
        if certificate.extension(id::DISTRIBUTION_POINTS).is_none() {
            names.push(GeneralName::DirectoryName(certificate.0.issuer().clone()));
        }
        let name = certificate.issuer_name();
        for list in self.lists.iter().filter(|list| list.issuer == name) {
            status = status.and(list.status(issuer, certificate, &names, now));
        }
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

    /// Starts the refreshes that are due, and returns everything that is wrong with the lists.
    pub(super) fn refresh(&self, now: SystemTime) -> Vec<Notice> {
        // An operator needs days to replace a file, but a CA publishes shortly before the expiry.
        let in_file =
            self.lists.iter().filter(|list| !self.lists.iter().any(|it| it.replaces(list)));
        let mut notices = Vec::from_iter(in_file.filter_map(|it| it.expiry(LOCATION, 4, now)));
        for (url, result) in self.fetcher.iter().flat_map(Fetcher::refresh) {
            notices.extend(match result {
                Ok(list) => list.expiry(&url, 20, now),
                Err(reason) => Some(Notice::warning(format!(
                    "{reason}; peers that depend on this revocation list are refused until it is \
                     available, unless {LOCATION} has one"
                ))),
            });
        }
        notices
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
