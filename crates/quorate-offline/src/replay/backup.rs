//! The backup of a controller's metadata. `docs/reference/files.md` describes the format.

use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use quorate_admin::Admin;
use quorate_admin::download::Source;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_storage::FileSystem;
pub use quorate_storage::backup::FORMAT_VERSION;
use quorate_storage::backup::{self as frame, Reader, Writer};
use quorate_wire::batch;
use quorate_wire::control::{
    ControlRecord, KRaftVersionRecord, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord,
};
use serde::{Deserialize, Serialize};

use super::{Replay, quorum};
use crate::ErrorKind::Remote;
use crate::{Error, OnProgress, Progress, Result, clock};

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

/// Reads the committed metadata of a running quorum, and describes its origin. Returns `None` if
/// the quorum is that of an application.
pub fn download(
    admin: &Admin,
    source: Source,
    timeout: Duration,
    progress: OnProgress<'_>,
) -> Result<Option<(Header, Replay)>> {
    let read = source.read(admin, timeout, |leader, download| -> Result<_> {
        if download.is_application() {
            return Ok(None);
        }
        let cluster_id = download.cluster_id()?;
        Ok(Some((cluster_id, leader.clone(), quorum::replay(leader, download, progress)?)))
    });
    let Some((cluster_id, leader, replay)) = read? else { return Ok(None) };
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
    Ok(Some((header, replay)))
}

/// Writes a complete backup of `replay`.
pub fn write(out: &mut dyn Write, header: &Header, replay: &Replay) -> io::Result<()> {
    let values = replay.image.snapshot();
    let mut values = values.ok_or_else(|| io::Error::other("the log has no metadata yet"))?;
    let mut out = Writer::new(out, &serde_json::to_string(header)?)?;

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
    out.put(&control(0, &records)?)?;
    let mut offset = Offset::ZERO.plus(records.len());
    while values.len() > 0 {
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(value) = values.next()
        {
            bytes += value.len();
            chunk.push(value);
        }
        out.put(&batch::encode_data(offset.0, epoch, time_ms, &chunk))?;
        offset = offset.plus(chunk.len());
    }
    out.put(&control(
        offset.0,
        &[ControlRecord::SnapshotFooter(SnapshotFooterRecord::default())],
    )?)?;
    out.finish()
}

/// Verifies the checksum of a backup, and then replays all its records.
pub fn read(fs: &impl FileSystem, path: &Path, progress: OnProgress<'_>) -> Result<Backup> {
    let file = Reader::open(fs, path)?;
    let progress = |bytes| progress(Progress::File { path, bytes });
    let sha256 = file.verify(&progress)?;
    let header: Header = serde_json::from_slice(&file.header)
        .map_err(|error| damaged(path, &format!("invalid header: {error}")))?;
    let mut batches = file.batches(progress).map(|batch| batch.map_err(Error::from));
    let mut replay = Replay::new();
    replay
        .load(OffsetAndEpoch::new(Offset(header.end_offset), Epoch(header.epoch)), &mut batches)?;
    if replay.image.metadata_version().is_none() {
        return Err(damaged(path, "its snapshot is incomplete"));
    }
    if header.end_offset <= 0
        || !(0..=header.leader_epoch).contains(&header.epoch)
        || header.kraft_version != replay.quorum.kraft_version
    {
        return Err(damaged(path, "its header is inconsistent"));
    }
    Ok(Backup { header, replay, bytes: file.bytes, sha256 })
}

fn damaged(path: &Path, reason: &str) -> Error {
    frame::Error::damaged(path, reason).into()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_storage::RealFs;
    use quorate_storage::mem_fs::MemFs;
    use quorate_wire::batch::Batch;
    use quorate_wire::metadata::{ConfigRecord, MetadataRecord};
    use sha2::{Digest as _, Sha256};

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
