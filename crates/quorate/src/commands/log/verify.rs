//! `quorate log verify`: whether a directory is sound, what is lost if not, and what a start would do.

use std::io::Write;
use std::path::PathBuf;

use quorate_storage::repair::inspect;
use quorate_storage::verify::{AtStart, Damage, Verified};
use quorate_storage::{LOG_DIR, RealFs};
use serde_json::{Value, json};

use crate::commands::snapshot::{look, with_name};
use crate::failure::{Failure, fail_silently_if};
use crate::{say, units};

/// Checks a metadata log directory for damage, without changing it.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Reads every batch of every segment and checkpoint, and checks CRCs, offset continuity, epochs,
control records and the rules of Kafka's log reader. Also checks the other files, such as
meta.properties and quorum-state.

For each problem, reports the file, byte position and offset, what the node would do at startup,
and how much a truncation would discard. The directory is not changed or locked.

Exit codes:
  0  no damage was found
  1  damage was found, or the directory could not be read")]
pub(crate) struct Args {
    /// The metadata log directory (which contains meta.properties), or its __cluster_metadata-0.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let found = look(&args.dir).map_err(|failure| {
        failure.next(
            "specify the metadata.log.dir (or log.dirs) directory, which contains \
                 meta.properties",
        )
    })?;
    let dir = with_name(&args.dir);
    let dir = dir.parent().filter(|_| dir.ends_with(LOG_DIR)).unwrap_or(&dir);
    // A directory that cannot be inspected has its reason in the list of damage.
    let repair = found.damage.first().and_then(|_| inspect(&RealFs, dir).ok()?.repair);
    if args.json {
        let mut report = object(args, &found);
        report["repair"] = repair.as_ref().map(super::repair::to_json).into();
        say(out, &report.to_string())?;
    } else {
        let repair = repair.map(|repair| super::repair::summary(dir, &repair));
        let mut lines = lines(args, &found);
        let verdict = lines.pop();
        for line in lines.into_iter().chain(repair).chain(verdict) {
            say(out, &line)?;
        }
    }
    fail_silently_if(!found.damage.is_empty())
}

fn lines(args: &Args, found: &Verified) -> Vec<String> {
    let dir = args.dir.display();
    let mut lines: Vec<String> = found.damage.iter().map(line).collect();
    lines.extend(found.remarks.iter().map(|remark| format!("remark: {remark}")));
    let verdict = match found.damage.len() {
        0 => "no damage".to_owned(),
        1 => "DAMAGED in 1 place".to_owned(),
        n => format!("DAMAGED in {n} places"),
    };
    lines.push(format!(
        "{dir}: {verdict}; offsets {} to {}, {}; {}, {}, {} bytes verified",
        found.log_start,
        found.log_end,
        units::count(u64::try_from(found.checkpoints).unwrap_or(u64::MAX), "checkpoint"),
        units::count(found.batches, "batch"),
        units::count(found.records, "record"),
        found.bytes
    ));
    lines
}

fn line(damage: &Damage) -> String {
    let position = damage.position.map(|at| format!(", position {at}")).unwrap_or_default();
    let offset = damage.offset.map(|at| format!(", offset {at}")).unwrap_or_default();
    let at_start = match &damage.at_start {
        AtStart::Refuses => "the node will refuse to start".to_owned(),
        AtStart::Repairs if damage.path.ends_with(LOG_DIR) => {
            "the node needs a leader to repair it".to_owned()
        }
        AtStart::Repairs => "the node will rebuild the file at startup".to_owned(),
        AtStart::SetsAside => "the node will quarantine the file at startup".to_owned(),
        AtStart::Ignores => "the node will start anyway".to_owned(),
        AtStart::Cuts(loss) => {
            let readable = match loss.readable_to {
                Some(end) => {
                    format!(", including readable batches up to offset {end}, which it quarantines")
                }
                None => ", which contain no readable batch".to_owned(),
            };
            format!(
                "at startup the node will truncate the log to offset {} and remove {} \
                     bytes{readable}",
                loss.end, loss.bytes
            )
        }
    };
    format!("damage: {}{position}{offset}: {}; {at_start}", damage.path.display(), damage.reason)
}

fn object(args: &Args, found: &Verified) -> Value {
    let damage = found.damage.iter().map(|damage| {
        let mut shown = json!({
            "file": damage.path.display().to_string(),
            "position": damage.position,
            "offset": damage.offset.map(|offset| offset.0),
            "reason": damage.reason,
            "atStart": match &damage.at_start {
                AtStart::Cuts(_) => "cut",
                AtStart::Refuses => "refuse",
                AtStart::Repairs => "repair",
                AtStart::SetsAside => "set-aside",
                AtStart::Ignores => "ignore",
            },
        });
        if let AtStart::Cuts(loss) = &damage.at_start {
            shown["endAfterCut"] = loss.end.0.into();
            shown["bytesLost"] = loss.bytes.into();
            shown["readableTo"] = loss.readable_to.map(|end| end.0).into();
        }
        shown
    });
    json!({
        "directory": args.dir.display().to_string(),
        "sound": found.damage.is_empty(),
        "logStartOffset": found.log_start.0,
        "logEndOffset": found.log_end.0,
        "checkpoints": found.checkpoints,
        "batches": found.batches,
        "records": found.records,
        "bytes": found.bytes,
        "damage": damage.collect::<Vec<_>>(),
        "remarks": found.remarks,
    })
}
