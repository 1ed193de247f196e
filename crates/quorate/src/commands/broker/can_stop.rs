//! `quorate broker can-stop`. It reads the metadata log, so the leader can be Quorate or Java.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, Instant};

use quorate_admin::{Admin, ErrorKind, block_on, join_ids};
use quorate_offline::replay::quorum::Mirror;
use quorate_offline::stopping::{Impact, Partitions, QuorumLoss};
use serde_json::json;

use crate::client::{self, Controllers};
use crate::failure::{Failure, fail_silently_if};
use crate::progress::printer;
use crate::terminal::{note, say};
use crate::units::count;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which a broker that was silent counts as down, unless it registers again. After a
/// crash, its next process fetches while the old one is still in the ISRs. It is over two sessions.
const DISTRUST: Duration = Duration::from_secs(20);
/// The most partitions of each kind in the text output.
const MAX_LINES: usize = 20;

/// Checks that stopping these brokers together keeps every partition writable.
///
/// It names the partitions that would go offline or below their minimum ISR. Brokers that are
/// also voters must leave a live majority. It changes nothing, and also works against Java controllers.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  quorate broker can-stop 11 --wait --bootstrap-controller c1:9093 && systemctl restart kafka

The command needs DESCRIBE and CLUSTER_ACTION on the cluster.

Exit codes: 0 the brokers can stop; 1 they cannot, or the command failed (see stderr).")]
pub(super) struct Args {
    /// The node ids of the brokers.
    #[arg(required = true, value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    ids: Vec<i32>,
    /// Wait until the brokers can stop and, where possible, leave two copies. A timeout is a failure.
    #[arg(long)]
    wait: bool,
    /// Accept what waiting cannot cure: too few replicas on other brokers, or fewer than three voters.
    #[arg(long)]
    accept_unavoidable: bool,
    /// The min.insync.replicas in the brokers' files, for topics without a dynamic value.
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

pub(super) fn run(
    controllers: &Controllers,
    args: &Args,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let admin = client::admin(controllers.bootstrap(), args.timeout.into())?;
    let deadline = Instant::now() + Duration::from_secs(args.timeout.into());
    let (mut mirror, mut silences, mut reported) = (Mirror::default(), BTreeMap::new(), None);
    loop {
        let (impact, quorum, warnings) =
            examine(&admin, &mut mirror, &mut silences, args, deadline)?;
        // With a minimum ISR of 1, a rolling restart must still wait for the previous broker.
        let [single, lasting] = [impact.single_copies, impact.lasting_single_copies]
            .map(|count| if args.wait { count } else { 0 });
        let is_unavoidable = impact.unavoidable.count + lasting > 0
            || quorum.as_ref().is_some_and(|it| it.unavoidable);
        let is_possible = (args.accept_unavoidable || !is_unavoidable)
            && quorum.as_ref().is_none_or(|it| !it.too_many);
        let awaited = match impact.blocking.count + single {
            0 if quorum.as_ref().is_none_or(|it| it.unavoidable) => None,
            0 => Some("the other voters".to_owned()),
            all => Some(format!("other replicas of {} to be in sync", count(all, "partition"))),
        };
        let can_stop = is_possible && awaited.is_none();
        if can_stop || !is_possible || !args.wait || Instant::now() >= deadline {
            super::warn(&warnings);
            let Impact { blocking, unavoidable, .. } = &impact;
            let object = json!({
                "brokerIds": args.ids,
                "canStop": can_stop,
                "blocking": blocking,
                "unavoidable": unavoidable,
                "quorum": quorum,
                "warnings": warnings,
            });
            match args.json {
                true => say(out, &object.to_string())?,
                false => print(args, &impact, quorum.as_ref(), can_stop, out)?,
            }
            return fail_silently_if(!can_stop);
        }
        if std::mem::replace(&mut reported, awaited) != reported {
            note(&format!("waiting for {}", reported.as_deref().unwrap_or_default()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the current impact, and warnings about its assumptions.
fn examine(
    admin: &Admin,
    mirror: &mut Mirror,
    silences: &mut BTreeMap<(i32, i64), Instant>,
    args: &Args,
    deadline: Instant,
) -> Result<(Impact, Option<QuorumLoss>, Vec<String>), Failure> {
    let left = || deadline.saturating_duration_since(Instant::now());
    let admin = admin.clone().with_timeout(left());
    let metadata = mirror.read(&admin, left(), &printer())?;
    super::unregister::check_registered(&metadata, &args.ids)?;
    let mut active =
        Vec::from_iter(metadata.brokers().filter(|it| it.is_active()).map(|it| it.id()));
    let voters = block_on(admin.leader())?.voters();
    if voters.ids().any(|id| args.ids.contains(&id)) {
        active.extend(voters.live_ids());
    }
    let silent = loop {
        match block_on(admin.silent_brokers(active.clone())) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NoLeader | ErrorKind::Unreachable)
                    && !left().is_zero() =>
            {
                std::thread::sleep(POLL_INTERVAL)
            }
            result => break result?,
        }
    };
    let quorum = QuorumLoss::of(&voters, &args.ids, &silent);
    let silent = metadata.brokers().filter(|it| silent.contains(&it.id()));
    silences.extend(silent.map(|it| ((it.id(), it.epoch()), Instant::now())));
    // Seconds may have passed.
    let metadata = mirror.read(&admin, left(), &printer())?;
    silences.retain(|(id, epoch), at| {
        at.elapsed() < DISTRUST && metadata.broker(*id).is_some_and(|it| it.epoch() == *epoch)
    });
    let silent = Vec::from_iter(silences.keys().map(|(id, _)| *id));
    let warning = |id| format!("broker {id} has stopped fetching metadata, so it counts as down");
    let mut warnings = Vec::from_iter(silent.iter().map(warning));
    let impact = Impact::of(&metadata, &args.ids, &silent, args.min_isr.map(usize::from));
    let single_copies = impact.single_copies + impact.lasting_single_copies;
    if single_copies > 0 {
        warnings.push(format!(
            "{} would have only one copy in sync, which a minimum ISR of 1 allows",
            count(single_copies, "partition")
        ));
    }
    if impact.has_assumed {
        warnings.push(
            "neither the topics nor the cluster default set min.insync.replicas, so 2 is assumed \
             with three or more replicas, and otherwise 1; pass the value in the brokers' files \
             with --min-isr"
                .to_owned(),
        );
    }
    Ok((impact, quorum, warnings))
}

fn print(
    args: &Args,
    impact: &Impact,
    quorum: Option<&QuorumLoss>,
    can_stop: bool,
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
    for (all, step) in [
        (impact.single_copies, "start the other brokers".to_owned()),
        (impact.lasting_single_copies, or_accept("replace the lost replicas")),
    ] {
        if args.wait && all > 0 {
            say(out, &format!("{} would have only one copy; {step}", count(all, "partition")))?;
        }
    }
    list(
        &impact.blocking,
        "with other replicas out of sync; start their brokers, or use --wait",
        out,
    )?;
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
        let effect = match it.remaining_isr.len() {
            0 => "would go offline".to_owned(),
            left => format!("would have {left} in sync, below its minimum ISR of {}", it.min_isr),
        };
        let replicas = join_ids(it.replicas.iter().copied());
        say(out, &format!("  {}-{} {effect} (replicas: {replicas})", it.topic, it.partition))?;
    }
    match all.count.saturating_sub(MAX_LINES as u64) {
        0 => Ok(()),
        more => say(out, &format!("  and {more} more; --json lists up to 10,000")),
    }
}
