//! UpdateFeatures for kraft.version: from configured voters to recorded ones, while the quorum runs (KIP-853).

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use crate::ids::Instant;
use crate::io::RequestId;
use crate::message::{Changed, ControlRecord, ErrorCode, KRaftVersion, UpdateKRaftVersionRequest};
use crate::outbox::Turn;
use crate::replica::Replica;
use crate::role::{ChangeKind, Role};
use crate::voters::VoterSet;

impl Replica {
    /// Takes up the request of a tool.
    pub(crate) fn on_update_kraft_version(
        &mut self,
        turn: &mut Turn<'_>,
        id: RequestId,
        request: UpdateKRaftVersionRequest,
    ) {
        let asker = Some((id, ChangeKind::KRaftVersion));
        let outcome =
            self.check_leads().and_then(|()| self.first_voters(turn.now, request.version));
        let records = match outcome {
            Err(refused) => return self.answer_change(turn, asker, refused),
            Ok(Some(voters)) if !request.validate_only => {
                [ControlRecord::KRaftVersion(request.version), ControlRecord::Voters(voters)]
            }
            Ok(_) => return self.answer_change(turn, asker, Changed::DONE),
        };
        let at = self.append_control(turn, records.into());
        self.await_commit(turn.now, asker, at);
    }

    /// The first voter set of the log, from what the static voters have said of themselves; none if the cluster is at that
    /// level.
    fn first_voters(
        &self,
        now: Instant,
        wanted: KRaftVersion,
    ) -> Result<Option<VoterSet>, Changed> {
        let invalid =
            |message: String| Changed::refused(ErrorCode::INVALID_UPDATE_VERSION, message);
        let (present, (least, most)) = (self.voters.kraft_version(), KRaftVersion::SUPPORTED);
        if wanted == present {
            // Somebody else has asked for it a moment ago: that may still come to nothing.
            let is_committed = self.voters.kraft_version_offset() < self.high_watermark;
            let message =
                "kraft.version is already being raised to that level: try again in a moment";
            return match is_committed || !present.is_reconfigurable() {
                true => Ok(None),
                false => Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message)),
            };
        }
        if wanted < least || most < wanted {
            return Err(invalid(format!(
                "this node supports kraft.version {} to {}",
                least.0, most.0
            )));
        }
        if wanted < present {
            return Err(invalid(format!("kraft.version is {} and cannot be lowered", present.0)));
        }
        self.check_may_change()?;
        let Role::Leader(leader) = &self.role else { return Ok(None) };
        let voters = leader.introduced.as_ref().unwrap_or(self.voters.voters());
        let obstacles: Vec<String> = voters
            .iter()
            .filter_map(|(id, voter)| match (voter.directory, voter.kraft_versions) {
                (None, _) => Some(format!(
                    "voter {id} has not reported its directory id and supported versions to \
                     this leader: check that it is running Quorate, or Kafka 4.1 or later, and \
                     that the leader can reach its advertised address"
                )),
                (told, _)
                    if leader.fetches_with(id).is_some_and(|directory| told != Some(directory)) =>
                {
                    Some(format!(
                        "voter {id} is fetching with a different directory id than it reported \
                         to this leader: try again in a moment"
                    ))
                }
                (Some(_), (least, most)) if wanted < least || most < wanted => {
                    Some(format!("voter {id} supports kraft.version {} to {}", least.0, most.0))
                }
                // It may have lost that directory.
                _ if !leader.is_live(id, &self.late(now)) => Some(format!(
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
