use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord};

use super::*;
use crate::condition::Condition::{Behind, Fit, Stalled, Unknown};
use crate::links::Links;

const UNCLEAN: Reason = Reason::Change { allows_unclean: true };
const REASONS: [Reason; 6] =
    [Reason::CLEAN, UNCLEAN, Reason::Rebalance, Reason::Plan, Reason::Preferred, Reason::Unclean];
const DOWN: Standing = Standing { is_available: false, is_demoted: false, condition: Fit };

const fn up(condition: Condition) -> Standing {
    Standing { is_available: true, is_demoted: false, condition }
}

const fn demoted(condition: Condition) -> Standing {
    Standing { is_demoted: true, ..up(condition) }
}

/// Elects among the replicas 0, 1 and 2.
fn elect(reason: Reason, leader: i32, isr: &[i32], brokers: [Standing; 3]) -> Choice {
    let candidates = Candidates { replicas: &[0, 1, 2], isr, elr: &[], last_known: &[], leader };
    choose(reason, candidates, &Failures::default(), |id| brokers[usize::try_from(id).unwrap()])
}

fn leader(reason: Reason, leader: i32, brokers: [Standing; 3]) -> (i32, bool) {
    let choice = elect(reason, leader, &[0, 1, 2], brokers);
    (choice.leader(), choice.is_deferred())
}

#[test]
fn a_working_demoted_broker_comes_before_a_stalled_one() {
    assert_eq!(leader(Reason::CLEAN, 0, [DOWN, up(Stalled), demoted(Fit)]), (2, false));
    assert_eq!(leader(Reason::CLEAN, 0, [demoted(Fit), up(Stalled), DOWN]), (0, false));
    assert_eq!(leader(Reason::CLEAN, 0, [DOWN, up(Stalled), up(Fit)]), (2, false));
    assert_eq!(elect(UNCLEAN, 0, &[0], [DOWN, demoted(Fit), up(Stalled)]).leader(), 1);
    assert_eq!(elect(UNCLEAN, 0, &[0], [DOWN, demoted(Fit), up(Fit)]).leader(), 2);
}

#[test]
fn only_quorates_own_handovers_wait_for_evidence() {
    for doubt in [Behind, Unknown] {
        assert_eq!(leader(Reason::CLEAN, 0, [demoted(Fit), up(doubt), DOWN]), (0, true));
        assert_eq!(leader(Reason::Plan, 1, [up(doubt), up(Fit), DOWN]), (1, true));
        assert_eq!(leader(Reason::Rebalance, 1, [up(doubt), up(Fit), DOWN]), (0, false));
        assert_eq!(leader(Reason::CLEAN, 0, [DOWN, up(doubt), up(Fit)]), (1, false));
    }
}

#[test]
fn only_an_operator_moves_a_leadership_to_a_stalled_broker() {
    let brokers = [up(Stalled), up(Fit), up(Fit)];
    assert_eq!(leader(Reason::Plan, 1, brokers), (1, false));
    assert_eq!(leader(Reason::Rebalance, 1, brokers), (1, false));
    assert_eq!(leader(Reason::Preferred, 1, brokers), (0, false));
}

#[test]
fn a_working_leader_stays_beside_a_follower_that_would_miss_the_new_epoch() {
    assert_eq!(leader(Reason::CLEAN, 0, [demoted(Fit), up(Fit), up(Stalled)]), (0, false));
    assert_eq!(leader(Reason::CLEAN, 0, [demoted(Stalled), up(Fit), up(Fit)]), (1, false));
    for reason in [Reason::Rebalance, Reason::Plan] {
        assert_eq!(leader(reason, 1, [up(Fit), up(Fit), up(Stalled)]), (1, false));
        assert_eq!(leader(reason, 1, [up(Fit), up(Stalled), up(Fit)]), (0, false));
    }
    assert_eq!(leader(Reason::Rebalance, 1, [up(Fit), up(Fit), up(Unknown)]), (0, false));
}

#[test]
fn a_leader_that_a_follower_cannot_reach_comes_last() {
    let broken =
        Failures::new(Links::from_iter([Link { leader: 1, follower: 2 }]), &Links::default());
    let elect = |replicas: &[i32], first: Standing| {
        let candidates =
            Candidates { replicas, isr: replicas, elr: &[], last_known: &[], leader: 0 };
        choose(Reason::CLEAN, candidates, &broken, |id| if id == 0 { first } else { up(Fit) })
            .leader()
    };
    assert_eq!([elect(&[0, 1, 2], DOWN), elect(&[0, 1, 2, 3], DOWN)], [2, 3]);
    assert_eq!(elect(&[0, 1, 3], DOWN), 1);
    assert_eq!([elect(&[0, 1, 2], demoted(Fit)), elect(&[0, 1, 2, 3], demoted(Fit))], [0, 3]);
}

#[test]
fn a_demoted_leader_hands_over_to_a_follower_that_it_has_lost_if_there_is_no_other() {
    let links = Links::from_iter([Link { leader: 0, follower: 1 }]);
    let failures = Failures::new(links.clone(), &links);
    for (isr, expected) in [(&[0, 1][..], 1), (&[0, 1, 2], 2)] {
        let candidates = Candidates { replicas: isr, isr, elr: &[], last_known: &[], leader: 0 };
        let standing = |id| if id == 0 { demoted(Fit) } else { up(Fit) };
        assert_eq!(choose(Reason::CLEAN, candidates, &failures, standing).leader(), expected);
    }
}

/// Kafka's election, for comparison.
fn kafka(reason: Reason, leader: i32, isr: &[i32], brokers: [Standing; 3]) -> i32 {
    let is_up = |id: &i32| usize::try_from(*id).is_ok_and(|index| brokers[index].is_available);
    let prefers_first = matches!(reason, Reason::Rebalance | Reason::Plan | Reason::Preferred);
    let mut order = prefers_first.then_some(0).into_iter().chain([leader, 0, 1, 2]);
    let clean = order.find(|id| isr.contains(id) && is_up(id));
    let unclean = (0..3).find(is_up).filter(|_| matches!(reason, UNCLEAN | Reason::Unclean));
    clean.or(unclean).unwrap_or(NO_LEADER)
}

#[test]
fn every_small_election_keeps_the_rules() {
    let mut standings = vec![DOWN];
    standings.extend([Fit, Unknown, Stalled].into_iter().flat_map(|own| [up(own), demoted(own)]));
    let count = standings.len();
    let isrs: [&[i32]; 7] = [&[0], &[1], &[2], &[0, 1], &[0, 2], &[1, 2], &[0, 1, 2]];
    for number in 0..count.pow(3) {
        let brokers = [1, count, count * count].map(|unit| standings[number / unit % count]);
        for (reason, isr) in REASONS.into_iter().flat_map(|reason| isrs.map(|isr| (reason, isr))) {
            for &old in isr.iter().chain(&[NO_LEADER]) {
                check(reason, old, isr, brokers);
            }
        }
    }
}

fn check(reason: Reason, old: i32, isr: &[i32], brokers: [Standing; 3]) {
    let case = format!("{reason:?} {old} {isr:?} {brokers:?}");
    let of = |id: i32| brokers[usize::try_from(id).unwrap()];
    let choice = elect(reason, old, isr, brokers);
    let new = choice.leader();
    let of_kafka = kafka(reason, old, isr, brokers);
    let plain = brokers.map(|own| Standing::of_kafka(own.is_available));
    assert_eq!(elect(reason, old, isr, plain).leader(), of_kafka, "{case}");
    assert_eq!(new == NO_LEADER, of_kafka == NO_LEADER, "{case}");
    if new == NO_LEADER {
        return;
    }
    assert!(of(new).is_available, "{case}");
    assert_eq!(choice.is_unclean(), !isr.contains(&of_kafka), "{case}");
    let is_operators = matches!(reason, Reason::Preferred | Reason::Unclean);
    if brokers.iter().all(|own| !own.is_demoted) {
        let is_fixed = of_kafka == old || choice.is_unclean();
        let is_requested = reason == Reason::Unclean || (is_operators && of_kafka == 0);
        assert!(new == of_kafka || !(is_fixed || is_requested), "{case}");
    }
    if new != old && of(new).condition == Stalled && !is_operators && !choice.is_unclean() {
        let works = |id: &i32| of(*id).is_available && of(*id).condition != Stalled;
        assert!(!isr.iter().any(works), "{case}");
        assert!(old == NO_LEADER || !of(old).is_available, "{case}");
    }
}

#[test]
#[should_panic(expected = "a leader needs an election")]
fn a_leader_without_an_election_cannot_be_appended() {
    let change = PartitionChangeRecord { leader: 1, ..Default::default() };
    drop(LogRecords::from([MetadataRecord::PartitionChange(change)]));
}
