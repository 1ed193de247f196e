//! The results of a reload, including warnings of expiry.

use std::fmt;
use std::time::{Duration, Instant, SystemTime};

use super::certificate::Certificate;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

/// The most warnings of expiry at once. A copy of Java's `cacerts` can have dozens.
const MAX_EXPIRY_NOTICES: usize = 5;

/// Something to log, from `reload`. Its text contains no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    severity: Severity,
    text: String,
}

/// The log level of a [`Notice`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Severity {
    /// A store was reloaded.
    Info,
    /// A certificate expires soon, or a setting has no effect.
    Warning,
    /// A new file cannot be used, or a certificate has expired.
    Error,
}

impl Notice {
    /// The log level.
    pub fn severity(&self) -> Severity {
        self.severity
    }

    pub(super) fn new(severity: Severity, text: impl fmt::Display) -> Self {
        Self { severity, text: text.to_string() }
    }

    pub(super) fn warning(text: impl fmt::Display) -> Self {
        Self::new(Severity::Warning, text)
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Limits the notices of lasting conditions to one an hour each.
#[derive(Default)]
pub(super) struct Reminders(Vec<(Notice, Instant)>);

impl Reminders {
    /// Returns those of the `standing` notices that are new or due again.
    pub(super) fn due(&mut self, mut standing: Vec<Notice>, now: Instant) -> Vec<Notice> {
        self.0.retain(|(notice, given)| standing.contains(notice) && now - *given < HOUR);
        standing.retain(|notice| !self.0.iter().any(|(given, _)| given == notice));
        self.0.extend(standing.iter().map(|notice| (notice.clone(), now)));
        standing
    }
}

/// The end of a certificate's validity.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    /// The certificate's distinguished name.
    pub subject: String,
    /// Whether it is in the trust store, rather than the key store.
    pub trusted: bool,
    /// The last moment at which it is valid.
    pub not_after: SystemTime,
    /// The time from which its renewal is overdue.
    overdue_from: SystemTime,
}

impl Expiry {
    /// Returns the time until a certificate expires that a node needs, if its renewal is overdue.
    pub fn most_urgent(expiries: &[Expiry], now: SystemTime) -> Option<Duration> {
        let own = expiries.iter().filter(|expiry| !expiry.trusted);
        // A trust store can keep old or unused authorities, so only its last one is surely needed.
        let trusted = expiries.iter().filter(|expiry| expiry.trusted);
        let needed = own.chain(trusted.max_by_key(|expiry| expiry.not_after));
        let overdue = needed.filter(|expiry| expiry.overdue_from <= now);
        overdue.map(|expiry| expiry.not_after.duration_since(now).unwrap_or_default()).min()
    }
}

/// Warns of the certificates of one store: from 30 days before they expire, or for the last quarter
/// of a shorter life. It repeats daily, and hourly from the last two days of a key store's certificate.
#[derive(Default)]
pub(super) struct ExpiryWatch(Vec<Watched>);

struct Watched {
    expiry: Expiry,
    date: String,
    next_notice: SystemTime,
}

impl ExpiryWatch {
    pub(super) fn new<'a>(certificates: impl Iterator<Item = &'a [u8]>, trusted: bool) -> Self {
        let watch = |certificate: Certificate<'_>| {
            let not_after = certificate.not_after();
            let life = not_after.duration_since(certificate.not_before()).unwrap_or_default();
            // Tools renew a short-lived certificate before the last quarter of its life.
            let overdue_from = not_after - (life / 4).min(14 * DAY);
            Watched {
                expiry: Expiry { subject: certificate.subject(), trusted, not_after, overdue_from },
                date: certificate.0.validity().not_after.to_string(),
                next_notice: not_after - (life / 4).min(30 * DAY),
            }
        };
        Self(certificates.filter_map(|der| Certificate::parse(der).ok()).map(watch).collect())
    }

    pub(super) fn expiries(&self) -> impl Iterator<Item = Expiry> {
        self.0.iter().map(|watched| watched.expiry.clone())
    }

    pub(super) fn notices(&mut self, store: &str, now: SystemTime) -> Vec<Notice> {
        let mut due: Vec<_> = self.0.iter_mut().filter(|due| due.next_notice <= now).collect();
        // Those that are still valid come first, the most urgent at the front.
        due.sort_by_key(|watched| (watched.expiry.not_after < now, watched.expiry.not_after));
        let mut notices = Vec::new();
        for Watched { expiry, date, next_notice } in due {
            let left = expiry.not_after.duration_since(now).ok();
            let urgent = !expiry.trusted && left.is_none_or(|left| left <= 2 * DAY);
            let pause = if urgent { HOUR } else { DAY };
            *next_notice =
                now + left.map_or(pause, |left| pause.min(left + Duration::from_secs(1)));
            let verb = if left.is_some() { "expires" } else { "expired" };
            let failing = left.is_none() && !expiry.trusted;
            let text = format!(
                "{store}: the certificate {:?} {verb} on {date}; renew it and replace the store",
                expiry.subject
            );
            notices
                .push(Notice::new(if failing { Severity::Error } else { Severity::Warning }, text));
        }
        notices.truncate(MAX_EXPIRY_NOTICES);
        notices
    }
}

#[cfg(test)]
mod tests {
    use quorate_testkit::pki::{Authority, Leaf};

    use super::*;

    /// The hours of a certificate's life, and of two more, at which there is a notice.
    fn hours_with_notices(life_hours: u32) -> Vec<(u32, Severity)> {
        let start = SystemTime::UNIX_EPOCH + 20_000 * DAY;
        let leaf = Leaf::new("a").valid(start, start + life_hours * HOUR);
        let identity = Authority::new("ca").unwrap().sign(&leaf).unwrap();
        let der = pem::parse(identity.chain_pem()).unwrap().into_contents();
        let mut watch = ExpiryWatch::new([&der[..]].into_iter(), false);
        let mut found = Vec::new();
        for minute in 0..(life_hours + 2) * 60 {
            let notices = watch.notices("store", start + HOUR / 60 * minute);
            found.extend(notices.iter().map(|notice| (minute / 60, notice.severity())));
        }
        found
    }

    #[test]
    fn only_a_needed_certificate_in_the_last_part_of_its_life_is_urgent() {
        let start = SystemTime::UNIX_EPOCH + 20_000 * DAY;
        let expiry = |life_hours: u32, trusted| {
            let leaf = Leaf::new("a").valid(start, start + life_hours * HOUR);
            let identity = Authority::new("ca").unwrap().sign(&leaf).unwrap();
            let der = pem::parse(identity.chain_pem()).unwrap().into_contents();
            ExpiryWatch::new([&der[..]].into_iter(), trusted).expiries().next().unwrap()
        };
        let left = |all: &[Expiry], hours: u32| Expiry::most_urgent(all, start + hours * HOUR);
        let daily = [expiry(24, false)];
        assert_eq!(
            [17, 18, 25].map(|hours| left(&daily, hours)),
            [None, Some(6 * HOUR), Some(Duration::ZERO)]
        );
        let yearly = [expiry(365 * 24, false)];
        assert_eq!([350, 351].map(|days| left(&yearly, days * 24)), [None, Some(14 * DAY)]);
        assert_eq!(left(&[expiry(24, true), expiry(48, true)], 30), None, "the old one is unused");
        assert_eq!(left(&[expiry(24, true), expiry(48, true)], 40), Some(8 * HOUR));
    }

    #[test]
    fn warnings_start_ahead_and_become_errors() {
        use Severity::{Error, Warning};
        let short = [(6, Warning), (7, Warning), (8, Warning), (8, Error), (9, Error)];
        assert_eq!(hours_with_notices(8), short);
        let year = hours_with_notices(365 * 24);
        assert_eq!(year[..2], [(335 * 24, Warning), (336 * 24, Warning)]);
        assert_eq!(year.len(), 28 + 49 + 2);
    }
}
