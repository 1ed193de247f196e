//! PEM stores (KIP-651). An inline value may have spaces in place of line breaks.

use pem::Pem;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{KeyEntry, MAX_ENTRIES, Password, pkcs12, too_many_entries};
use crate::tls::certificate::Certificate;
use crate::tls::explain::{CONVERT_KEY, Problem};

pub(super) fn count_blocks(content: &[u8]) -> usize {
    let marker = b"-----BEGIN ";
    content.windows(marker.len()).filter(|window| window == marker).count()
}

/// The library skips an unfinished block, and its errors can quote a key.
fn blocks(content: &[u8]) -> Result<Vec<Pem>, Problem> {
    let count = count_blocks(content);
    if count > MAX_ENTRIES {
        return Err(too_many_entries());
    }
    let blocks = pem::parse_many(content).ok().filter(|blocks| blocks.len() == count);
    blocks.ok_or_else(|| {
        let next_step = "check that every BEGIN line is followed by Base64 and an END line";
        Problem::new("a PEM block is incomplete or malformed", next_step)
    })
}

fn certificates(blocks: &[Pem]) -> Result<Vec<CertificateDer<'static>>, Problem> {
    let has_trust_settings = |block: &Pem| {
        block.tag() == "TRUSTED CERTIFICATE" && Certificate::parse(block.contents()).is_err()
    };
    if blocks.iter().any(has_trust_settings) {
        return Err(Problem::new(
            "OpenSSL's TRUSTED CERTIFICATE format is not supported",
            "convert each such certificate with `openssl x509 -in OLD.pem -out NEW.pem`",
        ));
    }
    let certificates = blocks.iter().filter(|block| block.tag().ends_with("CERTIFICATE"));
    Ok(certificates.map(|block| block.contents().to_vec().into()).collect())
}

pub(super) fn trusted(content: &[u8]) -> Result<Vec<CertificateDer<'static>>, Problem> {
    certificates(&blocks(content)?)
}

pub(super) fn keys(content: &[u8], password: &Password) -> Result<Vec<KeyEntry>, Problem> {
    let blocks = blocks(content)?;
    let keys: Vec<_> = blocks.iter().filter(|block| block.tag().ends_with("PRIVATE KEY")).collect();
    let [block] = keys[..] else {
        let cause = format!("the key store has {} private keys", keys.len());
        return Err(Problem::new(cause, "put one key and its certificate chain in it"));
    };
    if block.headers().get("DEK-Info").is_some() {
        let cause = "the private key has OpenSSL's traditional encryption, which is not supported";
        return Err(Problem::new(cause, CONVERT_KEY));
    }
    let der = block.contents();
    let key = match block.tag() {
        "ENCRYPTED PRIVATE KEY" => pkcs12::decrypt_key(der, password)?,
        "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(der.to_vec().into()),
        "EC PRIVATE KEY" => PrivateKeyDer::Sec1(der.to_vec().into()),
        _ => PrivateKeyDer::Pkcs8(der.to_vec().into()),
    };
    Ok(vec![KeyEntry { key, chain: certificates(&blocks)? }])
}
