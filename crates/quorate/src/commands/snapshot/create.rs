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

/// Creates a snapshot on a running node and waits until it is durable.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Nodes create snapshots automatically, according to
metadata.log.max.record.bytes.between.snapshots and metadata.log.max.snapshot.interval.ms. Use
this command to create one sooner, for example before a backup or to let the log shrink.

The specified node snapshots its own applied state, and does not have to be the leader. It
writes one snapshot at a time. If it has applied nothing since its latest snapshot, the command
prints that snapshot, with `isNew` false in JSON.

A node retains up to 8 snapshots requested since it started. It rejects further requests until
metadata.max.retention.bytes or metadata.max.retention.ms deletes one.

Progress is printed to stderr. The node finishes the snapshot even if this command is
interrupted or loses its connection.

Examples:
  quorate snapshot create --bootstrap-controller c1:9093
  quorate snapshot create --json --bootstrap-controller c1:9093 | jq -r .name

Exit codes:
  0  the snapshot is durable, and its name is on stdout
  1  the request failed or timed out")]
pub(crate) struct Args {
    /// The node that creates the snapshot [default: from a node's file in --command-config, or
    /// $QUORATE_BOOTSTRAP_CONTROLLER, if that gives only one address]
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_controller: Option<String>,
    #[command(flatten)]
    security: client::Security,
    #[command(flatten)]
    brokers: client::Brokers,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// The maximum time to wait for the snapshot, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600, value_parser = crate::units::seconds::<u64>(1..=604_800))]
    timeout: u64,
}

/// The intervals between progress reports.
const ON_A_TERMINAL: Duration = Duration::from_secs(1);
const OTHERWISE: Duration = Duration::from_secs(5);

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let (controllers, security) = (args.bootstrap_controller.as_slice(), &args.security);
    let bootstrap = client::Bootstrap { controllers, security, brokers: &args.brokers };
    let client::Target { controllers: endpoints, connector, .. } =
        bootstrap.resolve(client::Prefer::Brokers)?;
    let [endpoint] = <[_; 1]>::try_from(endpoints).map_err(|all| {
        let all: Vec<_> = all.iter().map(ToString::to_string).collect();
        Failure::new(format!("one node creates a snapshot, but the default is {}", all.join(",")))
            .next("choose the node with --bootstrap-controller")
    })?;
    let interval = if std::io::stderr().is_terminal() { ON_A_TERMINAL } else { OTHERWISE };
    let timeout = Duration::from_secs(args.timeout);
    let created =
        block_on(create_snapshot(&connector, &endpoint, timeout, interval, |response, waited| {
            crate::terminal::note(&progress(response, waited));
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
        return say(out, &format!("{name}: {bytes} bytes, already up to date"));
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

/// Explains why no snapshot was created, with a next step.
fn refusal(endpoint: &Endpoint, answer: &SnapshotAnswer) -> Failure {
    let name = |id: Option<OffsetAndEpoch>| {
        id.map_or("the latest snapshot".to_owned(), checkpoint::file_name)
    };
    let (what, next) = match &answer.outcome {
        SnapshotOutcome::NothingNew => (
            "nothing has been applied yet".to_owned(),
            "run `quorate quorum describe`: the node may be waiting for a leader, a first \
                 commit or a snapshot download"
                .to_owned(),
        ),
        SnapshotOutcome::NoneToGive => (
            "the state machine cannot take a snapshot".to_owned(),
            "retry in case a metadata transaction is open; otherwise check the node's log \
                 for a record that it could not apply (an embedded node may not support \
                 snapshots)"
                .to_owned(),
        ),
        SnapshotOutcome::UnderWay => (
            format!(
                "{} is already being written ({} so far)",
                name(answer.id),
                units::bytes(answer.bytes)
            ),
            "wait until `quorate quorum describe` shows it, then retry if you need a newer one"
                .to_owned(),
        ),
        SnapshotOutcome::TooMany => (
            "the node has reached its limit of requested snapshots".to_owned(),
            "lower metadata.max.retention.bytes or metadata.max.retention.ms to delete older \
                 ones; automatic snapshots are not affected"
                .to_owned(),
        ),
        SnapshotOutcome::Busy => {
            ("too many snapshot requests are pending".to_owned(), "retry in a moment".to_owned())
        }
        SnapshotOutcome::Failed(reason) => (
            format!("the snapshot failed: {reason}"),
            "check the node's log and the disk that holds its metadata.log.dir".to_owned(),
        ),
        SnapshotOutcome::Overtaken => (
            "the node installed a newer snapshot from the leader".to_owned(),
            "use that snapshot; `quorate quorum describe` shows it".to_owned(),
        ),
        SnapshotOutcome::Unknown => (
            format!("the node has no record of {}, so it has probably restarted", name(answer.id)),
            "run the command again".to_owned(),
        ),
        SnapshotOutcome::Stopping => (
            "the node is shutting down".to_owned(),
            "use another controller, or retry after this one has restarted".to_owned(),
        ),
        SnapshotOutcome::Made | SnapshotOutcome::Writing | SnapshotOutcome::Waiting => (
            format!("unexpected response `{}` without a snapshot id", answer.outcome.name()),
            "check that this command is at least as new as the node".to_owned(),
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
            (SnapshotOutcome::UnderWay, Some(id), format!("{file} is already being written")),
            (SnapshotOutcome::Failed("no room".to_owned()), Some(id), "failed: no room".to_owned()),
            (SnapshotOutcome::NoneToGive, None, "cannot take a snapshot".to_owned()),
            (SnapshotOutcome::TooMany, None, "reached its limit".to_owned()),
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
