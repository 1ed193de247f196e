//! The compact form of a JSON Web Token (RFC 7519).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

pub(super) type Object = Map<String, Value>;

const MAX_BYTES: usize = 64 << 10;
/// The end of the year 9999. Later times are cut to it, so that sums cannot overflow.
const LAST_SECOND: f64 = 253_402_300_799.0;

/// A token whose signature and claims have not been checked.
pub(super) struct Jwt<'a> {
    pub(super) header: Object,
    pub(super) claims: Object,
    /// The text that the signature covers.
    pub(super) signed: &'a str,
    pub(super) signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Self, &'static str> {
        if token.len() > MAX_BYTES {
            return Err("the token is longer than 64 KiB");
        }
        let object = |part| serde_json::from_slice(&decode(part)?).ok();
        let parse = || {
            let (signed, signature) = token.rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            let signature = decode(signature)?;
            Some(Self { header: object(header)?, claims: object(claims)?, signed, signature })
        };
        parse().ok_or("the token is not a JWT")
    }

    /// A claim in seconds since 1970.
    pub(super) fn time(&self, claim: &str) -> Result<Option<f64>, String> {
        let number = |value: &Value| value.as_f64().ok_or_else(|| format!("{claim} is not a time"));
        self.claims.get(claim).map(number).transpose()
    }

    pub(super) fn required_time(&self, claim: &str) -> Result<f64, String> {
        self.time(claim)?.ok_or_else(|| format!("the token has no {claim} claim"))
    }

    /// A claim that must be text, and not blank.
    pub(super) fn name(&self, claim: &str) -> Result<&str, String> {
        let name = self.claims.get(claim).and_then(Value::as_str);
        let name = name.map(|name| name.trim_matches(|c| c <= ' ')).filter(|name| !name.is_empty());
        name.ok_or_else(|| format!("the token has no {claim} claim"))
    }

    /// A claim that is one string or a list of them. Empty if it is absent.
    pub(super) fn strings(&self, claim: &str) -> Result<Vec<&str>, String> {
        let values = match self.claims.get(claim) {
            None | Some(Value::Null) => &[],
            Some(Value::Array(values)) => values.as_slice(),
            Some(value) => std::slice::from_ref(value),
        };
        let strings: Option<_> = values.iter().map(Value::as_str).collect();
        strings.ok_or_else(|| format!("{claim} is neither a string nor a list of strings"))
    }
}

/// The header and claims of a token, up to the dot before the signature.
pub(super) fn signing_input(header: &Value, claims: &Value) -> String {
    format!("{}.{}", encode(header.to_string()), encode(claims.to_string()))
}

pub(super) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

pub(super) fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

pub(super) fn now() -> f64 {
    since_1970().as_secs_f64()
}

pub(super) fn system_time(seconds: f64) -> SystemTime {
    UNIX_EPOCH + Duration::try_from_secs_f64(seconds.min(LAST_SECOND)).unwrap_or_default()
}
