//! JKS stores. The library trusts the lengths in its input, so they are checked before it runs.

use jks::decoder::Decoder;
use jks::{Certificate, Entry};
use pkcs5::der::asn1::AnyRef;
use pkcs5::der::{Decode, Tag, Tagged};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Content, KeyEntry, MAX_ENTRIES, MAX_KEY_BYTES, Password, too_many_entries};
use crate::tls::explain::{CONVERT_STORE, Problem};

/// The DER of the OID 1.3.6.1.4.1.42.2.17.1.1, the only key protection in JKS.
const KEY_PROTECTOR: [u8; 12] = [6, 10, 43, 6, 1, 4, 1, 42, 2, 17, 1, 1];

/// Java trusts the certificate entries, and the certificate of each key.
pub(super) fn trusted(
    content: &[u8],
    password: &Password,
) -> Result<Vec<CertificateDer<'static>>, Problem> {
    let trusted = open(content, password)?.into_iter().filter_map(|entry| match entry {
        Entry::TrustedCertificate(entry) => Some(entry.certificate),
        Entry::PrivateKey(entry) => entry.certificate_chain.into_iter().next(),
    });
    Ok(trusted.map(certificate).collect())
}

pub(super) fn keys(
    content: &[u8],
    password: &Password,
    key_password: &Password,
) -> Result<Vec<KeyEntry>, Problem> {
    let secret = utf16(if key_password.value.is_some() { key_password } else { password });
    let mut keys = Vec::new();
    for entry in open(content, password)? {
        let Entry::PrivateKey(entry) = entry else { continue };
        if entry.private_key.len() > MAX_KEY_BYTES || !is_protected_key(&entry.private_key) {
            return Err(damaged());
        }
        let key = jks::keyprotector::decrypt(&entry.private_key, &secret, <[u8]>::to_vec)
            .map_err(|_| key_password.problem("the private key"))?;
        let chain = entry.certificate_chain.into_iter().map(certificate).collect();
        keys.push(KeyEntry { key: PrivateKeyDer::Pkcs8(key.into()), chain });
    }
    Ok(keys)
}

fn certificate(certificate: Certificate) -> CertificateDer<'static> {
    certificate.content.into()
}

fn utf16(password: &Password) -> Content {
    Content::new(password.text().encode_utf16().flat_map(u16::to_be_bytes).collect())
}

fn damaged() -> Problem {
    Problem::new(
        "the JKS store is incomplete or damaged",
        format!("restore it, or {CONVERT_STORE}"),
    )
}

/// As in Java, the checksum is verified only if there is a password.
fn open(mut content: &[u8], password: &Password) -> Result<Vec<Entry>, Problem> {
    let (version, count, total) = check_lengths(content).ok_or_else(damaged)?;
    if total > MAX_ENTRIES {
        return Err(too_many_entries());
    }
    let mut decoder = Decoder::new(&mut content);
    decoder.update_digest(&utf16(password));
    decoder.update_digest(jks::common::WHITENER_MESSAGE);
    for _magic_version_and_count in 0..3 {
        decoder.read_u32().map_err(|_| damaged())?;
    }
    let entries = (0..count).map(|_| decoder.read_entry(version).map(|(_alias, entry)| entry));
    let entries = entries.collect::<Result<_, _>>().map_err(|_| damaged())?;
    if password.value.is_some() {
        decoder.verify_digest().map_err(|_| password.problem("the store"))?;
    }
    Ok(entries)
}

/// The version, the number of entries, and that of keys and certificates, if every length and count
/// stays within the file.
fn check_lengths(content: &[u8]) -> Option<(u32, u32, usize)> {
    fn number(rest: &mut &[u8], width: usize) -> Option<u32> {
        Some(rest.split_off(..width)?.iter().fold(0, |sum, &byte| sum << 8 | u32::from(byte)))
    }
    fn skip_field(rest: &mut &[u8], width: usize) -> Option<()> {
        let length = number(rest, width)?.try_into().ok()?;
        rest.split_off(..length).map(drop)
    }
    let rest = &mut content.get(4..)?;
    let (version, count) = (number(rest, 4)?, number(rest, 4)?);
    let mut total = 0;
    for _ in 0..count {
        let is_key = number(rest, 4)? == jks::common::PRIVATE_KEY_TAG;
        skip_field(rest, 2)?;
        let _timestamp = rest.split_off(..8)?;
        let certificates = if is_key { skip_field(rest, 4).and(number(rest, 4))? } else { 1 };
        total += usize::from(is_key);
        for _ in 0..certificates {
            total += 1;
            if version == jks::common::VERSION_02 {
                skip_field(rest, 2)?;
            }
            skip_field(rest, 4)?;
        }
    }
    let checksum_bytes = 20;
    (rest.len() >= checksum_bytes).then_some((version, count, total))
}

/// The library indexes this encoding without bounds checks.
fn is_protected_key(der: &[u8]) -> bool {
    let fields = Vec::<AnyRef<'_>>::from_der(der).unwrap_or_default();
    matches!(fields[..], [algorithm, data]
        if algorithm.value().starts_with(&KEY_PROTECTOR) && data.tag() == Tag::OctetString)
}
