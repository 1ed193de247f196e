//! `quorate broker can-stop`. It reads the metadata log, so the leader can be Quorate or Java.

use std::io::Write;
use std::time::{Duration, Instant};

use quorate_admin::{Admin, ErrorKind, block_on};
use quorate_core::wording::join_ids;
use quorate_maintenance::min_isr::{Files, MinIsrs};
use quorate_maintenance::outlook::awaited_heartbeats;
use quorate_maintenance::stopping::decision::{
    Decision, Evidence, Examination, Question, Silences, examine,
};
use quorate_maintenance::stopping::{Impact, Partitions, QuorumLoss};
use quorate_metadata::Metadata;
use quorate_offline::replay::quorum::Mirror;
use serde_json::json;

use crate::client::{Brokers, Controllers, Prefer};
use crate::commands::moves::MinIsrReading;
use crate::failure::{Failure, fail_silently_if};
use crate::progress::printer;
use crate::terminal::{note, say};
use crate::units::count;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The most partitions of each kind in the text output.
const MAX_LINES: usize = 20;

/// Checks that stopping these brokers together keeps every partition writable.
///
/// It names the partitions that would go offline or below their minimum ISR. A stalled broker does
/// not count as a copy, and two with a broken link count as one. Brokers that are also voters must leave a live majority. It changes nothing,
/// and also works against Java controllers.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  quorate broker can-stop 11 --wait --bootstrap-controller c1:9093 && systemctl restart kafka

The command needs DESCRIBE and CLUSTER_ACTION on the cluster, and DESCRIBE_CONFIGS to read the
brokers' min.insync.replicas.

Exit codes: 0 the brokers can stop; 1 they cannot, or the command failed (see stderr).")]
pub(super) struct Args {
    /// The node ids of the brokers.
    #[arg(required = true, value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    ids: Vec<i32>,
    /// Wait until the brokers can stop and, where possible, leave two copies. A timeout is a failure.
    #[arg(long)]
    wait: bool,
    /// Accept what follows from the setup: a replication factor that leaves too few replicas on other
    /// brokers, or fewer than three voters. It accepts no fault, so scripts can always pass it.
    #[arg(long)]
    accept_unavoidable: bool,
    /// Accept that these brokers have lost copies, with a log directory or their registration.
    /// Partitions that need those copies take no writes during the stop.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    accept_lost: Vec<i32>,
    /// The min.insync.replicas in the brokers' files, for topics without a dynamic value
    /// [default: with --bootstrap-server, the highest that a broker reports]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    min_isr: Option<u16>,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// How long to wait, such as 30 or 5m. With --wait, the default is 3600.
    #[arg(
        long,
        value_name = "SECONDS",
        default_value = "30",
        default_value_if("wait", "true", "3600")
    )]
    #[arg(value_parser = crate::units::seconds(0..=u32::MAX))]
    timeout: u32,
}

/// The state of the command between two examinations.
struct Examiner<'a> {
    args: &'a Args,
    admin: Admin,
    brokers: Brokers,
    started: Instant,
    mirror: Mirror,
    silences: Silences,
    /// The minimum ISR in the brokers' files, once it is given or has been asked for.
    min_isr: Option<MinIsrReading>,
}

pub(super) fn run(
    controllers: &Controllers,
    args: &Args,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let target = controllers.bootstrap().resolve(Prefer::CommandLine)?;
    let mut examiner = Examiner {
        args,
        admin: target.admin(args.timeout.into()),
        brokers: target.brokers,
        started: Instant::now(),
        mirror: Mirror::default(),
        silences: Silences::default(),
        min_isr: args
            .min_isr
            .map(|value| MinIsrReading { value: Some(value.into()), warning: None }),
    };
    let mut reported = String::new();
    let last = loop {
        let examination = examiner.examine()?;
        let Some(awaited) = awaited(&examination, args) else { break examination };
        if examiner.time_left().is_zero() {
            break examination;
        }
        if awaited != reported {
            note(&format!("waiting for {awaited}"));
            reported = awaited;
        }
        std::thread::sleep(POLL_INTERVAL);
    };

    let Examination { impact, quorum, decision, unaccepted, mut warnings, advice, .. } = last;
    warnings.extend(advice);
    let can_stop = decision == Decision::CanStop;
    super::warn(&warnings);
    if args.json {
        let object = json!({
            "brokerIds": args.ids,
            "canStop": can_stop,
            "blocking": impact.blocking,
            "unavoidable": impact.unavoidable,
            "lost": impact.lost,
            "unacceptedLosses": unaccepted,
            "quorum": quorum,
            "warnings": warnings,
        });
        say(out, &object.to_string())?;
    } else {
        print(args, &impact, quorum.as_ref(), can_stop, &unaccepted, out)?;
    }
    fail_silently_if(!can_stop)
}

/// Describes what the command should wait for, if anything.
fn awaited(examination: &Examination, args: &Args) -> Option<String> {
    // That takes a heartbeat or two, so it needs no --wait.
    if !examination.undecided.is_empty() {
        return Some(awaited_heartbeats(&examination.undecided));
    }
    match examination.decision {
        Decision::AfterReplicas(partitions) if args.wait => {
            let replicas =
                format!("other replicas of {} to be in sync", count(partitions, "partition"));
            match &examination.advice {
                Some(advice) => Some(format!("{replicas}; but {advice}")),
                None => Some(replicas),
            }
        }
        Decision::AfterVoters if args.wait => Some("the other voters".to_owned()),
        _ => None,
    }
}

impl Examiner<'_> {
    fn time_left(&self) -> Duration {
        Duration::from_secs(self.args.timeout.into()).saturating_sub(self.started.elapsed())
    }

    fn examine(&mut self) -> Result<Examination, Failure> {
        let args = self.args;
        let admin = self.admin.clone().with_timeout(self.time_left());
        let metadata = self.mirror.read(&admin, self.time_left(), &printer())?;
        super::unregister::check_registered(&metadata, &args.ids)?;
        let should_read = self.min_isr.is_none() && self.brokers.are_given();
        if should_read && MinIsrs::new(&metadata, Files::default()).needs_files() {
            self.min_isr = Some(self.brokers.read_min_isr(&metadata));
        }
        let quorum = self.watch_fetches(&admin, &metadata)?;

        // Seconds may have passed.
        let metadata = self.mirror.read(&admin, self.time_left(), &printer())?;
        let silent = self.silences.distrusted(self.started.elapsed(), &metadata);
        let view = super::read_view(&admin)?;
        let in_files = self.min_isr.clone().unwrap_or_default();
        let question = Question {
            ids: &args.ids,
            waits: args.wait,
            accepts_unavoidable: args.accept_unavoidable,
            accepts_lost: &args.accept_lost,
            min_isr: in_files.value,
        };
        let evidence =
            Evidence { metadata: &metadata, view: view.as_ref(), silent: &silent, quorum };
        let mut examination = examine(&question, evidence);
        examination.warnings.extend(in_files.warning);
        examination.warnings.extend(assumptions(&examination.impact));
        Ok(examination)
    }

    /// Notes the brokers that do not fetch metadata, and returns the effect of the stop on the quorum.
    fn watch_fetches(
        &mut self,
        admin: &Admin,
        metadata: &Metadata,
    ) -> Result<Option<QuorumLoss>, Failure> {
        let active = metadata.brokers().filter(|broker| broker.is_active());
        let mut watched = Vec::from_iter(active.map(|broker| broker.id()));
        let voters = block_on(admin.leader())?.voters();
        if voters.ids().any(|id| self.args.ids.contains(&id)) {
            watched.extend(voters.live_ids());
        }
        let silent = loop {
            match block_on(admin.silent_brokers(watched.clone())) {
                Err(error)
                    if matches!(error.kind(), ErrorKind::NoLeader | ErrorKind::Unreachable)
                        && !self.time_left().is_zero() =>
                {
                    std::thread::sleep(POLL_INTERVAL)
                }
                result => break result?,
            }
        };
        self.silences.record(self.started.elapsed(), metadata, &silent);
        let all = Vec::from_iter(voters.ids());
        let live = Vec::from_iter(voters.live_ids());
        Ok(QuorumLoss::of(&all, &live, &self.args.ids, &silent))
    }
}

/// Returns warnings about what an impact accepts or assumes.
fn assumptions(impact: &Impact) -> Vec<String> {
    let mut warnings = Vec::new();
    let single_copies = impact.single_copies + impact.lasting_single_copies;
    if single_copies > 0 {
        warnings.push(format!(
            "{} would have only one copy in sync, which a minimum ISR of 1 allows",
            count(single_copies, "partition")
        ));
    }
    if let Some(first) = impact.prolonged.partitions.first() {
        warnings.push(format!(
            "the stop can prolong the outage of {}; for example, {}-{} is already offline or \
             has fewer working in-sync replicas than its minimum, and has a replica on a broker \
             that would stop",
            count(impact.prolonged.count, "partition"),
            first.topic,
            first.partition
        ));
    }
    if impact.has_assumed {
        warnings.push(
            "neither the topics nor the cluster default set min.insync.replicas, so 2 is assumed \
             with three or more replicas, and otherwise 1; pass the value in the brokers' files \
             with --min-isr, or let the command read it with --bootstrap-server"
                .to_owned(),
        );
    }
    warnings
}

fn print(
    args: &Args,
    impact: &Impact,
    quorum: Option<&QuorumLoss>,
    can_stop: bool,
    unaccepted: &[i32],
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let noun = if args.ids.len() == 1 { "broker" } else { "brokers" };
    let verdict = if can_stop { "can stop" } else { "cannot stop" };
    say(out, &format!("{noun} {} {verdict}", join_ids(args.ids.iter().copied())))?;
    let or_accept = |step| {
        if args.accept_unavoidable {
            "accepted".to_owned()
        } else {
            format!("{step}, or use --accept-unavoidable")
        }
    };
    if let Some(QuorumLoss { remaining, majority, unavoidable, too_many, .. }) = quorum {
        let step = match unavoidable {
            _ if *too_many => "stop fewer voters at once".to_owned(),
            true => or_accept("add voters"),
            false => "start the other voters, or use --wait".to_owned(),
        };
        let left = count(remaining.len() as u64, "live voter");
        say(
            out,
            &format!("the controller quorum would have {left}, but needs {majority}; {step}"),
        )?;
    }
    let about_losses = if unaccepted.is_empty() {
        "accepted".to_owned()
    } else {
        let ids = join_ids(unaccepted.iter().copied());
        format!(
            "first restore the copies of these brokers: {ids}; or use --accept-lost {}",
            ids.replace(' ', "")
        )
    };
    for (all, step) in [
        (impact.single_copies, "start the other brokers".to_owned()),
        (impact.lasting_single_copies, about_losses.clone()),
    ] {
        if args.wait && all > 0 {
            say(out, &format!("{} would have only one copy; {step}", count(all, "partition")))?;
        }
    }
    list(
        &impact.blocking,
        "with other replicas out of sync or stalled; start or restart their brokers first, or use --wait",
        out,
    )?;
    let title = "with copies in failed directories or on unregistered brokers";
    list(&impact.lost, &format!("{title}; {about_losses}"), out)?;
    let step = or_accept(if args.ids.len() > 1 {
        "stop fewer brokers at once, add replicas"
    } else {
        "add replicas"
    });
    list(&impact.unavoidable, &format!("with too few replicas on other brokers; {step}"), out)
}

fn list(all: &Partitions, title: &str, out: &mut dyn Write) -> Result<(), Failure> {
    if all.count > 0 {
        say(out, &format!("{} {title}:", count(all.count, "partition")))?;
    }
    for it in all.partitions.iter().take(MAX_LINES) {
        let effect = match (it.stalled_leader, &it.cause, it.remaining_isr.len()) {
            (Some(leader), ..) => {
                format!(
                    "would take no writes, because its leader {leader} may not learn of the stop"
                )
            }
            (None, Some(cause), _) => format!("would take no writes, because {cause}"),
            (None, None, 0) => "would go offline".to_owned(),
            (None, None, left) => {
                format!("would have {left} in sync, below its minimum ISR of {}", it.min_isr)
            }
        };
        let replicas = join_ids(it.replicas.iter().copied());
        say(out, &format!("  {}-{} {effect} (replicas: {replicas})", it.topic, it.partition))?;
    }
    match all.count.saturating_sub(MAX_LINES as u64) {
        0 => Ok(()),
        more => say(out, &format!("  and {more} more; --json lists up to 10,000")),
    }
}
