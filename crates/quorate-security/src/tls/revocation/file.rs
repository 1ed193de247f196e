//! Files of revocation lists. A process keeps each content once, however many listeners use it.

use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{Digest, SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::LOCATION;
use super::list::List;
use crate::Settings;
use crate::tls::explain::Problem;
use crate::tls::reload::lock;
use crate::tls::store;

/// The limit on everything but the entries, which is enough for a thousand lists.
const MAX_FIELD_BYTES: usize = 1 << 20;
/// Two writes within this time can leave a file with the same timestamps.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_secs(2);

/// The lists of one file or response.
pub(in crate::tls) type Lists = Arc<Vec<Arc<List>>>;
type Parsed = (Digest, Weak<Vec<Arc<List>>>);

/// Parses one list in DER, or at least one in PEM, unless the same content is already in use.
pub(super) fn parse(content: Vec<u8>) -> Result<Lists, Problem> {
    static IN_USE: Mutex<Vec<Parsed>> = Mutex::new(Vec::new());
    let (key, size) = (digest(&SHA256, &content), content.len());
    let mut in_use = lock(&IN_USE);
    in_use.retain(|(_, lists)| lists.strong_count() > 0);
    let mut same = in_use.iter().filter(|(it, _)| it.as_ref() == key.as_ref());
    if let Some(lists) = same.find_map(|(_, lists)| lists.upgrade()) {
        return Ok(lists);
    }
    let lists =
        decode(content).filter(|lists| !lists.is_empty()).map(Arc::new).ok_or_else(|| {
            Problem::new(
                format!("its {size} bytes are not complete revocation lists"),
                "use DER or PEM, as `openssl ca -gencrl` writes it, with at most 1 MiB besides the \
             entries",
            )
        })?;
    in_use.push((key, Arc::downgrade(&lists)));
    Ok(lists)
}

/// The PEM library would copy the text, and skip the unfinished block of a file being written.
fn decode(mut content: Vec<u8>) -> Option<Vec<Arc<List>>> {
    let mut budget = MAX_FIELD_BYTES;
    let mut list = |der| List::parse(der, &mut budget).map(Arc::new);
    if let [0x30, ..] = content[..] {
        content.shrink_to_fit();
        return Some(vec![list(content)?]);
    }
    content.retain(u8::is_ascii_graphic);
    let mut lists = Vec::new();
    for block in str::from_utf8(&content).ok()?.split("-----BEGIN").skip(1) {
        let (tag, rest) = block.split_once("-----")?;
        let (body, end) = rest.split_once("-----END")?;
        end.strip_prefix(tag)?.strip_prefix("-----")?;
        if tag == "X509CRL" {
            lists.push(list(STANDARD.decode(body).ok()?)?);
        }
    }
    Some(lists)
}

pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let (file, size) = store::open_file(path)?;
    let mut content = Vec::with_capacity(size);
    file.take(store::MAX_FILE_BYTES).read_to_end(&mut content)?;
    Ok(content)
}

/// The file of [`LOCATION`]. It can be large, so it is read only if it may have changed.
pub(in crate::tls) struct ListFile {
    /// The full key and the path, for messages.
    pub(in crate::tls) label: String,
    path: PathBuf,
    last: Option<Reading>,
}

struct Reading {
    /// The file's identity, size and timestamps.
    stamp: ([u64; 3], [i64; 4]),
    first_seen: Instant,
    /// Whether any later write changes the stamp.
    is_final: bool,
    result: Result<Lists, Problem>,
}

impl ListFile {
    pub(in crate::tls) fn new(settings: &Settings) -> Option<Self> {
        let path = settings.get(LOCATION).filter(|path| !path.is_empty())?;
        let label = format!("{}={path}", settings.full_key(LOCATION));
        Some(Self { label, path: path.into(), last: None })
    }

    /// Returns the same allocation for as long as the content is the same.
    pub(in crate::tls) fn lists(&mut self) -> Result<Lists, Problem> {
        /// All listeners see a change at once, but only one at a time holds a copy of the file.
        static READING: Mutex<()> = Mutex::new(());
        // Opening a file refreshes its cached attributes on NFS.
        let file = store::open_file(&self.path).and_then(|(file, _)| file.metadata());
        let file = file.map_err(store::unreadable)?;
        let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
        let stamp = ([file.dev(), file.ino(), file.size()], times);
        let first_seen = match self.last.as_ref().filter(|last| last.stamp == stamp) {
            Some(last) if last.is_final => return last.result.clone(),
            Some(last) => last.first_seen,
            None => Instant::now(),
        };
        let _turn = lock(&READING);
        let is_final = first_seen.elapsed() >= TIMESTAMP_RESOLUTION;
        let result = parse(read(&self.path).map_err(store::unreadable)?);
        self.last = Some(Reading { stamp, first_seen, is_final, result: result.clone() });
        result
    }
}
