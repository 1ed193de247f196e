//! Upgrading a running quorum from static to dynamic voters (KIP-853).

use quorate_core::message::{Changed, ErrorCode, KRaftVersion, UpdateKRaftVersionRequest};
use quorate_rpc::update_features::{request_out, response_in};

use crate::connection::WRITE_TIMEOUT;
use crate::error::printable;
use crate::watch::{CommitCheck, Watch, pause};
use crate::{Admin, Connection, Connector, Endpoint, Error, ErrorKind, QuorumDescription, Result};

/// The highest metadata.version that Kafka 4.0 supports.
const NEWEST_OF_4_0: i16 = 25;

/// The result of [`Admin::upgrade`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Upgrade {
    /// Whether the call raised kraft.version.
    pub changed: bool,
    /// The kraft.version after the call. It is 0 only after a dry run.
    pub kraft_version: i16,
    /// The quorum after the call.
    pub description: QuorumDescription,
}

impl Admin {
    /// Raises kraft.version to 1, which cannot be undone. Every voter must be running and support
    /// it. A dry run only checks that the upgrade is possible.
    pub async fn upgrade(&self, dry_run: bool) -> Result<Upgrade> {
        let mut watch = Watch::new(self);
        let mut commit = CommitCheck::default();
        let (mut changed, mut is_accepted) = (false, false);
        loop {
            let quorum = watch.poll().await?;
            let description = quorum.description.clone();
            if quorum.is_reconfigurable() {
                if commit.is_committed(&quorum) {
                    return Ok(Upgrade { changed, kraft_version: 1, description });
                }
                watch.wait_for_commit("kraft.version is 1").await?;
                continue;
            }
            if description.voters().ids().any(|id| quorum.is_in_doubt(id)) {
                pause().await;
                continue;
            }
            let outcome = match is_accepted {
                true => {
                    Changed::refused(ErrorCode::REQUEST_TIMED_OUT, "the change is still pending")
                }
                false => attempt(&self.connector, dry_run, &description).await?,
            };
            changed = !dry_run;
            if outcome != Changed::DONE {
                watch.wait(obstacles(&outcome)).await?;
            } else if dry_run {
                return Ok(Upgrade { changed, kraft_version: 0, description });
            } else {
                is_accepted = true;
            }
        }
    }
}

/// A Java leader, or one with a long fetch timeout, would record a voter that is down. In that case
/// the request only validates, to learn of other obstacles.
async fn attempt(
    connector: &Connector,
    dry_run: bool,
    description: &QuorumDescription,
) -> Result<Changed> {
    let down = description.partition.current_voters.iter().find(|v| !description.is_live(v));
    match (request(connector, dry_run || down.is_some(), &description.endpoint).await, down) {
        (Ok(outcome), Some(voter)) if outcome == Changed::DONE => {
            let message = format!("voter {} has not fetched recently", voter.replica_id);
            Ok(Changed::refused(ErrorCode::INVALID_UPDATE_VERSION, message))
        }
        (Ok(outcome), _) => Ok(outcome),
        (Err(error), _) if error.kind() == ErrorKind::Unsupported => {
            Err(error.next("upgrade all controllers to Kafka 4.1 or newer first"))
        }
        (Err(error), _) => Ok(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, error.to_string())),
    }
}

async fn request(connector: &Connector, validate_only: bool, leader: &Endpoint) -> Result<Changed> {
    let mut connection = Connection::open(connector, leader, WRITE_TIMEOUT).await?;
    // Kafka 4.0 treats kraft.version like any feature: it reports success and the voters stay
    // static.
    let levels = connection.versions().feature("metadata.version");
    if levels.is_some_and(|(_, newest)| newest <= NEWEST_OF_4_0) {
        let message =
            format!("the leader at {leader} runs Kafka 4.0 or older, which lacks this upgrade");
        return Err(ErrorKind::Unsupported.error(message));
    }
    let request = UpdateKRaftVersionRequest { version: KRaftVersion(1), validate_only };
    Ok(response_in(&connection.send(&request_out(&request)).await?))
}

/// Lists the leader's objections, one per line.
fn obstacles(outcome: &Changed) -> Error {
    const PREFIX: &str =
        "The update failed for all features since the following feature had an error: ";
    let reasons = outcome.message.as_deref().unwrap_or_default().trim_start_matches(PREFIX);
    let lines = printable(reasons).replace("; ", "\n  ");
    let message = format!("cannot upgrade kraft.version: {lines}");
    match outcome.error {
        ErrorCode::REQUEST_TIMED_OUT
        | ErrorCode::NOT_LEADER_OR_FOLLOWER
        | ErrorCode::NOT_CONTROLLER => {
            ErrorKind::OutcomeUnknown.error(message).next("it is safe to retry")
        }
        _ => ErrorKind::Rejected
            .error(message)
            .next("check that every voter is running a version that supports it, then retry"),
    }
}
