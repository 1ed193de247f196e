//! Shows the effect of a plan, as text and as JSON.

use std::io::Write;

use quorate_admin::format_age;
use quorate_balance::BrokerState;
use quorate_maintenance::planning::proposal::Draft;
use quorate_maintenance::planning::risks::{expected_seconds, full_brokers};
use quorate_maintenance::plans::arrivals;
use serde_json::{Value, json};

use super::planning::Options;
use crate::failure::Failure;
use crate::terminal::{say, table};
use crate::units::{bytes, count};

/// Formats how full a capacity is before and after.
pub(super) fn fill(used: [u64; 2], capacity: u64) -> String {
    used.map(|it| format!("{} %", u128::from(it) * 100 / u128::from(capacity.max(1)))).join(" -> ")
}

impl Options {
    /// Prints the text, and returns the JSON report.
    pub(super) fn preview(
        &self,
        Draft { layout, plan, held, .. }: &Draft,
        is_measured: bool,
        warnings: &[String],
        out: &mut dyn Write,
    ) -> Result<Value, Failure> {
        let sizes =
            Vec::from_iter(arrivals(layout, plan).into_values().flatten().map(|it| it.size));
        let (copies, copied) = (sizes.len() as u64, sizes.iter().sum::<u64>());
        let has_sizes = is_measured || layout.partitions.iter().any(|it| it.size > 0);
        let has_writes = layout.partitions.iter().any(|it| it.write_rate > 0);
        let seconds = expected_seconds(layout, plan, self.rate);
        let result = plan.apply(layout);
        let (loads, [old, new]) =
            ([layout.loads(), result.loads()], [layout.spread(), result.spread()]);
        let mut rows = vec![
            ["Broker", "Rack", "State", "Replicas", "Leaders", "Size", "Full", "WritesAsLeader"]
                .map(str::to_owned),
        ];
        let brokers = Value::from_iter(layout.brokers.iter().map(|it| {
            let [before, after] = loads.each_ref().map(|all| all.get(&it.id).copied().unwrap_or_default());
            let state = match it.state {
                BrokerState::Active => "active",
                BrokerState::Held => "held",
                BrokerState::Draining => "draining",
                BrokerState::Dead => "dead",
            };
            rows.push([
                it.id.to_string(),
                it.rack.clone().unwrap_or("-".to_owned()),
                state.to_owned(),
                format!("{} -> {}", before.replicas, after.replicas),
                format!("{} -> {}", before.leaders, after.leaders),
                if has_sizes { format!("{} -> {}", bytes(before.bytes), bytes(after.bytes)) } else { "-".to_owned() },
                it.capacity.map_or("-".to_owned(), |all| fill([before.bytes, after.bytes], all)),
                if has_writes { format!("{}/s -> {}/s", bytes(before.writes), bytes(after.writes)) } else { "-".to_owned() },
            ]);
            json!({ "id": it.id, "rack": it.rack, "state": state, "capacity": it.capacity, "before": before, "after": after })
        }));
        if !self.flags.json {
            table(&rows, out)?;
            let spreads = [
                ("replicas", old.replicas, new.replicas),
                ("leaders", old.leaders, new.leaders),
                ("bytes", old.bytes, new.bytes),
                ("writes as leader", old.writes, new.writes),
            ];
            let spreads =
                spreads.map(|(name, old, new)| format!("{name} {old:.0} % -> {new:.0} %"));
            say(
                out,
                &format!(
                    "largest imbalance: {}",
                    spreads[..if has_writes { 4 } else { 2 + usize::from(has_sizes) }].join(", ")
                ),
            )?;
            let moves = format!(
                "{}, {}",
                count(plan.moves.len() as u64, "move"),
                count(copies, "new replica")
            );
            let time = seconds.map_or("no end".to_owned(), |it| {
                format!("about {}", format_age(it.max(10).cast_signed().saturating_mul(1000)))
            });
            let mut rate = format!("at {}/s for each receiving broker", bytes(self.rate));
            if let Some((waiting, _)) = held {
                rate += &format!(", not counting the wait of {}", count(*waiting as u64, "move"));
            }
            say(
                out,
                &match (plan.moves.is_empty(), has_sizes) {
                    (true, _) if full_brokers(layout).is_some() => {
                        "nothing can move to the full brokers; add disk space or brokers".to_owned()
                    }
                    (true, _) => "nothing to move".to_owned(),
                    (_, true) => format!("{moves}, {} to copy: {time} {rate}", bytes(copied)),
                    (_, false) => format!("{moves} of unknown size, {rate}"),
                },
            )?;
        }
        let report = json!({
            "brokers": brokers,
            "imbalance": { "before": old, "after": new },
            "moves": plan.moves.len(),
            "newReplicas": copies,
            "bytes": has_sizes.then_some(copied),
            "expectedSeconds": seconds.filter(|_| has_sizes),
            "waitingMoves": held.map_or(0, |(waiting, _)| waiting),
            "rate": self.rate,
            "warnings": warnings,
            "planId": null,
            "storedMoves": 0,
            "ended": null,
        });
        Ok(report)
    }
}
