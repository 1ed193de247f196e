//! Causes of failures, with the commands that fix them. `testdata/tls/make.sh` runs each command.

use std::fmt;

use rustls::{AlertDescription, CertificateError, Error};

use crate::SecurityError;

pub(super) const NEW_KEY: &str = "create an RSA key with `keytool -genkeypair -keyalg RSA \
    -keysize 2048 -alias NAME -dname CN=NAME -ext SAN=dns:HOST -keystore NEW.p12`, and have it \
    signed or trusted like the old one";

pub(super) const REISSUE: &str = "issue the certificate again with `openssl x509 -req -in \
    REQUEST.csr -CA CA.crt -CAkey CA.key -CAcreateserial -days 365 -sha256 -out NEW.crt -extfile \
    <(printf 'subjectAltName=DNS:HOST\\nextendedKeyUsage=serverAuth,clientAuth')`";

pub(super) const CONVERT_KEY: &str =
    "convert the key with `openssl pkcs8 -topk8 -v2 aes-256-cbc -in KEY.pem -out NEW.pem`";

pub(super) const CONVERT_STORE: &str = "convert the store with `keytool -importkeystore \
    -srckeystore OLD -destkeystore NEW.p12 -deststoretype PKCS12`";

/// A [`SecurityError`] that does not yet know its key or file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    cause: String,
    next_step: String,
}

impl Problem {
    pub(super) fn new(cause: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self { cause: cause.into(), next_step: next_step.into() }
    }

    pub(super) fn about(self, subject: impl fmt::Display) -> SecurityError {
        SecurityError::new(subject, self.cause, self.next_step)
    }

    /// Why a certificate was rejected. The cause continues "the certificate".
    pub(super) fn of_certificate(error: &CertificateError) -> Self {
        use CertificateError as E;
        match error {
            E::UnknownIssuer => Self::new(
                "is not signed by a CA in the trust store",
                "add its CA to the trust store, and any intermediate CAs to its key store",
            ),
            E::BadSignature => Self::new(
                "has a signature that the CA in the trust store did not make, or whose RSA key has \
                 fewer than 2048 bits",
                "check that both sides use the same CA, with a key of 2048 bits or more",
            ),
            E::Expired | E::ExpiredContext { .. } => {
                Self::new("has expired, or an intermediate CA has", "renew it")
            }
            E::NotValidYet | E::NotValidYetContext { .. } => {
                Self::new("is not valid yet", "check the clocks of this host and of the CA")
            }
            E::NotValidForNameContext { expected, presented } => Self::new(
                format!("is for {presented:?}, not for {:?}", expected.to_str()),
                format!(
                    "connect to a name that it has, or {REISSUE} (IP:ADDRESS for an address); an \
                     empty ssl.endpoint.identification.algorithm turns this check off"
                ),
            ),
            E::Other(other) => match other.0.downcast_ref::<Self>() {
                Some(problem) => problem.clone(),
                None => Self::new(format!("is invalid ({other})"), REISSUE),
            },
            other => Self::new(format!("is invalid ({other})"), REISSUE),
        }
    }

    /// Puts `start` before the cause.
    pub(super) fn after(self, start: impl fmt::Display) -> Self {
        Self { cause: format!("{start} {}", self.cause), ..self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.cause, self.next_step)
    }
}

impl std::error::Error for Problem {}

impl From<Problem> for CertificateError {
    fn from(problem: Problem) -> Self {
        Self::Other(rustls::OtherError(std::sync::Arc::new(problem)))
    }
}

/// The cause of a failed handshake and the next step, for a log line or an error. Text from the
/// peer is escaped.
pub fn explain(error: &Error) -> String {
    use AlertDescription as Alert;
    let text = match error {
        Error::InvalidCertificate(error) => {
            return Problem::of_certificate(error).after("the peer's certificate").to_string();
        }
        Error::NoCertificatesPresented => {
            "the peer sent no certificate; give it a key store whose CA is in this trust store"
        }
        Error::AlertReceived(Alert::CertificateRequired) => {
            "the peer requires a client certificate; set ssl.keystore.location"
        }
        Error::AlertReceived(Alert::UnknownCA) => {
            "the peer does not trust this certificate's CA; add the CA to the peer's trust store"
        }
        Error::AlertReceived(Alert::CertificateExpired) => {
            "the peer finds this certificate expired or not yet valid; renew it, and check the clocks"
        }
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate
            | Alert::DecryptError,
        ) => "the peer rejected this certificate, or needs one; the peer's log has the cause",
        Error::AlertReceived(Alert::HandshakeFailure | Alert::ProtocolVersion)
        | Error::PeerIncompatible(_) => {
            return format!(
                "{error}; compare ssl.enabled.protocols, ssl.cipher.suites and ssl.client.auth on \
                 both sides, and check that the peer supports one of the key exchange groups X25519, P-256 \
                 and P-384, and has no DSA key"
            );
        }
        Error::InvalidMessage(_) => {
            "the peer does not speak TLS; use the same security protocol on both sides"
        }
        other => return other.to_string(),
    };
    text.to_owned()
}
