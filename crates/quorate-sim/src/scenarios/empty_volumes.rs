//! Every empty volume is formatted as a full voter, as by Kafka's formatter in a start script. Nodes
//! restart while they create the cluster, and a static voter later loses its volume.

use super::*;
use crate::plan::StartScript;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "empty-volumes",
    row: None,
    about: "empty voters create a cluster or repair their logs, under every fault",
    plan,
    expect: nothing_more,
};

fn plan(random: &mut Random) -> Plan {
    let (voters, is_dynamic) = (random.pick(&[1, 2, 3, 3, 3, 5]), random.percent(25));
    let mut plan = default::drawn(random, voters, 0, is_dynamic);
    // A voter without pre-votes cannot tell that it has no records.
    plan.generations.fill(Generation::Newest);
    let script = StartScript { formats: false, after_kafka: 0 };
    plan.at(0, Action::start_script(script));
    for _ in 0..random.within(0, 6) {
        let (who, power) = (Target::Node(random.index(voters)), random.percent(50));
        let down = random.pick(&[5 * MS, 200 * MS, 2 * SECOND, 6 * SECOND]);
        let action = Action::Crash { who, power, mid_write: None, down };
        plan.at(random.within(0, 4 * SECOND), action);
    }
    for _ in 0..3 {
        let (at, down) = (random.within(SECOND, plan.quiet_at - SECOND), 5 * MS);
        let (who, other) = (Target::Node(random.index(voters)), Target::Node(random.index(voters)));
        plan.at(at, Action::Wipe { who, even_static: true, down });
        plan.at(at, Action::Crash { who: other, power: false, mid_write: None, down: 3 * SECOND });
    }
    plan
}
