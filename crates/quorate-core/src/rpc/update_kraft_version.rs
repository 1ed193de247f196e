//! UpdateFeatures for kraft.version: upgrades a running quorum from static to dynamic (KIP-853).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::ids::Instant;
use crate::io::RequestId;
use crate::message::{Changed, ControlRecord, ErrorCode, KRaftVersion, UpdateKRaftVersionRequest};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::{ChangeKind, Role};
use crate::voters::VoterSet;

impl Replica {
    pub(crate) fn on_update_kraft_version(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        request: UpdateKRaftVersionRequest,
    ) {
        let client = Some((id, ChangeKind::KRaftVersion));
        let outcome = self.check_leads().and_then(|()| self.first_voters(cx.now, request.version));
        let records = match outcome {
            Err(refused) => return self.respond_to_change(cx, client, refused),
            Ok(Some(voters)) if !request.validate_only => {
                [ControlRecord::KRaftVersion(request.version), ControlRecord::Voters(voters)]
            }
            Ok(_) => return self.respond_to_change(cx, client, Changed::DONE),
        };
        let at = self.append_control(cx, records.into());
        self.await_commit(cx.now, client, at);
    }

    /// Validates the upgrade, and builds the log's first voter set from the static voters'
    /// UpdateRaftVoter requests. Returns `None` if the cluster is already at the requested level.
    fn first_voters(
        &self,
        now: Instant,
        requested: KRaftVersion,
    ) -> Result<Option<VoterSet>, Changed> {
        let invalid =
            |message: String| Changed::refused(ErrorCode::INVALID_UPDATE_VERSION, message);
        let (present, (least, most)) = (self.voters.kraft_version(), KRaftVersion::SUPPORTED);
        if requested == present {
            // An earlier upgrade can still be truncated, so report success only after its commit.
            let is_committed = self.voters.kraft_version_offset() < self.high_watermark;
            let message =
                "kraft.version is already being raised to that level: try again in a moment";
            return match is_committed || !present.is_reconfigurable() {
                true => Ok(None),
                false => Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message)),
            };
        }
        if requested < least || most < requested {
            return Err(invalid(format!(
                "this node supports kraft.version {} to {}",
                least.0, most.0
            )));
        }
        if requested < present {
            return Err(invalid(format!("kraft.version is {} and cannot be lowered", present.0)));
        }
        self.check_may_change()?;
        let Role::Leader(leader) = &self.role else { return Ok(None) };
        let voters = leader.volatile_voters.as_ref().unwrap_or(self.voters.voters());
        let obstacles: Vec<String> = voters
            .iter()
            .filter_map(|(id, voter)| match (voter.directory, voter.kraft_versions) {
                (None, _) => Some(format!(
                    "voter {id} has not reported its directory id and supported versions to \
                     this leader: check that it is running Quorate, or Kafka 4.1 or later, and \
                     that the leader can reach its advertised address"
                )),
                (reported, _)
                    if leader
                        .fetch_directory(id)
                        .is_some_and(|directory| reported != Some(directory)) =>
                {
                    Some(format!(
                        "voter {id} is fetching with a different directory id than it reported \
                         to this leader: try again in a moment"
                    ))
                }
                (Some(_), (least, most)) if requested < least || most < requested => {
                    Some(format!("voter {id} supports kraft.version {} to {}", least.0, most.0))
                }
                // A silent voter may have lost the directory that it reported.
                _ if !leader.is_live(id, &self.liveness_window(now)) => Some(format!(
                    "voter {id} has not fetched records recently: check that it is running"
                )),
                _ => None,
            })
            .collect();
        if !obstacles.is_empty() {
            return Err(invalid(obstacles.join("; ")));
        }
        Ok(Some(voters.clone()))
    }
}
