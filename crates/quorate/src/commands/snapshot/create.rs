//! `quorate snapshot create`: a running node makes a snapshot now.

use std::io::{IsTerminal as _, Write};
use std::time::Duration;

use quorate_admin::{CreatedSnapshot, block_on, create_snapshot};
use quorate_core::{Endpoint, OffsetAndEpoch};
use quorate_rpc::create_snapshot::{SnapshotAnswer, SnapshotOutcome};
use quorate_storage::checkpoint;
use serde_json::json;

use crate::failure::Failure;
use crate::{client, say, units};

/// Has a running node make a snapshot of what it has applied, and waits until it is durable.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Nodes make snapshots of their own accord: after metadata.log.max.record.bytes.between.snapshots bytes of records, or
metadata.log.max.snapshot.interval.ms. This is for before: a copy to take away, or a log to shorten now.

Examples:
  quorate snapshot create --bootstrap-controller c1:9093
  quorate snapshot create --json --bootstrap-controller c1:9093 | jq -r .name

The snapshot is made by the node that is asked, of its own state; leader or not makes no difference. There is one at a time,
and no new one if nothing was applied since the last: then it names that, and `isNew` is false. A node keeps a few that it was
asked for since its start, and makes others when metadata.max.retention.bytes or .ms have cleaned one of them. Progress is shown
on stderr. A command that ends early, or loses its connection, leaves the node at work.

Exit codes: 0 the snapshot is durable, and stdout has its name; 1 there is none: stderr says why, and what to do.")]
pub(crate) struct Args {
    /// The node: HOST:PORT.
    #[arg(long, value_name = "HOST:PORT", required = true)]
    bootstrap_controller: String,
    /// One JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// How long to wait for it, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = clap::value_parser!(u64).range(1..=604_800))]
    timeout: u64,
}

/// The intervals between progress reports.
const ON_A_TERMINAL: Duration = Duration::from_secs(1);
const OTHERWISE: Duration = Duration::from_secs(5);

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let endpoint = client::endpoint(&args.bootstrap_controller)?;
    let interval = if std::io::stderr().is_terminal() { ON_A_TERMINAL } else { OTHERWISE };
    let timeout = Duration::from_secs(args.timeout);
    let created = block_on(create_snapshot(&endpoint, timeout, interval, |response, waited| {
        let _ = writeln!(std::io::stderr(), "{}", progress(response, waited));
    }));
    let CreatedSnapshot { id, is_new, bytes, records, elapsed, .. } =
        created.map_err(|error| match error.snapshot_response() {
            Some(response) => refusal(&endpoint, response),
            None => error.into(),
        })?;
    let name = checkpoint::file_name(id);
    let ms = elapsed.map(|elapsed| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX));
    if args.json {
        let object = json!({
            "name": name,
            "isNew": is_new,
            "offset": id.offset.0,
            "epoch": id.epoch.0,
            "records": records,
            "bytes": bytes,
            "elapsedMs": ms,
        });
        return say(out, &object.to_string());
    }
    if !is_new {
        return say(out, &format!("{name}: {bytes} bytes, the latest: nothing was applied since"));
    }
    let records = records.map(|records| format!("{}, ", units::count(records, "record")));
    let took = ms.map(|ms| format!(", {ms} ms")).unwrap_or_default();
    say(out, &format!("{name}: {}{bytes} bytes{took}", records.unwrap_or_default()))
}

fn progress(answer: &SnapshotAnswer, waited: Duration) -> String {
    match (answer.id, answer.records) {
        (Some(id), Some(records)) => {
            let records = units::count(records, "record");
            let elapsed = answer.elapsed.unwrap_or(waited);
            let ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX).max(1);
            let rate = units::bytes(answer.bytes.saturating_mul(1000) / ms);
            let bytes = units::bytes(answer.bytes);
            format!("snapshot {id}: {records}, {bytes} in {} s, {rate}/s", elapsed.as_secs())
        }
        _ => format!("waiting for the state machine, {} s", waited.as_secs()),
    }
}

/// Why there is none, and what to do.
fn refusal(endpoint: &Endpoint, answer: &SnapshotAnswer) -> Failure {
    let name = |id: Option<OffsetAndEpoch>| {
        id.map_or("the latest snapshot".to_owned(), checkpoint::file_name)
    };
    let (what, next) = match &answer.outcome {
        SnapshotOutcome::NothingNew => (
            "nothing has been applied yet".to_owned(),
            "`quorate quorum describe` tells why: there is no leader, nothing is committed, or a snapshot is being downloaded; ask \
             again after that"
                .to_owned(),
        ),
        SnapshotOutcome::NoneToGive => (
            "its state machine has no snapshot to give".to_owned(),
            "within a transaction of the log ask again in a moment; otherwise its log tells which record it does not \
             understand, or the program that embeds it makes none"
                .to_owned(),
        ),
        SnapshotOutcome::UnderWay => (
            format!("{} is being written already: {}", name(answer.id), units::bytes(answer.bytes)),
            "wait for it: `quorate quorum describe` shows when it is the latest; then ask again for a later one".to_owned(),
        ),
        SnapshotOutcome::TooMany => (
            "it still keeps as many snapshots as may be asked for".to_owned(),
            "lower metadata.max.retention.bytes or metadata.max.retention.ms, so that older ones are cleaned; the node goes on \
             making snapshots of its own accord"
                .to_owned(),
        ),
        SnapshotOutcome::Busy => (
            "too many wait for a snapshot already".to_owned(),
            "ask again in a moment".to_owned(),
        ),
        SnapshotOutcome::Failed(reason) => (
            format!("the snapshot was given up: {reason}"),
            "look at the disk of its metadata.log.dir, and at its log, which tells whether the node goes on".to_owned(),
        ),
        SnapshotOutcome::Overtaken => (
            "a later snapshot came from the leader meanwhile, and took the place of the log".to_owned(),
            "that one is the latest: `quorate quorum describe` shows it".to_owned(),
        ),
        SnapshotOutcome::Unknown => (
            format!("it knows nothing of {} any more: it was started anew", name(answer.id)),
            "ask again".to_owned(),
        ),
        SnapshotOutcome::Stopping => {
            ("it is stopping".to_owned(), "ask another controller, or this one when it is back".to_owned())
        }
        SnapshotOutcome::Made
        | SnapshotOutcome::Writing | SnapshotOutcome::Waiting => (
            format!("it answers `{}` without a snapshot", answer.outcome.name()),
            "is its version a later one than that of this command?".to_owned(),
        ),
    };
    Failure::new(format!("{endpoint}: {what}")).next(next)
}

#[cfg(test)]
mod tests {
    use quorate_core::{Epoch, Offset};

    use super::*;

    #[test]
    fn each_refusal_has_a_next_step() {
        let endpoint = Endpoint::new("c1", 9093);
        let id = OffsetAndEpoch::new(Offset(42), Epoch(3));
        let with = |outcome, id| {
            refusal(&endpoint, &SnapshotAnswer { id, ..SnapshotAnswer::from(outcome) }).message
        };
        let file = "00000000000000000042-0000000003.checkpoint";
        for (outcome, id, said) in [
            (SnapshotOutcome::NothingNew, None, "nothing has been applied yet".to_owned()),
            (SnapshotOutcome::UnderWay, Some(id), format!("{file} is being written already")),
            (
                SnapshotOutcome::Failed("no room".to_owned()),
                Some(id),
                "given up: no room".to_owned(),
            ),
            (SnapshotOutcome::NoneToGive, None, "no snapshot to give".to_owned()),
            (SnapshotOutcome::TooMany, None, "still keeps".to_owned()),
        ] {
            let text = with(outcome, id);
            assert!(text.starts_with("c1:9093: ") && text.contains(&said), "{text}");
            assert_eq!(text.lines().count(), 2, "{text}");
        }
    }

    #[test]
    fn progress_tells_how_much_and_how_fast() {
        let answer = SnapshotAnswer {
            id: Some(OffsetAndEpoch::new(Offset(42), Epoch(3))),
            bytes: 40 << 20,
            records: Some(7),
            elapsed: Some(Duration::from_secs(4)),
            ..SnapshotOutcome::Writing.into()
        };
        let text = progress(&answer, Duration::from_secs(9));
        assert_eq!(text, "snapshot 42@3: 7 records, 40.0 MiB in 4 s, 10.0 MiB/s");
        let text = progress(&SnapshotOutcome::Waiting.into(), Duration::from_secs(9));
        assert_eq!(text, "waiting for the state machine, 9 s");
    }
}
