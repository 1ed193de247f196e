//! Exports a replica's inputs since its last start as a core test script (see
//! `quorate-core/tests/scripts/README.md`). The script runner replays them verbatim, and `UPDATE=1`
//! fills in the expected output.

use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::config::{Config, Recovered};
use quorate_core::io::{Event, Input, Message, RequestId, SnapshotWrite, Write, WriteId};
use quorate_core::message::{
    ControlRecord, CurrentLeader, ErrorCode, FetchOutcome, FetcherHighWatermark, Received, Request,
    Response, Unreachable,
};
use quorate_core::repair::Loss;
use quorate_core::voters::VoterSet;
use quorate_core::{Endpoint, Instant, NodeId, Offset, ReplicaKey};
use quorate_wire::batch::BatchHeader;

/// A replica's inputs and outputs since its last start.
#[derive(Clone, Debug, Default)]
pub struct Recording {
    /// The steps, the start first.
    pub steps: Vec<Step>,
    /// The local batch of the latest comparison. A script says only whether the leader's differs.
    last_batch: Option<Bytes>,
}

/// One input and its output.
#[derive(Clone, Debug, Default)]
pub struct Step {
    /// The script commands: the time, if it has changed, and the input.
    pub commands: Vec<String>,
    /// The incoming request and its sender in the script.
    pub asker: Option<(RequestId, String)>,
    /// The writes for storage.
    pub writes: Vec<(WriteId, Write)>,
    /// The writes for the snapshot worker.
    pub snapshot_writes: Vec<SnapshotWrite>,
    /// The events for listeners.
    pub events: Vec<Event>,
    /// The messages sent.
    pub messages: Vec<Message>,
    /// The leader known to the replica after the step.
    pub leader: Option<NodeId>,
}

impl Recording {
    pub(crate) fn of_start(config: &Config, recovered: &Recovered) -> Recording {
        let lost = match recovered.loss {
            None => "",
            Some(Loss::ElectionState) => " lost=election-state",
            Some(Loss::Votes) => " lost=votes",
            Some(Loss::Unknown) => " lost=unknown",
            Some(_) => " lost=records",
        };
        let retired = if recovered.is_retired { " retired" } else { "" };
        let contradicted = recovered
            .contradiction
            .map_or(String::new(), |stored| format!(" contradicted={}", stored.leader));
        let committed = recovered.committed;
        let clean = if committed.is_exact { " clean-stop" } else { "" };
        let committed = format!(" committed={}{clean}", committed.offset);
        let commands =
            vec![opening(config, recovered) + lost + retired + &contradicted + &committed];
        Recording { steps: vec![Step { commands, ..Step::default() }], last_batch: None }
    }

    pub(crate) fn begin_step(&mut self, now: Instant, input: &Input) {
        if let Input::LastBatch(batch) = input {
            self.last_batch.clone_from(batch);
        }
        let (line, from) = command(input, self.last_batch.as_ref());
        let at = format!("at {}", us(now.since_start()));
        let before = self
            .steps
            .iter()
            .rev()
            .find_map(|step| step.commands.first().filter(|line| line.starts_with("at ")));
        let mut commands = Vec::new();
        if before != Some(&at) {
            commands.push(at);
        }
        commands.push(line);
        let asker = match input {
            Input::Request { id, .. } | Input::OfferStream { id, .. } => {
                from.map(|from| (*id, from))
            }
            _ => None,
        };
        self.steps.push(Step { commands, asker, ..Step::default() });
    }

    /// Returns the script without expected output.
    pub fn text(&self, title: &str) -> String {
        let mut text = format!("# {title}");
        for step in &self.steps {
            if step.commands.len() > 1
                || step.commands.first().is_some_and(|c| c.starts_with("replica"))
            {
                text.push_str(if text.lines().count() > 1 { "----\n\n" } else { "\n" });
            }
            for command in &step.commands {
                let _ = writeln!(text, "{command}");
            }
        }
        text.push_str("----\n");
        text
    }
}

fn us(time: Duration) -> String {
    format!("{}us", time.as_micros())
}

fn opening(config: &Config, recovered: &Recovered) -> String {
    let directory = char::from(config.directory.as_bytes()[0]);
    let mut line = format!("replica {} dir={directory} by-hand disk=slow", config.node);
    if !config.static_voters.is_empty() {
        let _ = write!(line, " voters={}", voters(&config.static_voters));
    }
    for record in &recovered.bootstrap {
        match record {
            ControlRecord::Voters(set) => {
                let _ = write!(line, " voters={}", voters(set));
            }
            ControlRecord::KRaftVersion(version) if !has_voters(&recovered.bootstrap) => {
                let _ = write!(line, " kraft@-1={}", version.0);
            }
            _ => {}
        }
    }
    if config.auto_join {
        line.push_str(" auto-join");
    }
    if let Some(at) = recovered.removed_at {
        let _ = write!(line, " removed-at={at}");
    }
    if !config.bootstrap_servers.is_empty() {
        let ports = config.bootstrap_servers.iter().map(id_at);
        let _ = write!(line, " bootstrap={}", ports.collect::<Vec<_>>().join(","));
    }
    line.push_str(&control(recovered.control.iter()));
    if recovered.log_start > Offset::ZERO {
        let _ = write!(line, " log-start={}", recovered.log_start);
    }
    let snapshots: Vec<String> = recovered
        .snapshots
        .iter()
        .map(|snapshot| format!("{}:{}", snapshot.id, snapshot.size))
        .collect();
    if !snapshots.is_empty() {
        let _ = write!(line, " snapshots={}", snapshots.join(","));
    }
    if let Some(set) = voters_of(&recovered.snapshot_control) {
        let _ = write!(line, " snapshot-voters={}", voters(set));
    }
    let ends = recovered.epochs.iter().skip(1).map(|(_, start)| *start);
    let ends = ends.chain([recovered.log_end]);
    let log = recovered.epochs.iter().zip(ends);
    let log: Vec<String> =
        log.map(|((epoch, start), end)| format!("{epoch}:{start}..{end}")).collect();
    if !log.is_empty() {
        let _ = write!(line, " log={}", log.join(","));
    }
    if let Some(state) = &recovered.election {
        let _ = write!(line, " epoch={}", state.epoch);
        if let Some(leader) = state.leader {
            let _ = write!(line, " leader={leader}");
        }
        if let Some(voted) = &state.voted {
            let _ = write!(line, " voted={}", key(voted));
        }
    }
    for (name, time) in [
        ("election", config.election_timeout),
        ("election-backoff", config.election_backoff_max),
        ("fetch", config.fetch_timeout),
        ("request", config.request_timeout),
        ("backoff", config.retry_backoff),
        ("hint", config.hint_delay),
        ("linger", config.linger),
        ("hw-linger", config.high_watermark_linger),
    ] {
        let _ = write!(line, " {name}={}", us(time));
    }
    let _ = write!(
        line,
        " max-batch={} max-uncommitted={} max-parked={} max-slice={} seed={}",
        config.max_batch_bytes,
        config.max_uncommitted_bytes,
        config.max_parked_fetches,
        config.fetch_snapshot_max_bytes,
        config.seed
    );
    line
}

fn has_voters(records: &[ControlRecord]) -> bool {
    voters_of(records).is_some()
}

fn voters_of(records: &[ControlRecord]) -> Option<&VoterSet> {
    records.iter().find_map(|record| match record {
        ControlRecord::Voters(set) => Some(set),
        _ => None,
    })
}

fn id_at(endpoint: &Endpoint) -> String {
    endpoint.port.saturating_sub(9000).to_string()
}

/// Directories are letters.
fn key(key: &ReplicaKey) -> String {
    match key.directory {
        Some(directory) => format!("{}/{}", key.id, char::from(directory.as_bytes()[0])),
        None => key.id.to_string(),
    }
}

fn voters(set: &VoterSet) -> String {
    let keys = set.ids().filter_map(|id| set.key(id));
    let text = keys.map(|voter| key(&voter)).collect::<Vec<_>>().join(",");
    let Some(target) = set.target() else { return text };
    let ids: Vec<String> = target.voters().iter().map(ToString::to_string).collect();
    format!("{text}>{}@{}", ids.join(","), target.epoch())
}

fn control<'a>(records: impl Iterator<Item = &'a (Offset, ControlRecord)>) -> String {
    let mut text = String::new();
    for (offset, record) in records {
        let _ = match record {
            ControlRecord::KRaftVersion(version) => write!(text, " kraft@{offset}={}", version.0),
            ControlRecord::Voters(set) => write!(text, " voters@{offset}={}", voters(set)),
            _ => Ok(()),
        };
    }
    text
}

/// The command of an input, and who sent it.
fn command(input: &Input, last_batch: Option<&Bytes>) -> (String, Option<String>) {
    let line = match input {
        Input::Request { request, .. } => {
            let (from, line) = self::request(request);
            return (line, Some(from));
        }
        Input::OfferStream { request, .. } => {
            let (from, line) = self::request(&Request::Fetch(request.clone()));
            return (line + " offer", Some(from));
        }
        Input::Acknowledgement(request) => {
            self::request(&Request::Fetch(request.clone())).1 + " ack"
        }
        Input::Push { id, response } => {
            let response = Response::Fetch(response.clone());
            format!("<- push #{} {}", id.0, self::response(&response, last_batch))
        }
        Input::Response { id, response: Ok(response) } => {
            format!("<- reply #{} {}", id.0, self::response(response, last_batch))
        }
        Input::Response { id, response: Err(why) } => {
            format!("<- #{} unreachable {}", id.0, unreachable(*why))
        }
        Input::Propose { epoch, records, .. } => {
            let sizes: Vec<String> =
                records.iter().map(|record| record.len().to_string()).collect();
            format!("propose {}+ epoch={epoch}", sizes.join("+"))
        }
        Input::Resign { epoch } => format!("resign epoch={epoch}"),
        Input::Durable { through } => format!("durable #{}", through.0),
        Input::SnapshotFrozen { snapshot } => format!("frozen {}:{}", snapshot.id, snapshot.size),
        Input::MoveLogStart { to } => format!("move-start {to}"),
        Input::SnapshotStored { id, through } => format!("stored {id} {through}"),
        Input::SnapshotReceived { id, result: Ok(received) } => {
            let set = voters_of(&received.control).map(|set| format!(" voters={}", voters(set)));
            format!("received {id} size={}{}", received.size, set.unwrap_or_default())
        }
        Input::SnapshotReceived { id, result: Err(reason) } => {
            format!("received {id} error={}", reason.replace(' ', "_"))
        }
        Input::Storage(_) => "storage failed".to_owned(),
        Input::Shutdown => "shutdown".to_owned(),
        Input::BeginRead { overlaps: false } => "read".to_owned(),
        Input::BeginRead { overlaps: true } => "overlapping-read".to_owned(),
        Input::ReadIndex { epoch, index } => format!("read-index {index} epoch={epoch}"),
        Input::BeginTransfer { to, timeout } => format!("transfer {to} timeout={}", us(*timeout)),
        Input::LeaderHost { epoch, is_silent } => {
            format!("host {} epoch={epoch}", if *is_silent { "silent" } else { "responds" })
        }
        Input::FetchProgress(id) => format!("<- #{} progress", id.0),
        Input::ForgetSnapshot(id) => format!("forget-snapshot {id}"),
        Input::LastBatch(None) => "last-batch unreadable".to_owned(),
        Input::LastBatch(Some(batch)) => {
            let header = BatchHeader::parse(batch).expect("storage has checked the batch");
            let (base, end) = (header.base_offset, header.end_offset());
            format!("last-batch {base}..{end}@{}:{}", header.partition_leader_epoch, batch.len())
        }
        Input::SnapshotVoters(None) => "snapshot-voters".to_owned(),
        Input::SnapshotVoters(Some(set)) => format!("snapshot-voters voters={}", voters(set)),
        Input::Restart { .. } => unreachable!("a driver records a restart as a start"),
        Input::Tick => "tick".to_owned(),
    };
    (line, None)
}

fn request(request: &Request) -> (String, String) {
    let to = |voter: &Option<ReplicaKey>| {
        voter.as_ref().map_or(String::new(), |voter| format!(" to={}", key(voter)))
    };
    let dir = |replica: &ReplicaKey| {
        replica.directory.map_or('-', |directory| char::from(directory.as_bytes()[0]))
    };
    let endpoints = |is_empty: bool| if is_empty { " no-endpoints" } else { "" };
    let (from, what) = match request {
        Request::Vote(vote) => (
            vote.replica.id.to_string(),
            format!(
                "vote-request{} epoch={} end={} dir={}{}",
                if vote.pre_vote { " pre" } else { "" },
                vote.epoch,
                vote.log_end,
                dir(&vote.replica),
                to(&vote.voter)
            ),
        ),
        Request::BeginQuorumEpoch(begin) => (
            begin.leader.to_string(),
            format!(
                "begin-request epoch={}{}{}",
                begin.epoch,
                to(&begin.voter),
                endpoints(begin.endpoints.is_empty())
            ),
        ),
        Request::EndQuorumEpoch(end) => {
            let candidates: Vec<String> = end.preferred_candidates.iter().map(key).collect();
            let none = endpoints(end.endpoints.is_empty());
            let candidates = candidates.join(",");
            (
                end.leader.to_string(),
                format!("end-request epoch={} candidates={candidates}{none}", end.epoch),
            )
        }
        Request::Fetch(fetch) => {
            let known = match fetch.high_watermark {
                FetcherHighWatermark::Unsaid => "unsaid".to_owned(),
                FetcherHighWatermark::Unknown => "-".to_owned(),
                FetcherHighWatermark::Known(offset) => offset.to_string(),
            };
            (
                fetch.replica.id.to_string(),
                format!(
                    "fetch-request epoch={} offset={} last={} hw={known} wait={} max={} dir={}{}",
                    fetch.epoch,
                    fetch.offset,
                    fetch.last_fetched_epoch,
                    fetch.max_wait_ms,
                    fetch.max_bytes,
                    dir(&fetch.replica),
                    if fetch.endpoints.is_empty() { "" } else { " joins" }
                ),
            )
        }
        Request::FetchSnapshot(fetch) => (
            fetch.replica.id.to_string(),
            format!(
                "fetch-snapshot-request epoch={} id={} position={} max={} dir={}",
                fetch.epoch,
                fetch.snapshot,
                fetch.position,
                fetch.max_bytes,
                dir(&fetch.replica)
            ),
        ),
        Request::AddVoter(add) => {
            let ack = if add.ack_when_committed { "committed" } else { "appended" };
            ("tool".to_owned(), format!("add {} ack={ack}", key(&add.voter)))
        }
        Request::RemoveVoter(voter) => ("tool".to_owned(), format!("remove {}", key(voter))),
        Request::UpdateVoter(update) => {
            let (least, most) = update.kraft_versions;
            let what = format!(
                "update {} epoch={} kraft={}..{}",
                key(&update.voter),
                update.epoch,
                least.0,
                most.0
            );
            (update.voter.id.to_string(), what)
        }
        Request::ApiVersions => ("tool".to_owned(), "api-versions".to_owned()),
        Request::UpdateKRaftVersion(wanted) => {
            let dry_run = if wanted.validate_only { " dry-run" } else { "" };
            ("tool".to_owned(), format!("upgrade to={}{dry_run}", wanted.version.0))
        }
        Request::AlterQuorum(target) => {
            let ids = target.as_ref().map_or("-".to_owned(), |target| {
                target.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
            });
            ("tool".to_owned(), format!("alter {ids}"))
        }
        Request::DescribeQuorum => ("tool".to_owned(), "describe-quorum".to_owned()),
        Request::DescribeReplica => ("tool".to_owned(), "describe-replica".to_owned()),
    };
    let line = format!("<- {from} {what}");
    (from, line)
}

fn current(current: &CurrentLeader, error: ErrorCode) -> String {
    let leader = current.leader.map_or("-".to_owned(), |leader| leader.to_string());
    let endpoint = if current.endpoint.is_none() { " no-endpoint" } else { "" };
    format!("epoch={} leader={leader}{endpoint} error={}", current.epoch, error.0)
}

fn response(response: &Response<Received>, last_batch: Option<&Bytes>) -> String {
    match response {
        Response::Vote(vote) => format!(
            "vote {} {}",
            if vote.granted { "granted" } else { "refused" },
            current(&vote.current, vote.error)
        ),
        Response::BeginQuorumEpoch(answer) => {
            format!("begin {}", current(&answer.current, answer.error))
        }
        Response::EndQuorumEpoch(answer) => {
            format!("end {}", current(&answer.current, answer.error))
        }
        Response::Fetch(fetch) => {
            let mut text = format!("fetch {}", current(&fetch.current, fetch.error));
            if let Some(known) = fetch.high_watermark {
                let _ = write!(text, " hw={known}");
            }
            match &fetch.outcome {
                FetchOutcome::Diverging(at) => {
                    let _ = write!(text, " diverging={at}");
                }
                FetchOutcome::Snapshot(id) => {
                    let _ = write!(text, " snapshot={id}");
                }
                FetchOutcome::Records(received) => {
                    let batches = received.batches.iter().map(|batch| {
                        let len = batch.bytes.len();
                        format!("{}..{}@{}:{len}", batch.base, batch.end, batch.epoch)
                    });
                    let mut batches: Vec<String> = batches.collect();
                    let differs = last_batch.is_some_and(|ours| !received.begins_with(ours));
                    let other = if differs { ":other" } else { "" };
                    if let Some(first) = batches.first_mut() {
                        first.push_str(other);
                    }
                    if !batches.is_empty() {
                        let _ = write!(text, " batches={}", batches.join(","));
                    }
                    if let Some(header) = &received.header {
                        let _ = write!(text, " header={}..{}{other}", header.base, header.end);
                    }
                    let records = received.batches.iter().flat_map(|batch| &batch.control);
                    text.push_str(&control(records));
                    if let Some(why) = &received.rejected {
                        let _ = write!(text, " rejected={}", why.replace(' ', "_"));
                    }
                }
            }
            text
        }
        Response::FetchSnapshot(answer) => {
            let mut text =
                format!("slice {} id={}", current(&answer.current, answer.error), answer.snapshot);
            if let Some(slice) = &answer.slice {
                let (position, len, size) = (slice.position, slice.bytes.len(), slice.size);
                let _ = write!(text, " position={position} len={len} size={size}");
            }
            text
        }
        Response::AddVoter(outcome) => format!("add error={}", outcome.error.0),
        Response::RemoveVoter(outcome) => format!("remove error={}", outcome.error.0),
        Response::UpdateVoter(answer) => {
            format!("update {}", current(&answer.current, answer.error))
        }
        Response::ApiVersions(levels) => match levels {
            Some((least, most)) => format!("api-versions kraft={}..{}", least.0, most.0),
            None => "api-versions none".to_owned(),
        },
        other => format!("{other:?}"),
    }
}

fn unreachable(why: Unreachable) -> String {
    match why {
        Unreachable::Refused => "refused".to_owned(),
        Unreachable::Reset => "reset".to_owned(),
        Unreachable::TimedOut => "timed-out".to_owned(),
        Unreachable::UnsupportedVersion => "unsupported-version".to_owned(),
        Unreachable::TopLevel(code) => format!("top-level:{}", code.0),
        Unreachable::Malformed => "malformed".to_owned(),
    }
}
