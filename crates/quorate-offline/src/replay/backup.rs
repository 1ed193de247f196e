//! The backup file: a version line, a header line, a snapshot (KIP-630) and a SHA-256 checksum.
//! `docs/reference/files.md` describes the format.

use std::fmt::Display;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use quorate_admin::Admin;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_storage::FileSystem;
use quorate_wire::batch::{self, Batch, BatchHeader, HEADER_LEN};
use quorate_wire::control::{
    ControlRecord, KRaftVersionRecord, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::Replay;
use super::quorum::{self, MAX_BATCH_BYTES};
use crate::ErrorKind::{Damaged, Invalid, Io, Remote};
use crate::log_dir::{self, Reader};
use crate::{Error, OnProgress, Progress, Result, clock};

const MAGIC: &str = "quorate-backup ";
/// The version that this release reads and writes.
pub const FORMAT_VERSION: u32 = 1;
const CHECKSUM_BYTES: u64 = 32;
const MAX_LINE_BYTES: u64 = 1 << 16;
/// A batch is closed once its records reach this size.
const BATCH_BYTES: usize = 1 << 18;

/// The origin of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Header {
    pub cluster_id: String,
    /// The backup covers the log below this offset.
    pub end_offset: i64,
    /// The epoch of the last record.
    pub epoch: i32,
    pub leader_epoch: i32,
    pub created_ms: i64,
    pub kraft_version: i16,
    /// The ids of the voters, which a static quorum does not record in its snapshots.
    pub voters: Vec<i32>,
}

/// A verified backup.
#[allow(missing_docs)]
pub struct Backup {
    pub header: Header,
    pub replay: Replay,
    /// The size of the file.
    pub bytes: u64,
    /// The checksum at the end of the file, in hexadecimal.
    pub sha256: String,
}

/// Reads the committed metadata of a running quorum, and describes its origin.
pub fn download(
    admin: &Admin,
    timeout: Duration,
    progress: OnProgress<'_>,
) -> Result<(Header, Replay)> {
    let (cluster_id, leader, replay) = quorum::read_with_origin(admin, timeout, progress)?;
    if replay.metadata().metadata_version().is_none() {
        return Err(Remote
            .error("the quorum has not committed its initial metadata yet")
            .next("try again in a few seconds"));
    }
    let mut voters: Vec<_> = replay.quorum.voters.iter().map(|voter| voter.voter_id).collect();
    if voters.is_empty() {
        voters.extend(leader.partition.current_voters.iter().map(|voter| voter.replica_id));
    }
    voters.sort_unstable();
    let header = Header {
        cluster_id,
        end_offset: replay.end.offset.0,
        epoch: replay.end.epoch.0,
        leader_epoch: leader.partition.leader_epoch,
        created_ms: clock::now_ms(),
        kraft_version: replay.quorum.kraft_version,
        voters,
    };
    Ok((header, replay))
}

/// Writes a complete backup of `replay`.
pub fn write(out: &mut dyn Write, header: &Header, replay: &Replay) -> io::Result<()> {
    let values = replay.image.snapshot();
    let mut values = values.ok_or_else(|| io::Error::other("the log has no metadata yet"))?;
    let (mut out, mut digest) = (BufWriter::new(out), Sha256::new());
    let mut put = |bytes: &[u8]| {
        digest.update(bytes);
        out.write_all(bytes)
    };
    put(format!("{MAGIC}{FORMAT_VERSION}\n{}\n", serde_json::to_string(header)?).as_bytes())?;

    let (epoch, time_ms) = (header.epoch, header.created_ms);
    let control = |offset, records: &[ControlRecord]| {
        batch::encode_control(offset, epoch, time_ms, records).map_err(io::Error::other)
    };
    let first =
        SnapshotHeaderRecord { last_contained_log_timestamp: time_ms, ..Default::default() };
    let mut records = vec![ControlRecord::SnapshotHeader(first)];
    let (kraft_version, voters) = (replay.quorum.kraft_version, replay.quorum.voters.clone());
    if kraft_version > 0 {
        records.extend([
            ControlRecord::KRaftVersion(KRaftVersionRecord { kraft_version, ..Default::default() }),
            ControlRecord::Voters(VotersRecord { voters, ..Default::default() }),
        ]);
    }
    put(&control(0, &records)?)?;
    let mut offset = Offset::ZERO.plus(records.len());
    while values.len() > 0 {
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(value) = values.next()
        {
            bytes += value.len();
            chunk.push(value);
        }
        put(&batch::encode_data(offset.0, epoch, time_ms, &chunk))?;
        offset = offset.plus(chunk.len());
    }
    put(&control(offset.0, &[ControlRecord::SnapshotFooter(SnapshotFooterRecord::default())])?)?;
    out.write_all(&digest.finalize())?;
    out.flush()
}

/// Verifies the checksum of a backup, and then replays all its records.
pub fn read(fs: &impl FileSystem, path: &Path, progress: OnProgress<'_>) -> Result<Backup> {
    let name = path.display();
    let unreadable = |error: io::Error| Io.error(format!("cannot read {name}: {error}"));
    // Checked before opening, which would block on a named pipe.
    if !fs.stat(path).map_err(unreadable)?.is_file {
        return Err(Invalid
            .error(format!("{name} is not a regular file"))
            .next("name a file that `quorate backup` wrote"));
    }
    let mut file = log_dir::reader(fs, path).map_err(unreadable)?;
    let bytes = file.get_ref().size().map_err(unreadable)?;
    let progress = |bytes| progress(Progress::File { path, bytes });

    check_version(path, &line(&mut file).map_err(unreadable)?)?;
    let content_bytes = bytes.saturating_sub(CHECKSUM_BYTES);
    let mut file = Reader::rewind(file);
    let checksum = verified_checksum(&mut file, content_bytes, &progress).map_err(unreadable)?;
    let checksum = checksum.ok_or_else(|| damaged(path, "its checksum does not match"))?;

    let mut content = Reader::rewind(file).take(content_bytes);
    let header = line(&mut content).and_then(|_| line(&mut content)).map_err(unreadable)?;
    let header: Header = serde_json::from_slice(&header)
        .map_err(|error| damaged(path, format!("invalid header: {error}")))?;
    let mut last = None;
    let mut batches = std::iter::from_fn(|| {
        progress(content_bytes - content.limit());
        (content.limit() > 0).then(|| {
            let batch = next_batch(&mut content).map_err(|error| damaged(path, error))?;
            Ok(last.insert(batch).clone())
        })
    });
    let mut replay = Replay::new();
    replay
        .load(OffsetAndEpoch::new(Offset(header.end_offset), Epoch(header.epoch)), &mut batches)?;
    let last = last.and_then(|batch| batch::control_records(&batch).ok()?.pop());
    if !matches!(last, Some((_, ControlRecord::SnapshotFooter(_))))
        || replay.image.metadata_version().is_none()
    {
        return Err(damaged(path, "its snapshot is incomplete"));
    }
    if header.end_offset <= 0
        || !(0..=header.leader_epoch).contains(&header.epoch)
        || header.kraft_version != replay.quorum.kraft_version
    {
        return Err(damaged(path, "its header is inconsistent"));
    }
    let sha256 = checksum.map(|byte| format!("{byte:02x}")).concat();
    Ok(Backup { header, replay, bytes, sha256 })
}

fn damaged(path: &Path, reason: impl Display) -> Error {
    Damaged
        .error(format!("the backup {} is damaged or incomplete: {reason}", path.display()))
        .next("use another copy of the file, or an earlier backup")
}

fn line(from: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    from.take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
    Ok(line)
}

fn check_version(path: &Path, line: &[u8]) -> Result<()> {
    let version = str::from_utf8(line).ok().and_then(|line| line.strip_prefix(MAGIC));
    let name = path.display();
    match version.and_then(|version| version.trim_end().parse::<u32>().ok()) {
        Some(FORMAT_VERSION) => Ok(()),
        Some(version) => Err(Damaged
            .error(format!(
                "the backup {name} has format version {version}; this release reads version \
             {FORMAT_VERSION}"
            ))
            .next("use the release that wrote it, or a later one")),
        None => Err(Invalid
            .error(format!("{name} is not a backup, or its first line is damaged"))
            .next("name a file that `quorate backup` wrote; decompress or decrypt it first")),
    }
}

/// Returns the checksum that follows the first `len` bytes, if it matches them.
fn verified_checksum(
    file: &mut BufReader<Reader>,
    len: u64,
    progress: &dyn Fn(u64),
) -> io::Result<Option<[u8; 32]>> {
    let (mut content, mut digest) = (file.take(len), Sha256::new());
    while let chunk @ [_, ..] = content.fill_buf()? {
        digest.update(chunk);
        let consumed = chunk.len();
        content.consume(consumed);
        progress(len - content.limit());
    }
    let mut stored = Vec::new();
    file.take(CHECKSUM_BYTES).read_to_end(&mut stored)?;
    let computed: [u8; 32] = digest.finalize().into();
    Ok((stored == computed).then_some(computed))
}

fn next_batch(from: &mut impl Read) -> io::Result<Batch> {
    let mut bytes = vec![0; HEADER_LEN];
    from.read_exact(&mut bytes)?;
    let len = BatchHeader::parse(&bytes).map_err(io::Error::other)?.total_len();
    if !(HEADER_LEN..=MAX_BATCH_BYTES).contains(&len) {
        return Err(io::Error::other(format!("a batch has {len} bytes")));
    }
    bytes.resize(len, 0);
    from.read_exact(&mut bytes[HEADER_LEN..])?;
    Ok(Batch::parse(&Bytes::from(bytes)).map_err(io::Error::other)?.0)
}

#[cfg(test)]
mod tests {
    use quorate_storage::RealFs;
    use quorate_storage::mem_fs::MemFs;
    use quorate_wire::metadata::{ConfigRecord, MetadataRecord};

    use super::*;
    use crate::replay::files;

    fn kafkas(name: &str) -> Replay {
        let dirs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/dirs");
        files::directory(&RealFs, &dirs.join(name).join("n1"), &|_| ()).unwrap()
    }

    fn encode(replay: &Replay) -> (Header, Vec<u8>) {
        let header = Header {
            cluster_id: "cluster".to_owned(),
            end_offset: replay.end.offset.0,
            epoch: replay.end.epoch.0,
            leader_epoch: replay.end.epoch.0,
            created_ms: 1,
            kraft_version: replay.quorum.kraft_version,
            voters: vec![1, 2, 3],
        };
        let mut bytes = Vec::new();
        write(&mut bytes, &header, replay).unwrap();
        (header, bytes)
    }

    fn decode(bytes: &[u8]) -> Result<Backup> {
        let (fs, path) = (MemFs::default(), Path::new("/backup"));
        fs.install(path, bytes);
        read(&fs, path, &|_| ())
    }

    fn values(replay: &Replay) -> Vec<Bytes> {
        replay.image.snapshot().unwrap().collect()
    }

    #[test]
    fn a_backup_reads_back_as_written() {
        for name in ["run-full", "run-static", "run-snapshot-4.0.0"] {
            let replay = kafkas(name);
            let (header, bytes) = encode(&replay);
            let backup = decode(&bytes).unwrap();
            assert_eq!((backup.header, backup.replay.end), (header, replay.end));
            assert_eq!(backup.replay.quorum.voters, replay.quorum.voters);
            assert_eq!(values(&backup.replay), values(&replay));
        }
    }

    #[test]
    fn an_open_transaction_is_left_out() {
        let mut replay = kafkas("run-full");
        let before = values(&replay);
        let (name, value) = ("num.io.threads".to_owned(), Some("9".to_owned()));
        let records = [
            MetadataRecord::BeginTransaction(Default::default()),
            MetadataRecord::Config(ConfigRecord {
                resource_type: 4,
                name,
                value,
                ..Default::default()
            }),
        ];
        let records = records.map(|record| record.encode(0).unwrap());
        let batch = batch::encode_data(replay.end.offset.0, replay.end.epoch.0, 0, &records);
        replay.apply(&Batch::parse(&batch).unwrap().0).unwrap();
        let (_, bytes) = encode(&replay.finish().unwrap());
        assert_eq!(values(&decode(&bytes).unwrap().replay), before);
    }

    #[test]
    fn every_truncation_and_every_changed_byte_is_refused() {
        let (_, bytes) = encode(&kafkas("run-static"));
        for at in 0..bytes.len() {
            assert!(decode(&bytes[..at]).is_err(), "truncated to {at}");
            let mut changed = bytes.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(decode(&changed).is_err(), "changed at {at}");
        }
        assert!(decode(&[&bytes[..], b"\n"].concat()).is_err());
    }

    #[test]
    fn a_valid_checksum_does_not_excuse_invalid_content() {
        let (_, bytes) = encode(&kafkas("run-static"));
        let content = &bytes[..bytes.len() - 32];
        let sealed = |content: &[u8]| decode(&[content, &Sha256::digest(content)[..]].concat());
        assert!(sealed(content).is_ok());
        for len in 0..content.len() {
            assert!(sealed(&content[..len]).is_err(), "truncated to {len}");
        }
        let later = sealed(&[b"quorate-backup 2", &content[16..]].concat());
        assert!(later.err().unwrap().message.contains("format version 2"));
    }
}
