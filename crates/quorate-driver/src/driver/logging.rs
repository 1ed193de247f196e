//! Log lines for the replica's events.

use quorate_core::NodeId;
use quorate_core::io::Event;
use quorate_core::message::{ElectionRound, ErrorCode, Unreachable, VoterAnswer};

/// The event loop logs under the node's name, which operators' log filters select.
pub(super) const TARGET: &str = "quorate_node::driver";

pub(super) fn log_event(local: NodeId, event: &Event) {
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
            target: TARGET, snapshot = %id, generation, "a snapshot took the place of the log"
        ),
        Event::LogStart(start) => tracing::info!(target: TARGET, %start, "the log begins here"),
        Event::Role { role, epoch, reason } => {
            tracing::info!(target: TARGET, role, %epoch, reason, "role");
        }
        Event::Round(round) => log_round(round),
        Event::IntegrityFault(fault) => tracing::error!(target: TARGET, %fault, "integrity fault"),
        Event::Refused { peer: Some(peer), what } => {
            tracing::warn!(target: TARGET, %peer, "refused: {what}");
        }
        Event::Refused { peer: None, what } => tracing::warn!(target: TARGET, "refused: {what}"),
        Event::HighWatermark(_)
        | Event::Appended { .. }
        | Event::NotAppended { .. }
        | Event::ShutDown => {}
    }
}

/// Logs an election round with each voter's response.
fn log_round(round: &ElectionRound) {
    let kind = if round.pre_vote { "pre-vote" } else { "vote" };
    let outcome = match round.won {
        Some(true) => "won",
        Some(false) => "not won",
        None => "open",
    };
    let answers: Vec<String> = round
        .answers
        .iter()
        .map(|(voter, answer)| format!("{voter}: {}", describe_answer(answer)))
        .collect();
    tracing::info!(
        target: TARGET, epoch = %round.epoch, log_end = %round.log_end, outcome,
        "election round, {kind}: {}", answers.join("; ")
    );
}

fn describe_answer(answer: &VoterAnswer) -> String {
    match answer {
        VoterAnswer::None => "has not answered".to_owned(),
        VoterAnswer::Granted => "granted".to_owned(),
        VoterAnswer::Refused { error: ErrorCode::NONE, epoch, leader: Some(leader) } => {
            format!("refused, it follows leader {leader} of epoch {epoch}")
        }
        VoterAnswer::Refused { error: ErrorCode::NONE, epoch, leader: None } => {
            format!("refused in epoch {epoch}: its log is longer, or it voted already")
        }
        VoterAnswer::Refused { error: ErrorCode::FENCED_LEADER_EPOCH, epoch, .. } => {
            format!("refused, it is in the later epoch {epoch}")
        }
        VoterAnswer::Refused { error: ErrorCode::INVALID_VOTER_KEY, .. } => {
            "refused, its directory id is another than the voter set has".to_owned()
        }
        VoterAnswer::Refused { error, epoch, .. } => {
            format!("refused with error {} in epoch {epoch}", error.0)
        }
        VoterAnswer::Unreachable(why) => match why {
            Unreachable::Refused => "unreachable, nothing listens there".to_owned(),
            Unreachable::Reset => "unreachable, the connection was reset".to_owned(),
            Unreachable::TimedOut => "unreachable, no answer in time".to_owned(),
            Unreachable::UnsupportedVersion => {
                "speaks no version of Vote that can ask this".to_owned()
            }
            Unreachable::TopLevel(error) => format!("refused the request with error {}", error.0),
            Unreachable::Malformed => "answered something that makes no sense".to_owned(),
        },
    }
}
