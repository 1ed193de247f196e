//! The controller scenario passes, reaches the states that it is meant to, and is deterministic.

use quorate_sim::controller::{Controllers, SCENARIO};
use quorate_sim::run::{run, run_traced};
use quorate_sim::runner::{Options, run_seeds};
use quorate_sim::statistics::Statistics;

/// Any seed works. The runs from this one on hit all counters early, which keeps the test short.
const FIRST_SEED: u64 = 32;

#[test]
fn one_seed_passes() {
    assert_eq!(run(&SCENARIO.draw(FIRST_SEED), FIRST_SEED, &Controllers::default()).failure, None);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_few_seeds_pass_and_hit_every_controller_counter() {
    let mut statistics = Statistics::default();
    for seed in (FIRST_SEED..).step_by(2).take(30) {
        let (more, failed) =
            run_seeds(&SCENARIO, seed..seed + 2, Options::with_jobs(2), &Controllers::default())
                .unwrap();
        assert_eq!(failed, None);
        statistics.merge(&more);
        if statistics.rare(SCENARIO.name).is_empty() {
            break;
        }
    }
    let table = statistics.table();
    assert!(table.contains("controller: election from the ELR"), "{table}");
    assert_eq!(statistics.rare(SCENARIO.name), [""; 0], "{table}");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_seed_gives_the_same_run_with_and_without_a_trace() {
    let plan = SCENARIO.draw(FIRST_SEED);
    let (traced, lines) = run_traced(&plan, FIRST_SEED, &Controllers::default());
    let plain = run(&plan, FIRST_SEED, &Controllers::default());
    assert_eq!((traced.digest, traced.counters), (plain.digest, plain.counters));
    assert!(lines.iter().any(|line| line.contains("RegisterBrokerRecord")));
}
