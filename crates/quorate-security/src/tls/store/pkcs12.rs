//! PKCS12 stores, and encrypted PKCS#8 keys, which use the same ciphers.

use p12_keystore::error::Error;
use p12_keystore::{CertificateBag, Pkcs12Archive, PrivateKeyBag};
use pkcs5::der::asn1::ObjectIdentifier;
use pkcs5::der::{self, Encode, Tag, TagNumber};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Content, KeyEntry, Password, encode};
use crate::tls::explain::{CONVERT_KEY, CONVERT_STORE, Problem};

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const SHROUDED_KEY: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.12.10.1.2");

fn open(content: &[u8], password: &Password) -> Result<Pkcs12Archive, Problem> {
    Pkcs12Archive::from_pkcs12(content, password.text()).map_err(|error| match error {
        Error::MacError(_) => password.problem("the store"),
        Error::Pkcs5Error(_) | Error::UnpadError => Problem::new(
            "an entry has a password other than the store's, which is not supported for PKCS12",
            format!("{CONVERT_STORE} and `-srcalias NAME -srckeypass KEY -destkeypass STORE`"),
        ),
        other => Problem::new(
            format!("the PKCS12 store is incomplete or uses an unsupported feature ({other})"),
            format!("if it is complete, {CONVERT_STORE}"),
        ),
    })
}

fn certificate(bag: &CertificateBag) -> CertificateDer<'static> {
    bag.cert.as_der().to_vec().into()
}

fn private_key(bag: &PrivateKeyBag) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(bag.key.as_der().to_vec().into())
}

/// Java trusts the certificates that keytool marked, and that of each key.
///
/// Differs from Kafka: if there are none, as after `openssl pkcs12 -nokeys`, all are trusted.
pub(super) fn trusted(
    content: &[u8],
    password: &Password,
) -> Result<Vec<CertificateDer<'static>>, Problem> {
    let archive = open(content, password)?;
    let marked = |bag: &CertificateBag| bag.trusted || bag.local_key_id.is_some();
    let all = archive.keys.is_empty() && !archive.certs.iter().any(marked);
    Ok(archive.certs.iter().filter(|bag| all || marked(bag)).map(certificate).collect())
}

pub(super) fn keys(content: &[u8], password: &Password) -> Result<Vec<KeyEntry>, Problem> {
    let Pkcs12Archive { keys, certs, .. } = open(content, password)?;
    let entry = |key: &PrivateKeyBag| {
        let id: Option<&[u8]> = key.local_key_id.as_ref().map(AsRef::as_ref);
        let mut next = certs.iter().find(|bag| bag.local_key_id.as_deref() == id);
        let mut chain = Vec::new();
        while let Some(bag) = next.filter(|bag| !chain.contains(&certificate(bag))) {
            chain.push(certificate(bag));
            let issuer = Some(bag.cert.issuer()).filter(|&issuer| issuer != bag.cert.subject());
            // A trusted entry with the same name can be an older CA than the one in the chain.
            let candidates = certs.iter().filter(|other| Some(other.cert.subject()) == issuer);
            next = candidates.min_by_key(|other| other.trusted);
        }
        KeyEntry { key: private_key(key), chain }
    };
    Ok(keys.iter().map(entry).collect())
}

/// Decrypts an EncryptedPrivateKeyInfo. PKCS#8 libraries lack PBE-SHA1-3DES, the cipher that works
/// with every Kafka release, so the key is opened as the only entry of a PKCS12 store.
pub(super) fn decrypt_key(
    der: &[u8],
    password: &Password,
) -> Result<PrivateKeyDer<'static>, Problem> {
    let archive = store_of(der).map_err(Error::from);
    match archive.and_then(|store| Pkcs12Archive::from_pkcs12(&store, password.text())) {
        Err(Error::UnsupportedEncryptionScheme | Error::InvalidParameters) => {
            Err(Problem::new("the private key has an unsupported encryption", CONVERT_KEY))
        }
        result => result
            .ok()
            .and_then(|archive| archive.keys.first().map(private_key))
            .ok_or_else(|| password.problem("the private key")),
    }
}

fn store_of(encrypted_key: &[u8]) -> der::Result<Content> {
    let typed = |oid: ObjectIdentifier, value: &[u8]| {
        let explicit = Tag::ContextSpecific { constructed: true, number: TagNumber(0) };
        encode(Tag::Sequence, &[&oid.to_der()?, &encode(explicit, &[value])?])
    };
    let list_of =
        |item: &[u8]| typed(DATA, &encode(Tag::OctetString, &[&encode(Tag::Sequence, &[item])?])?);
    let safes = list_of(&list_of(&typed(SHROUDED_KEY, encrypted_key)?)?)?;
    encode(Tag::Sequence, &[&3u8.to_der()?, &safes])
}
