//! `quorate broker`: lists, demotes and promotes brokers.

mod can_stop;
mod critical;
mod unregister;

use std::io::Write;
use std::time::Duration;

use quorate_admin::{Admin, BrokerList, Demotion, ErrorKind, Promotion, block_on, format_age};
use quorate_maintenance::planning::proposal::ELECT;
use quorate_wire::message::{
    DescribeBrokersResponse, DescribedBroker, DescribedFencing, KeptLeaderships,
};
use serde_json::{Value, json};

use super::moves::tasks;
use crate::client::{self, Brokers, Controllers, Prefer};
use crate::failure::Failure;
use crate::terminal::{note, say, table};
use crate::units::count;

/// Lists brokers, and moves leaderships away from a broker for maintenance.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    controllers: Controllers,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Shows the state, condition, rack, replicas, leaderships and latest early fencing of each broker.
    #[command(after_help = "\
Example:
  quorate broker list --bootstrap-controller c1:9093

The leader must run this release of Quorate or a newer one. The command needs DESCRIBE on the
cluster.

Exit codes: 0 the brokers were listed; 1 the command failed (see stderr).")]
    List(Flags),
    CanStop(can_stop::Args),
    /// Moves all leaderships away from a broker, and keeps them away.
    ///
    /// The broker stays in its ISRs, and leads only where no other in-sync replica works. That lasts
    /// through restarts and failovers, until it is promoted. The order of replicas does not change.
    #[command(after_help = "\
Example:
  quorate broker demote 11 --bootstrap-controller c1:9093

Java controllers and older releases of Quorate ignore a demotion while they lead. The command needs
DESCRIBE, ALTER and ALTER_CONFIGS on the cluster.

Exit codes: 0 the broker is demoted, and no leadership is left that can move; 1 the demotion was
refused, leaderships are still moving, or the outcome is unknown (see stderr).")]
    Demote(Change),
    /// Lets a demoted broker lead again.
    ///
    /// With auto.leader.rebalance.enable, the controller then returns the leaderships for which the
    /// broker is the preferred replica. The command does not wait for that.
    #[command(after_help = "\
Example:
  quorate broker promote 11 --bootstrap-controller c1:9093

It also works under a Java leader. Under a Quorate leader, the broker need not be registered any
more. The command needs DESCRIBE, ALTER and ALTER_CONFIGS on the cluster.

Exit codes: 0 the broker is not demoted; 1 the promotion was refused, or its outcome is unknown (see
stderr).")]
    Promote(Change),
    Drain(tasks::Drain),
    /// Lets a drained broker get replicas again. `quorate rebalance` then fills it.
    Undrain(Change),
    Unregister(unregister::Args),
}

#[derive(Debug, clap::Args)]
struct Change {
    /// The node ids of the brokers. With --json, each gets one line.
    #[arg(required = true, value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    ids: Vec<i32>,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Debug, clap::Args)]
struct Flags {
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// How long to wait for a leader and for the result, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = crate::units::seconds::<u64>(0..=3600))]
    timeout: u64,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let admin = |flags: &Flags| client::admin(args.controllers.bootstrap(), flags.timeout);
    let viewer = |flags: &Flags| Viewer::new(&args.controllers, flags.timeout);
    match &args.command {
        Command::List(flags) => list(&viewer(flags)?, flags.json, out),
        Command::CanStop(flags) => can_stop::run(&args.controllers, flags, out),
        Command::Drain(drain) => drain.run(&args.controllers, out),
        Command::Undrain(Change { ids, flags }) => {
            let admin = admin(flags)?;
            ids.iter().try_for_each(|&id| tasks::undrain(&admin, id, flags.json, out))
        }
        Command::Demote(change) => demote(&viewer(&change.flags)?, change, out),
        Command::Promote(change) => promote(&admin(&change.flags)?, change, out),
        Command::Unregister(args) => unregister::run(&admin(&args.change.flags)?, args, out),
    }
}

/// The way to the controllers, and perhaps to the brokers' files.
struct Viewer {
    admin: Admin,
    brokers: Brokers,
    timeout: Duration,
}

impl Viewer {
    fn new(controllers: &Controllers, timeout_s: u64) -> Result<Viewer, Failure> {
        let target = controllers.bootstrap().resolve(Prefer::CommandLine)?;
        let admin = target.admin(timeout_s);
        Ok(Viewer { admin, brokers: target.brokers, timeout: Duration::from_secs(timeout_s) })
    }

    fn recount(&self, view: &mut DescribeBrokersResponse) -> Option<String> {
        critical::recount(&self.admin, &self.brokers, self.timeout, view)
    }
}

fn demote(viewer: &Viewer, change: &Change, out: &mut dyn Write) -> Result<(), Failure> {
    let ids = change.ids.iter().copied().collect();
    let mut demotions = block_on(viewer.admin.demote(&ids))?;
    if viewer.brokers.are_given() {
        let mut view = block_on(viewer.admin.brokers())?.view;
        let warning = viewer.recount(&mut view);
        for (id, demotion) in &mut demotions {
            demotion.warnings.extend(warning.clone());
            if let Some(listed) = view.brokers.iter().find(|broker| broker.broker_id == *id) {
                demotion.critical.clone_from(&listed.critical);
            }
        }
    }
    for id in &change.ids {
        report_demotion(*id, demotions[id].clone(), change.flags.json, out)?;
    }
    if ids.len() > 1 {
        note("before you stop several brokers at once, pass them all to `quorate broker can-stop`");
    }
    Ok(())
}

fn report_demotion(
    id: i32,
    demotion: Demotion,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let Demotion { changed, leaderships_before, leaderships, kept, critical, mut warnings, .. } =
        demotion;
    warnings.extend(kept.iter().map(|kept| describe_kept(id, kept)));
    warn(&warnings);
    let moved = leaderships_before.saturating_sub(leaderships).max(0);
    if is_json {
        let object = json!({
            "brokerId": id,
            "changed": changed,
            "movedLeaderships": moved,
            "remainingLeaderships": leaderships,
            "criticalPartitions": critical.as_ref().map(|it| it.count),
            "criticalExamples": critical.as_ref().map(|it| &it.examples),
            "warnings": warnings,
        });
        return say(out, &object.to_string());
    }
    let counted = |n: i32, what| count(n.unsigned_abs().into(), what);
    let result = match changed {
        true => format!("demoted broker {id}: {} moved", counted(moved, "leadership")),
        false => format!("broker {id} is already demoted"),
    };
    say(out, &result)?;
    let leads = counted(leaderships, "partition");
    let remaining = if leaderships == 0 {
        "it leads no partition".to_owned()
    } else if kept.is_empty() {
        format!("it still leads {leads} whose other in-sync replicas, if any, are demoted")
    } else {
        format!("it still leads {leads} whose other in-sync replicas are impaired or demoted")
    };
    say(out, &remaining)?;
    let Some(critical) = critical.filter(|it| it.count > 0) else { return Ok(()) };
    let risk = format!(
        "do not stop it yet: {} would take no writes, such as {}",
        counted(critical.count, "partition"),
        critical.examples.join(", ")
    );
    say(out, &risk)
}

fn describe_kept(id: i32, KeptLeaderships { reason, partitions, .. }: &KeptLeaderships) -> String {
    format!(
        "broker {id} keeps {}, such as {}, because {reason}; they move once that is cured",
        count(partitions.count.unsigned_abs().into(), "leadership"),
        partitions.examples.join(", "),
    )
}

/// Reports every promotion before the refusals, because the leader has stored them all.
fn promote(admin: &Admin, change: &Change, out: &mut dyn Write) -> Result<(), Failure> {
    let results = block_on(admin.promote(&change.ids.iter().copied().collect()))?;
    for id in &change.ids {
        if let Ok(promotion) = &results[id] {
            report_promotion(*id, promotion.clone(), change.flags.json, out)?;
        }
    }
    let mut refusals = Vec::from_iter(results.into_values().filter_map(Result::err));
    let Some(last) = refusals.pop() else { return Ok(()) };
    refusals.iter().for_each(|refusal| note(&format!("warning: {}", refusal.message())));
    Err(last.into())
}

fn report_promotion(
    id: i32,
    promotion: Promotion,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let Promotion { changed, auto_rebalance, warnings, .. } = promotion;
    warn(&warnings);
    if is_json {
        let object = json!({
            "brokerId": id,
            "changed": changed,
            "autoRebalance": auto_rebalance,
            "warnings": warnings,
        });
        return say(out, &object.to_string());
    }
    match changed {
        Some(false) => {
            return say(out, &format!("broker {id} is not demoted: nothing was changed"));
        }
        Some(true) => say(out, &format!("promoted broker {id}"))?,
        None => say(out, &format!("removed any demotion of broker {id}"))?,
    }
    let next = match (auto_rebalance, changed) {
        (Some(_), None) => return Ok(()),
        (Some(true), _) => "the controller now returns its preferred leaderships".to_owned(),
        (Some(false), _) => {
            format!("auto.leader.rebalance.enable is off: to return its leaderships, {ELECT}")
        }
        (None, _) => format!("the next automatic rebalance returns its leaderships; or {ELECT}"),
    };
    say(out, &next)
}

fn list(viewer: &Viewer, is_json: bool, out: &mut dyn Write) -> Result<(), Failure> {
    let BrokerList { leader, mut view, mut warnings, .. } = block_on(viewer.admin.brokers())?;
    warnings.extend(viewer.recount(&mut view));
    let (shown, all) = (view.brokers.len(), view.broker_count);
    if usize::try_from(all).is_ok_and(|all| shown < all) {
        warnings.push(format!(
            "only {shown} of {all} brokers are listed; retired ones are left out first"
        ));
    }
    warn(&warnings);
    if is_json {
        let object = json!({
            "leaderId": leader,
            "probesEnabled": view.probes_enabled,
            "brokers": view.brokers.iter().map(as_json).collect::<Value>(),
            "warnings": warnings,
        });
        return say(out, &object.to_string());
    }
    let header = [
        "Id",
        "State",
        "Demoted",
        "Leaderships",
        "Probed",
        "LastEarlyFencing",
        "Critical",
        "Draining",
        "Replicas",
        "Rack",
        "Condition",
    ];
    let yes_or_no = |is_set| if is_set { "yes" } else { "no" }.to_owned();
    let mut rows = vec![header.map(str::to_owned)];
    rows.extend(view.brokers.iter().map(|broker| {
        [
            broker.broker_id.to_string(),
            state(broker).to_owned(),
            yes_or_no(broker.is_demoted),
            match broker.movable_leaderships {
                0 => broker.leaderships.to_string(),
                movable => format!("{} ({movable} to move)", broker.leaderships),
            },
            if view.probes_enabled { yes_or_no(broker.is_probed) } else { "off".to_owned() },
            broker.early_fencing.as_ref().map_or("-".to_owned(), fencing_text),
            broker.critical.as_ref().map_or("-".to_owned(), |it| it.count.to_string()),
            yes_or_no(broker.is_draining),
            if broker.replicas < 0 { "-".to_owned() } else { broker.replicas.to_string() },
            if broker.rack.is_empty() { "-".to_owned() } else { broker.rack.clone() },
            broker.condition.clone(),
        ]
    }));
    table(&rows, out)
}

fn fencing_text(DescribedFencing { evidence, age_ms, was_false, .. }: &DescribedFencing) -> String {
    let verdict = if *was_false { ", false alarm" } else { "" };
    format!("{evidence}, {} ago{verdict}", format_age(*age_ms))
}

fn state(broker: &DescribedBroker) -> &'static str {
    match (broker.is_fenced, broker.in_controlled_shutdown) {
        (true, _) => "fenced",
        (false, true) => "controlled-shutdown",
        (false, false) => "active",
    }
}

pub(super) fn as_json(broker: &DescribedBroker) -> Value {
    let fencing = broker.early_fencing.as_ref().map(|it| {
        json!({
            "evidence": it.evidence,
            "ageMs": it.age_ms,
            "falseAlarm": it.was_false,
            "backoffMs": it.backoff_ms,
        })
    });
    json!({
        "id": broker.broker_id,
        "state": state(broker),
        "condition": Some(&broker.condition).filter(|name| !name.is_empty()),
        "demoted": broker.is_demoted,
        "rack": Some(&broker.rack).filter(|it| !it.is_empty()),
        "draining": broker.is_draining,
        "replicas": u32::try_from(broker.replicas).ok(),
        "leaderships": broker.leaderships,
        "movableLeaderships": broker.movable_leaderships,
        "probed": broker.is_probed,
        "earlyFencing": fencing,
        "criticalPartitions": broker.critical.as_ref().map(|it| it.count),
    })
}

/// Returns the active controller's view of the brokers. A Java controller has none.
pub(crate) fn read_view(admin: &Admin) -> Result<Option<DescribeBrokersResponse>, Failure> {
    let view = match block_on(admin.brokers()) {
        Err(error) if error.kind() == ErrorKind::Unsupported => return Ok(None),
        result => result?.view,
    };
    // Without the conditions, a stalled broker would count as a copy.
    if view.brokers.iter().any(|broker| broker.condition.is_empty()) {
        return Err(Failure::new(
            "the leader runs an older release, and reports no conditions of brokers",
        )
        .next("upgrade the controllers by the steps in the changelog"));
    }
    Ok(Some(view))
}

pub(super) fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
}
