//! Reads log directories without `quorate-storage` and `quorate-metadata`, so that a bug in those
//! crates cannot hide itself. For Quorate's own system tests.

mod acknowledged;
mod compare;
pub mod sample;

use std::fs;
use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};
use std::iter;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_wire::batch::{Batch, BatchHeader, HEADER_LEN, control_records};
use quorate_wire::control::ControlRecord;
use quorate_wire::metadata::MetadataRecord;

pub use self::acknowledged::{check_acknowledged, check_acknowledged_to_end};
pub use self::compare::{Compared, compare, compare_committed, compare_snapshots};

/// A file in a log directory.
#[derive(Clone, Debug)]
pub struct File {
    /// The file's path.
    pub path: PathBuf,
    /// The size when the file was listed.
    pub size: u64,
    content: Option<Bytes>,
}

/// Lists a directory by name. A directory that does not exist is empty.
pub fn files(dir: &Path) -> Result<Vec<File>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.with_context(|| dir.display().to_string())?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry?.path();
        // The node may have deleted or renamed the file since the listing.
        let Ok(metadata) = path.metadata() else { continue };
        files.push(File { path, size: metadata.len(), content: None });
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

impl File {
    /// Returns the file's name.
    pub fn name(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    /// Streams the batches with their byte positions. Stops after the first batch that is torn or
    /// that `check` rejects. Preallocated zeros count as a torn batch.
    pub fn batches(
        &self,
        mut check: impl FnMut(&Batch) -> Result<()>,
    ) -> impl Iterator<Item = Result<(usize, Batch)>> {
        let (mut reader, mut position) = (None, 0);
        until_error(move || {
            let mut next = || {
                let reader = match &mut reader {
                    Some(reader) => reader,
                    None => reader.insert(self.reader()?),
                };
                read_batch(reader)?.map(|batch| check(&batch).map(|()| batch)).transpose()
            };
            let batch =
                next().with_context(|| format!("{} at byte {position}", self.path.display()));
            let Some(batch) = batch? else { return Ok(None) };
            position += batch.bytes().len();
            Ok(Some((position - batch.bytes().len(), batch)))
        })
    }

    fn reader(&self) -> io::Result<Box<dyn BufRead>> {
        Ok(match &self.content {
            Some(content) => Box::new(Cursor::new(content.clone())),
            None => Box::new(BufReader::new(fs::File::open(&self.path)?)),
        })
    }
}

/// Reads one batch and checks its CRC. Returns `None` at the end of the input.
pub fn read_batch(reader: &mut impl Read) -> Result<Option<Batch>> {
    let mut bytes = Vec::new();
    if reader.take(HEADER_LEN as u64).read_to_end(&mut bytes)? == 0 {
        return Ok(None);
    }
    let rest = BatchHeader::parse(&bytes)?.total_len() - HEADER_LEN;
    reader.take(rest as u64).read_to_end(&mut bytes)?;
    Ok(Some(Batch::parse(&bytes.into())?.0))
}

/// The segments and snapshots of a log directory.
#[derive(Clone, Debug)]
pub struct Log {
    /// The directory.
    pub dir: PathBuf,
    /// The base offset of the first segment, or 0.
    pub start: i64,
    /// The segments with their base offsets, in order.
    pub segments: Vec<(i64, File)>,
    /// The snapshots in order, without the bootstrap checkpoint.
    pub snapshots: Vec<Snapshot>,
}

impl Log {
    /// Lists a directory. Its files are read on demand, and fail if they have been deleted by then.
    pub fn open(dir: &Path) -> Result<Log> {
        let segment = |file: File| Some((file.name().strip_suffix(".log")?.parse().ok()?, file));
        let segments: Vec<_> = files(dir)?.into_iter().filter_map(segment).collect();
        let start = segments.first().map_or(0, |(base, _)| *base);
        // Listed last, so that a running node cannot have cleaned the log beyond these snapshots.
        let snapshots = files(dir)?.into_iter().filter_map(Snapshot::new).collect();
        Ok(Log { dir: dir.to_owned(), start, segments, snapshots })
    }

    /// Copies a directory into memory, where a running node cannot change it.
    pub fn load(dir: &Path) -> Result<Log> {
        loop {
            let mut log = Log::open(dir)?;
            let segments = log.segments.iter_mut().map(|(_, file)| file);
            let mut files = segments.chain(log.snapshots.iter_mut().map(|it| &mut it.file));
            let copied: io::Result<()> = files.try_for_each(|file| {
                file.content = Some(fs::read(&file.path)?.into());
                Ok(())
            });
            match copied {
                // The node has cleaned its log since the listing.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                copied => return copied.map(|()| log).with_context(|| dir.display().to_string()),
            }
        }
    }

    /// Streams the batches. A torn batch, a gap or a lower epoch is an error, which ends the stream.
    pub fn batches(&self) -> impl Iterator<Item = Result<Batch>> {
        let (mut segments, mut current) = (self.segments.iter(), None);
        let (mut end, mut epoch) = (self.start, 0);
        until_error(move || {
            loop {
                if let Some(found) = current.as_mut().and_then(Iterator::next) {
                    let (_, batch): (usize, Batch) = found?;
                    (end, epoch) = (batch.end_offset(), batch.leader_epoch());
                    return Ok(Some(batch));
                }
                let Some((base, file)) = segments.next() else { return Ok(None) };
                ensure!(*base == end, "{} follows offset {end}", file.path.display());
                current = Some(file.batches(follows(end, epoch)));
            }
        })
    }

    /// Streams the batches before the first error. A running node's log often has a torn end.
    pub fn intact_batches(&self) -> impl Iterator<Item = Batch> {
        self.batches().map_while(Result::ok)
    }

    /// Returns the offset after the last intact batch.
    pub fn end(&self) -> i64 {
        self.intact_batches().last().map_or(self.start, |batch| batch.end_offset())
    }

    /// Checks that a snapshot covers all offsets before the first segment.
    pub fn check_start(&self) -> Result<()> {
        let (dir, start) = (self.dir.display(), self.start);
        let covered = self.snapshots.last().map_or(0, |latest| latest.id.offset.0);
        ensure!(start <= covered, "{dir} starts at {start}, but its snapshots end at {covered}");
        Ok(())
    }
}

/// A checkpoint file.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The end offset and the epoch in the file's name.
    pub id: OffsetAndEpoch,
    /// The file.
    pub file: File,
}

/// Returns the latest snapshot in a log directory.
pub fn latest_snapshot(dir: &Path) -> Result<Option<Snapshot>> {
    Ok(files(dir)?.into_iter().filter_map(Snapshot::new).next_back())
}

impl Snapshot {
    fn new(file: File) -> Option<Snapshot> {
        let (end, epoch) = file.name().strip_suffix(".checkpoint")?.split_once('-')?;
        let id = OffsetAndEpoch::new(Offset(end.parse().ok()?), Epoch(epoch.parse().ok()?));
        (id.offset.0 > 0).then_some(Snapshot { id, file })
    }

    /// Streams the batches. They must be valid for Kafka's reader and contiguous, with the only
    /// header first and the footer last.
    pub fn batches(&self) -> impl Iterator<Item = Result<Batch>> {
        let (mut batches, mut has_ended) = (self.file.batches(follows(0, 0)), false);
        let mut next = move || {
            let Some((position, batch)) = batches.next().transpose()? else {
                ensure!(has_ended, "the footer is missing");
                return Ok(None);
            };
            ensure!(!has_ended, "a batch follows the footer");
            batch.raft_check()?;
            let control = control_records(&batch)?;
            let is_header = |it: &&(_, _)| matches!(it.1, ControlRecord::SnapshotHeader(_));
            let headers: Vec<i64> = control.iter().filter(is_header).map(|it| it.0).collect();
            let expected: &[i64] = if position == 0 { &[0] } else { &[] };
            ensure!(headers == expected, "the header must be the first record, and only that");
            has_ended = matches!(control.last(), Some((_, ControlRecord::SnapshotFooter(_))));
            Ok(Some(batch))
        };
        until_error(move || next().with_context(|| format!("snapshot {}", self.file.name())))
    }

    /// Streams the values of the data records.
    pub fn values(&self) -> impl Iterator<Item = Result<Bytes>> {
        self.batches().flat_map(|batch| match batch.and_then(|batch| values(&batch)) {
            Ok(values) => values.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
    }
}

/// Returns the values of a batch's records. A control batch has none.
pub fn values(batch: &Batch) -> Result<Vec<Bytes>> {
    let records = batch.records()?.filter(|_| !batch.is_control());
    records.map(|it| Ok(batch.bytes().slice_ref(it?.value.context("a null value")?))).collect()
}

/// Decodes the metadata records of a batch, each with its version.
pub fn decode(batch: &Batch) -> Result<Vec<(MetadataRecord, i16)>> {
    values(batch)?.into_iter().map(|value| Ok(MetadataRecord::decode(value)?)).collect()
}

/// Returns a check that batches continue from this offset without a gap or a lower epoch.
fn follows(mut end: i64, mut epoch: i32) -> impl FnMut(&Batch) -> Result<()> {
    move |batch| {
        ensure!(batch.base_offset() == end, "offset {} follows {end}", batch.base_offset());
        ensure!(batch.leader_epoch() >= epoch, "epoch {} follows {epoch}", batch.leader_epoch());
        (end, epoch) = (batch.end_offset(), batch.leader_epoch());
        Ok(())
    }
}

/// Calls `next` until it returns `None` or an error.
fn until_error<T>(mut next: impl FnMut() -> Result<Option<T>>) -> impl Iterator<Item = Result<T>> {
    let mut has_failed = false;
    iter::from_fn(move || {
        let item = if has_failed { None } else { next().transpose() };
        has_failed |= matches!(item, Some(Err(_)));
        item
    })
}

#[cfg(test)]
mod tests;
