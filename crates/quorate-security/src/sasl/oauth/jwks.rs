//! A JSON Web Key Set (RFC 7517), and the signatures that its keys can verify (RFC 7518).

use aws_lc_rs::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use super::jwt::{Jwt, decode};
use crate::sasl::bounded;

/// Limits the work for a token without a key id.
const MAX_CANDIDATES: usize = 8;

/// The public signing keys of an identity provider.
pub(super) struct KeySet(Vec<Key>);

struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with.
    algorithm: Option<String>,
    material: Material,
}

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    P521(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl KeySet {
    /// Skips keys for encryption and of unknown types, as RFC 7517 requires. Symmetric keys are
    /// skipped too: any reader of the set could sign with them.
    pub(super) fn parse(json: &str) -> Result<Self, &'static str> {
        let set: Value = serde_json::from_str(json).map_err(|_| "the key set is not JSON")?;
        let keys = set["keys"].as_array().ok_or("the key set has no \"keys\" list")?;
        Ok(Self(keys.iter().filter_map(Key::parse).collect()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether fetching the set again could not find a better key for `token`.
    pub(super) fn has_key_for(&self, token: &Jwt<'_>) -> bool {
        self.candidates(token).next().is_some()
    }

    fn candidates(&self, token: &Jwt<'_>) -> impl Iterator<Item = &Key> {
        let id = token.header.get("kid").map(Value::as_str);
        self.0.iter().filter(move |key| id.is_none_or(|id| id == key.id.as_deref()))
    }

    /// The header selects among the keys of this set. Its own keys and URLs are never used.
    pub(super) fn verify(&self, token: &Jwt<'_>, algorithm: &str) -> Result<(), String> {
        let id = || bounded(token.header.get("kid").and_then(Value::as_str).unwrap_or_default());
        let results = self.candidates(token).filter_map(|key| key.verify(token, algorithm));
        let mut results = results.take(MAX_CANDIDATES).peekable();
        if results.peek().is_none() {
            return Err(format!("the key set has no key {:?} for {algorithm}", id()));
        }
        results.any(|valid| valid).then_some(()).ok_or_else(|| "invalid signature".to_owned())
    }
}

/// The token's algorithm, if it is one with a public key.
pub(super) fn algorithm(token: &Jwt<'_>) -> Result<&'static str, String> {
    const KNOWN: [&str; 10] =
        ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA"];
    if token.header.contains_key("crit") {
        return Err("the token has critical header extensions".to_owned());
    }
    let name = token.header.get("alg").and_then(Value::as_str).unwrap_or_default();
    KNOWN.into_iter().find(|known| *known == name).ok_or_else(|| {
        format!("the algorithm {:?} is not one of {}", bounded(name), KNOWN.join(", "))
    })
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let for_signing = key["use"].as_str().is_none_or(|usage| usage == "sig")
            && key["key_ops"].as_array().is_none_or(|all| all.iter().any(|op| op == "verify"));
        let bytes = |field: &str| decode(key[field].as_str()?);
        let integer = |field| Some(bytes(field)?.into_iter().skip_while(|b| *b == 0).collect());
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let material = match (key["kty"].as_str()?, key["crv"].as_str()) {
            ("RSA", _) => {
                Material::Rsa(RsaPublicKeyComponents { n: integer("n")?, e: integer("e")? })
            }
            ("EC", Some("P-256")) => Material::P256(point()?),
            ("EC", Some("P-384")) => Material::P384(point()?),
            ("EC", Some("P-521")) => Material::P521(point()?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(bytes("x")?),
            _ => return None,
        };
        let text = |field: &str| key[field].as_str().map(str::to_owned);
        for_signing.then(|| Self { id: text("kid"), algorithm: text("alg"), material })
    }

    /// `None` if the key is not for `algorithm`.
    fn verify(&self, token: &Jwt<'_>, algorithm: &str) -> Option<bool> {
        if self.algorithm.as_ref().is_some_and(|only| only != algorithm) {
            return None;
        }
        let (message, signature) = (token.signed.as_bytes(), &token.signature);
        let (scheme, key): (&dyn signature::VerificationAlgorithm, _) =
            match (&self.material, algorithm) {
                (Material::Rsa(key), _) => {
                    return Some(key.verify(rsa(algorithm)?, message, signature).is_ok());
                }
                (Material::P256(key), "ES256") => (&signature::ECDSA_P256_SHA256_FIXED, key),
                (Material::P384(key), "ES384") => (&signature::ECDSA_P384_SHA384_FIXED, key),
                (Material::P521(key), "ES512") => (&signature::ECDSA_P521_SHA512_FIXED, key),
                (Material::Ed25519(key), "EdDSA") => (&signature::ED25519, key),
                _ => return None,
            };
        Some(UnparsedPublicKey::new(scheme, key).verify(message, signature).is_ok())
    }
}

fn rsa(algorithm: &str) -> Option<&'static signature::RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}
