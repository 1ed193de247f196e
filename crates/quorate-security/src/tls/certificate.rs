//! The parts of an X.509 certificate that the other modules read.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_parser::asn1_rs::FromDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::OID_X509_EXT_CERT_TYPE;
use x509_parser::time::ASN1Time;
use x509_parser::x509::X509Version;

use super::explain::{Problem, REISSUE};
use super::name;

/// The side of a connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Server,
    Client,
}

impl Purpose {
    pub(super) fn usage_error(self) -> Problem {
        let usage = match self {
            Self::Server => "serverAuth",
            Self::Client => "clientAuth",
        };
        Problem::new(format!("does not have the extended key usage {usage}"), REISSUE)
    }
}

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

    /// The start of a sentence about this certificate.
    pub(super) fn described(&self) -> String {
        format!("the certificate {:?}", self.subject())
    }

    /// The DER of the SubjectPublicKeyInfo.
    pub(super) fn public_key(&self) -> &'a [u8] {
        self.0.tbs_certificate.subject_pki.raw
    }

    pub(super) fn not_before(&self) -> SystemTime {
        UNIX_EPOCH + since_epoch(self.0.validity().not_before)
    }

    pub(super) fn not_after(&self) -> SystemTime {
        UNIX_EPOCH + since_epoch(self.0.validity().not_after)
    }

    pub(super) fn check_validity(&self, now: UnixTime) -> Result<(), CertificateError> {
        let validity = self.0.validity();
        if now.as_secs() < since_epoch(validity.not_before).as_secs() {
            Err(CertificateError::NotValidYet)
        } else if now.as_secs() > since_epoch(validity.not_after).as_secs() {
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
        self.0.subject().as_raw() == self.0.issuer().as_raw()
    }

    /// As in Java, a certificate may sign others only if it is a CA's, or predates extensions.
    pub(super) fn may_sign_certificates(&self) -> bool {
        let usage = self.0.key_usage();
        let allowed =
            usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        self.0.version() != X509Version::V3 || (self.0.is_ca() && allowed)
    }

    pub(super) fn has_name_constraints(&self) -> bool {
        !matches!(self.0.name_constraints(), Ok(None))
    }

    pub(super) fn has_unknown_critical_extension(&self) -> bool {
        self.0.extensions().iter().any(|extension| {
            extension.critical
                && !matches!(
                    extension.parsed_extension(),
                    ParsedExtension::BasicConstraints(_)
                        | ParsedExtension::KeyUsage(_)
                        | ParsedExtension::ExtendedKeyUsage(_)
                        | ParsedExtension::SubjectAlternativeName(_)
                )
        })
    }

    /// `None` if the extension is malformed.
    pub(super) fn alternative_names(&self) -> Option<&[GeneralName<'a>]> {
        let extension = self.0.tbs_certificate.subject_alternative_name().ok()?;
        Some(extension.map_or(&[], |names| &names.value.general_names))
    }
}

fn since_epoch(time: ASN1Time) -> Duration {
    Duration::from_secs(time.timestamp().try_into().unwrap_or(0))
}
