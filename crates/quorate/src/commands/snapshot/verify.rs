//! `quorate snapshot verify`: whether the snapshots of a directory are whole.

use std::io::Write;
use std::path::{Path, PathBuf};

use quorate_storage::verify::{AtStart, Damage, Verified, VerifiedSnapshot};
use quorate_storage::{LOG_DIR, RealFs, SnapshotFile, StorageError};
use serde_json::{Value, json};

use super::list;
use crate::failure::{Failure, fail_silently_if};
use crate::{say, units};

/// Checks the snapshots in a directory for damage.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Reads every batch of every checkpoint, and checks CRCs, batch order, the snapshot header and
footer, and the rules of Kafka's reader. For a damaged snapshot, reports the byte position, what
the node would do at startup, and the next step.

Given a directory, also reads the log to find out which snapshots are needed; use `quorate log
verify` to check the log itself. Given a file, reads only that file. Nothing is changed or
locked.

Exit codes:
  0  all snapshots are valid
  1  a snapshot is damaged or unreadable, or the node would refuse the snapshots and log")]
pub(crate) struct Args {
    /// The metadata log directory (which contains meta.properties), its __cluster_metadata-0, or a
    /// single checkpoint file.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
}

/// A checkpoint, and what is wrong with it.
struct Judged {
    path: PathBuf,
    bytes: u64,
    contents: Result<(u64, u64), (u64, String)>,
    at_start: Option<AtStart>,
}

/// All that was looked at.
#[derive(Default)]
struct Findings {
    judged: Vec<Judged>,
    misnamed: Vec<PathBuf>,
    /// Why else than for a damaged checkpoint a start refuses the log directory.
    refusals: Vec<Damage>,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let is_file = !args.dir.is_dir() && (args.dir.is_file() || super::is_checkpoint(&args.dir));
    let findings = match is_file {
        true => Findings { judged: vec![file(&args.dir)?], ..Findings::default() },
        false => directory(&args.dir)?,
    };
    let Findings { judged, misnamed, refusals } = &findings;
    if args.json {
        say(out, &object(args, is_file, &findings).to_string())?;
    } else {
        judged.iter().try_for_each(|judged| say(out, &judged.line()))?;
        for Damage { path, reason, .. } in refusals {
            say(out, &format!("refused: {}: {reason}", path.display()))?;
        }
        for path in misnamed {
            let path = path.display();
            let next = "Quorate ignores it, but Kafka would not start; move it elsewhere";
            say(out, &format!("remark: {path} has an invalid checkpoint name: {next}"))?;
        }
        let damaged = judged.iter().filter(|judged| judged.contents.is_err()).count();
        let verdict = match (judged.len(), damaged) {
            (0, _) => String::new(),
            (1, 0) => ", valid".to_owned(),
            (_, 0) => ", all valid".to_owned(),
            (_, n) => format!(", DAMAGED: {n}"),
        };
        let all = units::count(u64::try_from(judged.len()).unwrap_or(u64::MAX), "checkpoint");
        let refused = if refusals.is_empty() { "" } else { "; the node will REFUSE to start" };
        say(out, &format!("{}: {all}{verdict}{refused}", args.dir.display()))?;
    }
    fail_silently_if(!refusals.is_empty() || judged.iter().any(|judged| judged.contents.is_err()))
}

/// The checkpoints of a directory, and the files that are misnamed.
fn directory(dir: &Path) -> Result<Findings, Failure> {
    let log_dir = super::log_dir(dir)?;
    let found = super::look(dir)?;
    let checkpoints = found.bootstrap.iter().chain(&found.snapshots);
    let judged: Vec<Judged> = checkpoints.map(|snapshot| Judged::of(snapshot, &found)).collect();
    let unreadable =
        |error: std::io::Error| Failure::new(format!("cannot list {}: {error}", log_dir.display()));
    let mut misnamed = Vec::new();
    for file in std::fs::read_dir(&log_dir).map_err(unreadable)? {
        let path = file.map_err(unreadable)?.path();
        if list::other_kind(&super::file_name(&path)).1 == Some(list::MISNAMED) {
            misnamed.push(path);
        }
    }
    misnamed.sort();
    let mut refusals = found.damage;
    refusals.retain(|damage| {
        damage.at_start == AtStart::Refuses
            && damage.path.parent().is_some_and(|dir| dir.ends_with(LOG_DIR))
            && !judged.iter().any(|it| it.path == damage.path && it.contents.is_err())
    });
    Ok(Findings { judged, misnamed, refusals })
}

/// A checkpoint alone.
fn file(path: &Path) -> Result<Judged, Failure> {
    super::check_file(path)?;
    let disk = |error: StorageError| Failure::new(error.to_string());
    let Some(file) = SnapshotFile::open(&RealFs, path).map_err(disk)? else {
        return Err(Failure::new(format!("{} does not exist", path.display())));
    };
    let meter = super::Meter::new(true);
    let checked = file.check(&mut |batch| meter.at(path, batch.position()));
    let contents = match checked {
        Ok(summary) => Ok((summary.batches, summary.records)),
        Err(StorageError::Corrupt { position, reason, .. }) => Err((position, reason)),
        Err(error) => return Err(disk(error)),
    };
    let bytes = file.snapshot().size;
    Ok(Judged { path: path.to_owned(), bytes, contents, at_start: None })
}

impl Judged {
    fn of(snapshot: &VerifiedSnapshot, found: &Verified) -> Judged {
        let damage = found.damage.iter().find(|damage| damage.path == snapshot.path);
        let contents = match &snapshot.contents {
            Ok(contents) => Ok((contents.batches, contents.records)),
            // A start says more of it: whether it is needed, and why.
            Err((position, reason)) => {
                let reason = damage.map_or(reason, |damage| &damage.reason);
                Err((*position, reason.clone()))
            }
        };
        Judged {
            path: snapshot.path.clone(),
            bytes: snapshot.snapshot.size,
            contents,
            at_start: damage.map(|damage| damage.at_start.clone()),
        }
    }

    fn line(&self) -> String {
        let path = self.path.display();
        match &self.contents {
            Ok((batches, records)) => format!(
                "valid: {path}: {}, {}, {}",
                units::count(*batches, "batch"),
                units::count(*records, "record"),
                units::bytes(self.bytes)
            ),
            Err((position, reason)) => {
                format!("damage: {path}, position {position}: {reason}; {}", self.next())
            }
        }
    }

    /// What a start does, and what to do.
    fn next(&self) -> &'static str {
        match &self.at_start {
            // The reason has the next step.
            Some(AtStart::Refuses) => "the node will refuse to start",
            Some(AtStart::SetsAside) => {
                "the node will quarantine it at startup, because its records are still \
                     available; check the disk, and delete the renamed file once you have \
                     diagnosed it"
            }
            Some(_) => {
                "check the disk, and run `quorate log verify` to see how the node will recover"
            }
            None => {
                "run `quorate snapshot verify` on its directory to see whether the node \
                     needs this file"
            }
        }
    }
}

fn object(args: &Args, is_file: bool, findings: &Findings) -> Value {
    let Findings { judged, misnamed, refusals } = findings;
    let refusals = refusals
        .iter()
        .map(|it| json!({ "file": it.path.display().to_string(), "reason": it.reason }));
    let snapshots = judged.iter().map(|judged| {
        let mut shown = json!({
            "file": judged.path.display().to_string(),
            "bytes": judged.bytes,
            "whole": judged.contents.is_ok(),
        });
        match &judged.contents {
            Ok((batches, records)) => {
                shown["batches"] = (*batches).into();
                shown["records"] = (*records).into();
            }
            Err((position, reason)) => {
                shown["position"] = (*position).into();
                shown["reason"] = reason.as_str().into();
                shown["next"] = judged.next().into();
            }
        }
        shown
    });
    let what = if is_file { "file" } else { "directory" };
    let misnamed = misnamed.iter().map(|path| path.display().to_string());
    json!({
        what: args.dir.display().to_string(),
        "whole": judged.iter().all(|judged| judged.contents.is_ok()),
        "snapshots": snapshots.collect::<Vec<_>>(),
        "refusals": refusals.collect::<Vec<_>>(),
        "misnamed": misnamed.collect::<Vec<_>>(),
    })
}
