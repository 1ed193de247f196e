//! Orders what the brokers' disks show against the metadata that the plan builds on. The only
//! evidence is the position of each metadata log, and the topics that it has or has removed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_metadata::Metadata;
use quorate_wire::Uuid;
use serde::{Deserialize, Serialize};

use super::Position;
use super::inventory::Directory;

/// The topics in one copy of the metadata.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct View {
    pub(super) end: Position,
    /// The log has no damage that could hide later records.
    pub(super) is_intact: bool,
    /// The name and the partition count of each topic id. `None` if the log cannot be replayed.
    pub(super) topics: Option<BTreeMap<String, (String, usize)>>,
    /// The ids of the topics whose removal is still in the log.
    pub(super) removed: BTreeSet<String>,
}

impl View {
    pub(super) fn new(
        end: Position,
        is_intact: bool,
        metadata: Option<&Metadata>,
        removed: &BTreeSet<Uuid>,
    ) -> View {
        let topics = metadata.map(|metadata| {
            let all = metadata.topics(None);
            all.map(|it| (it.id().to_string(), (it.name().to_owned(), it.partition_count())))
                .collect()
        });
        View { end, is_intact, topics, removed: removed.iter().map(Uuid::to_string).collect() }
    }

    /// Records that these topics exist at the start of a new quorum, which may never run. They count
    /// as deleted only once a copy of that quorum's metadata lacks them.
    pub(super) fn at_start(start: Position, ids: impl Iterator<Item = String>) -> View {
        View { end: start, is_intact: true, topics: None, removed: ids.collect() }
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.topics.as_ref().is_some_and(|topics| topics.contains_key(id))
    }

    fn ids(&self) -> impl Iterator<Item = &String> {
        self.topics.iter().flat_map(BTreeMap::keys).chain(&self.removed)
    }
}

/// How far a broker's metadata may be ahead of the plan's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Knowledge {
    /// The plan has every topic that the broker can have seen.
    Nothing,
    /// Its log is not newer. A power failure can have shortened that log, because brokers do not
    /// sync it.
    LostTail,
    /// Its log is newer, missing or damaged.
    Anything,
    /// It has missed an earlier recovery, which may have lost anything.
    BeforeRecovery,
}

/// The facts about the plan's metadata that an installation needs too.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Origin {
    pub(super) end: Position,
    /// No committed record is missing.
    pub(super) is_complete: bool,
}

impl Origin {
    /// The knowledge of each broker that has one of these directories.
    pub(super) fn knowledge(self, directories: &[Directory]) -> BTreeMap<i32, Knowledge> {
        let mut all = BTreeMap::new();
        for dir in directories {
            // An inventory of release 0.1.1 has only the position.
            let view = dir.metadata.as_ref().map(|it| (it.end, it.is_intact, it.topics.is_some()));
            let view = view.or(dir.metadata_end.map(|end| (end, true, false)));
            let known = view.filter(|(end, ..)| end.offset > 0).map(|view| match view {
                (end, ..) if end.generation() < self.end.generation() => Knowledge::BeforeRecovery,
                (end, ..) if end > self.end => Knowledge::Anything,
                _ if self.is_complete => Knowledge::Nothing,
                (_, false, _) => Knowledge::Anything,
                (_, true, true) => Knowledge::LostTail,
                (_, true, false) => Knowledge::Nothing,
            });
            let entry = all.entry(dir.node_id).or_insert(None);
            *entry = known.max(*entry);
        }
        let without_log = if self.is_complete { Knowledge::Nothing } else { Knowledge::Anything };
        all.into_iter().map(|(broker, known)| (broker, known.unwrap_or(without_log))).collect()
    }
}

/// Reduces the copies to the newest one between any two recoveries, with every topic that the others
/// mention and it lacks as removed. A recovery can lose a topic, so no copies are compared across one.
pub(super) fn condense(views: &[&View]) -> Vec<View> {
    let mut generations = BTreeMap::<i64, Vec<&View>>::new();
    views.iter().for_each(|view| generations.entry(view.end.generation()).or_default().push(view));
    let condensed = generations.values().filter_map(|views| {
        let newest = newest(views)?;
        let removed = views.iter().flat_map(|view| view.ids()).filter(|id| !newest.has(id));
        Some(View { removed: removed.cloned().collect(), ..newest.clone() })
    });
    condensed.collect()
}

/// The topics that one of these [condensed](condense) copies has removed, and no later one has.
pub(super) fn deleted_topics(condensed: &[View]) -> BTreeSet<Uuid> {
    let mut deleted = BTreeSet::new();
    for view in condensed {
        deleted.retain(|id: &&String| !view.has(id));
        deleted.extend(&view.removed);
    }
    deleted.into_iter().filter_map(|id| id.parse().ok()).collect()
}

/// The newest of the copies that list their topics.
pub(super) fn newest<'a>(views: &[&'a View]) -> Option<&'a View> {
    views.iter().copied().filter(|view| view.topics.is_some()).max_by_key(|view| view.end)
}
