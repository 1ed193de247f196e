//! A certificate authority for tests. Keys are ECDSA P-256, and everything is PEM.

mod lists;

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CrlDistributionPoint,
    DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, RevokedCertParams,
};

pub use self::lists::{ListKind, list_pem};

const DAY: Duration = Duration::from_secs(86_400);

static NEXT_SERIAL: AtomicU64 = AtomicU64::new(1);

/// A root or intermediate certificate authority.
#[derive(Debug)]
pub struct Authority {
    name: String,
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
    /// The chain that a leaf sends after its own certificate; empty for a root.
    intermediates: String,
}

impl Authority {
    /// A self-signed authority with the subject `CN=<name>`.
    pub fn new(name: &str) -> Result<Self> {
        let (params, key) =
            (authority_params(name)?, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?);
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self {
            name: name.to_owned(),
            issuer: Issuer::new(params, key),
            certificate,
            intermediates: String::new(),
        })
    }

    /// An authority below this one.
    pub fn intermediate(&self, name: &str) -> Result<Self> {
        let (params, key) =
            (authority_params(name)?, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?);
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        let intermediates = format!("{certificate}{}", self.intermediates);
        Ok(Self {
            name: name.to_owned(),
            issuer: Issuer::new(params, key),
            certificate,
            intermediates,
        })
    }

    /// The authority's certificate: the content of a trust store.
    pub fn pem(&self) -> &str {
        &self.certificate
    }

    /// Issues [`Leaf::new(name)`](Leaf::new).
    pub fn issue(&self, name: &str) -> Result<Identity> {
        self.sign(&Leaf::new(name))
    }

    /// Issues a certificate with a new key.
    pub fn sign(&self, leaf: &Leaf) -> Result<Identity> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let (mut params, serial) = (leaf.params()?, NEXT_SERIAL.fetch_add(1, Ordering::Relaxed));
        params.serial_number = Some(serial.into());
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Identity { chain: certificate + &self.intermediates, key: key.serialize_pem(), serial })
    }

    /// Issues a revocation list that is valid during `hours`, which count from now.
    pub fn revocation_list(&self, revoked: &[&Identity], hours: Range<i32>) -> Result<String> {
        let now =
            rcgen::date_time_ymd(1970, 1, 1) + SystemTime::now().duration_since(UNIX_EPOCH)?;
        let [this_update, next_update] = [hours.start, hours.end].map(|hours| {
            let distance = DAY / 24 * hours.unsigned_abs();
            if hours < 0 { now - distance } else { now + distance }
        });
        let entry = |identity: &&Identity| RevokedCertParams {
            serial_number: identity.serial.into(),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update,
            next_update,
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(params.signed_by(&self.issuer)?.pem()?)
    }

    /// Writes `<name>.keystore.pem` and `<name>.truststore.pem` into `dir`, for a new certificate
    /// with the principal `User:CN=<name>`. Returns the `ssl.*` settings, which Kafka reads too.
    pub fn settings(&self, dir: &Path, name: &str) -> Result<Vec<(String, String)>> {
        let keystore = dir.join(format!("{name}.keystore.pem"));
        let truststore = dir.join(format!("{name}.truststore.pem"));
        replace_file(&keystore, &self.issue(name)?.pem())?;
        replace_file(&truststore, self.pem())?;
        Ok(vec![
            ("ssl.keystore.type".into(), "PEM".into()),
            ("ssl.keystore.location".into(), keystore.display().to_string()),
            ("ssl.truststore.type".into(), "PEM".into()),
            ("ssl.truststore.location".into(), truststore.display().to_string()),
        ])
    }
}

fn authority_params(name: &str) -> Result<CertificateParams> {
    let mut params = Leaf::new(name).hosts(&[]).params()?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.extended_key_usages.clear();
    Ok(params)
}

/// The content of a certificate to issue.
#[derive(Debug, Clone)]
pub struct Leaf {
    name: String,
    hosts: Vec<String>,
    not_before: SystemTime,
    not_after: SystemTime,
    client_auth: bool,
    list_url: Option<String>,
}

impl Leaf {
    /// `CN=<name>` for `localhost` and 127.0.0.1, as a client and a server, valid for a year.
    pub fn new(name: &str) -> Self {
        let now = SystemTime::now();
        Self {
            name: name.to_owned(),
            hosts: vec!["localhost".into(), "127.0.0.1".into()],
            not_before: now - DAY,
            not_after: now + 365 * DAY,
            client_auth: true,
            list_url: None,
        }
    }

    /// Replaces the subject alternative names, which are host names or IP addresses.
    #[must_use]
    pub fn hosts(self, hosts: &[&str]) -> Self {
        Self { hosts: hosts.iter().map(|&host| host.to_owned()).collect(), ..self }
    }

    /// Replaces the validity period.
    #[must_use]
    pub fn valid(self, not_before: SystemTime, not_after: SystemTime) -> Self {
        Self { not_before, not_after, ..self }
    }

    /// Ends the validity yesterday.
    #[must_use]
    pub fn expired(self) -> Self {
        let now = SystemTime::now();
        self.valid(now - 2 * DAY, now - DAY)
    }

    /// Leaves clientAuth out of the extended key usage.
    #[must_use]
    pub fn server_only(self) -> Self {
        Self { client_auth: false, ..self }
    }

    /// Adds the distribution point of a revocation list.
    #[must_use]
    pub fn listed_at(self, url: &str) -> Self {
        Self { list_url: Some(url.to_owned()), ..self }
    }

    fn params(&self) -> Result<CertificateParams> {
        let mut params = CertificateParams::new(self.hosts.clone())?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, self.name.as_str());
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        params.not_before = epoch + self.not_before.duration_since(UNIX_EPOCH)?;
        params.not_after = epoch + self.not_after.duration_since(UNIX_EPOCH)?;
        let point = |url: &String| CrlDistributionPoint { uris: vec![url.clone()] };
        params.crl_distribution_points = self.list_url.iter().map(point).collect();
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if self.client_auth {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        Ok(params)
    }
}

/// A private key and its certificate chain.
#[derive(Clone)]
pub struct Identity {
    chain: String,
    key: String,
    serial: u64,
}

impl Identity {
    /// The value of `ssl.keystore.certificate.chain`.
    pub fn chain_pem(&self) -> &str {
        &self.chain
    }

    /// The value of `ssl.keystore.key`: unencrypted PKCS#8.
    pub fn key_pem(&self) -> &str {
        &self.key
    }

    /// The content of a PEM key store: the key, then the chain.
    pub fn pem(&self) -> String {
        format!("{}{}", self.key, self.chain)
    }
}

/// Replaces a file by a rename, so that no reader sees half of it.
pub fn replace_file(path: &Path, content: &str) -> Result<()> {
    let temporary = path.with_added_extension("new");
    fs::write(&temporary, content)
        .and_then(|()| fs::rename(&temporary, path))
        .with_context(|| format!("cannot write {}", path.display()))
}
