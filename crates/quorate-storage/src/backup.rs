//! The frame of a backup file: a version line, a header line, a snapshot (KIP-630) and a SHA-256
//! checksum. `docs/reference/files.md` describes the format.

use std::fmt::Display;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_core::wording::term;
use quorate_wire::batch::{Batch, BatchHeader, HEADER_LEN, control_records};
use quorate_wire::control::ControlRecord;
use sha2::{Digest as _, Sha256};

use crate::checkpoint::MAX_BATCH_BYTES;
use crate::fs::{File, FileSystem, OpenHow};

const MAGIC: &str = "quorate-backup ";
/// The version that this release reads and writes.
pub const FORMAT_VERSION: u32 = 1;
const CHECKSUM_BYTES: usize = 32;
const MAX_LINE_BYTES: usize = 1 << 16;
const CHUNK_BYTES: usize = 1 << 18;

/// The reason why a backup cannot be read.
#[derive(Debug)]
#[allow(missing_docs)]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    pub next_step: Option<&'static str>,
}

/// The class of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// An I/O error.
    Io,
    /// The file is no backup.
    Invalid,
    /// The file is damaged, incomplete, or from a later release.
    Damaged,
}

impl Error {
    /// Describes damage to the backup at `path`.
    pub fn damaged(path: &Path, reason: impl Display) -> Error {
        let message = format!("the backup {} is damaged or incomplete: {reason}", path.display());
        let next_step = Some("use another copy of the file, or an earlier backup");
        Error { kind: ErrorKind::Damaged, message, next_step }
    }

    fn io(path: &Path, error: io::Error) -> Error {
        let message = format!("cannot read {}: {error}", path.display());
        Error { kind: ErrorKind::Io, message, next_step: None }
    }
}

/// Writes a backup.
#[derive(Debug)]
pub struct Writer<W: Write> {
    out: BufWriter<W>,
    digest: Sha256,
}

impl<W: Write> Writer<W> {
    /// Writes the first two lines. `header` is one line of JSON.
    pub fn new(out: W, header: &str) -> io::Result<Writer<W>> {
        let mut writer = Writer { out: BufWriter::new(out), digest: Sha256::new() };
        writer.put(format!("{MAGIC}{FORMAT_VERSION}\n{header}\n").as_bytes())?;
        Ok(writer)
    }

    /// Writes the next batch of the snapshot.
    pub fn put(&mut self, batch: &[u8]) -> io::Result<()> {
        self.digest.update(batch);
        self.out.write_all(batch)
    }

    /// Writes the checksum.
    pub fn finish(mut self) -> io::Result<()> {
        self.out.write_all(&self.digest.finalize())?;
        self.out.flush()
    }
}

/// An open backup. It stays the same file, even if another gets its name.
#[derive(Debug)]
pub struct Reader {
    path: PathBuf,
    file: Box<dyn File>,
    /// The position of the first batch.
    start: u64,
    /// The header line, which only [`verify`](Reader::verify) checks.
    pub header: Vec<u8>,
    /// The size of the file.
    pub bytes: u64,
}

impl Reader {
    /// Opens a backup, and reads its first two lines.
    pub fn open(fs: &impl FileSystem, path: &Path) -> Result<Reader, Error> {
        let (name, unreadable) = (path.display(), |error| Error::io(path, error));
        let refuse = |kind, message, step| Err(Error { kind, message, next_step: Some(step) });
        // Checked before opening, which would block on a named pipe.
        if !fs.stat(path).map_err(unreadable)?.is_file {
            let step =
                term("name a file that `quorate backup` wrote", "name a file that `backup` wrote");
            return refuse(ErrorKind::Invalid, format!("{name} is not a regular file"), step);
        }
        let file = Box::new(fs.open(path, OpenHow::Read).map_err(unreadable)?);
        let bytes = file.size().map_err(unreadable)?;
        let mut reader = Reader { path: path.into(), file, start: 0, header: Vec::new(), bytes };
        let line = reader.line()?;
        let version = str::from_utf8(&line).ok().and_then(|line| line.strip_prefix(MAGIC));
        match version.and_then(|version| version.trim_end().parse::<u32>().ok()) {
            Some(FORMAT_VERSION) => Ok(Reader { header: reader.line()?, ..reader }),
            Some(version) => refuse(
                ErrorKind::Damaged,
                format!(
                    "the backup {name} has format version {version}; this release reads version \
                     {FORMAT_VERSION}"
                ),
                "use the release that wrote it, or a later one",
            ),
            None => refuse(
                ErrorKind::Invalid,
                format!("{name} is not a backup, or its first line is damaged"),
                term(
                    "name a file that `quorate backup` wrote; decompress or decrypt it first",
                    "name a file that `backup` wrote; decompress or decrypt it first",
                ),
            ),
        }
    }

    /// Verifies the checksum, and returns it in hexadecimal. `progress` gets the bytes read so far.
    pub fn verify(&self, progress: &dyn Fn(u64)) -> Result<String, Error> {
        let (mut position, mut digest) = (0, Sha256::new());
        while let chunk @ [_, ..] = &self.read(position, CHUNK_BYTES, self.content_end())?[..] {
            digest.update(chunk);
            position += chunk.len() as u64;
            progress(position);
        }
        let computed: [u8; CHECKSUM_BYTES] = digest.finalize().into();
        if self.read(position, CHECKSUM_BYTES, self.bytes)? != computed {
            return Err(Error::damaged(&self.path, "its checksum does not match"));
        }
        Ok(computed.map(|byte| format!("{byte:02x}")).concat())
    }

    /// Reads the batches of the snapshot, up to the first error. A missing footer is one.
    pub fn batches(&self, progress: impl Fn(u64)) -> impl Iterator<Item = Result<Batch, Error>> {
        let (mut next, mut has_footer) = (Some(self.start), false);
        std::iter::from_fn(move || {
            let position = next.take()?;
            progress(position);
            if position >= self.content_end() {
                let incomplete = || Err(Error::damaged(&self.path, "its snapshot is incomplete"));
                return (!has_footer).then(incomplete);
            }
            Some(self.batch_at(position).inspect(|batch| {
                let last = control_records(batch).ok().and_then(|mut records| records.pop());
                has_footer = matches!(last, Some((_, ControlRecord::SnapshotFooter(_))));
                next = Some(position + batch.bytes().len() as u64);
            }))
        })
    }

    fn batch_at(&self, position: u64) -> Result<Batch, Error> {
        let damaged = |reason: &dyn Display| Error::damaged(&self.path, reason);
        let header = self.read(position, HEADER_LEN, self.content_end())?;
        let len = BatchHeader::parse(&header).map_err(|error| damaged(&error))?.total_len();
        if !(HEADER_LEN..=MAX_BATCH_BYTES).contains(&len) {
            return Err(damaged(&format!("a batch has {len} bytes")));
        }
        let bytes = Bytes::from(self.read(position, len, self.content_end())?);
        Ok(Batch::parse(&bytes).map_err(|error| damaged(&error))?.0)
    }

    fn content_end(&self) -> u64 {
        self.bytes.saturating_sub(CHECKSUM_BYTES as u64)
    }

    fn line(&mut self) -> Result<Vec<u8>, Error> {
        let mut line = self.read(self.start, MAX_LINE_BYTES, self.bytes)?;
        line.truncate(line.iter().position(|byte| *byte == b'\n').map_or(line.len(), |at| at + 1));
        self.start += line.len() as u64;
        Ok(line)
    }

    /// Reads `len` bytes, or those that precede the position `end`.
    fn read(&self, position: u64, len: usize, end: u64) -> Result<Vec<u8>, Error> {
        let left = usize::try_from(end.saturating_sub(position)).unwrap_or(usize::MAX);
        let (mut bytes, mut filled) = (vec![0; len.min(left)], 0);
        while filled < bytes.len() {
            match self.file.read_at(&mut bytes[filled..], position + filled as u64) {
                Ok(0) => return Err(Error::damaged(&self.path, "it was shortened")),
                Ok(count) => filled += count,
                Err(error) => return Err(Error::io(&self.path, error)),
            }
        }
        Ok(bytes)
    }
}
