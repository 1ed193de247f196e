//! PKCS12 stores (RFC 7292), and encrypted PKCS#8 keys, which use the same ciphers.

use pkcs5::der::asn1::ObjectIdentifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::ber::Value;
use super::pbe::{Budget, Error, MAX_ITERATIONS};
use super::{Content, KeyEntry, MAX_ENTRIES, MAX_KEY_BYTES, Password};
use crate::tls::explain::{CONVERT_KEY, CONVERT_STORE, Problem};

const fn oid(text: &str) -> ObjectIdentifier {
    ObjectIdentifier::new_unwrap(text)
}

const DATA: ObjectIdentifier = oid("1.2.840.113549.1.7.1");
const ENCRYPTED_DATA: ObjectIdentifier = oid("1.2.840.113549.1.7.6");
const KEY_BAG: ObjectIdentifier = oid("1.2.840.113549.1.12.10.1.1");
const SHROUDED_KEY_BAG: ObjectIdentifier = oid("1.2.840.113549.1.12.10.1.2");
const CERTIFICATE_BAG: ObjectIdentifier = oid("1.2.840.113549.1.12.10.1.3");
const LOCAL_KEY_ID: ObjectIdentifier = oid("1.2.840.113549.1.9.21");
/// The attribute with which Java marks a trusted certificate.
const TRUSTED_KEY_USAGE: ObjectIdentifier = oid("2.16.840.1.113894.746875.1.1");

/// Keys can share certificates, so these two bound the copies.
const MAX_KEYS: usize = 100;
const MAX_CHAIN_LENGTH: usize = 16;

#[derive(Default)]
struct Bags {
    keys: Vec<KeyBag>,
    certificates: Vec<CertificateBag>,
}

struct KeyBag {
    encoded: Content,
    is_encrypted: bool,
    id: Option<Content>,
}

struct CertificateBag {
    der: Content,
    subject: String,
    issuer: String,
    key_id: Option<Content>,
    is_trusted: bool,
}

/// Java trusts the certificates that keytool marked, and that of each key.
///
/// Differs from Kafka: if there are none, as after `openssl pkcs12 -nokeys`, all are trusted.
pub(super) fn trusted(
    content: &[u8],
    password: &Password,
) -> Result<Vec<CertificateDer<'static>>, Problem> {
    let Bags { keys, certificates } = open(content, password, &mut Budget::new())?;
    let marked = |bag: &CertificateBag| bag.is_trusted || bag.key_id.is_some();
    let all = keys.is_empty() && !certificates.iter().any(marked);
    Ok(certificates.iter().filter(|bag| all || marked(bag)).map(certificate).collect())
}

pub(super) fn keys(
    content: &[u8],
    password: &Password,
    key_password: &Password,
) -> Result<Vec<KeyEntry>, Problem> {
    let mut budget = Budget::new();
    let Bags { keys, certificates } = open(content, password, &mut budget)?;
    let entry = |bag: &KeyBag| {
        let key = match bag.is_encrypted {
            false => Ok(PrivateKeyDer::Pkcs8(bag.encoded.to_vec().into())),
            // keytool ignores a key password for this format, so the store's comes first.
            true => match decrypt(&bag.encoded, password, &mut budget) {
                Err(Error::WrongPassword) => decrypt(&bag.encoded, key_password, &mut budget),
                result => result,
            },
        };
        let key =
            key.map_err(|error| explain(error, || key_password.problem("the private key")))?;
        Ok(KeyEntry { key, chain: chain(bag, &certificates) })
    };
    keys.iter().map(entry).collect()
}

/// Decrypts an EncryptedPrivateKeyInfo. PKCS#8 libraries lack PBE-SHA1-3DES, the cipher that works
/// with every Kafka release.
pub(super) fn decrypt_key(
    der: &[u8],
    password: &Password,
) -> Result<PrivateKeyDer<'static>, Problem> {
    decrypt(der, password, &mut Budget::new()).map_err(|error| match error {
        Error::Unsupported | Error::TooExpensive => {
            Problem::new("the private key has an unsupported encryption", CONVERT_KEY)
        }
        Error::Malformed | Error::WrongPassword => password.problem("the private key"),
    })
}

fn decrypt(
    encoded: &[u8],
    password: &Password,
    budget: &mut Budget,
) -> Result<PrivateKeyDer<'static>, Error> {
    let [algorithm, data] =
        Value::parse(encoded).and_then(Value::fields).ok_or(Error::Malformed)?;
    Ok(PrivateKeyDer::Pkcs8(budget.decrypt(algorithm, data, password.text())?.to_vec().into()))
}

fn certificate(bag: &CertificateBag) -> CertificateDer<'static> {
    bag.der.to_vec().into()
}

fn chain(key: &KeyBag, certificates: &[CertificateBag]) -> Vec<CertificateDer<'static>> {
    let usable = || certificates.iter().filter(|bag| bag.der.len() <= MAX_KEY_BYTES);
    let (mut next, mut chain) = (usable().find(|bag| bag.key_id == key.id), Vec::new());
    while let Some(bag) =
        next.filter(|bag| chain.len() < MAX_CHAIN_LENGTH && !chain.contains(&certificate(bag)))
    {
        chain.push(certificate(bag));
        let issuers = usable().filter(|it| it.subject == bag.issuer && bag.issuer != bag.subject);
        // A trusted entry with the same name can be an older CA than the one in the chain.
        next = issuers.min_by_key(|issuer| issuer.is_trusted);
    }
    chain
}

fn explain(error: Error, wrong_password: impl FnOnce() -> Problem) -> Problem {
    let cause = match error {
        Error::WrongPassword => return wrong_password(),
        Error::Malformed => "is incomplete or damaged".to_owned(),
        Error::Unsupported => "uses an unsupported cipher or MAC".to_owned(),
        Error::TooExpensive => format!(
            "needs more than {MAX_ITERATIONS} iterations, {MAX_KEYS} keys or {MAX_ENTRIES} entries"
        ),
    };
    Problem::new(format!("the PKCS12 store {cause}"), format!("if it is complete, {CONVERT_STORE}"))
}

fn open(content: &[u8], password: &Password, budget: &mut Budget) -> Result<Bags, Problem> {
    read(content, password.text(), budget)
        .map_err(|error| explain(error, || password.problem("the store")))
}

fn read(content: &[u8], password: &str, budget: &mut Budget) -> Result<Bags, Error> {
    let parse = || {
        let store = Value::parse(content)?;
        let [version, safes] = store.fields()?;
        let (kind, safes) = safes.typed()?;
        let mac = store.fields().map(|[_, _, mac]| mac);
        (version.number()? == 3 && kind == DATA).then_some((safes.octets()?, mac))
    };
    let (safes, mac) = parse().ok_or(Error::Malformed)?;
    if let Some(mac) = mac {
        budget.verify(mac, &safes, password)?;
    }
    let mut bags = Bags::default();
    for safe in items(&safes)? {
        let plain = match safe.typed().ok_or(Error::Malformed)? {
            (DATA, data) => data.octets().ok_or(Error::Malformed)?,
            (ENCRYPTED_DATA, data) => {
                let info = data.fields().and_then(|[_version, info]| info.items());
                match info.as_deref() {
                    Some(&[_, algorithm, data]) => budget.decrypt(algorithm, data, password)?,
                    Some([_, _]) => continue,
                    _ => return Err(Error::Malformed),
                }
            }
            _ => return Err(Error::Unsupported),
        };
        items(&plain)?.into_iter().try_for_each(|bag| bags.add(bag)).ok_or(Error::Malformed)?;
        if bags.keys.len() > MAX_KEYS || bags.certificates.len() > MAX_ENTRIES {
            return Err(Error::TooExpensive);
        }
    }
    Ok(bags)
}

fn items(sequence: &[u8]) -> Result<Vec<Value<'_>>, Error> {
    Value::parse(sequence).and_then(Value::items).ok_or(Error::Malformed)
}

impl Bags {
    /// Skips a bag of another kind, such as a secret key.
    fn add(&mut self, bag: Value<'_>) -> Option<()> {
        let (mut id, mut is_trusted) = (None, false);
        for attribute in bag.fields().map_or(Some(Vec::new()), |[_, _, set]| set.items())? {
            let [name, values] = attribute.fields()?;
            match name.oid() {
                Some(LOCAL_KEY_ID) => id = Some(values.fields::<1>()?[0].octets()?),
                Some(TRUSTED_KEY_USAGE) => is_trusted = true,
                _ => {}
            }
        }
        match bag.typed()? {
            (kind @ (KEY_BAG | SHROUDED_KEY_BAG), key) => {
                let encoded = Content::new(key.encoded.to_vec());
                self.keys.push(KeyBag { encoded, is_encrypted: kind != KEY_BAG, id });
            }
            (CERTIFICATE_BAG, value) => {
                let der = value.typed()?.1.octets()?;
                let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
                let (subject, issuer) = (parsed.subject().to_string(), parsed.issuer().to_string());
                let bag = CertificateBag { der, subject, issuer, key_id: id, is_trusted };
                self.certificates.push(bag);
            }
            _ => {}
        }
        Some(())
    }
}
