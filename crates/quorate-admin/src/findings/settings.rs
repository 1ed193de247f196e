//! Settings that differ between the voters, and so change what happens after a failover.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::wording::{join_ids, term};
use quorate_wire::Uuid;
use quorate_wire::message::{
    DescribeReplicaResponse, DescribedSetting, DescribedVoter, SharedSettings,
};

use super::{Finding, FindingKind, is_voter, voters_of};
use crate::{QuorumDescription, Survey};

/// The keys come from the nodes, so their number needs a bound.
const MAX_KEYS: usize = 256;

fn view_of<'a>(survey: &'a Survey, voter: &DescribedVoter) -> Option<&'a DescribeReplicaResponse> {
    survey.views().map(|(_, view)| view).find(|view| is_voter(view, voter))
}

/// Groups the voters by value. Also returns the one that differs from all others, or else -1.
fn group<V: Ord>(values: impl Iterator<Item = (i32, V)>) -> (Vec<(V, Vec<i32>)>, i32) {
    let mut groups = BTreeMap::<V, Vec<i32>>::new();
    values.for_each(|(id, value)| groups.entry(value).or_default().push(id));
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, ids)| (std::cmp::Reverse(ids.len()), ids.first().copied()));
    let odd = match groups.as_slice() {
        [(_, most), (_, rest)] if most.len() > 1 && rest.len() == 1 => rest[0],
        _ => -1,
    };
    (groups, odd)
}

fn voters(ids: &[i32]) -> String {
    format!("voter{} {}", if ids.len() == 1 { "" } else { "s" }, join_ids(ids.iter().copied()))
}

/// Returns the ids in each voter's `controller.quorum.voters`, if the quorum is static. Every
/// Quorate release reports them, and so does a Java leader.
fn static_lists(survey: &Survey, leader: Option<&QuorumDescription>) -> BTreeMap<i32, Vec<i32>> {
    let all = leader.map_or_else(|| survey.latest_voters().to_vec(), voters_of);
    if all.iter().any(|voter| voter.voter_directory_id != Uuid::ZERO) {
        return BTreeMap::new();
    }
    let ids = |voters: &[DescribedVoter]| {
        Vec::from_iter(BTreeSet::from_iter(voters.iter().map(|voter| voter.voter_id)))
    };
    let views = all.iter().filter_map(|voter| view_of(survey, voter));
    let views = views.filter(|view| view.kraft_version == 0 && view.is_voter);
    let own = leader.map(|leader| (leader.partition.leader_id, ids(&all)));
    views.map(|view| (view.node_id, ids(&view.voters))).chain(own).collect()
}

pub(crate) fn voter_lists(survey: &Survey, leader: Option<&QuorumDescription>) -> Option<Finding> {
    let (groups, odd) = group(static_lists(survey, leader).into_iter());
    let sides = groups
        .iter()
        .map(|(list, ids)| format!("ids {} on {}", join_ids(list.iter().copied()), voters(ids)));
    let cause = format!(
        "{} has {}; an election needs a majority of the candidate's own list",
        term("controller.quorum.voters", "`Config::static_voters`"),
        sides.collect::<Vec<_>>().join(", but ")
    );
    let step = match leader {
        Some(_) => {
            "Keep the leader running, and give all controllers one list as in \
             docs/operating/voters.md"
        }
        None => {
            "Start any stopped voters, and give all controllers one list as in \
             docs/operating/voters.md"
        }
    };
    (groups.len() > 1).then(|| Finding::new(FindingKind::VoterListsDiffer, odd, &cause, step))
}

/// Returns the failures that a static quorum with different lists is certain to survive. Any voter
/// can have the longest log, so each needs a majority of its own list.
pub(crate) fn failure_limit(survey: &Survey, leader: &QuorumDescription) -> Option<usize> {
    let (lists, all) = (static_lists(survey, Some(leader)), leader.voters());
    let is_live = |id: i32| match leader.voter(id) {
        Some(_) => all.live_ids().any(|live| live == id),
        None => survey.views().any(|(_, view)| view.node_id == id && view.is_voter),
    };
    let others =
        lists.iter().filter(|(id, list)| is_live(**id) && !all.ids().eq(list.iter().copied()));
    let spare = others.map(|(_, list)| {
        list.iter().filter(|id| is_live(**id)).count().saturating_sub(list.len() / 2 + 1)
    });
    spare.min()
}

/// The result of comparing the voters' settings.
pub(crate) struct Comparison {
    pub(crate) findings: Vec<Finding>,
    /// Names the voters that were left out.
    pub(crate) note: Option<String>,
}

impl Survey {
    /// Without `shows_values`, the findings have only keys and ids.
    pub(crate) fn compare_settings(
        &self,
        leader: Option<&QuorumDescription>,
        shows_values: bool,
    ) -> Comparison {
        let all = leader.map_or_else(|| self.latest_voters().to_vec(), voters_of);
        let reported = all.iter().filter_map(|voter| {
            Some((voter.voter_id, view_of(self, voter)?.diagnostics()?.settings?))
        });
        let mut compared: Vec<(i32, SharedSettings)> = reported.collect();
        // A spare can become a voter at any time.
        let pool = leader.and_then(|it| self.voter_pool(it.partition.leader_id));
        for id in pool.iter().flat_map(|pool| &pool.members).map(|member| member.node_id) {
            let is_spare = all.iter().all(|voter| voter.voter_id != id);
            let view = self.views().find(|(_, view)| is_spare && view.node_id == id);
            compared.extend(view.and_then(|(_, view)| Some((id, view.diagnostics()?.settings?))));
        }
        let (schemas, _) = group(compared.iter().map(|(id, settings)| (*id, settings.schema)));
        compared.retain(|(_, it)| schemas.first().is_some_and(|(most, _)| *most == it.schema));

        let mut left_out = Vec::from_iter(all.iter().map(|voter| voter.voter_id));
        left_out.retain(|id| compared.iter().all(|(other, _)| other != id));
        let note = (all.len() > 1 && !left_out.is_empty()).then(|| {
            format!(
                "the settings of {} were not compared: a voter must respond, and have its recorded \
                 directory and the same Quorate release as the others",
                voters(&left_out)
            )
        });

        let keys = compared.iter().flat_map(|(_, it)| it.changed.iter().take(MAX_KEYS));
        let mut by_node = BTreeMap::<i32, Vec<String>>::new();
        for key in BTreeSet::from_iter(keys.map(|setting| setting.key.as_str())) {
            let values =
                compared.iter().map(|(id, it)| (*id, it.changed.iter().find(|it| it.key == key)));
            if let Some((odd, sides)) = difference(&values.collect::<Vec<_>>(), shows_values) {
                by_node.entry(odd).or_default().push(format!("{key} ({sides})"));
            }
        }
        let findings = by_node.into_iter().map(|(node, keys)| {
            let cause = format!("the voters differ in {}", keys.join(", "));
            let step = "A failover changes what the cluster does. Compare the files with `quorate \
                        config check`, correct them, and restart one controller at a time";
            Finding::new(FindingKind::SettingsDiffer, node, &cause, step)
        });
        Comparison { findings: findings.collect(), note }
    }
}

/// Describes the sides of one setting, if it has several.
fn difference(
    values: &[(i32, Option<&DescribedSetting>)],
    shows_values: bool,
) -> Option<(i32, String)> {
    let (groups, odd) = group(values.iter().map(|(id, it)| (*id, it.map(|it| it.fingerprint))));
    let sides = groups.iter().enumerate().map(|(index, (fingerprint, ids))| {
        let mut own = values.iter().filter_map(|(id, it)| it.filter(|_| ids.contains(id)));
        let value = match (fingerprint, own.find_map(|setting| setting.value.as_deref())) {
            (None, _) if shows_values => "the default",
            (_, Some(value)) if shows_values => value,
            _ if index == 0 => "one value",
            _ => "another",
        };
        format!("{value} on {}", voters(ids))
    });
    (groups.len() > 1).then(|| (odd, sides.collect::<Vec<_>>().join("; ")))
}
