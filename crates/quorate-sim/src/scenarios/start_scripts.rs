//! Start scripts delete `quorum-state` before every start, as those of Strimzi and KubeDB do. In
//! some runs they also format again, and Kafka runs on the directories in between.

use super::*;
use crate::plan::StartScript;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "start-scripts",
    row: None,
    about: "quorum-state is deleted before every start, also after Kafka ran, under every fault",
    plan,
    expect: nothing_more,
};

fn plan(random: &mut Random) -> Plan {
    let mut plan = if random.percent(25) {
        (membership::SCENARIO.plan)(random)
    } else {
        let (voters, is_dynamic) = (random.pick(&[1, 2, 3, 3, 3, 5]), random.percent(50));
        let observers = usize::from(is_dynamic && random.percent(50));
        let mut plan = default::drawn(random, voters, observers, is_dynamic);
        if random.percent(40) {
            plan.snapshots = Snapshots::drawn(random);
        }
        plan
    };
    // A new directory id makes a dynamic voter an observer, with Kafka too.
    let formats = !plan.is_dynamic && !plan.changes_voters && random.percent(40);
    let after_kafka = random.pick(&[0, 20, 50, 100]);
    let script = StartScript { formats, after_kafka };
    plan.at(0, Action::start_script(script));
    let mut at = 2 * SECOND;
    while at + SECOND < plan.quiet_at {
        let down = random.pick(&[5 * MS, 200 * MS, 2 * SECOND]);
        let count = random.pick(&[1, 2, plan.nodes()]);
        let (first, is_orderly) = (random.index(plan.nodes()), random.percent(50));
        for node in first..first + count {
            let (who, power) = (Target::Node(node % plan.nodes()), random.percent(50));
            let action = match is_orderly {
                true => Action::Shutdown { who, down },
                false => Action::Crash { who, power, mid_write: None, down },
            };
            plan.at(at + random.pick(&[0, 0, 3 * MS, SECOND]), action);
        }
        at += random.within(SECOND / 2, 8 * SECOND);
    }
    plan
}
