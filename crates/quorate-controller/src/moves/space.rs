//! The space that admitted and running moves claim in their receivers' directories.

use std::collections::BTreeMap;

use quorate_core::Instant;
use quorate_maintenance::plans::{Disks, Fill, Move, Name, Reading};
use quorate_metadata::PartitionId;

use super::progress::{Largest, Wait};
use super::readings::Readings;
use crate::turn::Turn;
use crate::turn::bounds::count;

/// The seconds of writes that can arrive before a new reading leads to a revert.
const REACTION_SECONDS: u64 = 10;

struct Claim {
    name: Name,
    bytes: u64,
    /// The directory that the controller has chosen.
    path: Option<String>,
    has_started: bool,
    /// A reading from before the end of the move lacks its last bytes.
    ended_at: Option<Instant>,
}

impl Claim {
    fn new(topic: &str, it: &Move) -> Claim {
        let (name, bytes) =
            ((topic.to_owned(), it.id.index), it.size + it.writes * REACTION_SECONDS);
        Claim { name, bytes, path: None, has_started: false, ended_at: None }
    }

    /// Returns the directory, if it is known, and the bytes that are not in it yet.
    fn locate(&self, disks: &Disks) -> (Option<usize>, u64) {
        match disks.replica(&self.name.0, self.name.1) {
            Some(it) => (Some(it.directory), self.bytes.saturating_sub(it.size)),
            None => (
                disks.directories.iter().position(|it| Some(&it.path) == self.path.as_ref()),
                self.bytes,
            ),
        }
    }
}

/// An open directory, with the claims of other moves.
struct Candidate {
    index: usize,
    space: i64,
    replicas: usize,
}

impl Candidate {
    fn new(disks: &Disks, index: usize, claims: &[(Option<usize>, u64)]) -> Candidate {
        let on_volume =
            claims.iter().filter(|(at, _)| at.is_none_or(|at| disks.may_share(index, at)));
        let space = on_volume.fold(disks.space(index, Fill::Starting), |left, it| {
            left.saturating_sub_unsigned(it.1)
        });
        let replicas = disks.directories[index].replicas
            + claims.iter().filter(|it| it.0 == Some(index)).count();
        Candidate { index, space, replicas }
    }
}

/// Chooses a directory that leaves space for the `later` replicas, which come largest first. Among
/// those, it takes the one with the most space. Small replicas may grow, so their number counts too.
fn best(
    all: &[Candidate],
    bytes: i64,
    later: impl Iterator<Item = i64> + Clone,
) -> Option<&Candidate> {
    let roomiest = all.iter().max_by_key(|it| it.space)?;
    let stranded = |chosen: &Candidate| {
        let mut spaces = Vec::from_iter(
            all.iter().map(|it| it.space.max(0) - if it.index == chosen.index { bytes } else { 0 }),
        );
        let misfits = later.clone().filter(|size| {
            spaces
                .iter_mut()
                .max()
                .filter(|free| **free >= *size)
                .map(|free| *free -= size)
                .is_none()
        });
        misfits.sum::<i64>()
    };
    let merit = |it: &Candidate| match bytes < roomiest.space / 100 {
        true => it.space / i64::from(count(it.replicas + 1)),
        false => it.space,
    };
    let fitting = all.iter().filter(|it| bytes <= it.space);
    fitting.min_by_key(|it| (stranded(it), -merit(it), it.replicas)).or(Some(roomiest))
}

/// The claims, by receiver.
#[derive(Default)]
pub(super) struct Claims(BTreeMap<i32, BTreeMap<PartitionId, Claim>>);

impl Claims {
    fn on(&self, broker: i32) -> impl Iterator<Item = &Claim> {
        self.0.get(&broker).into_iter().flat_map(BTreeMap::values)
    }

    /// The directories that a broker must know before its moves start.
    pub(super) fn choices(&self, broker: i32) -> Vec<(Name, String)> {
        let admitted = self.on(broker).filter(|it| !it.has_started && it.ended_at.is_none());
        admitted.filter_map(|it| Some((it.name.clone(), it.path.clone()?))).collect()
    }

    /// Claims space on these receivers of a move, or on none. `is_placed` says whether a broker still
    /// has the directories that the planning command chose.
    pub(super) fn admit(
        &mut self,
        (turn, readings): (&Turn<'_, '_>, &Readings),
        (topic, it): (&str, &Move),
        receivers: impl Iterator<Item = i32>,
        waiting: &Largest,
        is_placed: impl Fn(i32) -> bool,
    ) -> Result<(), Wait> {
        let mut claims = Vec::new();
        for id in receivers {
            let mut new = Claim::new(topic, it);
            let disks = match readings.of(turn, id) {
                Reading::Known(disks) => disks,
                Reading::Unavailable(_) => return Err(Wait::Turn),
                Reading::Unreadable(_) => return Err(Wait::Sizes(id)),
            };
            let is_claimed =
                |partition| self.0.get(&id).is_some_and(|all| all.contains_key(partition));
            if is_claimed(&it.id) || disks.replica(topic, it.id.index).is_some() {
                return Err(Wait::Deletion(id));
            }
            let others = Vec::from_iter(self.on(id).map(|it| it.locate(disks)));
            let all =
                Vec::from_iter(disks.open().map(|index| Candidate::new(disks, index, &others)));
            let can_choose = readings.sources[&id].refuses_until <= turn.now();
            let chosen = if can_choose || is_placed(id) {
                let later = waiting
                    .get(&id)
                    .into_iter()
                    .flatten()
                    .rev()
                    .filter(|(_, other)| *other != it.id && !is_claimed(other));
                best(&all, new.bytes.cast_signed(), later.map(|it| it.0.cast_signed()))
            } else {
                // The broker takes a directory with the fewest replicas.
                let count = |it: &Candidate| disks.directories[it.index].replicas;
                let most = all.iter().map(count).min().unwrap_or(0)
                    + others.iter().filter(|it| it.0.is_none()).count();
                all.iter().filter(|it| count(it) <= most).min_by_key(|it| it.space)
            };
            let chosen =
                chosen.filter(|it| new.bytes.cast_signed() <= it.space).ok_or(Wait::Disk(id))?;
            new.path = (can_choose && disks.has_choice())
                .then(|| disks.directories[chosen.index].path.clone());
            claims.push((id, new));
        }
        claims
            .into_iter()
            .for_each(|(id, new)| drop(self.0.entry(id).or_default().insert(it.id, new)));
        Ok(())
    }

    /// Whether all receivers of an admitted move know its directory. After an error, the move must
    /// be admitted again.
    pub(super) fn is_ready(
        &self,
        turn: &Turn<'_, '_>,
        readings: &Readings,
        it: &Move,
    ) -> Result<bool, Wait> {
        it.receivers().try_fold(true, |is_ready, id| {
            let claim = self.0.get(&id).and_then(|all| all.get(&it.id));
            match (
                readings.of(turn, id),
                claim.and_then(|it| Some((it.name.clone(), it.path.clone()?))),
            ) {
                _ if claim.is_none() => Ok(is_ready),
                // A client has reverted the move.
                _ if claim.is_some_and(|it| it.has_started) => Err(Wait::Turn),
                (Reading::Known(_), None) => Ok(is_ready),
                (Reading::Known(disks), Some(choice))
                    if readings.sources[&id].refuses_until <= turn.now()
                        && disks.open().any(|at| disks.directories[at].path == choice.1) =>
                {
                    Ok(is_ready && readings.sources[&id].accepted.contains(&choice))
                }
                _ => Err(Wait::Turn),
            }
        })
    }

    /// Keeps the claims of a started move at the partition's current size.
    pub(super) fn renew(&mut self, topic: &str, it: &Move) {
        for id in it.receivers() {
            let all = self.0.entry(id).or_default();
            let path = all.remove(&it.id).and_then(|old| old.path);
            all.insert(it.id, Claim { path, has_started: true, ..Claim::new(topic, it) });
        }
    }

    /// Returns a receiver on which this move and the other running ones no longer fit.
    pub(super) fn overflow(
        &self,
        turn: &Turn<'_, '_>,
        readings: &Readings,
        it: &Move,
    ) -> Option<i32> {
        let overflows = |id: i32| {
            let Reading::Known(disks) = readings.of(turn, id) else { return None };
            let a = self.0.get(&id)?.get(&it.id)?.locate(disks).0?;
            let running = self
                .on(id)
                .filter(|it| it.has_started && it.ended_at.is_none())
                .map(|it| it.locate(disks));
            let own = running.filter(|(b, _)| b.is_some_and(|b| disks.may_share(a, b)));
            Some(
                own.fold(disks.space(a, Fill::Running), |left, it| {
                    left.saturating_sub_unsigned(it.1)
                }) < 0,
            )
        };
        it.receivers().find(|id| overflows(*id) == Some(true))
    }

    pub(super) fn release(&mut self, now: Instant, it: &Move) {
        for id in it.receivers() {
            self.0.entry(id).or_default().entry(it.id).and_modify(|it| it.ended_at = Some(now));
        }
    }

    /// Forgets the ended moves that the readings include.
    pub(super) fn expire(&mut self, readings: &Readings) {
        for (id, all) in &mut self.0 {
            let read_at =
                if readings.sizes.0.contains_key(id) { readings.read_at(*id) } else { None };
            all.retain(|_, it| it.ended_at.is_none_or(|end| read_at.is_some_and(|at| at <= end)));
        }
    }
}
