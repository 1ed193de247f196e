//! What peers say: requests and answers from words.

use bytes::Bytes;
use quorate_core::message::{
    AddVoterRequest, BeginQuorumEpochRequest, Changed, ControlRecord, CurrentLeader,
    EndQuorumEpochRequest, ErrorCode, FetchOutcome, FetchRequest, FetchResponse,
    FetchSnapshotRequest, FetchSnapshotResponse, FetcherHighWatermark, KRaftVersion,
    QuorumEpochResponse, Received, ReceivedBatch, ReceivedHeader, Request, Response, SnapshotSlice,
    Unreachable, UpdateKRaftVersionRequest, UpdateVoterRequest, UpdateVoterResponse, VoteRequest,
    VoteResponse,
};
use quorate_core::{
    Endpoint, Endpoints, Epoch, ListenerName, NodeId, Offset, OffsetAndEpoch, ReplicaKey,
};

use super::harness::Harness;
use super::language::{Words, optional, pair, parse, range};
use super::print::{ERRORS, directory};
use super::replica::{endpoint, key, leader_change, listener, usual_directory, voters};

type Answer = Result<Response<Received>, Unreachable>;

pub(crate) fn place(text: &str) -> Result<OffsetAndEpoch, String> {
    let (offset, epoch) = pair(text)?;
    Ok(OffsetAndEpoch::new(Offset(offset), Epoch(epoch)))
}

fn error_code(text: &str) -> Result<ErrorCode, String> {
    if let Ok(number) = text.parse() {
        return Ok(ErrorCode(number));
    }
    let known = ERRORS.iter().find(|(name, _)| *name == text);
    known.map(|(_, code)| *code).ok_or_else(|| format!("`{text}` is no error"))
}

/// `refused`, `top-level:INVALID_REQUEST` and so on.
pub(crate) fn unreachable(text: &str) -> Result<Unreachable, String> {
    Ok(match text {
        "refused" => Unreachable::Refused,
        "reset" => Unreachable::Reset,
        "timed-out" => Unreachable::TimedOut,
        "unsupported-version" => Unreachable::UnsupportedVersion,
        "malformed" => Unreachable::Malformed,
        other => {
            let name = other.strip_prefix("top-level:");
            let name = name.ok_or_else(|| format!("unreachable because `{other}`?"))?;
            Unreachable::TopLevel(error_code(name)?)
        }
    })
}

/// A request of a peer, by its kind.
pub(crate) fn request(
    harness: &Harness,
    from: &str,
    kind: &str,
    words: &mut Words,
) -> Result<Request, String> {
    if from == "tool" {
        return match kind {
            "describe-quorum" => Ok(Request::DescribeQuorum),
            "describe-replica" => Ok(Request::DescribeReplica),
            "upgrade" => Ok(Request::UpdateKRaftVersion(UpdateKRaftVersionRequest {
                version: KRaftVersion(words.value("to")?.unwrap_or(1)),
                validate_only: words.flag("dry-run"),
            })),
            "alter" => {
                let target = words.next()?;
                let ids = target.split(',').map(|id| parse(id).map(NodeId));
                let target = (target != "-").then(|| ids.collect::<Result<_, _>>()).transpose()?;
                Ok(Request::AlterQuorum(target))
            }
            kind => voter_request(harness, kind, words),
        };
    }
    if matches!(kind, "add" | "remove" | "update") {
        return voter_request(harness, kind, words);
    }
    let id: i32 = parse(from)?;
    let dir = match words.text("dir") {
        Some(text) if text == "-" => None,
        Some(text) => Some(directory(parse(&text)?)),
        None => Some(usual_directory(id)),
    };
    let replica = ReplicaKey::new(NodeId(id), dir);
    let epoch = Epoch(words.value("epoch")?.unwrap_or(harness.epoch().0));
    let voter = words.text("to").map(|text| key(&text)).transpose()?;
    let mut endpoints = Endpoints::new();
    if !words.flag("no-endpoints") {
        let mut at = endpoint(id);
        at.port = words.value("port")?.unwrap_or(at.port);
        endpoints.insert(listener(), at);
    }
    if words.flag("also-external") {
        endpoints.insert(ListenerName::new("EXTERNAL"), Endpoint::new("external", 9999));
    }
    let leader = NodeId(words.value("leader")?.unwrap_or(id));
    Ok(match kind {
        "vote-request" => {
            let end = words.text("end").map(|text| place(&text)).transpose()?;
            Request::Vote(VoteRequest {
                voter,
                replica,
                epoch,
                log_end: end.unwrap_or(harness.log_end()),
                pre_vote: words.flag("pre"),
            })
        }
        "begin-request" => {
            Request::BeginQuorumEpoch(BeginQuorumEpochRequest { voter, leader, epoch, endpoints })
        }
        "end-request" => {
            let list = words.text("candidates").unwrap_or_default();
            let list = list.split(',').filter(|word| !word.is_empty());
            let preferred_candidates = list.map(key).collect::<Result<Vec<_>, String>>()?;
            Request::EndQuorumEpoch(EndQuorumEpochRequest {
                leader,
                epoch,
                preferred_candidates,
                endpoints,
            })
        }
        "fetch-request" => {
            let end = harness.log_end();
            let high_watermark = match words.text("hw").as_deref() {
                None | Some("unsaid") => FetcherHighWatermark::Unsaid,
                Some("-") => FetcherHighWatermark::Unknown,
                Some(number) => FetcherHighWatermark::Known(Offset(parse(number)?)),
            };
            Request::Fetch(FetchRequest {
                replica,
                epoch,
                offset: Offset(words.value("offset")?.unwrap_or(end.offset.0)),
                last_fetched_epoch: Epoch(words.value("last")?.unwrap_or(end.epoch.0)),
                max_wait_ms: words.value("wait")?.unwrap_or(500),
                max_bytes: words.value("max")?.unwrap_or(1 << 20),
                high_watermark,
                endpoints: match words.flag("joins") {
                    true => endpoints,
                    false => Endpoints::new(),
                },
                header_only: false,
            })
        }
        "fetch-snapshot-request" => Request::FetchSnapshot(FetchSnapshotRequest {
            replica,
            epoch,
            snapshot: place(&words.text("id").ok_or("id=OFFSET@EPOCH is missing")?)?,
            position: words.value("position")?.unwrap_or(0),
            max_bytes: words.value("max")?.unwrap_or(1 << 20),
        }),
        other => return Err(format!("no peer sends `{other}`")),
    })
}

/// `add 4/D`, `remove 3/C`, `update 2/B`, from a tool or a replica.
fn voter_request(harness: &Harness, kind: &str, words: &mut Words) -> Result<Request, String> {
    let voter = key(&words.next()?)?;
    let mut endpoints = Endpoints::new();
    if !words.flag("no-endpoints") {
        let mut at = endpoint(voter.id.0);
        if let Some(port) = words.value("port")? {
            at.port = port;
        }
        endpoints.insert(listener(), at);
    }
    Ok(match kind {
        "add" => {
            let ack_when_committed = words.text("ack").as_deref() != Some("appended");
            Request::AddVoter(AddVoterRequest { voter, endpoints, ack_when_committed })
        }
        "remove" => Request::RemoveVoter(voter),
        "update" => {
            let (least, most) = levels(words)?.unwrap_or(KRaftVersion::SUPPORTED);
            Request::UpdateVoter(UpdateVoterRequest {
                epoch: Epoch(words.value("epoch")?.unwrap_or(harness.epoch().0)),
                voter,
                endpoints,
                kraft_versions: (least, most),
            })
        }
        other => return Err(format!("nobody sends `{other}`")),
    })
}

/// `kraft=0..1`.
fn levels(words: &mut Words) -> Result<Option<(KRaftVersion, KRaftVersion)>, String> {
    let Some(text) = words.text("kraft") else { return Ok(None) };
    let (least, most) = text.split_once("..").ok_or("kraft=FROM..TO")?;
    Ok(Some((KRaftVersion(parse(least)?), KRaftVersion(parse(most)?))))
}

/// The answer of `from` to a request of ours, or why there is none.
pub(crate) fn answer(
    harness: &Harness,
    from: NodeId,
    asked: &Request,
    words: &mut Words,
) -> Result<Answer, String> {
    let kind = words.next()?;
    let asked_epoch = match asked {
        Request::Vote(vote) => vote.epoch,
        Request::BeginQuorumEpoch(begin) => begin.epoch,
        Request::EndQuorumEpoch(end) => end.epoch,
        Request::Fetch(fetch) => fetch.epoch,
        Request::FetchSnapshot(fetch) => fetch.epoch,
        _ => harness.epoch(),
    };
    let usual_leader = match asked {
        Request::Vote(_) => None,
        Request::BeginQuorumEpoch(_) | Request::EndQuorumEpoch(_) => Some(NodeId(harness.node())),
        _ => harness.leader(),
    };
    let epoch = Epoch(words.value("epoch")?.unwrap_or(asked_epoch.0));
    let leader = match words.text("leader") {
        Some(text) => optional::<i32>(&text)?.map(NodeId),
        None => usual_leader,
    };
    let no_endpoint = words.flag("no-endpoint");
    let mut at = leader.filter(|_| !no_endpoint).map(|leader| endpoint(leader.0));
    if let Some(at) = &mut at {
        at.port = words.value("port")?.unwrap_or(at.port);
    }
    let current = CurrentLeader { epoch, leader, endpoint: at };
    let error = words.text("error").map(|text| error_code(&text)).transpose()?;
    let error = error.unwrap_or(ErrorCode::NONE);
    Ok(Ok(match kind.as_str() {
        "vote" => {
            let granted = words.flag("granted");
            if !granted && !words.flag("refused") {
                return Err("granted or refused?".into());
            }
            Response::Vote(VoteResponse { error, current, granted })
        }
        "begin" => Response::BeginQuorumEpoch(QuorumEpochResponse { error, current }),
        "end" => Response::EndQuorumEpoch(QuorumEpochResponse { error, current }),
        "update" => Response::UpdateVoter(UpdateVoterResponse { error, current }),
        "add" => Response::AddVoter(Changed { error, message: None }),
        "remove" => Response::RemoveVoter(Changed { error, message: None }),
        "api-versions" => {
            let none = words.flag("none");
            let levels = levels(words)?.unwrap_or(KRaftVersion::SUPPORTED);
            Response::ApiVersions((!none).then_some(levels))
        }
        "fetch" => {
            let high_watermark = words.value("hw")?.map(Offset);
            let outcome = fetch_outcome(words)?;
            let log_start = Some(Offset(words.value("log-start")?.unwrap_or(0)));
            Response::Fetch(FetchResponse { error, current, high_watermark, log_start, outcome })
        }
        "slice" => {
            let (asked_id, asked_position) = match asked {
                Request::FetchSnapshot(fetch) => (fetch.snapshot, fetch.position),
                other => return Err(format!("{other:?} was asked")),
            };
            let id = words.text("id").map(|text| place(&text)).transpose()?;
            let asked_position = u64::try_from(asked_position).unwrap_or(0);
            let position = words.value("position")?.unwrap_or(asked_position);
            let bytes = Bytes::from(vec![b'x'; words.value("len")?.unwrap_or(0)]);
            let size = words.value("size")?.unwrap_or(1000);
            let slice = SnapshotSlice { position, size, bytes };
            Response::FetchSnapshot(FetchSnapshotResponse {
                error,
                current,
                snapshot: id.unwrap_or(asked_id),
                slice: (error == ErrorCode::NONE).then_some(slice),
            })
        }
        other => return Err(format!("{from} answers no `{other}`")),
    }))
}

fn fetch_outcome(words: &mut Words) -> Result<FetchOutcome<Received>, String> {
    if let Some(text) = words.text("diverging") {
        return Ok(FetchOutcome::Diverging(place(&text)?));
    }
    if let Some(text) = words.text("snapshot") {
        return Ok(FetchOutcome::Snapshot(place(&text)?));
    }
    let mut batches = Vec::new();
    for text in words.text("batches").iter().flat_map(|text| text.split(',')) {
        batches.push(batch(text)?);
    }
    let mut control = Vec::new();
    for (offset, text) in words.placed("elected")? {
        control.push((Offset(offset), leader_change(&text)?));
    }
    for (offset, text) in words.placed("kraft")? {
        control.push((Offset(offset), ControlRecord::KRaftVersion(KRaftVersion(parse(&text)?))));
    }
    for (offset, text) in words.placed("voters")? {
        control.push((Offset(offset), ControlRecord::Voters(voters(&text)?)));
    }
    for (offset, record) in control {
        let batch = batches.iter_mut().find(|batch| batch.base <= offset && offset < batch.end);
        let batch = batch.ok_or_else(|| format!("no batch has the offset {offset}"))?;
        batch.control.push((offset, record));
    }
    let header = words.text("header").map(|text| header(&text)).transpose()?;
    Ok(FetchOutcome::Records(Received { batches, rejected: words.text("rejected"), header }))
}

/// `9..11@4`, with `:93` for a size in bytes. A final `:other` gives it different content.
pub(crate) fn batch(text: &str) -> Result<ReceivedBatch, String> {
    let (text, prefix) = match text.strip_suffix(":other") {
        Some(text) => (text, "other"),
        None => (text, "batch"),
    };
    let (text, len) = text.split_once(':').map_or((text, None), |(text, len)| (text, Some(len)));
    let mut bytes = format!("{prefix} {text}").into_bytes();
    if let Some(len) = len {
        bytes.resize(parse(len)?, b'x');
    }
    let (offsets, epoch) = text.split_once('@').ok_or("batches=FROM..TO@EPOCH,...")?;
    let (base, end) = range(offsets)?;
    Ok(ReceivedBatch {
        base: Offset(base),
        end: Offset(end),
        epoch: Epoch(parse(epoch)?),
        bytes: bytes.into(),
        control: Vec::new(),
    })
}

/// `6..7` is the beginning of the local batch with these offsets, and `6..7:other` is not.
fn header(text: &str) -> Result<ReceivedHeader, String> {
    let (base, end) = range(text.strip_suffix(":other").unwrap_or(text))?;
    let bytes = Bytes::from(format!("batch {text}"));
    Ok(ReceivedHeader { base: Offset(base), end: Offset(end), bytes })
}
