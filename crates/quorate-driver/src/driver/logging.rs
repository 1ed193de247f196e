//! Log lines for the replica's events.

use quorate_core::Replica;
use quorate_core::io::Event;
use quorate_core::message::{ElectionRound, ErrorCode, Unreachable, VoterAnswer};

/// The event loop logs under the node's name, which operators' log filters select.
pub(super) const TARGET: &str = "quorate_node::driver";

pub(super) fn log_event(replica: &Replica, event: &Event) {
    let local = replica.id();
    match event {
        Event::Leader { epoch, leader: Some(leader) } if *leader == local => {
            tracing::info!(target: TARGET, epoch = epoch.0, "leader");
        }
        Event::Leader { epoch, leader: Some(leader) } => {
            tracing::info!(target: TARGET, epoch = epoch.0, %leader, "following");
        }
        Event::Leader { epoch, leader: None } => {
            tracing::info!(target: TARGET, epoch = epoch.0, "leaderless");
        }
        Event::Truncated { to, generation } => {
            tracing::info!(target: TARGET, %to, generation, "the log was truncated");
        }
        Event::Installed { id, generation } => tracing::info!(
            target: TARGET, snapshot = %id, generation, "a snapshot replaced the log"
        ),
        Event::LogStart(start) => {
            tracing::info!(target: TARGET, %start, "the log start offset advanced")
        }
        Event::Role { role, epoch, reason } => {
            tracing::info!(target: TARGET, role, %epoch, reason, "role");
        }
        Event::Round(round) => log_round(replica, round),
        Event::IntegrityFault(fault) => tracing::error!(target: TARGET, %fault, "integrity fault"),
        // Rejections are rate-limited in `alarms.rs`.
        Event::Refused { .. }
        | Event::HighWatermark(_)
        | Event::Appended { .. }
        | Event::NotAppended { .. }
        | Event::ShutDown => {}
    }
}

/// Logs an election round with each voter's response.
fn log_round(replica: &Replica, round: &ElectionRound) {
    let kind = if round.pre_vote { "pre-vote" } else { "vote" };
    let outcome = match round.won {
        Some(true) => "won",
        Some(false) => "not won",
        None => "open",
    };
    let answers: Vec<String> = round
        .answers
        .iter()
        .map(|(voter, answer)| match replica.discovered_endpoint(*voter) {
            Some(endpoint) => format!("{voter}, found at {endpoint}: {}", describe_answer(answer)),
            None => format!("{voter}: {}", describe_answer(answer)),
        })
        .collect();
    tracing::info!(
        target: TARGET, epoch = %round.epoch, log_end = %round.log_end, outcome,
        "election round, {kind}: {}", answers.join("; ")
    );
}

fn describe_answer(answer: &VoterAnswer) -> String {
    match answer {
        VoterAnswer::None => "no response".to_owned(),
        VoterAnswer::Granted => "granted".to_owned(),
        VoterAnswer::Refused { error: ErrorCode::NONE, epoch, leader: Some(leader) } => {
            format!("rejected in epoch {epoch}: its log is longer, or leader {leader} is alive")
        }
        VoterAnswer::Refused { error: ErrorCode::NONE, epoch, leader: None } => {
            format!("rejected in epoch {epoch}: its log is longer, or it has already voted")
        }
        VoterAnswer::Refused { error: ErrorCode::FENCED_LEADER_EPOCH, epoch, .. } => {
            format!("rejected: it is in the later epoch {epoch}")
        }
        VoterAnswer::Refused { error: ErrorCode::INVALID_VOTER_KEY, .. } => {
            "rejected: its node id or directory id differs from the voter set".to_owned()
        }
        VoterAnswer::Refused { error, epoch, .. } => {
            format!("rejected with {error} in epoch {epoch}")
        }
        VoterAnswer::Unreachable(why) => match why {
            Unreachable::Refused => "connection refused".to_owned(),
            Unreachable::Reset => "connection reset".to_owned(),
            Unreachable::TimedOut => "timed out".to_owned(),
            Unreachable::UnsupportedVersion => "does not support this version of Vote".to_owned(),
            Unreachable::TopLevel(quorate_rpc::sasl::SASL_AUTHENTICATION_FAILED) => {
                "authentication failed".to_owned()
            }
            Unreachable::TopLevel(error) => format!("rejected with {error}"),
            Unreachable::Malformed => "malformed response".to_owned(),
        },
    }
}
