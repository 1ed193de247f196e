//! The risks of a recovery. The operator accepts each kind by name.

use std::collections::BTreeMap;

use crate::ErrorKind::Unsafe;
use crate::Result;

/// A kind of risk. [`Kind::consequence`] describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Kind {
    LostMetadata,
    DamagedLog,
    NewerMetadata,
    UncheckedReplicas,
    DamagedReplicas,
    UncleanLeader,
    RebuiltTopics,
    EmptyPartitions,
    StrayReplicas,
    TruncatedReplicas,
    TieredTopics,
    AmbiguousTopics,
    UnreachableHosts,
}

impl Kind {
    /// Every kind that can be accepted, in the order of the report.
    pub const ALL: [Kind; 12] = [
        Kind::LostMetadata,
        Kind::DamagedLog,
        Kind::NewerMetadata,
        Kind::UncheckedReplicas,
        Kind::DamagedReplicas,
        Kind::UncleanLeader,
        Kind::RebuiltTopics,
        Kind::EmptyPartitions,
        Kind::StrayReplicas,
        Kind::TruncatedReplicas,
        Kind::TieredTopics,
        Kind::UnreachableHosts,
    ];

    /// The name in `--accept` and in the report.
    pub fn name(self) -> &'static str {
        match self {
            Kind::LostMetadata => "lost-metadata",
            Kind::DamagedLog => "damaged-log",
            Kind::NewerMetadata => "newer-metadata",
            Kind::UncheckedReplicas => "unchecked-replicas",
            Kind::DamagedReplicas => "damaged-replicas",
            Kind::UncleanLeader => "unclean-leader",
            Kind::RebuiltTopics => "rebuilt-topics",
            Kind::EmptyPartitions => "empty-partitions",
            Kind::StrayReplicas => "stray-replicas",
            Kind::TruncatedReplicas => "truncated-replicas",
            Kind::TieredTopics => "tiered-topics",
            Kind::AmbiguousTopics => "ambiguous-topics",
            Kind::UnreachableHosts => "unreachable-hosts",
        }
    }

    /// Explains the risk to the operator.
    pub fn consequence(self) -> &'static str {
        match self {
            Kind::LostMetadata => {
                "Later changes to topics, configs, ACLs, quotas, users and features are lost. \
                 Revoked ACLs and passwords work again."
            }
            Kind::DamagedLog => "Damage makes newer records of a source unusable.",
            Kind::NewerMetadata => {
                "A broker has newer metadata. Use its log as a --source of `quorate recover`."
            }
            Kind::UncheckedReplicas => {
                "Without current --broker-data for a directory, its replicas are not compared. \
                 Its broker truncates messages that the chosen leader lacks, and stops serving \
                 partitions that were created or moved to it later. With --wait-for-broker, the \
                 partitions that it led stay offline until it returns."
            }
            Kind::DamagedReplicas => {
                "These replicas count only up to their damage. If another replica leads, they \
                 lose the later messages, which may have been acknowledged. A replica with missing \
                 offsets keeps that gap, even as the leader."
            }
            Kind::UncleanLeader => {
                "The replica that will lead was not in sync, and can lack acknowledged \
                 messages. The others truncate them. Check that each inventory is current and has \
                 all of the broker's log.dirs."
            }
            Kind::RebuiltTopics => {
                "These topics or partitions exist only on the brokers, and are added from there. \
                 The configs of a new topic are unknown, so its retention is turned off. Leave out a \
                 topic that was deleted with --topic NAME=none."
            }
            Kind::EmptyPartitions => "No broker has these partitions. They start empty.",
            Kind::StrayReplicas => {
                "The plan does not assign these replicas to their broker, which renames them to \
                 *-stray and does not serve them."
            }
            Kind::TruncatedReplicas => {
                "These replicas have messages that the chosen leader lacks, and truncate them. \
                 The messages may have been acknowledged with acks=all only if the plan lacks the \
                 inventory of a broker, or if data was already lost."
            }
            Kind::TieredTopics => {
                "These partitions may have older messages in remote storage, but the plan leaves \
                 remote.storage.enable off. Such messages are lost when the broker starts. If a \
                 topic was tiered, make the plan with --tiered NAME."
            }
            Kind::UnreachableHosts => {
                "The plan is made without the metadata and the replicas of these hosts. Their nodes \
                 must stay stopped until they have the plan."
            }
            Kind::AmbiguousTopics => {
                "These names have several topic ids, and no metadata log shows which is the \
                 latest. Choose one for each name with --topic NAME=ID. The others are not served."
            }
        }
    }
}

/// The affected items of each kind.
#[derive(Debug, Default)]
pub struct Risks(pub BTreeMap<Kind, Vec<String>>);

impl Risks {
    pub(crate) fn add(&mut self, kind: Kind, item: String) {
        self.0.entry(kind).or_default().push(item);
    }

    /// The value of `--accept` that covers all risks.
    pub fn names(&self) -> String {
        let kinds = self.0.keys().filter(|kind| Kind::ALL.contains(kind));
        kinds.map(|kind| kind.name()).collect::<Vec<_>>().join(",")
    }

    /// Fails unless `accepted` has the name of every risk.
    pub fn check_accepted(&self, accepted: &[String]) -> Result<()> {
        if let Some([first, ..]) = self.0.get(&Kind::AmbiguousTopics).map(Vec::as_slice) {
            let name = first.split('=').next().unwrap_or_default();
            return Err(Unsafe.error(format!("the topic name {name} has several ids")).next(
                "nothing was written; choose one for each of the ambiguous-topics with --topic \
                 NAME=ID, or add the missing sources and inventories",
            ));
        }
        let names = self.0.keys().map(|kind| kind.name());
        let open: Vec<_> = names.filter(|name| !accepted.iter().any(|it| it == name)).collect();
        if open.is_empty() {
            return Ok(());
        }
        Err(Unsafe
            .error(format!("these risks are not accepted: {}", open.join(", ")))
            .next(format!("nothing was written; review them, then add --accept {}", self.names())))
    }
}
