//! `quorate log repair`: shows whether a directory has lost synced data, and accepts the loss.

use std::io::Write;
use std::path::{Path, PathBuf};

use quorate_offline::repair::Peers;
use quorate_storage::repair::{self, Inspection, Repair};
use quorate_storage::{LOG_DIR, RealFs, StorageError};
use serde_json::{Value, json};

use crate::commands::config::Source;
use crate::failure::{Exit, Failure, fail_silently_if};
use crate::say;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
A node that has lost synced data repairs itself from the leader, and does not vote until then. That
needs no command: start the node and the other voters. Without --accept-loss, this command only
reports the state and changes nothing. For a report that contacts no other voter, FILE may be the
metadata log directory instead of the configuration.

If too few intact voters are left to elect a leader, use `quorate recover`. It compares all logs with
the brokers' disks, and names each loss first. See docs/operating/recover.md.

--accept-loss ignores those disks, so brokers may delete topics. The node then votes with the
records it has left, so acknowledged records may be lost for good. Stop the node, back up its
directory, and start every voter that still exists. Each voter that does not respond must be named
with --lost-voter, and must never be started on its old directory again. If several voters are
under repair, begin with the one whose usable log has the highest last epoch, then end offset.

An empty voter waits until every other voter has responded. If the cluster has never run, and a
voter cannot start yet, accept the loss on each running voter in turn. Nothing is lost then, and the
missing voter may start later.

Examples:
  quorate log repair -c controller.properties
  quorate log repair -c controller.properties --accept-loss  # a sole voter
  quorate log repair -c controller.properties --accept-loss --lost-voter 3

Exit codes: 0 no repair is needed, or the loss was accepted; 1 a repair is needed, or the request
was refused; 2 the directory is unusable or in use.")]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// End the repair without restoring the lost records.
    #[arg(long)]
    accept_loss: bool,
    /// A voter whose data is permanently lost; may be repeated.
    #[arg(long, value_name = "ID", value_delimiter = ',', requires = "accept_loss")]
    lost_voter: Vec<i32>,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let path = args.source.path();
    let config = if path.is_dir() { None } else { Some(args.source.load()?) };
    let dir = match &config {
        Some(config) => &config.metadata_dir,
        None if !args.accept_loss => {
            path.parent().filter(|_| path.ends_with(LOG_DIR)).unwrap_or(path)
        }
        None => {
            return Err(Failure::new("--accept-loss needs the configuration to find the voters")
                .next("pass --config FILE instead of the directory"));
        }
    };
    let found = repair::inspect(&RealFs, dir).map_err(unusable)?;
    let mut report =
        Report { dir, found, peers: None, quarantined: Vec::new(), is_accepted: false };
    if let (Some(config), Some(_)) = (&config, &report.found.repair) {
        let peers = report.peers.insert(Peers::contact(&RealFs, config)?);
        if args.accept_loss {
            peers.accept_loss(&RealFs, config, &args.lost_voter)?;
            report.is_accepted = true;
        }
    }
    report.quarantined = repair::quarantined(&RealFs, dir).map_err(unusable)?;
    let lines = if args.json { vec![report.json().to_string()] } else { report.lines() };
    lines.iter().try_for_each(|line| say(out, line))?;
    // The reason is on stdout already.
    fail_silently_if(report.needs_repair())
}

/// Describes a repair in one line, for this and other commands.
pub(crate) fn summary(dir: &Path, repair: &Repair) -> String {
    let end = match repair.is_log_intact {
        true => "every voter has reported its epoch",
        false => "a leader has restored its log",
    };
    let (dir, reason) = (dir.display(), &repair.reason);
    format!("{dir} is under repair: {reason}. The node does not vote until {end}.")
}

pub(super) fn to_json(repair: &Repair) -> Value {
    json!({
        "reason": repair.reason,
        "syncedOffset": repair.synced.map(|synced| synced.offset.0),
        "syncedEpoch": repair.synced.map(|synced| synced.epoch.0),
        "voteUnknown": repair.is_vote_unknown,
    })
}

fn unusable(error: StorageError) -> Failure {
    Failure::new(error.to_string()).exit(Exit::Directory)
}

struct Report<'a> {
    dir: &'a Path,
    found: Inspection,
    peers: Option<Peers>,
    quarantined: Vec<PathBuf>,
    is_accepted: bool,
}

impl Report<'_> {
    fn needs_repair(&self) -> bool {
        self.found.repair.is_some() && !self.is_accepted
    }

    fn lines(&self) -> Vec<String> {
        let Inspection { repair, log_start, log_end, last_epoch, .. } = &self.found;
        let dir = self.dir.display();
        let mut lines = vec![match repair {
            None => format!("{dir} needs no repair."),
            Some(repair) if self.is_accepted => format!("Accepted the loss: {}.", repair.reason),
            Some(repair) => summary(self.dir, repair),
        }];
        lines
            .push(format!("Usable log: offsets {log_start} to {log_end}, last epoch {last_epoch}"));
        let synced = repair.as_ref().and_then(|repair| repair.synced).map(|synced| synced.offset);
        if let Some(synced) = synced.filter(|synced| synced > log_end) {
            lines.push(format!("Missing here: offsets {log_end} to at least {synced}"));
        }
        lines
            .extend(self.quarantined.iter().map(|path| format!("Quarantined: {}", path.display())));
        if let Some(peers) = &self.peers {
            lines.extend(
                peers.voters.iter().map(|(id, state)| format!("Voter {id}: {}", state.name())),
            );
            lines.push(peers.next_step(self.is_accepted).to_owned());
        }
        lines
    }

    fn json(&self) -> Value {
        let voters = self.peers.as_ref().map(|peers| {
            let voters = peers.voters.iter();
            voters.map(|(id, state)| json!({ "id": id, "state": state.name() })).collect::<Value>()
        });
        let quarantined = self.quarantined.iter().map(|path| path.display().to_string());
        json!({
            "directory": self.dir.display().to_string(),
            "underRepair": self.needs_repair(),
            "lossAccepted": self.is_accepted,
            "repair": self.found.repair.as_ref().map(to_json),
            "logStartOffset": self.found.log_start.0,
            "logEndOffset": self.found.log_end.0,
            "lastEpoch": self.found.last_epoch.0,
            "quarantined": quarantined.collect::<Value>(),
            "leaderId": self.peers.as_ref().and_then(|peers| peers.leader),
            "otherVoters": voters,
        })
    }
}
