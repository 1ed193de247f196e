//! Requests for the Raft layer. None may change the leader or the voters, so the peer requests have
//! an old epoch. `cargo xtask interop` tests the successful ones.

use quorate_wire::message::ApiKey::{self, *};
use serde_json::{Value, json};

use super::Generator;
use crate::oracle::CLUSTER_ID;
use crate::oracle::mask::uuid;

impl Generator {
    pub(super) fn quorum_request(&self, api: ApiKey) -> Value {
        let cluster = self.mostly(CLUSTER_ID, json!([null, "other", "other"]));
        let topic = self.mostly("__cluster_metadata", json!(["other"]));
        let index = self.mostly(0, json!([1]));
        let name = self.mostly("CONTROLLER", json!(["OTHER"]));
        let listeners = json!([{"name": name, "host": "127.0.0.1", "port": "@port"}]);
        let directory = self.mostly(uuid(777), json!([uuid(0)]));
        match api {
            ApiVersions => json!({
                "clientSoftwareName": self.mostly("oracle", json!(["", "a b"])),
                "clientSoftwareVersion": self.mostly("1.0", json!(["", "-"])),
                "clusterId": cluster, "nodeId": self.pick(&[1, 1, 2, -1]),
            }),
            DescribeCluster => json!({
                "includeClusterAuthorizedOperations": self.chance(50),
                "endpointType": self.pick(&[2, 2, 2, 1, 0, 3]),
                "includeFencedBrokers": self.chance(50),
            }),
            // These have the same layout. Trimming leaves the fields of each.
            AddRaftVoter | RemoveRaftVoter | UpdateRaftVoter => json!({
                "clusterId": cluster, "timeoutMs": 60_000, "voterId": self.mostly(1, json!([-1])),
                "voterDirectoryId": directory, "listeners": listeners, "ackWhenCommitted": true,
                "currentLeaderEpoch": self.pick(&[0, 1_000_000]),
                "kRaftVersionFeature": {"minSupportedVersion": 0, "maxSupportedVersion": 1},
            }),
            Fetch => json!({
                "clusterId": cluster, "replicaId": -1, "maxWaitMs": 0, "minBytes": 0, "maxBytes": 1,
                "isolationLevel": 0, "sessionId": 0, "sessionEpoch": -1, "rackId": "",
                "forgottenTopicsData": [],
                "topics": [{"topic": topic, "topicId": uuid(1), "partitions": [{
                    "partition": index, "currentLeaderEpoch": self.pick(&[0, 1_000_000]),
                    "fetchOffset": self.pick(&[0, 0, -1]), "lastFetchedEpoch": 0,
                    "logStartOffset": -1, "partitionMaxBytes": 1,
                }]}],
            }),
            FetchSnapshot => json!({
                "clusterId": cluster, "replicaId": -1, "maxBytes": 1,
                "topics": [{"name": topic, "partitions": [{
                    "partition": index, "position": 0, "snapshotId": {"endOffset": 5, "epoch": 1},
                    "currentLeaderEpoch": self.mostly("@raftEpoch", json!([0, 1_000_000])),
                }]}],
            }),
            // Vote, BeginQuorumEpoch, EndQuorumEpoch and DescribeQuorum.
            _ => json!({
                "clusterId": cluster, "voterId": 1, "leaderEndpoints": listeners,
                "topics": [{"topicName": topic, "partitions": [{
                    "partitionIndex": index, "replicaEpoch": 0, "replicaId": 2, "preVote": true,
                    "replicaDirectoryId": directory, "voterDirectoryId": "@directory",
                    "lastOffsetEpoch": 0, "lastOffset": 0, "leaderId": 2, "leaderEpoch": 0,
                    "preferredSuccessors": [], "preferredCandidates": [],
                }]}],
            }),
        }
    }
}
