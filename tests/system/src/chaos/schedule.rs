//! The kinds of fault, their order, and the combinations that the cluster promises to survive.

use std::time::Duration;

use clap::ValueEnum;

use crate::case::name_of;
use crate::faults::Counts;
use crate::random::Random;

/// A kind of fault. Those up to `Transfer` need a healthy quorum, so they begin a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Kind {
    /// One or two voters switch to Java, on the same directories.
    JavaJoins,
    /// All Java controllers switch back.
    JavaLeaves,
    /// A Java voter becomes the active controller.
    JavaLeads,
    /// A voter stays dead until it is replaced. The other faults begin with the swap.
    DeadVoter,
    /// The new broker stays dead until its replicas are rebuilt. The other faults interrupt that.
    DeadBroker,
    /// With three voters, another is added first.
    RemoveVoter,
    /// A Quorate leader hands over to another Quorate voter.
    Transfer,
    AddVoter,
    DamagedDisk,
    DeletedQuorumState,
    ControllerKill,
    ControllerPause,
    BrokerKill,
    BrokerPause,
    /// A controlled shutdown, which the other faults interrupt.
    BrokerShutdown,
    /// All controllers and brokers are killed.
    Blackout,
    /// The active controller exchanges no packets with the other nodes.
    ControllerIsolation,
    /// A broker exchanges no packets with the controllers, or with any node.
    BrokerIsolation,
    /// The nodes form two random sides.
    Split,
    /// A node can open no connection, or accepts none.
    OneWayPartition,
    /// A node and the others refuse each other's connections, as if they had died.
    Refusal,
    /// A slow or hung disk. This kind and the following ones leave a node half dead.
    StalledVoter,
    StalledBroker,
    /// A full or failed disk.
    FailedVoterDisk,
    FailedBrokerDisk,
    /// Of a voter or a broker.
    CrashLoop,
    /// Only the other brokers cannot connect to a broker.
    IsolatedLeader,
}

use Kind::*;

/// The kinds that occur twice as often as the others.
const FREQUENT: [Kind; 5] = [AddVoter, RemoveVoter, DamagedDisk, ControllerKill, BrokerKill];

/// The faults of a quick run, which fill three rounds.
const QUICK: [[Kind; 3]; 3] = [
    [DamagedDisk, DeletedQuorumState, BrokerKill],
    [JavaJoins, AddVoter, ControllerIsolation],
    [JavaLeaves, ControllerKill, BrokerPause],
];

/// The controllers at the start of a round.
#[derive(Clone, Copy)]
pub(super) struct State {
    pub(super) voters: usize,
    pub(super) java_voters: usize,
    /// Includes the observers.
    pub(super) java_controllers: usize,
}

impl Kind {
    /// Returns a count of zero for each kind.
    pub(super) fn counts() -> Counts {
        Counts::zero(Kind::value_variants().iter().map(name_of))
    }

    /// Whether the fault needs a healthy quorum to begin.
    pub(super) fn comes_first(self) -> bool {
        self <= Transfer
    }

    pub(super) fn is_half_dead(self) -> bool {
        self >= StalledVoter
    }

    /// Returns the kind that must occur before this one becomes possible.
    fn prerequisite(self, state: State) -> Option<Kind> {
        let has_java = state.java_controllers > 0;
        match self {
            // Java has no protection against lost data.
            DamagedDisk | DeletedQuorumState | FailedVoterDisk if has_java => Some(JavaLeaves),
            JavaJoins | DeadVoter | DeadBroker | StalledBroker if has_java => Some(JavaLeaves),
            JavaLeaves | JavaLeads if !has_java => Some(JavaJoins),
            // The pool can remove a Java voter before it has led.
            JavaLeads if state.java_voters == 0 => Some(JavaLeaves),
            // A removal by hand can coincide with an automatic one, which leaves two voters.
            DamagedDisk | DeadVoter | RemoveVoter if state.voters < 3 => Some(AddVoter),
            // With more voters, no spare is needed.
            DeadVoter if state.voters > 3 => Some(RemoveVoter),
            AddVoter if state.voters >= 5 => Some(RemoveVoter),
            _ => None,
        }
    }

    fn is_possible(self, state: State) -> bool {
        self.prerequisite(state).is_none()
    }

    fn excludes(self, other: Kind) -> bool {
        let either = |a: &[Kind], b: &[Kind]| {
            (a.contains(&self) && b.contains(&other)) || (b.contains(&self) && a.contains(&other))
        };
        let partitions =
            [ControllerIsolation, BrokerIsolation, Split, OneWayPartition, Refusal, IsolatedLeader];
        let changes = [AddVoter, RemoveVoter, DeadVoter];
        self == other
            || (self.comes_first() && other.comes_first())
            || either(&partitions, &partitions)
            || either(&changes, &changes)
            || either(&[JavaJoins], &[DamagedDisk, DeletedQuorumState, FailedVoterDisk])
            // A repair needs an undamaged majority in every voter set that can take effect.
            || either(&[DamagedDisk], &changes)
    }
}

/// Deals the kinds like cards, so that each occurs soon after it becomes possible.
pub(super) struct Schedule {
    deck: Vec<Kind>,
    /// How long to refill the deck. A quick run has no duration, and ends with its deck.
    duration: Option<Duration>,
}

impl Schedule {
    pub(super) fn timed(duration: Duration) -> Schedule {
        Schedule { deck: Vec::new(), duration: Some(duration) }
    }

    pub(super) fn quick() -> Schedule {
        Schedule { deck: QUICK.concat(), duration: None }
    }

    pub(super) fn is_quick(&self) -> bool {
        self.duration.is_none()
    }

    pub(super) fn is_finished(&self, elapsed: Duration) -> bool {
        self.duration.map_or(self.deck.is_empty(), |duration| elapsed >= duration)
    }

    /// Returns the one to three faults of the next round, in the order in which they begin.
    pub(super) fn next_round(&mut self, state: State, random: &mut Random) -> Vec<Kind> {
        if self.deck.is_empty() {
            self.deck = random.shuffled(Kind::value_variants().iter().chain(&FREQUENT).copied());
        }
        if !self.deck.iter().any(|kind| kind.is_possible(state)) {
            self.deck.extend(self.deck[0].prerequisite(state));
        }
        let size = if self.is_quick() { 3 } else { random.pick(&[1, 2, 2, 3, 3]) };
        let is_java_needed = self.deck.contains(&JavaLeads) && JavaLeads.is_possible(state);
        let mut round = Vec::new();
        self.deck.retain(|&kind| {
            let fits = round.len() < size
                && kind.is_possible(state)
                && !(kind == JavaLeaves && is_java_needed)
                && !round.iter().any(|&other| kind.excludes(other));
            round.extend(fits.then_some(kind));
            !fits
        });
        round.sort_by_key(|kind| !kind.comes_first());
        round
    }

    /// Repeats a fault that had no effect, after the others in the deck.
    pub(super) fn put_back(&mut self, kind: Kind) {
        self.deck.push(kind);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quick_run_ends_when_all_its_faults_have_taken_effect() {
        let (mut schedule, mut random) = (Schedule::quick(), Random::new(0));
        let state = |java| State { voters: 3, java_voters: java, java_controllers: java };
        for (java, expected) in [0, 0, 1].into_iter().zip(QUICK) {
            assert_eq!(schedule.next_round(state(java), &mut random), expected);
        }
        schedule.put_back(DamagedDisk);
        assert!(!schedule.is_finished(Duration::MAX));
        assert_eq!(schedule.next_round(state(0), &mut random), [DamagedDisk]);
        assert!(schedule.is_finished(Duration::ZERO));
    }

    #[test]
    fn forty_rounds_have_every_kind_and_lose_no_data_beside_java() {
        for seed in 0..500 {
            let (mut schedule, mut counts) = (Schedule::timed(Duration::MAX), Kind::counts());
            let mut random = Random::new(seed);
            let mut state = State { voters: 3, java_voters: 0, java_controllers: 0 };
            for _ in 0..40 {
                // The pool removes surplus voters in a quiet period.
                state.voters = random.pick(&[3, state.voters]);
                state.java_voters *= usize::from(!random.one_in(8));
                let round = schedule.next_round(state, &mut random);
                assert!(!round.is_empty());
                let had_java = state.java_controllers > 0 || round.contains(&JavaJoins);
                for kind in round {
                    counts.add(&name_of(&kind));
                    match kind {
                        JavaJoins => (state.java_voters, state.java_controllers) = (1, 1),
                        JavaLeaves => (state.java_voters, state.java_controllers) = (0, 0),
                        AddVoter => state.voters += 1,
                        RemoveVoter => state.voters = state.voters.max(4) - 1,
                        DamagedDisk | DeletedQuorumState => assert!(!had_java, "seed {seed}"),
                        _ => {}
                    }
                    assert!((3..=5).contains(&state.voters), "seed {seed}");
                }
            }
            assert_eq!(counts.missing(), [""; 0], "seed {seed}");
        }
    }
}
