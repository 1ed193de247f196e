//! The `replica` command: a started replica from a description.

use std::time::Duration;

use quorate_core::config::{Config, Recovered};
use quorate_core::contradiction::Contradiction;
use quorate_core::history::Committed;
use quorate_core::io::{ElectionState, Snapshot};
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::reassignment::Target;
use quorate_core::repair::Loss;
use quorate_core::voters::{Voter, VoterSet};
use quorate_core::{
    DirectoryId, Endpoint, Endpoints, Epoch, ListenerName, NodeId, Offset, OffsetAndEpoch,
    ReplicaKey,
};

use super::language::{Words, optional, parse, range, time};
use super::peers::place;
use super::print::directory;

/// The listener that replicas talk through.
pub(crate) fn listener() -> ListenerName {
    ListenerName::new("CONTROLLER")
}

/// A LeaderChange record with these voters, of which the lowest leads.
pub(crate) fn leader_change(text: &str) -> Result<ControlRecord, String> {
    let voters: Vec<NodeId> = voters(text)?.ids().collect();
    Ok(ControlRecord::LeaderChange { leader: voters[0], granting: Vec::new(), voters })
}

/// Replica 1 has directory A, 2 has B, and so on.
pub(crate) fn usual_directory(id: i32) -> DirectoryId {
    let letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";
    let place = usize::try_from(id - 1).unwrap_or(25).min(25);
    directory(letters.chars().nth(place).unwrap_or('Z'))
}

/// `2/B`, or `2`.
pub(crate) fn key(text: &str) -> Result<ReplicaKey, String> {
    Ok(match text.split_once('/') {
        Some((id, letter)) => {
            ReplicaKey::new(NodeId(parse(id)?), Some(directory(parse::<char>(letter)?)))
        }
        None => ReplicaKey::new(NodeId(parse(text)?), None),
    })
}

/// Where replica `id` listens.
pub(crate) fn endpoint(id: i32) -> Endpoint {
    Endpoint::new(&format!("h{id}"), u16::try_from(9000 + id.clamp(0, 999)).unwrap_or(9999))
}

/// `1,2,3` as static voters, or `1/A,2/B` as voters of the log.
pub(crate) fn voters(text: &str) -> Result<VoterSet, String> {
    if let Some((set, target)) = text.split_once('>') {
        let (ids, epoch) = target.split_once('@').ok_or("VOTERS>TARGET@EPOCH")?;
        let target = Target::new(Epoch(parse(epoch)?), voters(ids)?.ids().collect());
        return Ok(voters(set)?.with_target(Some(target.ok_or("invalid target")?)));
    }
    let entry = |text: &str| match text.split_once(':') {
        Some((voter, address)) => Ok((key(voter)?, Some(address_of(key(voter)?.id.0, address)?))),
        None => Ok((key(text)?, None)),
    };
    let keys = text.split(',').map(entry).collect::<Result<Vec<_>, String>>()?;
    let voters = keys.iter().map(|(key, at)| {
        let kraft_versions = match key.directory {
            Some(_) => KRaftVersion::SUPPORTED,
            None => (KRaftVersion(0), KRaftVersion(0)),
        };
        let at = at.clone().unwrap_or_else(|| endpoint(key.id.0));
        let endpoints = Endpoints::from([(listener(), at)]);
        (key.id, Voter { directory: key.directory, endpoints, kraft_versions })
    });
    VoterSet::new(voters).ok_or_else(|| format!("an id comes twice in {text}"))
}

/// Parses `HOST:PORT`, or a port on the node's usual host.
fn address_of(id: i32, text: &str) -> Result<Endpoint, String> {
    Ok(match text.split_once(':') {
        Some((host, port)) => Endpoint::new(host, parse(port)?),
        None => Endpoint { port: parse(text)?, ..endpoint(id) },
    })
}

/// `100@4:5000` as a snapshot; without the colon it has 1000 bytes.
pub(crate) fn snapshot(text: &str) -> Result<Snapshot, String> {
    let (id, size) = text.split_once(':').unwrap_or((text, "1000"));
    Ok(Snapshot { id: place(id)?, size: parse(size)? })
}

/// What a snapshot says of these voters.
pub(crate) fn snapshot_control(text: &str) -> Result<Vec<ControlRecord>, String> {
    Ok(vec![ControlRecord::KRaftVersion(KRaftVersion(1)), ControlRecord::Voters(voters(text)?)])
}

/// What `replica ...` describes.
pub(crate) struct Description {
    pub(crate) config: Config,
    pub(crate) recovered: Recovered,
    /// Each write is durable before anything else happens.
    pub(crate) is_disk_instant: bool,
    /// Nothing ticks but where the script says so.
    pub(crate) is_by_hand: bool,
}

/// Reads the words after `replica`.
pub(crate) fn description(words: &mut Words) -> Result<Description, String> {
    let id: i32 = words.parse()?;
    let mine = words.value::<char>("dir")?.map_or_else(|| usual_directory(id), directory);
    let mut config = Config::new(NodeId(id), mine, listener());
    config.high_watermark_linger = Duration::ZERO;
    let at = words.value::<String>("port")?.map_or(Ok(endpoint(id)), |it| address_of(id, &it))?;
    config.endpoints = Endpoints::from([(listener(), at)]);
    if words.flag("also-external") {
        config.endpoints.insert(ListenerName::new("EXTERNAL"), Endpoint::new("external", 9999));
    }

    let mut recovered = Recovered::default();
    for text in words.text("snapshots").iter().flat_map(|text| text.split(',')) {
        recovered.snapshots.push(snapshot(text)?);
    }
    if let Some(text) = words.text("snapshot-voters") {
        recovered.snapshot_control = snapshot_control(&text)?;
    }
    recovered.log_start = Offset(words.value("log-start")?.unwrap_or(0));
    recovered.log_end = recovered.log_start;
    for part in words.text("log").iter().flat_map(|text| text.split(',')) {
        let (epoch, offsets) = part.split_once(':').ok_or("log=EPOCH:FROM..TO,...")?;
        let (from, to) = range(offsets)?;
        recovered.epochs.push((Epoch(parse(epoch)?), Offset(from)));
        recovered.log_end = Offset(to);
    }

    if let Some(text) = words.text("voters") {
        let set = voters(&text)?;
        if text.contains('/') {
            config.bootstrap_servers = set.ids().map(|id| endpoint(id.0)).collect();
            let records =
                [ControlRecord::KRaftVersion(KRaftVersion(1)), ControlRecord::Voters(set)];
            match words.value::<i64>("voters-at")? {
                Some(at) => recovered.control.extend((at..).map(Offset).zip(records)),
                None => recovered.bootstrap.extend(records),
            }
        } else {
            config.static_voters = set;
        }
    }
    if let Some(text) = words.text("static") {
        config.static_voters = voters(&text)?;
    }
    for (offset, text) in words.placed("voters")? {
        recovered.control.push((Offset(offset), ControlRecord::Voters(voters(&text)?)));
    }
    for (offset, text) in words.placed("kraft")? {
        let record = ControlRecord::KRaftVersion(KRaftVersion(parse(&text)?));
        let into = if offset < 0 { None } else { Some(Offset(offset)) };
        match into {
            Some(offset) => recovered.control.push((offset, record)),
            None => recovered.bootstrap.push(record),
        }
    }
    for (offset, text) in words.placed("elected")? {
        recovered.control.push((Offset(offset), leader_change(&text)?));
    }
    recovered.control.sort_by_key(|(offset, _)| *offset);
    if let Some(text) = words.text("bootstrap") {
        let ids = text.split(',').filter(|id| !id.is_empty());
        let ids = ids.map(parse).collect::<Result<Vec<i32>, String>>()?;
        config.bootstrap_servers = ids.into_iter().map(endpoint).collect();
    }

    let epoch: Option<i32> = words.value("epoch")?;
    let leader = words.text("leader").map(|text| optional::<i32>(&text)).transpose()?.flatten();
    let voted = words.text("voted").map(|text| key(&text)).transpose()?;
    if let Some(epoch) = epoch {
        let is_dynamic = |record| !matches!(record, &ControlRecord::LeaderChange { .. });
        let newest = recovered.control.iter().any(|(_, record)| is_dynamic(record))
            || !recovered.bootstrap.is_empty()
            || !recovered.snapshot_control.is_empty();
        recovered.election = Some(ElectionState {
            epoch: Epoch(epoch),
            leader: leader.map(NodeId),
            voted,
            kraft_version: KRaftVersion(i16::from(newest)),
            voters: match words.text("knew") {
                Some(text) => voters(&text)?.ids().collect(),
                None => config.static_voters.ids().collect(),
            },
        });
    } else if leader.is_some() || voted.is_some() {
        return Err("a stored leader or vote needs an epoch".into());
    }

    for (name, place) in [
        ("election", &mut config.election_timeout as &mut Duration),
        ("election-backoff", &mut config.election_backoff_max),
        ("fetch", &mut config.fetch_timeout),
        ("request", &mut config.request_timeout),
        ("backoff", &mut config.retry_backoff),
        ("hint", &mut config.hint_delay),
        ("linger", &mut config.linger),
        ("hw-linger", &mut config.high_watermark_linger),
    ] {
        if let Some(text) = words.text(name) {
            *place = time(&text)?;
        }
    }
    for (name, place) in [
        ("max-batch", &mut config.max_batch_bytes as &mut usize),
        ("max-uncommitted", &mut config.max_uncommitted_bytes),
        ("max-parked", &mut config.max_parked_fetches),
    ] {
        if let Some(number) = words.value(name)? {
            *place = number;
        }
    }
    if let Some(number) = words.value("max-slice")? {
        config.fetch_snapshot_max_bytes = number;
    }
    config.campaigns = !words.flag("campaigns-never");
    config.auto_join = words.flag("auto-join");
    recovered.removed_at = words.value("removed-at")?.map(Offset);
    config.seed = words.value("seed")?.unwrap_or(1);
    let is_disk_instant = match words.text("disk").as_deref() {
        None | Some("instant") => true,
        Some("slow") => false,
        Some(other) => return Err(format!("disk={other}: instant or slow")),
    };
    let is_by_hand = words.flag("by-hand");
    recovered.loss = match words.text("lost").as_deref() {
        None => None,
        Some("records") => Some(Loss::Records),
        Some("election-state") => Some(Loss::ElectionState),
        Some("votes") => Some(Loss::Votes),
        Some("unknown") => Some(Loss::Unknown),
        Some(other) => {
            return Err(format!("lost={other}: records, election-state, votes or unknown"));
        }
    };
    let is_exact = words.flag("clean-stop");
    let offset = Offset(words.value("committed")?.unwrap_or(0));
    recovered.committed = Committed { offset, is_exact };
    let log_end = OffsetAndEpoch::new(
        recovered.log_end,
        recovered.epochs.last().map_or(Epoch(0), |last| last.0),
    );
    recovered.contradiction = words.value("contradicted")?.map(|leader| Contradiction {
        id: 0xc0ffee,
        leader: NodeId(leader),
        log_end,
    });
    recovered.is_retired = words.flag("retired");
    Ok(Description { config, recovered, is_disk_instant, is_by_hand })
}
