//! Chooses the leader's next change, as a pure function of its policy and its view of the nodes.
//!
//! A swap is two decisions: an addition, and then the removal of a voter that is too many. So any
//! leader can finish a swap that another began.

use quorate_core::NodeId;
use quorate_core::wording::term;

use super::VoterPolicy;

/// The state of a node's entry in the voter set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Voter {
    CaughtUp,
    /// It lags, downloads a snapshot or is under repair.
    Behind,
    /// It has been silent for less than the delay.
    Silent,
    Dead,
    /// It is silent, and the node is fit with another directory.
    DiskReplaced,
}

/// Whether a member of the pool can take on more duty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    Unfit,
    Fit,
    /// It has been fit for the delay, and has not handed over for lag recently.
    Steady,
}

/// Whether a voter has restarted, fallen silent or fallen behind since it last kept up for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dropouts {
    None,
    Recent,
    /// They have gone on for the delay.
    Lasting,
}

/// A voter or a member of the pool.
#[derive(Clone, Copy, Debug)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) voter: Option<Voter>,
    pub(super) fitness: Fitness,
    pub(super) dropouts: Dropouts,
    /// It has another policy, or is a voter that has not reported its policy.
    pub(super) may_disagree: bool,
}

#[derive(Debug)]
pub(super) struct View {
    pub(super) leader: NodeId,
    pub(super) nodes: Vec<Node>,
    /// A voter change, a reassignment, a transfer or a shutdown is in progress.
    pub(super) is_busy: bool,
    /// The delay has passed since the election, and since an operator's last change.
    pub(super) is_settled: bool,
    /// An operator has changed the voters in this epoch.
    pub(super) has_manual_change: bool,
    /// The backoff after the last swap or transfer for the sake of zones has passed.
    pub(super) may_optimize: bool,
    /// The node whose previous disk this leader has just removed, without a spare in its place.
    pub(super) rejoining: Option<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Add(NodeId),
    /// An addition that only improves the voters' zones.
    Spread(NodeId),
    Remove(NodeId),
    /// The removal of a node's previous disk, before the node is added again.
    RemoveDisk(NodeId),
    Transfer(NodeId),
    Wait,
}

/// Returns the next step and its reason, or `None` if the quorum is as the policy wants it.
pub(super) fn decide(policy: &VoterPolicy, view: &View) -> Option<(Step, String)> {
    if view.is_busy {
        return wait("a change of the voters or the leader is in progress".into());
    }
    let quorum = Quorum { policy, view };
    if quorum.voters().filter(|it| it.is_alive()).count() <= quorum.voters().count() / 2 {
        return wait("no majority of the voters is fetching".into());
    }
    if let Some(node) = quorum.spares(Fitness::Fit).find(|it| Some(it.id) == view.rejoining) {
        return quorum.add(node.id, "its previous disk was removed".into());
    }
    let dissenter = view.nodes.iter().find(|it| it.may_disagree);
    if let Some(step) = quorum.replace_dead(dissenter.is_some()) {
        return Some(step);
    }
    match (quorum.improve(), dissenter) {
        (Some((Step::Wait, reason)), _) => wait(reason),
        (_, Some(Node { id, .. })) => wait(format!(
            "node {id} has not confirmed the leader's pool settings, so only dead voters are \
             replaced"
        )),
        (step @ Some((Step::Add(_), _)), _) if !view.has_manual_change => step,
        (Some((_, reason)), _) if !view.is_settled => {
            wait(format!("{reason}, but an election or an operator's change was too recent"))
        }
        (Some((Step::Spread(_) | Step::Transfer(_), reason)), _) if !view.may_optimize => {
            wait(format!("{reason}, but the last change for the zones was too recent"))
        }
        (step, _) => step,
    }
}

fn wait(reason: String) -> Option<(Step, String)> {
    Some((Step::Wait, reason))
}

impl Node {
    fn is_reliable(&self) -> bool {
        self.voter == Some(Voter::CaughtUp) && self.dropouts == Dropouts::None
    }

    fn is_alive(&self) -> bool {
        matches!(self.voter, Some(Voter::CaughtUp | Voter::Behind))
    }
}

struct Quorum<'a> {
    policy: &'a VoterPolicy,
    view: &'a View,
}

impl Quorum<'_> {
    fn voters(&self) -> impl Iterator<Item = &Node> {
        self.view.nodes.iter().filter(|it| it.voter.is_some())
    }

    fn spares(&self, least: Fitness) -> impl Iterator<Item = &Node> {
        self.view.nodes.iter().filter(move |it| it.voter.is_none() && it.fitness >= least)
    }

    /// Counts the live voters in a node's zone. It is 0 for a node without a zone.
    fn zone_size(&self, id: NodeId) -> usize {
        let Some(zone) = self.policy.zone(id) else { return 0 };
        self.voters().filter(|it| it.is_alive() && self.policy.zone(it.id) == Some(zone)).count()
    }

    /// Orders nodes from the most useful as a voter to the least.
    fn rank(&self, id: NodeId) -> impl Ord + use<> {
        let is_outside = !self.policy.members.contains_key(&id);
        (is_outside, self.zone_size(id), !self.policy.is_in_leader_zone(id), id)
    }

    fn best_spare(&self, least: Fitness) -> Option<NodeId> {
        self.spares(least).map(|it| it.id).min_by_key(|id| self.rank(*id))
    }

    /// An addition that cannot commit at once would make the quorum depend on the spare for long.
    fn add(&self, spare: NodeId, reason: String) -> Option<(Step, String)> {
        let caught_up = self.voters().filter(|it| it.voter == Some(Voter::CaughtUp)).count();
        match 2 * caught_up >= self.voters().count() {
            true => Some((Step::Add(spare), reason)),
            false => wait(format!("{reason}, but too few voters have caught up")),
        }
    }

    fn replace_dead(&self, is_disputed: bool) -> Option<(Step, String)> {
        let find = |state| self.voters().find(|it| it.voter == Some(state)).map(|it| it.id);
        let replaced = find(Voter::DiskReplaced);
        let size = self.voters().count();
        let (id, reason) = match (replaced, find(Voter::Dead)) {
            (Some(id), _) => (id, format!("voter {id} has a new disk")),
            (None, Some(id)) => (id, format!("voter {id} has been silent for too long")),
            (None, None) => {
                let id = self.voters().find(|it| it.dropouts == Dropouts::Lasting)?.id;
                let reason = format!("voter {id} keeps dropping out");
                // Otherwise the load or the leader may be the cause, and a swap could stop the quorum.
                if self.voters().filter(|it| it.is_reliable()).count() <= size / 2 {
                    return wait(format!("{reason}, but no majority of the voters does better"));
                }
                (id, reason)
            }
        };
        // While the count is disputed, a swap returns to the odd size at which it began.
        let is_surplus =
            if is_disputed { size.is_multiple_of(2) } else { size > self.policy.count };
        match self.best_spare(Fitness::Fit) {
            _ if is_surplus => Some((Step::Remove(id), reason)),
            Some(spare) => self.add(spare, reason),
            // A voter set cannot have one id twice.
            None if replaced.is_some() && self.policy.members.contains_key(&id) => {
                Some((Step::RemoveDisk(id), reason))
            }
            None => wait(format!("{reason}, but no spare is fit")),
        }
    }

    /// Chooses among the changes that a leader with another policy could undo.
    fn improve(&self) -> Option<(Step, String)> {
        let (size, count) = (self.voters().count(), self.policy.count);
        let wrong_size = || format!("the number of voters is {size} instead of {count}");
        if size < count {
            return match self.best_spare(Fitness::Fit) {
                Some(spare) => self.add(spare, wrong_size()),
                None => wait(format!("{}, but no spare is fit", wrong_size())),
            };
        }
        if let Some(node) = self.voters().find(|it| it.voter != Some(Voter::CaughtUp)) {
            return wait(match node.is_alive() {
                true => format!("voter {} is catching up", node.id),
                false => format!("voter {} is silent, and is replaced if that lasts", node.id),
            });
        }
        if size > count {
            let followers = self.voters().filter(|it| it.id != self.view.leader);
            let worst = followers.max_by_key(|it| {
                let is_outside = !self.policy.members.contains_key(&it.id);
                (is_outside, it.fitness == Fitness::Unfit, self.rank(it.id))
            });
            return Some((Step::Remove(worst?.id), wrong_size()));
        }
        if let Some(Node { id, .. }) = self.voters().find(|it| !it.is_reliable()) {
            return wait(format!("voter {id} has dropped out, and is replaced if that goes on"));
        }
        self.improve_zones().or_else(|| {
            let id = self.voters().find(|it| !self.policy.members.contains_key(&it.id))?.id;
            wait(format!(
                "voter {id} is not in the pool, but keeps its vote until it fails or {}",
                term("`quorate quorum reassign` moves it", "`remove_voter` removes it")
            ))
        })
    }

    fn improve_zones(&self) -> Option<(Step, String)> {
        let Quorum { policy, view } = *self;
        let fullest = self.voters().map(|it| it.id).max_by_key(|id| self.zone_size(*id))?;
        let (zone, most) = (policy.zone(fullest)?, self.zone_size(fullest));
        let is_emptier = |id: NodeId| self.zone_size(id) + 1 < most;
        let uneven = || format!("zone {zone} has {most} of the {} voters", policy.count);
        match self.best_spare(Fitness::Steady) {
            Some(spare) if is_emptier(spare) => return Some((Step::Spread(spare), uneven())),
            Some(spare) if policy.is_in_leader_zone(spare) && self.zone_size(spare) == 0 => {
                return Some((Step::Spread(spare), "the leader zone has no voter".into()));
            }
            _ => {}
        }
        let is_misplaced = policy.leader_zone.is_some() && !policy.is_in_leader_zone(view.leader);
        let misplaced = "the leader is outside the leader zone";
        let mut steady = self.voters().filter(|it| it.fitness == Fitness::Steady);
        match steady.find(|it| is_misplaced && policy.is_in_leader_zone(it.id)) {
            Some(successor) => Some((Step::Transfer(successor.id), misplaced.into())),
            None if self.spares(Fitness::Unfit).any(|it| is_emptier(it.id)) => {
                wait(format!("{}, but no spare elsewhere has been fit for long enough", uneven()))
            }
            None if is_misplaced => {
                wait(format!("{misplaced}, but no node there has been fit for long enough"))
            }
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_core::Endpoint;

    use super::*;

    /// Each letter of `nodes` and `zones` stands for a node, from the leader, node 1, onwards.
    /// Voters are upper case. The zone `L` is the leader zone.
    fn step(nodes: &str, zones: &str, change: fn(&mut View)) -> Option<Step> {
        let ids = || (1..).map(NodeId);
        let pool = ids().take(5).map(|id| (id, Endpoint::new(&format!("c{id}"), 1))).collect();
        let leader_zone = zones.contains('L').then(|| "L".to_owned());
        let zones = ids().zip(zones.chars().map(String::from)).collect();
        let policy = VoterPolicy::new(pool, 3, Duration::ZERO, zones, leader_zone).unwrap();
        let nodes = ids().zip(nodes.chars()).map(|(id, letter)| {
            let (voter, fitness) = match letter {
                'V' => (Some(Voter::CaughtUp), Fitness::Steady),
                'U' | 'F' | 'W' => (Some(Voter::CaughtUp), Fitness::Unfit),
                'B' => (Some(Voter::Behind), Fitness::Unfit),
                'S' => (Some(Voter::Silent), Fitness::Unfit),
                'D' => (Some(Voter::Dead), Fitness::Unfit),
                'R' => (Some(Voter::DiskReplaced), Fitness::Fit),
                's' => (None, Fitness::Steady),
                'f' => (None, Fitness::Fit),
                _ => (None, Fitness::Unfit),
            };
            let dropouts = match letter {
                'F' => Dropouts::Lasting,
                'W' => Dropouts::Recent,
                _ => Dropouts::None,
            };
            Node { id, voter, fitness, dropouts, may_disagree: false }
        });
        let mut view = View {
            leader: NodeId(1),
            nodes: nodes.collect(),
            is_busy: false,
            is_settled: true,
            has_manual_change: true,
            may_optimize: true,
            rejoining: None,
        };
        change(&mut view);
        decide(&policy, &view).map(|(step, _)| step)
    }

    #[test]
    fn only_the_replacement_of_a_dead_voter_is_urgent() {
        use Step::*;
        for (nodes, zones, due, is_urgent) in [
            ("VVDff", "", Add(NodeId(4)), true),
            ("VDVff", "abcab", Add(NodeId(5)), true),
            ("VVDVf", "", Remove(NodeId(3)), true),
            ("VVFff", "", Add(NodeId(4)), true),
            ("VFVVf", "", Remove(NodeId(2)), true),
            ("VVRfu", "", Add(NodeId(4)), true),
            ("VVRuu", "", RemoveDisk(NodeId(3)), true),
            ("VVuuf", "", Add(NodeId(5)), false),
            ("VVVVs", "aabcb", Remove(NodeId(2)), false),
            ("VVUVs", "aabcb", Remove(NodeId(3)), false),
            ("VVVssV", "aabcb", Remove(NodeId(6)), false),
            ("VVsVs", "abcab", Spread(NodeId(3)), false),
            ("VVVss", "abcdL", Spread(NodeId(5)), false),
            ("VVVsV", "abcdL", Remove(NodeId(3)), false),
            ("VVVss", "aLcaL", Transfer(NodeId(2)), false),
        ] {
            assert_eq!(step(nodes, zones, |_| {}), Some(due), "{nodes}");
            assert_eq!(step(nodes, zones, |it| it.is_busy = true), Some(Wait), "{nodes}");
            let held = Some(if is_urgent { due } else { Wait });
            assert_eq!(step(nodes, zones, |it| it.is_settled = false), held, "{nodes}");
            assert_eq!(step(nodes, zones, |it| it.nodes[4].may_disagree = true), held, "{nodes}");
        }
    }

    #[test]
    fn an_election_does_not_delay_growth() {
        let elected = |it: &mut View| (it.is_settled, it.has_manual_change) = (false, false);
        assert_eq!(step("Vfuuu", "", elected), Some(Step::Add(NodeId(2))));
        assert_eq!(step("VVVVs", "", elected), Some(Step::Wait));
    }

    #[test]
    fn doubt_changes_nothing() {
        for nodes in
            ["VVSss", "VVBss", "VVDuu", "VSDss", "VBDss", "VVuuuR", "VVSVs", "VVfVs", "VBsVs"]
        {
            assert_eq!(step(nodes, "abcab", |_| {}), Some(Step::Wait), "{nodes}");
        }
        for nodes in ["VVWss", "VFFss", "VFWss", "VFSss", "VVFuu", "VVsssV"] {
            assert_eq!(step(nodes, "", |_| {}), Some(Step::Wait), "{nodes}");
        }
        assert_eq!(step("VVsVs", "abcab", |it| it.may_optimize = false), Some(Step::Wait));
        for zones in ["", "Lbcab", "ababb"] {
            assert_eq!(step("VVVss", zones, |_| {}), None, "{zones}");
        }
    }
}
