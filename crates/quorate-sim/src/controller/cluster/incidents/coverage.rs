//! Keeps the scenario complete: its operator uses each command that changes a running cluster, and
//! its faults raise each finding about brokers. Each exception has a reason here.

use quorate_admin::FindingKind;

use crate::controller::cluster::Cluster;
use crate::counters::Extra;

/// The findings about brokers, and the counters that `--until-covered` requires for them.
const RAISED: [(FindingKind, Extra); 13] = [
    (FindingKind::FencedBroker, Extra::RaisedFenced),
    (FindingKind::StalledBroker, Extra::RaisedStalled),
    (FindingKind::IsolatedLeader, Extra::RaisedIsolated),
    (FindingKind::UnstableBroker, Extra::RaisedUnstable),
    (FindingKind::HealedBroker, Extra::RaisedHealed),
    (FindingKind::FailedDirectory, Extra::RaisedDirectory),
    (FindingKind::FalseFencing, Extra::RaisedFalseFencing),
    (FindingKind::UnderReplicated, Extra::RaisedUnderReplicated),
    (FindingKind::OfflinePartitions, Extra::RaisedOffline),
    (FindingKind::UnderMinIsr, Extra::RaisedUnderMinIsr),
    (FindingKind::SingleCopy, Extra::RaisedSingleCopy),
    (FindingKind::StalledMoves, Extra::RaisedStalledMoves),
    (FindingKind::LoweredMinIsr, Extra::RaisedLoweredMinIsr),
];

impl Cluster {
    pub(super) fn on_finding(&mut self, kind: FindingKind) {
        if let Some((_, counter)) = RAISED.iter().find(|(raised, _)| *raised == kind) {
            self.count(*counter);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::controller::incidents::SCENARIO;
    use crate::controller::incidents::script::{self, Event};
    use crate::controller::incidents::shape::{Shape, Timers};
    use crate::random::Random;

    /// The commands of the operator, each with a task of the script that leads to it. `rest.rs`
    /// cancels and undrains after a drain.
    const USED: &[(&str, &str)] = &[
        ("broker can-stop", "Roll"),
        ("broker can-stop", "Maintain"),
        ("broker demote", "Demote"),
        ("broker promote", "Promote"),
        ("broker drain", "Drain"),
        ("broker undrain", "Drain"),
        ("moves cancel", "Drain"),
        ("moves pause", "Pause"),
        ("moves resume", "Resume"),
        ("rebalance", "Rebalance"),
        ("topic replicas", "Replicas"),
    ];

    /// The other commands, by the reason why the operator does not use them.
    const UNUSED: &[(&str, &str)] = &[
        (
            "it changes nothing in a running cluster",
            "backup, broker list, config check, doctor, generate completions, generate man, \
             generate markdown, info, log dump, log verify, metadata, migrate check, moves status, \
             quorum describe, random-uuid, recover inventory, recover status, snapshot dump, \
             snapshot list, snapshot verify, topic describe, topic list",
        ),
        ("it starts nodes", "container, dev, run"),
        ("it needs stopped nodes; see `drills`", "format, log repair, recover install, restore"),
        ("it follows a recovery; see `drills`", "recover cleanup"),
        (
            "it concerns only the quorum; see the scenarios `membership` and `transfers`",
            "quorum add, quorum reassign, quorum remove, quorum transfer, quorum upgrade, \
             snapshot create",
        ),
        ("it loses messages by consent, which no judge allows; see `interop elect`", "topic elect"),
        ("without --force, it takes only a stopped and empty broker", "broker unregister"),
        ("it sets one config, which no decision about a leader reads", "moves rate"),
    ];

    /// The other findings, by the reason why no fault of this scenario raises them.
    const NOT_RAISED: &[(&str, &str)] = &[
        ("simulated brokers have no credentials; see `doctor denied-broker`", "rejected-broker"),
        ("it needs a recovery; see `drills`", "suspended-retention"),
        ("it needs an old release", "replaced-leader, invalid-config, stale-registration, unknown"),
        (
            "it needs a move that can neither end nor return; see the scenario `disks`",
            "harmful-move",
        ),
        (
            "it is not about brokers",
            "two-histories, integrity-fault, conflicting-leader, duplicate-directory-id, \
             duplicate-node-id, cluster-id-mismatch, wrong-address, replaced-directory, \
             under-repair, stuck-voter, election-blocked, awaiting-bootstrap, missing-listener, \
             empty-log-vote, never-campaigns, authentication-failed, logs-differ, \
             authorization-failed, unresolvable-name, stalled-disk, one-way-partition, \
             network-partition, majority-down, voter-down, no-leader, no-controller, not-examined, \
             retired-voter, stalled-apply, metadata-error, changed-voter-list, removed-voter, \
             weak-security, voter-lists-differ, settings-differ, snapshots-failing, state-diverged, \
             revocation-list, missing-pool-member, no-fit-spare, lagging-voter, frequent-elections, \
             clock-stopped, deadline-changed, deadline-overdue, low-disk-space, \
             certificate-expiring, unverified-state, unused-controller",
        ),
    ];

    fn listed(table: &[(&str, &'static str)]) -> impl Iterator<Item = &'static str> {
        table.iter().flat_map(|(_, names)| names.split(", "))
    }

    #[test]
    fn each_command_is_used_or_has_a_reason() {
        // The reference is generated from the command's own definition.
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
        let reference = std::fs::read_to_string(path).unwrap();
        let all =
            Vec::from_iter(reference.lines().filter_map(|line| line.strip_prefix("## quorate ")));
        let is_group = |name: &str| all.iter().any(|other| other.starts_with(&format!("{name} ")));
        let commands = BTreeSet::from_iter(all.iter().copied().filter(|name| !is_group(name)));
        let known = USED.iter().map(|(command, _)| *command).chain(listed(UNUSED));
        assert_eq!(commands, known.collect());
    }

    #[test]
    fn the_script_draws_each_task() {
        let mut drawn = BTreeSet::new();
        for seed in 0..200 {
            let plan = (SCENARIO.plan)(&mut Random::new(seed));
            for (_, event) in script::events(&plan, &Shape::draw(Timers::SHORT, &plan, seed)) {
                if let Event::Task(task) = event {
                    drawn.extend(format!("{task:?}").split(' ').next().map(str::to_owned));
                }
            }
        }
        for task in USED.iter().map(|(_, task)| *task).chain(["Upgrade", "CreateTopic"]) {
            assert!(drawn.contains(task), "{task} is not among {drawn:?}");
        }
    }

    #[test]
    fn each_finding_is_raised_or_has_a_reason() {
        let all = BTreeSet::from_iter(FindingKind::ALL.iter().map(|kind| kind.code()));
        let known = RAISED.iter().map(|(kind, _)| kind.code()).chain(listed(NOT_RAISED));
        assert_eq!(all, known.collect());
    }
}
