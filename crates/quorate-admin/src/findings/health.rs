//! Offline partitions, fenced and rejected brokers, and suspended retention.

use quorate_core::wording::join_ids;
use quorate_wire::message::{
    ClusterHealth, DescribedPlan, DescribedRejection as Rejection, PartitionCount,
};

use super::{Finding, FindingKind, format_age, printable, sorted};

/// The most brokers that one message names, and the most findings about rejected brokers.
const MAX_LISTED: usize = 10;

/// The caller has removed the rejections of controllers, which other findings report.
pub(crate) fn findings(health: &ClusterHealth) -> Vec<Finding> {
    let rejections = || health.rejections.iter().filter(|it| it.node_id >= 0);
    let mut findings: Vec<_> = rejections().take(MAX_LISTED).map(rejected).collect();
    let mut down = health.down.clone();
    down.retain(|id| findings.iter().all(|finding| finding.node != *id));
    findings.extend(health.alarms.iter().map(Finding::reported));
    findings.extend((!down.is_empty()).then(|| fenced(&down, failed_login(health))));
    findings.extend((health.offline_count > 0).then(|| offline(health)));
    let unwritable = health.under_min_isr.iter().filter(|it| it.count > 0);
    findings.extend(unwritable.map(|it| under_min_isr(health, it)));
    let single = health.single_copy.iter().filter(|partitions| partitions.count > 0);
    findings.extend(single.map(|partitions| single_copy(health, partitions)));
    findings.extend((health.suspended_count > 0).then(|| suspended(health)));
    findings.extend(health.moves.iter().filter(|it| !it.problem.is_empty()).map(|plan| {
        if plan.state.is_empty() {
            let step = "See docs/operating/balancing.md and docs/operating/healing.md";
            return Finding::new(FindingKind::StalledMoves, -1, &plan.problem, step);
        }
        let step = "`quorate moves` has the details, and can resume or cancel the plan or change its \
                    rate. See docs/operating/balancing.md";
        Finding::new(FindingKind::StalledMoves, -1, &format!("{}: {}", summary(plan), plan.problem), step)
    }));
    sorted(findings)
}

/// Returns the facts that are normal during a start, a restart or a decommissioning.
pub(crate) fn facts(health: &ClusterHealth, has_active_broker: bool) -> Vec<String> {
    let states = [
        (&health.starting, "fenced, and starting"),
        (&health.stopped, "fenced after an orderly shutdown"),
        (
            &health.unused,
            "fenced, without replicas. `quorate broker unregister` removes a retired broker",
        ),
    ];
    let states = states.into_iter().filter(|(ids, _)| !ids.is_empty());
    let mut facts: Vec<_> = states.map(|(ids, state)| format!("{} {state}", are(ids))).collect();
    if let Some(login) =
        failed_login(health).filter(|_| !has_active_broker && health.down.is_empty())
    {
        facts.push(format!("no broker is active, and {login}"));
    }
    if let Some(all) = health.under_replicated.as_ref().filter(|it| it.count > 0) {
        let (count, names) = (all.count, some(&all.examples, all.count));
        facts.push(format!("online partitions that lack a copy at present: {count}{names}"));
    }
    facts.extend(health.information.iter().cloned());
    facts.extend(health.moves.iter().flat_map(|it| &it.notes).map(|it| printable(it)));
    for plan in health.moves.iter().filter(|it| !it.state.is_empty() && it.problem.is_empty()) {
        let waits = plan.waits.iter().map(|wait| format!("; {}", wait.example));
        facts.push(summary(plan) + &String::from_iter(waits));
    }
    facts
}

fn summary(DescribedPlan { kind, state, done, total, .. }: &DescribedPlan) -> String {
    format!("a plan ({kind}) is {state}, with {done} of {total} moves done")
}

fn rejected(rejection: &Rejection) -> Finding {
    let id = rejection.node_id;
    let (what, step) = match rejection.reason.as_str() {
        Rejection::UNAUTHORIZED => (
            "is not authorized",
            "Add its principal to super.users on every controller, or allow it CLUSTER_ACTION on \
             the cluster. Then start the broker if it has exited",
        ),
        Rejection::CLUSTER_ID => (
            "has another cluster id",
            "Check that it lists the right controllers, and compare the ids with `quorate info`. \
             Keep its directories: they may hold another cluster's data. If they hold no \
             partitions, move them aside, and format it with this cluster's id",
        ),
        Rejection::UNSUPPORTED => (
            "does not support the cluster's feature levels",
            "Run it with a Kafka release that supports them",
        ),
        Rejection::DUPLICATE => (
            "is registered by another running process",
            "Stop the second process, and give it a node.id and directories of its own",
        ),
        Rejection::UNREGISTERED => (
            "runs with a registration that was removed or replaced",
            "Stop that process. If the broker is still needed, start exactly one with this node.id",
        ),
        _ => ("cannot register", "Correct its configuration. The leader's log has the reason"),
    };
    let cause = format!("broker {id} {what}: the leader rejected a request {}", when(rejection));
    Finding::new(FindingKind::RejectedBroker, id, &cause, step)
}

/// A client that fails to log in has no id, so this is only a hint.
fn failed_login(health: &ClusterHealth) -> Option<String> {
    let login = health.rejections.iter().find(|it| it.reason == Rejection::UNAUTHENTICATED)?;
    Some(format!("a client, which may be a broker, failed to authenticate {}", when(login)))
}

fn when(rejection: &Rejection) -> String {
    match (format_age(rejection.age_ms), rejection.detail.as_str()) {
        (age, "") => format!("{age} ago"),
        (age, detail) => format!("{age} ago ({detail})"),
    }
}

fn fenced(ids: &[i32], login: Option<String>) -> Finding {
    let mut cause = format!("{} fenced, with replicas out of service", are(ids));
    let mut step = "Start each broker that is stopped, or read its log. If its data is gone, see \
                    docs/operating/maintenance.md. To retire one, first move its replicas with \
                    `quorate broker drain`"
        .to_owned();
    if let Some(login) = login {
        cause = format!("{cause}; {login}");
        step = format!("If that was a broker, correct its TLS or SASL settings. {step}");
    }
    let node = if let [id] = ids { *id } else { -1 };
    Finding::new(FindingKind::FencedBroker, node, &cause, &step)
}

fn offline(health: &ClusterHealth) -> Finding {
    let (count, all) = (health.offline_count, health.partitions);
    let mut cause =
        format!("partitions without a leader: {count} of {all}{}", some(&health.offline, count));
    let mut start = match health.awaited_brokers.as_slice() {
        [] => "Bring back all brokers that have their replicas".to_owned(),
        ids => format!("Bring back the brokers that have their data, first {}", list(ids)),
    };
    if !health.without_candidate.is_empty() {
        let names = health.without_candidate.join(", ");
        cause = format!(
            "{cause}; all brokers of {names} run, but no replica is known to have the data, as \
             after a log directory was replaced or merged into another"
        );
        let compare = "Compare the copies of the partitions whose brokers all run";
        start = if health.without_candidate == health.offline {
            compare.to_owned()
        } else {
            format!("{start}. {compare}")
        };
    }
    let step = format!(
        "{start}. As a last resort, `quorate topic elect` shows the remaining copies and elects \
         the best, which can lose acknowledged messages"
    );
    Finding::new(FindingKind::OfflinePartitions, -1, &cause, &step)
}

fn under_min_isr(
    health: &ClusterHealth,
    PartitionCount { count, examples, .. }: &PartitionCount,
) -> Finding {
    let cause = format!(
        "partitions below their minimum ISR: {count}{}; they reject acks=all writes",
        some(examples, *count)
    );
    Finding::new(FindingKind::UnderMinIsr, -1, &cause, &restore_copies(health))
}

fn single_copy(
    health: &ClusterHealth,
    PartitionCount { count, examples, .. }: &PartitionCount,
) -> Finding {
    let cause = format!(
        "partitions with only one of three or more replicas in sync: {count}{}; one failed disk \
         would lose their latest messages",
        some(examples, *count)
    );
    Finding::new(FindingKind::SingleCopy, -1, &cause, &restore_copies(health))
}

fn restore_copies(health: &ClusterHealth) -> String {
    let first = if health.down.is_empty() && health.stopped.is_empty() {
        "Find out why running brokers are out of sync"
    } else {
        "Start the brokers that are stopped"
    };
    format!(
        "{first}, and stop no other. `quorate metadata partitions --under-replicated` shows the \
         missing replicas"
    )
}

fn suspended(health: &ClusterHealth) -> Finding {
    let count = health.suspended_count;
    let cause = format!(
        "topics whose retention a recovery has suspended: {count}{}; they grow until the \
         brokers' disks are full",
        some(&health.suspended, count)
    );
    let step = "Review the configs that `quorate recover cleanup --plan FILE \
                --bootstrap-controller ADDRESS` lists, then repeat that command with --execute";
    Finding::new(FindingKind::SuspendedRetention, -1, &cause, step)
}

/// Lists examples in parentheses. A page without a login can have none.
fn some(names: &[String], count: i32) -> String {
    if names.is_empty() {
        return String::new();
    }
    let more = if usize::try_from(count).is_ok_and(|all| all > names.len()) { ", ..." } else { "" };
    format!(" ({}{more})", names.join(", "))
}

fn list(ids: &[i32]) -> String {
    let first = join_ids(ids.iter().copied().take(MAX_LISTED));
    match ids.len().saturating_sub(MAX_LISTED) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

pub(crate) fn are(ids: &[i32]) -> String {
    match ids {
        [id] => format!("broker {id} is"),
        _ => format!("brokers {} are", list(ids)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_brokers_are_not_awaited() {
        let mut health = ClusterHealth::default();
        health.offline.push("t-0".to_owned());
        let advice = |health: &ClusterHealth| {
            ["Bring back", "Compare the copies"].map(|part| offline(health).message.contains(part))
        };
        assert_eq!(advice(&health), [true, false]);
        health.without_candidate.push("t-0".to_owned());
        assert_eq!(advice(&health), [false, true]);
        health.offline.push("t-1".to_owned());
        assert_eq!(advice(&health), [true, true]);
    }
}
