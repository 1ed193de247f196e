//! The parts of an X.509 certificate that the other modules read.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::asn1_rs::FromDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{
    AuthorityKeyIdentifier, GeneralName, ParsedExtension, X509Extension,
};
use x509_parser::oid_registry::OID_X509_EXT_CERT_TYPE;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

use super::explain::{Problem, REISSUE};
use super::name::{self, Canonical};

/// The encoded object identifiers of extensions.
pub(super) mod id {
    pub(in crate::tls) const SUBJECT_KEY: &[u8] = &[85, 29, 14];
    pub(in crate::tls) const KEY_USAGE: &[u8] = &[85, 29, 15];
    pub(in crate::tls) const ALTERNATIVE_NAMES: &[u8] = &[85, 29, 17];
    pub(in crate::tls) const BASIC_CONSTRAINTS: &[u8] = &[85, 29, 19];
    pub(in crate::tls) const REASON: &[u8] = &[85, 29, 21];
    pub(in crate::tls) const DELTA_LIST: &[u8] = &[85, 29, 27];
    pub(in crate::tls) const ISSUING_POINT: &[u8] = &[85, 29, 28];
    pub(in crate::tls) const NAME_CONSTRAINTS: &[u8] = &[85, 29, 30];
    pub(in crate::tls) const DISTRIBUTION_POINTS: &[u8] = &[85, 29, 31];
    pub(in crate::tls) const POLICIES: &[u8] = &[85, 29, 32];
    pub(in crate::tls) const POLICY_MAPPINGS: &[u8] = &[85, 29, 33];
    pub(in crate::tls) const AUTHORITY_KEY: &[u8] = &[85, 29, 35];
    pub(in crate::tls) const POLICY_CONSTRAINTS: &[u8] = &[85, 29, 36];
    pub(in crate::tls) const EXTENDED_KEY_USAGE: &[u8] = &[85, 29, 37];
    pub(in crate::tls) const INHIBIT_ANY_POLICY: &[u8] = &[85, 29, 54];
}

/// The side of a connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Server,
    Client,
}

impl Purpose {
    fn usage_error(self) -> Problem {
        let usage = match self {
            Self::Server => "serverAuth",
            Self::Client => "clientAuth",
        };
        Problem::new(format!("does not have the extended key usage {usage}"), REISSUE)
    }
}

#[derive(Clone)]
pub(super) struct Certificate<'a>(pub(super) X509Certificate<'a>);

impl<'a> Certificate<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Result<Self, Problem> {
        match X509Certificate::from_der(der) {
            Ok(([], parsed))
                if parsed.extensions_map().is_ok() && name::is_complete(parsed.subject()) =>
            {
                Ok(Self(parsed))
            }
            _ => Err(Problem::new("a certificate is not valid X.509", "export it again")),
        }
    }

    pub(super) fn subject(&self) -> String {
        name::format(self.0.subject())
    }

    pub(super) fn subject_name(&self) -> Canonical {
        Canonical::of(self.0.subject())
    }

    pub(super) fn issuer_name(&self) -> Canonical {
        Canonical::of(self.0.issuer())
    }

    /// The checks that Java's parser makes.
    pub(super) fn is_well_formed(&self) -> bool {
        let has_critical_names =
            self.extension(id::ALTERNATIVE_NAMES).is_some_and(|it| it.critical);
        let is_malformed = |it: &X509Extension<'_>| {
            it.critical && matches!(it.parsed_extension(), ParsedExtension::ParseError { .. })
        };
        self.0.signature == self.0.signature_algorithm
            && !self.0.extensions().iter().any(is_malformed)
            && self.0.version().0 <= X509Version::V3.0
            && (self.0.version() == X509Version::V3 || self.0.extensions().is_empty())
            && name::is_complete(self.0.issuer())
            && self.0.issuer().iter().next().is_some()
            && (self.0.subject().iter().next().is_some() || has_critical_names)
    }

    pub(super) fn extension(&self, id: &[u8]) -> Option<&X509Extension<'a>> {
        self.0.tbs_certificate.extensions().iter().find(|it| it.oid.as_bytes() == id)
    }

    fn authority(&self) -> Option<&AuthorityKeyIdentifier<'a>> {
        match self.extension(id::AUTHORITY_KEY)?.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => Some(authority),
            _ => None,
        }
    }

    pub(super) fn authority_key_id(&self) -> Option<&[u8]> {
        Some(self.authority()?.key_identifier.as_ref()?.0)
    }

    /// Whether this certificate's authority key identifier, if any, allows `issuer`.
    pub(super) fn identifies(&self, issuer: &Certificate<'_>) -> bool {
        let key_id = match issuer.extension(id::SUBJECT_KEY).map(|it| it.parsed_extension()) {
            Some(ParsedExtension::SubjectKeyIdentifier(key)) => Some(key.0),
            _ => None,
        };
        let serial = self.authority().and_then(|authority| authority.authority_cert_serial);
        self.authority_key_id().zip(key_id).is_none_or(|(named, actual)| named == actual)
            && (issuer.0.version() != X509Version::V3
                || serial.is_none_or(|serial| serial == issuer.0.raw_serial()))
    }

    /// The start of a sentence about this certificate.
    pub(super) fn described(&self) -> String {
        format!("the certificate {:?}", self.subject())
    }

    /// The DER of the SubjectPublicKeyInfo.
    pub(super) fn public_key(&self) -> &'a [u8] {
        self.0.tbs_certificate.subject_pki.raw
    }

    pub(super) fn not_before(&self) -> SystemTime {
        time(self.0.validity().not_before)
    }

    pub(super) fn not_after(&self) -> SystemTime {
        time(self.0.validity().not_after)
    }

    pub(super) fn check_validity(&self, now: UnixTime) -> Result<(), CertificateError> {
        let now = UNIX_EPOCH + Duration::from_secs(now.as_secs());
        if now < self.not_before() {
            Err(CertificateError::NotValidYet)
        } else if now > self.not_after() {
            Err(CertificateError::Expired)
        } else {
            Ok(())
        }
    }

    /// An extension that is absent allows everything; a malformed one, nothing.
    pub(super) fn check_usage(&self, purpose: Purpose) -> Result<(), Problem> {
        let allowed = self.0.extended_key_usage().is_ok_and(|usage| {
            usage.is_none_or(|usage| match purpose {
                Purpose::Server => usage.value.any || usage.value.server_auth,
                Purpose::Client => usage.value.any || usage.value.client_auth,
            })
        });
        if !allowed {
            return Err(purpose.usage_error());
        }
        match self.0.key_usage() {
            Ok(usage) if usage.as_ref().is_none_or(|usage| usage.value.digital_signature()) => {
                Ok(())
            }
            _ => Err(Problem::new("does not have the key usage digitalSignature", REISSUE)),
        }
    }

    /// Checks the Netscape certificate type, which preceded the extended key usage.
    pub(super) fn check_netscape_type(&self, purpose: Purpose) -> Result<(), Problem> {
        let (bit, name) = match purpose {
            Purpose::Client => (0x80, "client"),
            Purpose::Server => (0x40, "server"),
        };
        let mut extensions = self.0.extensions().iter();
        match extensions.find(|it| it.oid == OID_X509_EXT_CERT_TYPE).map(|it| it.value) {
            None => Ok(()),
            // A bit string: the tag, the length, the number of unused bits, and the bits.
            Some([3, _, _, bits, ..]) if bits & bit != 0 => Ok(()),
            Some(_) => {
                Err(Problem::new(format!("does not have the Netscape type {name}"), REISSUE))
            }
        }
    }

    pub(super) fn is_self_issued(&self) -> bool {
        self.subject_name() == self.issuer_name()
    }

    /// As in Java, a certificate may sign others only if it is a CA's, or predates extensions.
    pub(super) fn may_sign_certificates(&self) -> bool {
        let usage = self.0.key_usage();
        let allowed =
            usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        self.0.version() != X509Version::V3 || (self.0.is_ca() && allowed)
    }

    pub(super) fn may_sign_lists(&self) -> bool {
        self.0.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()))
    }

    pub(super) fn has_name_constraints(&self) -> bool {
        self.extension(id::NAME_CONSTRAINTS).is_some()
    }

    /// `None` if the extension is malformed.
    pub(super) fn alternative_names(&self) -> Option<&[GeneralName<'a>]> {
        let extension = self.0.tbs_certificate.subject_alternative_name().ok()?;
        Some(extension.map_or(&[], |names| &names.value.general_names))
    }
}

pub(super) fn time(time: ASN1Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}
