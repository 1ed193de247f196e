//! The names, types and defaults of Kafka 4.4's configs, for every resource type.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use quorate_metadata::values::{parse_bool, trim};

use super::resource::ResourceType;
use super::values::{self, Invalid, Kind};

/// The type of a value, with its number in the protocol (KIP-569).
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Type {
    Boolean = 1,
    String = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
    Class = 8,
    Password = 9,
}

/// The widest scope in which a broker config can be set dynamically (KIP-226).
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(crate) enum Scope {
    ReadOnly,
    Listener,
    Node,
    Cluster,
}

/// The definition of a config.
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    pub(crate) value_type: Type,
    pub(crate) default: Option<&'static str>,
    /// Whether the config is described only where it is set.
    pub(crate) is_internal: bool,
    pub(crate) scope: Scope,
    min: Option<i32>,
}

#[derive(Default)]
struct Table {
    entries: Vec<Entry>,
    positions: BTreeMap<&'static str, usize>,
}

static TABLES: LazyLock<BTreeMap<i8, Table>> = LazyLock::new(|| {
    let mut tables = BTreeMap::<i8, Table>::new();
    for line in include_str!("catalog.tsv").lines().filter(|line| !line.starts_with('#')) {
        let (resource_type, entry) = parse(line).expect("a generated line");
        let table = tables.entry(resource_type).or_default();
        table.positions.insert(entry.name, table.entries.len());
        table.entries.push(entry);
    }
    tables
});

fn parse(line: &'static str) -> Option<(i8, Entry)> {
    let [resource_type, name, value_type, default, min, internal, mode] =
        line.split('\t').collect::<Vec<_>>().try_into().ok()?;
    let value_type = match value_type {
        "BOOLEAN" => Type::Boolean,
        "STRING" => Type::String,
        "INT" => Type::Int,
        "SHORT" => Type::Short,
        "LONG" => Type::Long,
        "DOUBLE" => Type::Double,
        "LIST" => Type::List,
        "CLASS" => Type::Class,
        "PASSWORD" => Type::Password,
        _ => return None,
    };
    let scope = match mode {
        "read-only" => Scope::ReadOnly,
        "per-listener" => Scope::Listener,
        "per-broker" => Scope::Node,
        _ => Scope::Cluster,
    };
    let (default, is_internal) = ((default != "null").then_some(default), internal == "true");
    let entry = Entry { name, value_type, default, is_internal, scope, min: min.parse().ok() };
    Some((resource_type.parse().ok()?, entry))
}

/// Lists the configs of a resource type, in the order in which Kafka validates them.
pub(crate) fn entries(kind: ResourceType) -> &'static [Entry] {
    TABLES.get(&(kind as i8)).map_or(&[], |table| &table.entries)
}

pub(crate) fn find(kind: ResourceType, name: &str) -> Option<&'static Entry> {
    let table = TABLES.get(&(kind as i8))?;
    table.entries.get(*table.positions.get(name)?)
}

impl Entry {
    /// Checks the type and the minimum.
    pub(crate) fn check(&self, text: &str) -> Result<(), Invalid> {
        let kind = match self.value_type {
            Type::Boolean => Kind::Bool,
            Type::Int | Type::Short => Kind::Int(self.min.unwrap_or(i32::MIN), i32::MAX),
            Type::Long => Kind::Long(self.min.map_or(i64::MIN, i64::from)),
            Type::Double => Kind::Double,
            Type::List => Kind::List,
            Type::String | Type::Class | Type::Password => return Ok(()),
        };
        kind.check(self.name, text)
    }

    /// Returns the value as Kafka prints it after parsing.
    pub(crate) fn normalize(&self, text: &str) -> String {
        let parsed = match self.value_type {
            Type::Boolean => parse_bool(text).map(|value| value.to_string()),
            Type::Int | Type::Short | Type::Long => values::parse_int(text).map(|n| n.to_string()),
            Type::Double => values::parse_double(text).map(values::format_double),
            Type::List => {
                let (mut seen, keeps_all) = (BTreeSet::new(), self.name.ends_with(".replicas"));
                let items = values::parse_list(text).filter(|item| keeps_all || seen.insert(*item));
                Some(items.collect::<Vec<_>>().join(","))
            }
            Type::String | Type::Class | Type::Password => None,
        };
        parsed.unwrap_or_else(|| trim(text).to_owned())
    }
}
