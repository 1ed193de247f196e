//! Compares the surviving metadata logs, and replays the best one.

mod log;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_storage::FileSystem;
use quorate_wire::control::VotersRecordVoter;
use serde::Serialize;

pub(super) use self::log::Source;
use super::risks::{Kind, Risks};
use super::{Base, Position};
use crate::ErrorKind::{Damaged, Invalid, Mismatch};
use crate::replay::Replay;
use crate::{OnProgress, Result};

/// The result of the comparison.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Comparison {
    /// The best source comes first.
    pub sources: Vec<Compared>,
    /// Records below this offset are known to have been committed.
    pub committed_offset: i64,
    /// The offset of an unfinished metadata transaction, which is discarded.
    pub aborted_transaction: Option<i64>,
}

/// One source, as the report shows it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Compared {
    pub path: String,
    pub node_id: i32,
    pub is_voter: bool,
    pub end: Position,
    pub state: State,
    pub damage: Vec<String>,
}

/// How a source relates to the chosen log.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs)]
pub enum State {
    Chosen,
    /// It supplies records from beyond its damage.
    Continues,
    Equal,
    Behind,
    /// It ends in records that a later leader replaced, and that were thus never committed.
    Diverged,
}

/// Reads the metadata log directories in `paths`, without changing them.
pub fn compare(
    fs: &impl FileSystem,
    paths: &[PathBuf],
    progress: OnProgress<'_>,
) -> Result<(Base, Comparison)> {
    let sources = paths.iter().map(|path| Source::read(fs, path, progress));
    let mut sources = sources.collect::<Result<Vec<_>>>()?;
    sources.sort_by_key(|source| (Reverse(source.end), source.damage.len()));
    let best = sources.first().ok_or_else(|| Invalid.error("there is no --source"))?;
    for (index, source) in sources.iter().enumerate() {
        sources.iter().take(index).try_for_each(|better| check_same_history(better, source))?;
    }

    let mut replay = best.replay(fs, progress)?;
    let mut states = vec![State::Chosen];
    states.extend(sources.iter().skip(1).map(|source| relation(best, source)));
    loop {
        let before = replay.end;
        for (source, state) in sources.iter().zip(&mut states) {
            if source.extend(fs, &mut replay, progress)? && *state != State::Chosen {
                *state = State::Continues;
            }
        }
        if replay.end == before {
            break;
        }
    }
    assess(&sources, states, replay)
}

/// Decides what the sources prove about the replay of the best one, which comes first.
fn assess(sources: &[Source], states: Vec<State>, replay: Replay) -> Result<(Base, Comparison)> {
    let aborted_transaction = replay.image.transaction_start().map(|offset| offset.0);
    let replay = replay.finish()?;
    if replay.metadata().metadata_version().is_none() {
        return Err(Damaged
            .error("no source has usable cluster metadata")
            .next("add the brokers' metadata logs with --source, or use `quorate restore`"));
    }

    let end = Position::from(replay.end);
    let mut risks = Risks::default();
    let mut highest = end;
    for source in sources {
        highest.cover(source.highest);
        if source.newest > end {
            let (path, newest) = (source.path.display(), source.newest);
            risks.add(Kind::DamagedLog, format!("{path} had reached {newest}"));
        }
    }
    let voters = voter_count(&replay, sources);
    let mut witnesses = BTreeMap::new();
    for source in sources.iter().filter(|source| is_voter(&replay, source)) {
        witnesses.entry(source.meta.node).or_insert(source);
    }
    // Every committed record is on a majority, so half of the voters include one that has it.
    let intact = witnesses.values().filter(|source| is_intact(source)).count();
    // The previous voters can have gone on without a change that was not committed.
    let previous = &replay.quorum.previous_voters;
    let has_source = |voter| sources.iter().any(|it| is_intact(it) && is_of(it, voter));
    let covers_previous =
        previous.iter().filter(|voter| has_source(voter)).count() >= previous.len().div_ceil(2);
    let is_complete =
        voters > 0 && intact >= voters.div_ceil(2) && covers_previous && risks.0.is_empty();
    if !is_complete {
        let of = if voters > 0 { voters.to_string() } else { "an unknown number of".to_owned() };
        let item = format!("anything after {end}; {intact} of {of} voters have an intact source");
        risks.add(Kind::LostMetadata, item);
    }
    // Raft commits by counting replicas only in the epoch of the record's own leader.
    let mut ends: Vec<_> = witnesses.values().map(|source| source.end).collect();
    ends.sort_unstable_by_key(|end| Reverse(*end));
    let on_majority = ends.get(voters / 2).filter(|at| at.epoch == end.epoch).map(|at| at.offset);
    let snapshots = sources.iter().map(|source| source.log.snapshot.offset.0);
    let committed_offset = snapshots.chain(on_majority).max().unwrap_or(0);

    let compared = sources.iter().zip(states).map(|(source, state)| Compared {
        path: source.path.display().to_string(),
        node_id: source.meta.node.0,
        is_voter: is_voter(&replay, source),
        end: source.end,
        state,
        damage: source.damage.clone(),
    });
    let comparison =
        Comparison { sources: compared.collect(), committed_offset, aborted_transaction };
    let cluster_id = sources[0].meta.cluster.clone();
    let newest_log = Some(end);
    let source_ends = sources.iter().map(|source| (source.meta.node.0, source.end)).collect();
    let removed = sources.iter().flat_map(|source| &source.removed).copied().collect();
    let base =
        Base { cluster_id, replay, highest, newest_log, source_ends, is_complete, removed, risks };
    Ok((base, comparison))
}

/// Whether a source has all that its node has acknowledged. One without records may be a new disk
/// that a start script has formatted with the old identity.
fn is_intact(source: &Source) -> bool {
    source.damage.is_empty() && source.end.offset > 0
}

fn check_same_history(better: &Source, source: &Source) -> Result<()> {
    let (first, second) = (better.path.display(), source.path.display());
    if better.meta.cluster != source.meta.cluster {
        let (ours, theirs) = (&better.meta.cluster, &source.meta.cluster);
        return Err(Mismatch
            .error(format!("{first} belongs to cluster {ours}, but {second} to cluster {theirs}"))
            .next("leave out the directory of the other cluster"));
    }
    match better.log.conflict(&source.log) {
        None => Ok(()),
        Some(offset) => Err(Mismatch
            .error(format!(
                "{first} and {second} have different histories at or below offset {offset}: two \
             quorums have used this cluster id"
            ))
            .next("inspect both with `quorate metadata --directory`, and leave out the wrong one")),
    }
}

fn relation(best: &Source, source: &Source) -> State {
    let is_replaced = source.end.offset > best.end.offset
        || best.log.epoch_below(source.log.end.offset).is_some_and(|it| it.0 != source.end.epoch);
    match source.end == best.end {
        true => State::Equal,
        false if is_replaced => State::Diverged,
        false => State::Behind,
    }
}

/// Zero if no source records the voters.
fn voter_count(replay: &Replay, sources: &[Source]) -> usize {
    match replay.quorum.voters.len() {
        0 => sources.iter().map(|source| source.static_voters.len()).max().unwrap_or(0),
        count => count,
    }
}

fn is_voter(replay: &Replay, source: &Source) -> bool {
    if replay.quorum.voters.is_empty() {
        return source.static_voters.contains(&source.meta.node);
    }
    replay.quorum.voters.iter().any(|voter| is_of(source, voter))
}

fn is_of(source: &Source, voter: &VotersRecordVoter) -> bool {
    source.meta.node.0 == voter.voter_id
        && source.meta.directory.is_some_and(|id| *id.as_bytes() == voter.voter_directory_id.0)
}
