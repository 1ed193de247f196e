//! A plan and its throttles as configs. `docs/adr/0023-plans-are-configs.md` has the format.

use std::collections::{BTreeMap, BTreeSet};

use quorate_balance::{Layout, Plan};
use quorate_metadata::{BROKER_RESOURCE, Metadata, PartitionId, TOPIC_RESOURCE};
use quorate_wire::Uuid;
use quorate_wire::metadata::ConfigRecord;

use super::{Kind, LastPlan, MAX_SIZE, Memory, Move, Placement};

/// Kafka's limit for the throttled replicas that a broker follows, in bytes per second.
pub const RATE: &str = "follower.replication.throttled.rate";
/// Kafka's list of a topic's throttled followers.
pub const THROTTLED: &str = "follower.replication.throttled.replicas";
/// The config that holds a plan's [`State`].
pub const STATE: &str = "quorate.moves.state";
const CHUNK: &str = "quorate.moves.plan.";

/// These two keep the plan within one batch, and the time to parse it short.
const MAX_MOVES: usize = 50_000;
const MAX_BYTES: usize = 4_000_000;
const CHUNK_BYTES: usize = 32_000;
/// A plan that is older pauses, because its sizes and its purpose may be outdated.
const LIFETIME_MS: i64 = 14 * 24 * 3_600_000;

/// Whether a cluster-default broker config belongs to the plan.
pub fn is_plan_key(key: &str) -> bool {
    key.starts_with("quorate.moves.")
}

/// Builds the record that sets or deletes a config.
pub fn config_record(
    resource_type: i8,
    resource: &str,
    key: &str,
    value: Option<String>,
) -> ConfigRecord {
    ConfigRecord {
        resource_type,
        resource_name: resource.to_owned(),
        name: key.to_owned(),
        value,
        ..Default::default()
    }
}

/// The only part of a plan that changes. In all states but `Running`, no move starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The plan is executed.
    Running {
        /// The time from which it counts as paused, in milliseconds since 1970.
        until_ms: i64,
    },
    /// An operator has paused it.
    Paused,
    /// A client has reassigned one of its partitions.
    Interrupted,
    /// The metadata was recovered or restored.
    Recovered,
    /// Its running moves are reverted, and it is then removed.
    Cancelled,
    /// The stored state is missing or not known.
    Unknown,
}

impl State {
    const NAMES: [(State, &str); 4] = [
        (State::Paused, "paused"),
        (State::Interrupted, "interrupted"),
        (State::Recovered, "recovered"),
        (State::Cancelled, "cancelled"),
    ];

    /// The state of a plan that starts or resumes now.
    pub fn running(now_ms: i64) -> State {
        State::Running { until_ms: now_ms.saturating_add(LIFETIME_MS) }
    }

    /// Reads the stored state.
    pub fn read(metadata: &Metadata) -> State {
        State::parse(metadata.config(BROKER_RESOURCE, "", STATE).unwrap_or_default())
    }

    /// Parses the value of [`STATE`].
    pub fn parse(text: &str) -> State {
        match text.strip_prefix("running:").and_then(|ms| ms.parse().ok()) {
            Some(until_ms) => State::Running { until_ms },
            None => State::NAMES.iter().find(|it| it.1 == text).map_or(State::Unknown, |it| it.0),
        }
    }

    /// Builds the record that stores this state.
    pub fn record(self) -> ConfigRecord {
        let text = match self {
            State::Running { until_ms } => Some(format!("running:{until_ms}")),
            _ => State::NAMES.iter().find(|it| it.0 == self).map(|it| it.1.to_owned()),
        };
        config_record(BROKER_RESOURCE, "", STATE, text)
    }
}

/// A receiver whose own choice of directories could fill one. If the controller cannot read its
/// disks, moves start only within these bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The broker epoch that has the planning command's choices, or -1.
    pub epoch: i64,
    /// The bytes that certainly fit, if the rest does only on separate volumes.
    pub budget: Option<u64>,
}

/// A plan. A damaged one has the parts that could be read, so that it can be cleaned up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredPlan {
    /// Distinguishes it from other plans.
    pub id: String,
    /// Its task.
    pub kind: Kind,
    /// The moves, in an order in which they fit on the disks.
    pub moves: Vec<Move>,
    /// The reason why it cannot be executed.
    pub damage: Option<&'static str>,
    /// The plan's first value of [`RATE`], and the value before that.
    pub rates: Option<(u64, Option<u64>)>,
    /// The bytes that each broker can take, where that is known.
    pub free: BTreeMap<i32, u64>,
    /// The brokers that need a choice of directories, by id.
    pub placed: BTreeMap<i32, Placed>,
    positions: BTreeMap<PartitionId, usize>,
}

impl StoredPlan {
    /// Converts the planner's result for a [`layout`](super::layout()) of `metadata`.
    pub fn new(
        metadata: &Metadata,
        layout: &Layout,
        plan: &Plan,
        kind: Kind,
        id: u64,
    ) -> StoredPlan {
        let moves = plan.moves.iter().filter_map(|it| {
            let old = &layout.partitions[it.index];
            let id = PartitionId::new(metadata.topic_by_name(&old.topic)?.id(), old.partition);
            let entries =
                metadata.config(TOPIC_RESOURCE, &old.topic, THROTTLED).unwrap_or_default();
            let is_listed = |broker: &i32| {
                entries.split(',').any(|text| entry(text) == Some((id.index, *broker)))
            };
            let listed = it.replicas.iter().copied().filter(is_listed).collect();
            Some(Move {
                id,
                from: old.replicas.clone(),
                to: it.replicas.clone(),
                size: old.size.min(MAX_SIZE),
                writes: old.write_rate,
                listed,
            })
        });
        let loads = layout.loads();
        let free = layout.brokers.iter().filter_map(|it| {
            let limit = it.capacity? - it.capacity? / 10;
            Some((it.id, limit.saturating_sub(loads.get(&it.id).map_or(0, |load| load.bytes))))
        });
        StoredPlan {
            id: format!("{id:016x}"),
            kind,
            moves: moves.collect(),
            free: free.collect(),
            ..Default::default()
        }
    }

    /// Notes that a broker needs a placement, and the broker epoch that has accepted it.
    pub fn set_placed(&mut self, broker: i32, epoch: Option<i64>, placement: &Placement) {
        self.placed
            .insert(broker, Placed { epoch: epoch.unwrap_or(-1), budget: placement.shared_budget });
    }

    /// Whether it has only necessary moves.
    pub fn repairs(&self) -> bool {
        matches!(self.kind, Kind::Heal | Kind::Drain | Kind::Repair)
    }

    /// Whether healing has stored it.
    pub fn heals(&self) -> bool {
        self.kind == Kind::Heal
    }

    /// Returns the records that store and start the plan. It drops the moves that do not fit.
    pub fn store(&mut self, metadata: &Metadata, rate: u64, now_ms: i64) -> Vec<ConfigRecord> {
        let previous = StoredPlan::rate(metadata).map(|it| it.to_string()).unwrap_or_default();
        // Five moves with fewer writes fit into half of the rate, so most plans keep version 1.
        let is_busy = |it: &Move| it.writes > rate / 10 && it.receivers().next().is_some();
        let version = 1 + u8::from(!self.placed.is_empty() || self.moves.iter().any(is_busy));
        let kind = self.kind.name();
        let mut text =
            format!("version={version} id={} kind={kind} rates={rate}:{previous} ", self.id);
        text.extend(self.free.iter().map(|(id, bytes)| format!("free={id}:{bytes} ")));
        for (id, Placed { epoch, budget }) in &self.placed {
            text += &format!(
                "placed={id}:{epoch}:{} ",
                budget.map(|it| it.to_string()).unwrap_or_default()
            );
        }
        self.moves.truncate(MAX_MOVES);
        self.moves.retain(|it| {
            let fits = text.len() < MAX_BYTES;
            text.extend(fits.then(|| format!("move={it} ")));
            text.extend((fits && is_busy(it)).then(|| format!("writes={} ", it.writes)));
            fits
        });
        text += &format!("crc={}", crc32c::crc32c(text.as_bytes()));
        let mut chunks: Vec<String> = Vec::new();
        for word in text.split(' ') {
            match chunks.last_mut().filter(|chunk| chunk.len() + word.len() < CHUNK_BYTES) {
                Some(chunk) => chunk.extend([" ", word]),
                None => chunks.push(word.to_owned()),
            }
        }
        let default = |key: &str, value| config_record(BROKER_RESOURCE, "", key, Some(value));
        let chunks =
            chunks.into_iter().enumerate().map(|(n, it)| default(&format!("{CHUNK}{n:03}"), it));
        let others = [default(RATE, rate.to_string()), State::running(now_ms).record()];
        let replaces_last = !LastPlan::outlasts(self, metadata);
        let forgetting = if replaces_last { LastPlan::forget(metadata) } else { None };
        chunks.chain(others).chain(forgetting).collect()
    }

    /// The cluster default of [`RATE`].
    pub fn rate(metadata: &Metadata) -> Option<u64> {
        metadata.config(BROKER_RESOURCE, "", RATE)?.trim().parse().ok()
    }

    /// Reads the plan, if any part of one is stored.
    pub fn read(metadata: &Metadata) -> Option<StoredPlan> {
        StoredPlan::parse(metadata.configs(BROKER_RESOURCE, ""))
    }

    /// Decodes a plan from its configs.
    pub fn parse<'a>(configs: impl Iterator<Item = (&'a str, &'a str)>) -> Option<StoredPlan> {
        let mut chunks: BTreeMap<_, _> = configs.filter(|(key, _)| is_plan_key(key)).collect();
        chunks.first_key_value()?;
        chunks.retain(|key, _| key.starts_with(CHUNK));
        let mut text = String::new();
        for chunk in chunks.values() {
            if text.len() < MAX_BYTES + CHUNK_BYTES {
                text.extend([*chunk, " "]);
            }
        }
        let mut plan = StoredPlan::default();
        let (body, crc) = text.rsplit_once("crc=").unwrap_or((&text, ""));
        let invalid = body.split_terminator(' ').filter(|word| plan.add(word).is_none()).count();
        plan.damage = if crc.trim_end().parse() != Ok(crc32c::crc32c(body.as_bytes())) {
            Some("a part is missing or changed")
        } else if !body.starts_with("version=1 ") && !body.starts_with("version=2 ") {
            Some("its version is not known")
        } else {
            (invalid > 0 || plan.rates.is_none()).then_some("it has an invalid entry")
        };
        Some(plan)
    }

    fn add(&mut self, word: &str) -> Option<()> {
        let is_name =
            |text: &str| text.len() <= 32 && text.bytes().all(|it| it.is_ascii_alphanumeric());
        match word.split_once('=')? {
            ("version", _) => {}
            ("id", id) if is_name(id) => self.id = id.to_owned(),
            ("kind", kind) if is_name(kind) => self.kind = Kind::from_name(kind),
            ("rates", rates) => {
                let (own, previous) = rates.split_once(':')?;
                self.rates = Some((own.parse().ok()?, previous.parse().ok()));
            }
            ("free", free) => {
                let (id, bytes) = free.split_once(':')?;
                self.free.insert(id.parse().ok()?, bytes.parse().ok()?);
            }
            ("placed", placed) => {
                let [id, epoch, budget] = Vec::from_iter(placed.splitn(3, ':'))[..] else {
                    return None;
                };
                self.placed.insert(
                    id.parse().ok()?,
                    Placed { epoch: epoch.parse().ok()?, budget: budget.parse().ok() },
                );
            }
            ("writes", rate) => {
                self.moves.last_mut()?.writes = rate.parse().ok().filter(|it| *it <= 1 << 40)?
            }
            ("move", text) if self.moves.len() < MAX_MOVES => {
                let new = Move::parse(text).filter(|it| self.find(it.id).is_none())?;
                self.positions.insert(new.id, self.moves.len());
                self.moves.push(new);
            }
            _ => return None,
        }
        Some(())
    }

    /// Returns the move of a partition.
    pub fn find(&self, id: PartitionId) -> Option<&Move> {
        self.moves.get(*self.positions.get(&id)?)
    }

    /// The topics of the moves.
    pub fn topics(&self) -> BTreeSet<Uuid> {
        self.moves.iter().map(|it| it.id.topic).collect()
    }

    /// Returns the change of a topic's list, if any, that throttles the receivers of exactly the
    /// `active` moves. Other people's entries stay.
    pub fn throttle(
        &self,
        metadata: &Metadata,
        topic: Uuid,
        active: impl Iterator<Item = PartitionId>,
    ) -> Option<ConfigRecord> {
        let name = metadata.topic(topic)?.name();
        let old = metadata.config(TOPIC_RESOURCE, name, THROTTLED).unwrap_or_default();
        let active = active.filter_map(|id| self.find(id));
        let mut missing: BTreeSet<_> =
            active.flat_map(|it| it.receivers().map(|id| (it.id.index, id))).collect();
        let is_ours = |(index, broker): (i32, i32)| {
            let planned = self.find(PartitionId::new(topic, index));
            planned.is_some_and(|it| {
                it.receivers().any(|id| id == broker) && !it.listed.contains(&broker)
            })
        };
        let kept = old.split(',').filter(|text| {
            entry(text).map_or(!old.is_empty(), |it| missing.remove(&it) || !is_ours(it))
        });
        let mut entries: Vec<_> = kept.map(str::to_owned).collect();
        entries.extend(missing.iter().map(|(index, broker)| format!("{index}:{broker}")));
        let new = entries.join(",");
        (new != old && old.trim() != "*").then(|| {
            config_record(TOPIC_RESOURCE, name, THROTTLED, Some(new).filter(|it| !it.is_empty()))
        })
    }

    /// Returns the records that restore the rate and remove the plan. Remove its throttles first.
    /// Without healing, nothing would forget the declined brokers.
    pub fn removal(&self, metadata: &Metadata, may_heal: bool) -> Vec<ConfigRecord> {
        let default = |key, value| config_record(BROKER_RESOURCE, "", key, value);
        let rate = self.rates.map(|(_, previous)| default(RATE, previous.map(|it| it.to_string())));
        let keys = metadata.configs(BROKER_RESOURCE, "").filter(|(key, _)| is_plan_key(key));
        let mut memory = Memory::read(metadata);
        memory.on_removal(metadata, self);
        if !may_heal {
            memory.declined.clear();
        }
        memory
            .changes(metadata)
            .into_iter()
            .chain((!LastPlan::outlasts(self, metadata)).then(|| LastPlan::record(self, metadata)))
            .chain(rate)
            .chain(keys.map(|(key, _)| default(key, None)))
            .collect()
    }
}

/// Whether the topic's list covers all receivers of a move.
pub fn is_throttled(metadata: &Metadata, topic: &str, it: &Move) -> bool {
    let list = metadata.config(TOPIC_RESOURCE, topic, THROTTLED).unwrap_or_default();
    list.trim() == "*"
        || it
            .receivers()
            .all(|id| list.split(',').any(|text| entry(text) == Some((it.id.index, id))))
}

/// Parses `PARTITION:BROKER`.
fn entry(text: &str) -> Option<(i32, i32)> {
    let (index, broker) = text.trim().split_once(':')?;
    Some((index.parse().ok()?, broker.parse().ok()?))
}
