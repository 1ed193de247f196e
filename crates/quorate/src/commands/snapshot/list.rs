//! `quorate snapshot list`: which snapshots a directory has.

use std::io::Write;
use std::path::{Path, PathBuf};

use quorate_core::OffsetAndEpoch;
use quorate_offline::clock;
use quorate_storage::checkpoint::BOOTSTRAP_FILE;
use quorate_storage::verify::Verified;
use quorate_storage::{RealFs, Snapshots, checkpoint};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::say;

/// Lists the snapshots in a directory, and shows which one is loaded at startup.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
OFFSET-EPOCH.checkpoint holds the state after applying all records below OFFSET. EPOCH and
LastRecordTime are those of the last of these records.

Kinds:
  snapshot     a valid snapshot
  DAMAGED      a snapshot that fails verification
  bootstrap    the initial voters and records, written by formatting
  part         being written or downloaded, or left by a crash; deleted at startup
  quarantined  renamed after damage was found, and kept for diagnosis (JSON: set-aside)
  deleted      marked for deletion by Kafka, which removes it after a minute
  obsolete     older than the log start; deleted at startup (JSON: removed-at-a-start)
  misnamed     not a valid checkpoint name; Quorate ignores it, but Kafka would not start

Reads all snapshots and the log, unless --quick is given. The directory is not changed or
locked.

Exit codes:
  0  the snapshots were listed, even if some are damaged (see `quorate snapshot verify`)
  1  the directory could not be read")]
pub(crate) struct Args {
    /// The metadata log directory (which contains meta.properties), or its __cluster_metadata-0.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// Read only names, sizes and headers, without counting records or checking for damage.
    #[arg(long)]
    quick: bool,
}

/// A line of the list.
struct Entry {
    name: String,
    id: Option<OffsetAndEpoch>,
    bytes: u64,
    records: Option<u64>,
    timestamp: Option<i64>,
    kind: &'static str,
    damage: Option<(u64, String)>,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let log_dir = super::log_dir(&args.dir)?;
    let (mut entries, found) = match args.quick {
        true => (names(&args.dir, &log_dir)?, None),
        false => {
            let found = super::look(&args.dir)?;
            (read(&found), Some(found))
        }
    };
    entries.extend(others(&log_dir)?);
    if args.json {
        return say(out, &object(args, &entries, found.as_ref()).to_string());
    }
    table(&entries, found.as_ref(), out)?;
    match found {
        Some(found) => say(out, &verdict(&found)),
        None => Ok(()),
    }
}

/// Snapshots that were read as a start does.
fn read(found: &Verified) -> Vec<Entry> {
    let entry = |snapshot: &quorate_storage::verify::VerifiedSnapshot| {
        let id = snapshot.snapshot.id;
        let (contents, damage) = match &snapshot.contents {
            Ok(contents) => (Some(contents), None),
            Err(damage) => (None, Some(damage.clone())),
        };
        let name = super::file_name(&snapshot.path);
        Entry {
            id: (name != BOOTSTRAP_FILE).then_some(id),
            name,
            bytes: snapshot.snapshot.size,
            records: contents.map(|contents| contents.records),
            timestamp: contents.map(|contents| contents.last_contained_log_timestamp),
            kind: match (id, &damage) {
                (_, Some(_)) => "DAMAGED",
                (checkpoint::BOOTSTRAP, None) => "bootstrap",
                (id, None) if id.offset < found.log_start => OBSOLETE,
                _ => "snapshot",
            },
            damage,
        }
    };
    found.bootstrap.iter().chain(&found.snapshots).map(entry).collect()
}

/// Snapshots by their names and headers.
fn names(dir: &Path, log_dir: &Path) -> Result<Vec<Entry>, Failure> {
    let snapshots = Snapshots::new(RealFs, log_dir);
    let list = snapshots.list().map_err(|error| Failure::new(error.to_string()))?;
    let beside_the_log = std::fs::metadata(dir.join(BOOTSTRAP_FILE)).ok().map(|metadata| Entry {
        name: BOOTSTRAP_FILE.to_owned(),
        id: None,
        bytes: metadata.len(),
        records: None,
        timestamp: None,
        kind: "bootstrap",
        damage: None,
    });
    let entry = |snapshot: quorate_storage::Snapshot| Entry {
        name: checkpoint::file_name(snapshot.id),
        id: Some(snapshot.id),
        bytes: snapshot.size,
        records: None,
        // One whose header does not read has no time; it is not judged here.
        timestamp: snapshots
            .header(snapshot.id)
            .ok()
            .flatten()
            .map(|header| header.last_contained_log_timestamp),
        kind: if snapshot.id == checkpoint::BOOTSTRAP { "bootstrap" } else { "snapshot" },
        damage: None,
    };
    let in_the_log = list.bootstrap.into_iter().chain(list.snapshots).map(entry);
    Ok(beside_the_log.into_iter().chain(in_the_log).collect())
}

/// What else has to do with snapshots.
fn others(log_dir: &Path) -> Result<Vec<Entry>, Failure> {
    let unreadable =
        |error: std::io::Error| Failure::new(format!("cannot list {}: {error}", log_dir.display()));
    let mut entries = Vec::new();
    for file in std::fs::read_dir(log_dir).map_err(unreadable)? {
        let file = file.map_err(unreadable)?;
        let name = file.file_name().to_string_lossy().into_owned();
        let (id, Some(kind)) = other_kind(&name) else { continue };
        // One that has just gone is not there.
        let Ok(metadata) = file.metadata() else { continue };
        let (bytes, records, timestamp) = (metadata.len(), None, None);
        entries.push(Entry { name, id, bytes, records, timestamp, kind, damage: None });
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

/// What a file is that has to do with snapshots, by its name, and is none. Its id too, if it has one.
pub(super) fn other_kind(name: &str) -> (Option<OffsetAndEpoch>, Option<&'static str>) {
    // OFFSET-EPOCH, of a part with a number behind.
    let id = name.get(..31).and_then(|id| checkpoint::parse_file_name(&format!("{id}.checkpoint")));
    let kind = match id {
        Some(_) if name.ends_with(".checkpoint.part") => Some("part"),
        Some(_) if name.ends_with(".checkpoint.deleted") => Some("deleted"),
        Some(_) if name.ends_with(".damaged") => Some(QUARANTINED),
        _ if checkpoint::parse_file_name(name).is_some() => None,
        _ => name.contains(".checkpoint").then_some(MISNAMED),
    };
    (id, kind)
}

pub(super) const MISNAMED: &str = "misnamed";
const OBSOLETE: &str = "obsolete";
const QUARANTINED: &str = "quarantined";

/// The name of a kind in JSON output, which scripts depend on.
fn json_kind(kind: &str) -> String {
    match kind {
        OBSOLETE => "removed-at-a-start".to_owned(),
        QUARANTINED => "set-aside".to_owned(),
        _ => kind.to_lowercase(),
    }
}

/// The snapshot that a start begins with.
fn start_of(found: &Verified) -> Option<OffsetAndEpoch> {
    found.latest_snapshot.filter(|_| !found.is_refused())
}

fn verdict(found: &Verified) -> String {
    if found.is_refused() {
        return "the node will refuse to start; run `quorate log verify` for details".to_owned();
    }
    let loaded = found.latest_snapshot.map_or("no snapshot".into(), |id| format!("snapshot {id}"));
    format!("startup loads {loaded}; the log has offsets {} to {}", found.log_start, found.log_end)
}

fn table(entries: &[Entry], found: Option<&Verified>, out: &mut dyn Write) -> Result<(), Failure> {
    const HEADER: [&str; 7] =
        ["Name", "Offset", "Epoch", "Bytes", "Records", "LastRecordTime", "Kind"];
    let begins = found.and_then(start_of);
    let known = |number: Option<String>| number.unwrap_or_else(|| "-".to_owned());
    let mut rows = vec![HEADER.map(str::to_owned)];
    rows.extend(entries.iter().map(|entry| {
        let is_start = begins.is_some() && begins == entry.id && entry.kind == "snapshot";
        let kind = match &entry.damage {
            Some((position, reason)) => format!("DAMAGED at position {position}: {reason}"),
            None if is_start => format!("{}, loaded at startup", entry.kind),
            None => entry.kind.to_owned(),
        };
        [
            entry.name.clone(),
            known(entry.id.map(|id| id.offset.to_string())),
            known(entry.id.map(|id| id.epoch.to_string())),
            entry.bytes.to_string(),
            known(entry.records.map(|records| records.to_string())),
            // 0 is what a formatter writes, -1 what nobody knows.
            known(entry.timestamp.filter(|ms| *ms > 0).map(clock::utc)),
            kind,
        ]
    }));
    crate::terminal::table(&rows, out)
}

fn object(args: &Args, entries: &[Entry], found: Option<&Verified>) -> Value {
    let begins = found.and_then(start_of);
    let snapshots = entries.iter().map(|entry| {
        let mut shown = json!({
            "name": entry.name,
            "offset": entry.id.map(|id| id.offset.0),
            "epoch": entry.id.map(|id| id.epoch.0),
            "bytes": entry.bytes,
            "records": entry.records,
            "lastContainedLogTimestamp": entry.timestamp,
            "kind": json_kind(entry.kind),
        });
        if let Some((position, reason)) = &entry.damage {
            shown["damage"] = json!({ "position": position, "reason": reason });
        }
        shown
    });
    let mut object = json!({
        "directory": args.dir.display().to_string(),
        "snapshots": snapshots.collect::<Vec<_>>(),
    });
    if let Some(found) = found {
        object["atStart"] = match found.is_refused() {
            true => json!({ "refused": true }),
            false => json!({ "refused": false, "snapshot": begins.map(checkpoint::file_name) }),
        };
        object["logStartOffset"] = found.log_start.0.into();
        object["logEndOffset"] = found.log_end.0.into();
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_keep_their_json_names() {
        let names = [OBSOLETE, QUARANTINED, "DAMAGED"].map(json_kind);
        assert_eq!(names, ["removed-at-a-start", "set-aside", "damaged"]);
    }
}
