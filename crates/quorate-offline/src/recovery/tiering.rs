//! Finds the topics that use tiered storage (KIP-405), although the plan's metadata does not say so.
//!
//! Without `remote.storage.enable`, a broker moves the log start to its first local segment. Once
//! that config returns, the broker deletes the remote segments below the new start.

use quorate_metadata::TOPIC_RESOURCE;
use quorate_wire::Uuid;
use quorate_wire::metadata::MetadataRecord;

use super::cleanup::INTERNAL;
use super::evidence::Knowledge;
use super::inventory::Replica;
use super::plan::{config, is_true};
use super::risks::Kind;
use super::topics::{Found, Reconciler};

const REMOTE_STORAGE: &str = "remote.storage.enable";
const POLICY: &str = "cleanup.policy";

impl Replica {
    /// Describes the offsets that may be only in remote storage, if the broker can have seen a
    /// config that the plan lacks.
    pub(super) fn remote_offsets(&self, knowledge: Knowledge) -> Option<String> {
        if knowledge == Knowledge::Nothing || INTERNAL.contains(&&*self.topic) {
            return None;
        }
        // A broker writes this checkpoint once a minute, so a positive entry is often just stale.
        let entry = self
            .checkpointed_start_offset
            .filter(|it| *it == 0 || knowledge >= Knowledge::Anything);
        // It trims the leader epochs as soon as the log start moves.
        let first_epoch = self.epochs.first().map(|(_, start)| *start);
        let (start, local) = (entry.into_iter().chain(first_epoch).min()?, self.local_start_offset);
        (start < local).then(|| format!("the log starts at {start}, but its segments at {local}"))
    }
}

impl Reconciler<'_> {
    /// Returns the configs that turn on tiering for a topic, if the disks prove that it was on or
    /// the operator says so. Otherwise it names the replicas that may have remote messages.
    pub(super) fn restore_tiering(
        &mut self,
        name: &str,
        id: Uuid,
        found: &[&Found<'_>],
    ) -> Vec<MetadataRecord> {
        let (metadata, is_recorded) = (self.metadata, self.metadata.topic(id).is_some());
        let recorded = |key| metadata.config(TOPIC_RESOURCE, name, key).filter(|_| is_recorded);
        if is_true(recorded(REMOTE_STORAGE)) {
            self.tiered_ids.insert(id.to_string());
            return Vec::new();
        }
        let knowledge =
            |it: &Found<'_>| if is_recorded { it.knowledge } else { Knowledge::Anything };
        let at_risk = found.iter().filter_map(|it| {
            let offsets = it.replica.remote_offsets(knowledge(it))?;
            Some(format!("{name}-{} on broker {}: {offsets}", it.replica.partition, it.broker))
        });
        let at_risk: Vec<String> = at_risk.collect();
        // Without tiering, a log has an entry only if it starts above its first segment's base.
        let has_proof = found.iter().any(|it| {
            it.replica.checkpointed_start_offset == Some(0) && knowledge(it) >= Knowledge::Anything
        });
        // The proof may be from before tiering was turned off, which moves the log start.
        let may_have_ended = recorded(REMOTE_STORAGE).is_some()
            || is_true(recorded("remote.log.delete.on.disable"))
            || recorded(POLICY).is_some_and(|it| it.contains("compact"))
            || found.iter().any(|Found { replica, .. }| {
                replica.checkpointed_start_offset.is_none()
                    && replica.local_start_offset > 0
                    && replica.remote_offsets(Knowledge::Anything).is_none()
            });
        let is_tiered =
            has_proof && !may_have_ended || self.options.tiered.iter().any(|it| it == name);
        if at_risk.is_empty() || !is_tiered {
            at_risk.into_iter().for_each(|item| self.risks.add(Kind::TieredTopics, item));
            return Vec::new();
        }
        self.tiered_ids.insert(id.to_string());
        self.newly_tiered.insert(name.to_owned());
        let mut records = vec![config(TOPIC_RESOURCE, name, REMOTE_STORAGE, "true")];
        // A broker ignores that config for a compacted topic, and its default policy is unknown.
        if recorded(POLICY).is_none_or(|it| it.contains("compact")) {
            records.push(config(TOPIC_RESOURCE, name, POLICY, "delete"));
        }
        records
    }
}
