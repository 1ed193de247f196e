//! Where a key store or trust store comes from, and its content in any format.
//!
//! A panic or a failed allocation would end every controller that reloads the same file. Each reader
//! therefore limits the counts, lengths and iterations that a store can ask for.

mod ber;
mod jks;
mod pbe;
mod pem;
mod pkcs12;

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use super::explain::{CONVERT_STORE, Problem};
use crate::{Secret, SecurityError, Settings};

pub(super) const MAX_FILE_BYTES: u64 = 16 << 20;
/// The most keys and certificates in a store. Java's `cacerts` has about 150.
const MAX_ENTRIES: usize = 10_000;
/// The longest private key, and the longest certificate of its chain.
const MAX_KEY_BYTES: usize = 64 << 10;

pub(super) type Content = Zeroizing<Vec<u8>>;

pub(super) struct KeyEntry {
    pub(super) key: PrivateKeyDer<'static>,
    pub(super) chain: Vec<CertificateDer<'static>>,
}

pub(super) struct Source {
    /// The full key and the path, for messages.
    pub(super) label: String,
    origin: Origin,
    password: Password,
    key_password: Password,
}

enum Origin {
    File(PathBuf),
    /// PEM files that are read as one store.
    Parts(Vec<PathBuf>),
    /// The values of `keys`, and their text at startup.
    Inline {
        settings: Settings,
        keys: &'static [&'static str],
        initial: Content,
    },
}

/// A password and its full key.
#[derive(Clone)]
struct Password {
    key: String,
    value: Option<Secret>,
}

impl Password {
    fn read(settings: &Settings, key: &str) -> Self {
        Self { key: settings.full_key(key).to_owned(), value: settings.secret(key) }
    }

    fn text(&self) -> &str {
        self.value.as_ref().map_or("", Secret::expose)
    }

    /// `what` could not be opened.
    fn problem(&self, what: &str) -> Problem {
        match self.value {
            Some(_) => Problem::new(
                format!("the password of {what} is wrong, or the data is damaged"),
                format!("check {}", self.key),
            ),
            None => Problem::new(format!("{what} needs a password"), format!("set {}", self.key)),
        }
    }
}

enum Format {
    Jks,
    Pkcs12,
    Pem,
}

impl Source {
    pub(super) fn key_store(settings: &Settings) -> Result<Option<Self>, SecurityError> {
        if let Some(files) = &settings.pem_files {
            let label = format!("{} with {}", files.certificate.display(), files.key.display());
            // One file may hold both.
            let mut parts = vec![files.key.clone(), files.certificate.clone()];
            parts.dedup();
            return Ok(Some(Self::without_passwords(label, Origin::Parts(parts))));
        }
        Self::new(settings, "ssl.keystore", &["ssl.keystore.key", "ssl.keystore.certificate.chain"])
    }

    pub(super) fn trust_store(settings: &Settings) -> Result<Option<Self>, SecurityError> {
        if let Some(files) = &settings.pem_files {
            let label = files.authorities.display().to_string();
            let origin = Origin::File(files.authorities.clone());
            return Ok(Some(Self::without_passwords(label, origin)));
        }
        Self::new(settings, "ssl.truststore", &["ssl.truststore.certificates"])
    }

    fn without_passwords(label: String, origin: Origin) -> Self {
        let key = "it with `ListenerSecurity` and `Connector`, or use an unencrypted PEM file";
        let password = Password { key: key.to_owned(), value: None };
        Self { label, origin, password: password.clone(), key_password: password }
    }

    fn new(
        settings: &Settings,
        store: &str,
        inline: &'static [&'static str],
    ) -> Result<Option<Self>, SecurityError> {
        let [location, kind, password] =
            ["location", "type", "password"].map(|name| format!("{store}.{name}"));
        let get = |key: &str| settings.get(key).filter(|value| !value.is_empty());
        if let Some(name) = get(&kind)
            && !["JKS", "PKCS12", "PEM"].iter().any(|known| known.eq_ignore_ascii_case(name))
        {
            let cause = format!("{name:?} is not supported, only JKS, PKCS12 and PEM are");
            return Err(settings.error(&kind, cause, CONVERT_STORE));
        }
        let (label, origin) = match (get(&location), inline.iter().find(|key| get(key).is_some())) {
            (Some(_), Some(key)) => {
                let cause = format!("{} is set too", settings.full_key(&location));
                return Err(settings.error(key, cause, "remove one of them"));
            }
            (Some(path), None) => {
                (format!("{}={path}", settings.full_key(&location)), Origin::File(path.into()))
            }
            (None, Some(key)) => {
                if let Some(part) = inline.iter().find(|part| get(part).is_none()) {
                    return Err(settings.error(key, format!("{part} is missing"), "set both"));
                }
                let initial = lines(inline.iter().filter_map(|part| get(part)));
                let origin = Origin::Inline { settings: settings.clone(), keys: inline, initial };
                (settings.full_key(key).to_owned(), origin)
            }
            (None, None) if get(&password).is_some() => {
                let next_step = format!("set {location}, or remove the password");
                return Err(settings.error(&password, "there is no store", next_step));
            }
            (None, None) => return Ok(None),
        };
        let password = Password::read(settings, &password);
        let key_password = Password::read(settings, "ssl.key.password");
        Ok(Some(Self { label, origin, password, key_password }))
    }

    /// The content to start with.
    pub(super) fn initial(&self) -> Result<Content, Problem> {
        match &self.origin {
            Origin::Inline { initial, .. } => Ok(initial.clone()),
            Origin::File(_) | Origin::Parts(_) => self.read(),
        }
    }

    /// Opens the path again, so a replaced file or symbolic link is noticed. Inline values are
    /// looked up again.
    pub(super) fn read(&self) -> Result<Content, Problem> {
        match &self.origin {
            Origin::Inline { settings, keys, initial } => match settings.look_up(keys) {
                None => Ok(initial.clone()),
                Some(Ok(values)) => Ok(lines(values.iter().map(Secret::expose))),
                Some(Err(reason)) => Err(Problem::new(reason, "no restart is needed")),
            },
            Origin::File(path) => read_file(path).map_err(unreadable),
            Origin::Parts(paths) => {
                let parts = paths.iter().map(|path| read_pem_part(path));
                let parts = parts.collect::<Result<Vec<_>, _>>()?;
                let parts: Vec<_> = parts.iter().map(|part| part.as_slice()).collect();
                Ok(Content::new(parts.join(&b'\n')))
            }
        }
    }

    pub(super) fn keys(&self, content: &[u8]) -> Result<Vec<KeyEntry>, Problem> {
        match self.format(content)? {
            Format::Jks => jks::keys(content, &self.password, &self.key_password),
            Format::Pkcs12 => pkcs12::keys(content, &self.password, &self.key_password),
            Format::Pem => pem::keys(content, &self.key_password),
        }
    }

    pub(super) fn trusted(&self, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, Problem> {
        match self.format(content)? {
            Format::Jks => jks::trusted(content, &self.password),
            Format::Pkcs12 => pkcs12::trusted(content, &self.password),
            Format::Pem => pem::trusted(content),
        }
    }

    /// The content decides, as it does between JKS and PKCS12 in Java.
    fn format(&self, content: &[u8]) -> Result<Format, Problem> {
        match content {
            [0xfe, 0xed, 0xfe, 0xed, ..] => Ok(Format::Jks),
            [0xce, 0xce, 0xce, 0xce, ..] => {
                Err(Problem::new("JCEKS is not supported", CONVERT_STORE))
            }
            [0x30, 0x80..=0x84, ..] => Ok(Format::Pkcs12),
            _ if pem::count_blocks(content) == 0 => Err(Problem::new(
                format!("its {} bytes are not JKS, PKCS12 or PEM", content.len()),
                "check that it is complete, and not encoded in Base64",
            )),
            _ if !self.password.text().is_empty() => Err(Problem::new(
                "a PEM store has no password",
                format!("remove {}; an encrypted key needs ssl.key.password", self.password.key),
            )),
            _ => Ok(Format::Pem),
        }
    }
}

/// The one private key in the PEM `content` of the file that `file_key` names. The setting
/// `password_key` decrypts it.
pub(crate) fn private_key(
    settings: &Settings,
    file_key: &str,
    password_key: &str,
    content: &[u8],
) -> Result<PrivateKeyDer<'static>, SecurityError> {
    let keys = pem::keys(content, &Password::read(settings, password_key));
    Ok(keys.map_err(|problem| problem.about(settings.full_key(file_key)))?.swap_remove(0).key)
}

fn too_many_entries() -> Problem {
    let cause = format!("the store has more than {MAX_ENTRIES} entries");
    Problem::new(cause, "remove those that this node does not need")
}

fn lines<'a>(values: impl Iterator<Item = &'a str>) -> Content {
    Content::new(values.flat_map(|value| value.bytes().chain(*b"\n")).collect())
}

pub(super) fn unreadable(error: io::Error) -> Problem {
    let next_step = "check the path, and that this user may read it";
    Problem::new(format!("cannot read the file: {error}"), next_step)
}

/// Returns the file and its size.
pub(super) fn open_file(path: &Path) -> io::Result<(File, usize)> {
    // Opening a named pipe could block forever.
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        return Err(io::Error::other("not a regular file of at most 16 MiB"));
    }
    Ok((File::open(path)?, metadata.len().try_into().unwrap_or(0)))
}

/// Names the file in its errors, because the label of its store has several.
fn read_pem_part(path: &Path) -> Result<Content, Problem> {
    let name = path.display();
    let content = read_file(path).map_err(|error| unreadable(error).after(format!("{name}:")))?;
    if pem::count_blocks(&content) == 0 {
        let next_step = "use a file in ASCII or UTF-8 with a line that starts with -----BEGIN";
        return Err(Problem::new(format!("{name} is not a PEM file"), next_step));
    }
    Ok(content)
}

fn read_file(path: &Path) -> io::Result<Content> {
    let (file, size) = open_file(path)?;
    let mut content = Content::new(Vec::with_capacity(size));
    file.take(MAX_FILE_BYTES).read_to_end(&mut content)?;
    Ok(content)
}
