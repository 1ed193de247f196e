//! `quorate topic elect`. It uses only Kafka's APIs, so the leader can be Quorate or Java.

use std::collections::BTreeMap;
use std::io::Write;

use quorate_admin::log_ends::{self, Name, Refusal, Reported};
use quorate_admin::{ErrorKind, block_on};
use quorate_core::message::ErrorCode;
use quorate_core::wording::join_ids;
use quorate_maintenance::electing::{Election, LogEnd, name};
use quorate_maintenance::plans::Reading;
use quorate_metadata::{Metadata, NO_LEADER, PartitionSet};
use serde_json::json;

use super::brokers::BrokerClient;
use super::cluster::{Cluster, MAX_ENTRIES};
use crate::client::Controllers;
use crate::failure::Failure;
use crate::terminal::{confirm, note, say};
use crate::units::count;

/// Brings offline partitions back from their best remaining copy.
///
/// It shows each copy, asks, and elects the one with the latest epoch and the longest log. Messages
/// that this copy lacks are lost, so first try to start the broker that was in sync. It also works
/// against Java controllers, and is safe to repeat.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  quorate topic elect orders --bootstrap-server b2:9092

The command needs DESCRIBE, ALTER and CLUSTER_ACTION on the cluster, and READ on the topics.

Exit codes: 0 all partitions have a leader, or with --dry-run, can get one; 1 otherwise.")]
pub(super) struct Elect {
    /// The names of the topics [default: all]
    #[arg(value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Accept the loss of these brokers' copies, where the broker is down or its directory has failed.
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    give_up: Vec<i32>,
    /// The broker to elect where one copy has the later epoch and another the longer log.
    #[arg(long, value_name = "ID")]
    from: Option<i32>,
    /// Show the copies and the choices, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before electing. This gives up no broker.
    #[arg(short, long)]
    yes: bool,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// How long to wait for the active controller, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = crate::units::seconds(0..=u16::MAX))]
    timeout: u16,
}

impl Elect {
    pub(super) fn run(
        &self,
        controllers: &Controllers,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        let mut cluster = Cluster::connect(controllers, self.timeout)?;
        let metadata = cluster.metadata()?;
        let mut all = self.survey(&metadata, &cluster)?;
        if !self.json {
            print(&all, out)?;
        }
        let mut due = Vec::from_iter(all.iter_mut().filter(|it| it.problem.is_none()));
        if !self.dry_run && !due.is_empty() {
            if !self.yes && (self.json || !confirm()) {
                return Err(Failure::new(
                    "the elections were not confirmed, and nothing was changed",
                )
                .next("--yes elects without asking"));
            }
            due.chunks_mut(MAX_ENTRIES).try_for_each(|batch| elect(&mut cluster, batch))?;
            for it in due.iter().filter(|_| !self.json) {
                let result = it.problem.as_deref().unwrap_or("elected");
                say(out, &format!("{}-{}: {result}", it.topic, it.partition))?;
            }
        }
        if self.json {
            say(out, &json!({ "dryRun": self.dry_run, "partitions": all }).to_string())?;
        }
        match all.iter().filter(|it| it.problem.is_some()).count() as u64 {
            0 => Ok(()),
            left => Err(Failure::new(format!(
                "{} cannot be elected; see stdout",
                count(left, "partition")
            ))),
        }
    }

    /// Reads the copies of the offline partitions from their brokers.
    fn survey(&self, metadata: &Metadata, cluster: &Cluster) -> Result<Vec<Election>, Failure> {
        if let Some(topic) = self.topics.iter().find(|it| metadata.topic_by_name(it).is_none()) {
            return Err(Failure::new(format!("topic {topic} does not exist"))
                .next("`quorate metadata --offline` lists the offline partitions"));
        }
        let offline = metadata.partitions_in(PartitionSet::Leaderless, None);
        let mut offline = BTreeMap::from_iter(offline.map(|it| (name(metadata, it.id()), it)));
        offline.retain(|(topic, _), _| self.topics.is_empty() || self.topics.contains(topic));
        let client = cluster.find_brokers(metadata, unreadable)?;
        let mut copies = BTreeMap::new();
        for broker in metadata.brokers().filter(|broker| !broker.is_fenced()) {
            let id = broker.id();
            let own = offline.iter().filter(|(_, partition)| partition.replicas().contains(&id));
            let names = Vec::from_iter(own.map(|(name, _)| name.clone()));
            if !names.is_empty() {
                copies.insert(id, read_copies(&client, id, &names)?);
            }
        }
        let elections = offline.iter().map(|(name, partition)| {
            let read = |id| match copies.get(&id) {
                Some(readings) => readings[name].clone(),
                None => Reading::Unreadable("the broker is not in service".to_owned()),
            };
            Election::new(metadata, *partition, read, (&self.give_up, self.from))
        });
        Ok(elections.collect())
    }
}

fn unreadable(reason: &str) -> Failure {
    Failure::new(format!("cannot read the copies: {reason}"))
        .next("check --bootstrap-server and --broker-config")
}

/// Returns a reading for each of these replicas of a running broker. That this command cannot reach
/// the broker says nothing about its copies.
fn read_copies(
    client: &BrokerClient,
    id: i32,
    names: &[Name],
) -> Result<BTreeMap<Name, Reading<LogEnd>>, Failure> {
    let unavailable = |reason: String| {
        names.iter().map(|name| (name.clone(), Reading::Unavailable(reason.clone()))).collect()
    };
    if let Err(reason) = client.addresses(id) {
        return Ok(unavailable(format!(
            "{reason}; choose another listener with --bootstrap-server"
        )));
    }
    note(&format!("reading {} on broker {id}", count(names.len() as u64, "replica")));
    let mut is_reported = false;
    let on_throttle = || {
        if !std::mem::replace(&mut is_reported, true) {
            note(&format!("waiting for a quota on broker {id}"));
        }
    };
    let result = block_on(async {
        let mut connection = client.connect(id, log_ends::TIMEOUT).await?;
        log_ends::read(&mut connection, names, on_throttle).await
    });
    match result {
        Ok(ends) => Ok(ends.into_iter().map(|(name, end)| (name, classify(end))).collect()),
        Err(error) if error.kind() == ErrorKind::Denied => Err(unreadable(error.message())),
        Err(error) => Ok(unavailable(error.message().to_owned())),
    }
}

/// Puts each chosen replica first, elects it, and restores the order.
fn elect(cluster: &mut Cluster, batch: &mut [&mut Election]) -> Result<(), Failure> {
    type Order = fn(&Election) -> Vec<i32>;
    let mut recheck = |metadata: Metadata, order: Order| {
        for it in batch.iter_mut().filter(|it| !it.is_unchanged(&metadata, &order(it))) {
            it.problem =
                Some("it or its brokers have changed meanwhile; repeat the command".into());
        }
        let due = batch.iter().filter(|it| it.problem.is_none()).map(|it| {
            let new_order = Some(it.election_order()).filter(|new| *new != order(it));
            ((it.topic.clone(), it.partition), new_order)
        });
        Vec::from_iter(due)
    };
    note("putting the chosen replicas first");
    let mut due = recheck(cluster.metadata()?, Election::original_order);
    due.retain(|(_, new_order)| new_order.is_some());
    cluster.reassign(&due)?;
    note("electing them");
    let due = recheck(cluster.metadata()?, Election::election_order);
    cluster.elect_uncleanly(due.into_iter().map(|(name, _)| name))?;

    note("restoring the order of the replicas");
    let (metadata, mut restored) = (cluster.metadata()?, Vec::new());
    for it in batch {
        // While a partition is offline, a delayed request could still elect its first replica.
        let now = metadata.partition(it.id).filter(|now| now.leader() != NO_LEADER);
        if now.is_some_and(|now| !now.is_reassigning() && now.replicas() == it.election_order())
            && it.election_order() != it.original_order()
        {
            restored.push(((it.topic.clone(), it.partition), Some(it.original_order())));
        }
        it.elected = now.map(|now| now.leader()) == it.chosen;
        it.problem = match now {
            _ if it.elected => None,
            Some(now) => Some(format!("broker {} leads instead of the chosen one", now.leader())),
            None => it.problem.take().or(Some("it is still offline; repeat the command".into())),
        };
    }
    cluster.reassign(&restored)
}

fn print(all: &[Election], out: &mut dyn Write) -> Result<(), Failure> {
    for it in all {
        let choice = it.problem.clone().unwrap_or(format!("elect broker {}", join_ids(it.chosen)));
        say(out, &format!("{}-{}: {choice}", it.topic, it.partition))?;
        for copy in &it.copies {
            let state = match (copy.epoch, copy.log_end) {
                (Some(log_ends::NO_EPOCH), Some(end)) => format!("no records, log end {end}"),
                (Some(epoch), Some(end)) => format!("epoch {epoch}, log end {end}"),
                (None, Some(end)) => format!("epoch not known, log end {end}"),
                (_, None) => copy.error.clone().unwrap_or_default(),
            };
            let role = if copy.was_in_sync { " (last in sync)" } else { "" };
            say(out, &format!("  broker {}{role}: {state}", copy.broker))?;
        }
    }
    if all.iter().any(|it| it.problem.is_none()) {
        say(
            out,
            "An election loses all messages that the chosen copy lacks, even acknowledged ones.",
        )?;
        say(out, "It truncates the other copies, also those that return later.")?;
    }
    if all.is_empty() { say(out, "no partition is offline") } else { Ok(()) }
}

/// Decides whether waiting can help against a broker's refusal. `docs/operating/maintenance.md`
/// lists the errors that these requests can return.
fn classify(result: Reported<log_ends::LogEnd>) -> Reading<LogEnd> {
    const CORRUPT_MESSAGE: ErrorCode = ErrorCode(2);
    match result {
        Ok(end) => Reading::Known(LogEnd { epoch: end.epoch, offset: end.offset }),
        Err(Refusal::Error(ErrorCode::KAFKA_STORAGE_ERROR)) => {
            Reading::Unreadable(format!("{}: its directory has failed", ErrorCode::KAFKA_STORAGE_ERROR))
        }
        Err(Refusal::Error(CORRUPT_MESSAGE)) => Reading::Unreadable("its log is corrupt".to_owned()),
        // The broker has not applied the metadata yet, or the error says nothing about the copy.
        Err(Refusal::Error(code)) => Reading::Unavailable(code.to_string()),
        Err(Refusal::Incomplete) => Reading::Unavailable("the broker has omitted it".to_owned()),
        Err(Refusal::Throttled) => Reading::Unavailable(
            "a quota throttles the command; raise consumer_byte_rate or request_percentage for its \
             user or client id"
                .to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failed_directory_or_a_corrupt_log_is_permanent() {
        let is_permanent =
            |code| matches!(classify(Err(Refusal::Error(ErrorCode(code)))), Reading::Unreadable(_));
        assert_eq!(Vec::from_iter((-1..140).filter(|code| is_permanent(*code))), [2, 56]);
        for refusal in [Refusal::Throttled, Refusal::Incomplete] {
            assert!(matches!(classify(Err(refusal)), Reading::Unavailable(_)));
        }
    }
}
