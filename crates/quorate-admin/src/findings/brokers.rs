//! Demotions, early fencings and missing probes, from the active controller's view of the brokers.

use quorate_core::wording::join_ids;
use quorate_wire::message::{DescribeBrokersResponse, DescribedFencing, UNKNOWN_CONDITION};

use super::{Finding, FindingKind};
use crate::error::printable;

/// The time for which an early fencing is reported.
const RECENT_MS: i64 = 3_600_000;
const SEE_MANUAL: &str = "See docs/operating/fencing.md";

/// Formats a time in milliseconds for people.
pub fn format_age(ms: i64) -> String {
    match ms {
        ..10_000 => format!("{ms} ms"),
        10_000..600_000 => format!("{} s", ms / 1000),
        600_000..7_200_000 => format!("{} min", ms / 60_000),
        7_200_000..172_800_000 => format!("{:.1} hours", ms as f64 / 3.6e6),
        _ => format!("{:.1} days", ms as f64 / 86.4e6),
    }
}

/// Returns the warnings, and the facts that are no fault of the quorum.
pub(crate) fn examine(view: &DescribeBrokersResponse) -> (Vec<Finding>, Vec<String>) {
    let (mut warnings, mut facts) = (Vec::new(), Vec::new());
    for broker in &view.brokers {
        let id = broker.broker_id;
        if broker.is_demoted {
            facts.push(format!(
                "broker {id} is demoted (leaderships: {}). `quorate broker promote {id}` ends that",
                broker.leaderships
            ));
        }
        if broker.is_draining {
            facts.push(format!(
                "broker {id} gets no new replicas. `quorate broker undrain {id}` ends that"
            ));
        }
        if !broker.needed_by.is_empty() {
            facts.push(printable(&format!(
                "partition {} would be below its minimum ISR without broker {id}, so closed \
                 connections or silence do not fence that broker early. {SEE_MANUAL}",
                broker.needed_by
            )));
        }
        let fencing = broker.early_fencing.as_ref();
        match fencing.filter(|it| it.age_ms < RECENT_MS || it.backoff_ms > 0) {
            Some(it) if it.was_false && view.false_fencings > 1 => {
                warnings.push(false_alarm(id, it, view.false_fencings))
            }
            Some(DescribedFencing { evidence, age_ms, was_false, .. }) => {
                let alive = if *was_false { ", but was alive" } else { "" };
                facts.push(printable(&format!(
                    "broker {id} was fenced early {} ago (evidence: {evidence}){alive}",
                    format_age(*age_ms)
                )));
            }
            None => {}
        }
    }
    let unprobed = view.brokers.iter().filter(|it| !it.is_fenced && !it.is_probed);
    let unprobed: Vec<_> = unprobed.map(|it| it.broker_id).collect();
    if !unprobed.is_empty() {
        let reason = match view.probes_enabled {
            true => format!("the leader cannot probe these brokers: {}", join_ids(unprobed)),
            false => "the leader's configuration turns probes off".to_owned(),
        };
        facts.push(format!(
            "{reason}. Without a probe or a silence timeout, a crashed broker is fenced only when \
             its session ends. {SEE_MANUAL}"
        ));
    }
    (warnings, facts)
}

/// Returns the running brokers about whose work the leader knows nothing yet.
pub(crate) fn unknown(view: &DescribeBrokersResponse) -> Vec<i32> {
    let running = view.brokers.iter().filter(|broker| !broker.is_fenced);
    let unknown = running.filter(|broker| broker.condition == UNKNOWN_CONDITION);
    unknown.map(|broker| broker.broker_id).collect()
}

impl Finding {
    /// Creates the warning that the brokers' files have a higher minimum ISR than the one that
    /// applies, or that an upgrade would store.
    pub fn lowered_min_isr(in_files: usize, lower: usize, applies: bool) -> Finding {
        let effect = if applies {
            format!("a dynamic config lowers it to {lower}")
        } else {
            format!("an upgrade that enables eligible leader replicas would lower it to {lower}")
        };
        let cause = format!(
            "the brokers' files have min.insync.replicas={in_files}, but {effect} for the topics \
             that set none"
        );
        let step = format!(
            "Run `kafka-configs.sh --alter --entity-type brokers --entity-default --add-config \
             min.insync.replicas={in_files}`, and delete any lower value of a single broker. If \
             {lower} is intended, remove the key from the files"
        );
        Finding::new(FindingKind::LoweredMinIsr, -1, &cause, &step)
    }
}

fn false_alarm(id: i32, fencing: &DescribedFencing, count: i32) -> Finding {
    let DescribedFencing { evidence, age_ms, .. } = fencing;
    let cause = format!(
        "broker {id} was fenced early {} ago (evidence: {evidence}), but was alive; the leader has \
         had {count} such false alarms",
        format_age(*age_ms)
    );
    let step = match evidence.as_str() {
        "silent" => {
            "Look for pauses in its garbage collection log, and raise \
             quorate.broker.silence.timeout.ms above them"
        }
        _ => {
            "Check the proxies and firewalls between it and the controllers, or set \
             quorate.broker.early.fencing.enable=false"
        }
    };
    Finding::new(FindingKind::FalseFencing, id, &cause, &format!("{step}. {SEE_MANUAL}"))
}

#[cfg(test)]
mod tests {
    use quorate_wire::message::DescribedBroker;

    use super::*;
    use crate::Severity;

    fn fenced_early(age_ms: i64, false_alarms: i32) -> (Vec<Finding>, Vec<String>) {
        let mut fencing = DescribedFencing::default();
        (fencing.evidence, fencing.age_ms) = ("silent".to_owned(), age_ms);
        fencing.was_false = false_alarms > 0;
        let mut broker = DescribedBroker::default();
        (broker.broker_id, broker.is_probed, broker.early_fencing) = (7, true, Some(fencing));
        let mut view = DescribeBrokersResponse::default();
        (view.brokers, view.false_fencings) = (vec![broker], false_alarms);
        examine(&view)
    }

    #[test]
    fn a_partition_that_prevents_early_fencing_is_only_a_note() {
        let mut broker = DescribedBroker::default();
        (broker.broker_id, broker.is_probed, broker.needed_by) = (7, true, "t-3".to_owned());
        let view = DescribeBrokersResponse { brokers: vec![broker], ..Default::default() };
        let (warnings, facts) = examine(&view);
        assert_eq!(warnings, []);
        assert!(facts[0].contains("t-3 would be below its minimum ISR without broker 7"));
    }

    #[test]
    fn only_repeated_and_recent_false_alarms_are_a_warning() {
        let fact = "broker 7 was fenced early 12 s ago (evidence: silent)";
        assert_eq!(fenced_early(12_000, 0), (vec![], vec![fact.to_owned()]));
        assert_eq!(fenced_early(12_000, 1), (vec![], vec![format!("{fact}, but was alive")]));
        let (warnings, facts) = fenced_early(12_000, 2);
        assert_eq!((warnings[0].severity(), warnings[0].node), (Severity::Warning, 7));
        assert!(warnings[0].next_step().contains("silence.timeout.ms") && facts.is_empty());
        assert_eq!(fenced_early(RECENT_MS, 2), (vec![], vec![]));
    }
}
