//! The deliberate differences from Kafka. Each quotes docs/reference/controller.md, and accepts only
//! the fields that it explains.

use std::net::Ipv6Addr;

use quorate_wire::message::ApiKey::{self, *};
use serde_json::Value;

use super::View;
use super::call::Call;
use super::compare::{Difference, Outcome};
use super::mask::uuid;
use super::state::{State, entity};

pub(super) const RESULT_ORDER: &str = "Results can be in another order";

const ELR: &str = "eligibleLeaderReplicas";
const LAST: &str = "lastKnownElr";
const LEADERSHIP: &[&str] = &["leader", "isr", "leaderRecoveryState", ELR, LAST];

pub(super) struct Rule {
    /// A quotation from the reference.
    pub text: &'static str,
    /// Whether different records leave different metadata, which ends the sequence.
    pub diverges: bool,
    applies: fn(&Case<'_>) -> bool,
}

const fn rule(text: &'static str, applies: fn(&Case<'_>) -> bool) -> Rule {
    Rule { text, diverges: true, applies }
}

/// A rule for records that change nothing.
const fn redundant(text: &'static str, applies: fn(&Case<'_>) -> bool) -> Rule {
    Rule { text, diverges: false, applies }
}

pub(super) fn find(case: &Case<'_>) -> Option<&'static Rule> {
    RULES.iter().find(|rule| (rule.applies)(case))
}

const RULES: &[Rule] = &[
    rule("DescribeConfigs returns no documentation", |it| {
        it.field() == "documentation"
            && it.at.quorate.is_null()
            && it.body()["includeDocumentation"] == true
    }),
    rule("The loggers are `root` and Quorate's modules", |it| {
        it.is(DescribeConfigs) && it.field() == "configs" && it.at.parents[0]["resourceType"] == 8
    }),
    rule("The message of CLUSTER_AUTHORIZATION_FAILED names the API", |it| {
        it.is_message_of(31) && it.at.java.text().starts_with("Request ")
    }),
    rule("An ACL's host is compared as an address", |case| {
        // The generator has one address that Java would spell differently.
        let Some(client) = &case.call.client else { return false };
        let principal = format!("User:{}", client.user.as_deref().unwrap_or_default());
        let decides = |acl: &Value| {
            let refusing = if acl["permissionType"] == 3 { case.java } else { case.quorate };
            acl["host"] == "::1"
                && (acl["principal"] == "User:*" || acl["principal"] == principal)
                && (case.field() == "clusterAuthorizedOperations" || denies(refusing))
        };
        client.address == Ipv6Addr::LOCALHOST.octets()
            && case.state.all("acl ").into_iter().any(decides)
    }),
    rule("IncrementalAlterConfigs refuses a null value", |case| {
        let sets_null =
            |config: &Value| config["configOperation"] == 0 && config["value"].is_null();
        let mut refused = case.quorate.response["responses"].list().iter().filter(|result| {
            let mut resources = case.body()["resources"].list().iter();
            result["errorCode"] == 42
                && result["errorMessage"].text().starts_with("Null value not supported")
                && resources.any(|resource| {
                    is_same_resource(resource, result)
                        && resource["configs"].list().iter().any(sets_null)
                })
        });
        let explains = |result: &Value| {
            if case.at.path[0] == "response" {
                return case.at.parents.iter().all(|parent| is_same_resource(parent, result));
            }
            let is_its_record = |record: &Value| {
                is_same_resource(record, result) || record["topicName"] == result["resourceName"]
            };
            case.at.quorate.is_null() && case.at.java.list().iter().all(is_its_record)
        };
        case.is(IncrementalAlterConfigs) && refused.any(explains)
    }),
    redundant("A fenced broker gets no second fencing record", |it| {
        it.before("broker")["fenced"] == true
            && it.at.java[0]["fenced"] == 1
            && it.at.java.list()[1..] == *it.at.quorate.list()
    }),
    redundant("One that changes nothing writes no record", |it| {
        let mut fields = it.at.java[0].as_object().into_iter().flatten();
        it.is(BrokerRegistration)
            && it.at.java[0]["type"] == "RegisterBroker"
            && it.sender()["cordonedLogDirs"].is_null()
            && it.at.quorate.is_null()
            && fields.all(|(key, value)| {
                key == "type" || key == "version" || it.before("broker")[key] == *value
            })
    }),
    rule("A negative broker id", |it| {
        it.is(BrokerRegistration)
            && it.body()["brokerId"] == -1
            && it.java.codes == [0]
            && it.is_rejected(119)
    }),
    rule("A broker that reports all its log directories offline is fenced", |it| {
        let offline = &it.body()["offlineLogDirs"];
        offline.is_array()
            && *offline == it.sender()["logDirs"]
            && it.both_succeed()
            && it.quorate.response["isFenced"] == true
    }),
    rule("Cordoned directories that are not registered are ignored", |it| {
        let is_online = |id| {
            it.sender()["logDirs"].list().contains(id)
                && !it.body()["offlineLogDirs"].list().contains(id)
        };
        let mut cordoned =
            it.body()["cordonedLogDirs"].list().iter().chain(it.sender()["cordonedLogDirs"].list());
        it.is(BrokerHeartbeat)
            && it.differs_only_in("broker", &["cordonedLogDirs"])
            && !cordoned.all(is_online)
    }),
    rule("a resent registration keeps the cordoned ones", |it| {
        it.is(BrokerRegistration)
            && it.body()["incarnationId"] == it.sender()["incarnationId"]
            && it.sender()["cordonedLogDirs"].is_array()
            && it.differs_only_in("broker", &["cordonedLogDirs"])
            && *it.after(1, "cordonedLogDirs") == it.sender()["cordonedLogDirs"]
    }),
    rule("Permission to shut down ends the session", |it| {
        it.sender()["hasStopped"] == true
            && it.java.codes == [101]
            && matches!(it.quorate.codes[..], [0 | 35 | 102 | 119])
    }),
    rule("A resent registration does not shorten it", |it| {
        it.is(BrokerHeartbeat)
            && has_registered_in_shutdown(it.sender())
            && it.both_succeed()
            && it.java.response["shouldShutDown"] == true
            && it.quorate.response["isFenced"] == false
    }),
    rule("and places new replicas on the stopping broker", |it| {
        let [java, quorate] = it.at.parents;
        let says = |result: &Value, text: &str| {
            result["errorCode"] == 38 && result["errorMessage"].text().contains(text)
        };
        let (stopping, mut usable): (Vec<_>, Vec<_>) = (it.state.all("broker").into_iter())
            .partition(|it| it["inControlledShutdown"] == true && it["fenced"] == false);
        usable.retain(|it| {
            let (all, cordoned) = (it["logDirs"].list(), it["cordonedLogDirs"].list());
            all.is_empty() || !all.iter().all(|id| cordoned.contains(id))
        });
        let follows_usable = if usable.iter().any(|it| it["fenced"] == false) {
            let would_fit = (1..=usable.len()).any(|n| says(quorate, &format!("factor of {n} ")));
            (says(quorate, &format!("only {} broker(s)", usable.len())) && !would_fit)
                || (quorate["errorCode"] == 0 && says(java, "fenced or in controlled shutdown"))
        } else {
            says(quorate, "All brokers are currently fenced")
        };
        (it.is(CreateTopics) || it.is(CreatePartitions))
            && stopping.into_iter().any(has_registered_in_shutdown)
            && (java["errorCode"] == 0 || java["errorCode"] == 38)
            && follows_usable
    }),
    rule("A delayed heartbeat cannot unfence a broker after that", |it| {
        (it.sender()["hasStopped"] == true || it.sender()["inControlledShutdown"] == true)
            && it.sender()["fenced"] == true
            && it.body()["wantShutDown"] == false
            && it.both_succeed()
            && it.quorate.response["shouldShutDown"] == true
    }),
    rule("`min.insync.replicas` is capped by the partition's own replica count", |it| {
        let own = it.before("partition");
        let first = it.state.get(&format!("partition {} 0", own["topicId"].text()));
        it.differs_only_in("partition", &[ELR])
            && it.after(0, ELR) != it.after(1, ELR)
            && it.after(1, "replicas").list().len() != first["replicas"].list().len()
    }),
    rule("A replica that a reassignment removes does not stay an eligible", |it| {
        let fields = [ELR, LAST];
        let is_replica = |id: &&Value| it.after(1, "replicas").list().contains(id);
        it.differs_only_in("partition", &fields)
            && !fields.iter().flat_map(|field| it.after(0, field).list()).all(|id| is_replica(&id))
            && fields.iter().all(|field| {
                it.after(0, field).list().iter().filter(is_replica).eq(it.after(1, field).list())
            })
    }),
    rule("A new target that includes all current replicas removes none", |it| {
        let before = it.before("partition");
        let keeps_all =
            |target: &&Value| before["replicas"].list().iter().all(|id| target.list().contains(id));
        !before["removingReplicas"].list().is_empty()
            && it.targets().iter().any(keeps_all)
            && it.targets().contains(&it.after(1, "replicas"))
            && it.after(1, "removingReplicas").list().is_empty()
    }),
    rule("Cancelling a reassignment whose ISR has only added replicas", |it| {
        let before = it.before("partition");
        it.targets().contains(&&Value::Null)
            && it.differs_only_in("partition", LEADERSHIP)
            && it.has_safe_leader()
            && before["isr"].list().iter().all(|id| before["addingReplicas"].list().contains(id))
    }),
    rule("If AlterPartitionReassignments repeats a partition", |it| {
        it.targets().len() > 1 && it.is_written_once()
    }),
    rule("ElectLeaders changes a repeated partition once", |it| {
        it.is(ElectLeaders) && it.is_written_once()
    }),
    rule("In AssignReplicasToDirs the last entry wins", |it| {
        it.is(AssignReplicasToDirs) && it.is_written_once()
    }),
    rule("An AlterPartition entry for a partition that the same request has changed", |it| {
        let is_repeated = |name| matches!(it.body().all(name)[..], [one, two] if one == two);
        it.is(AlterPartition)
            && is_repeated("topicId")
            && is_repeated("partitionIndex")
            && it.quorate.codes.contains(&95)
    }),
    rule("ListPartitionReassignments lists each partition once", |it| {
        let [java, quorate] =
            [it.java, it.quorate].map(|outcome| {
                let topics = outcome.response["topics"].list().iter();
                Vec::from_iter(topics.flat_map(|topic| {
                    topic["partitions"].list().iter().map(|it| (&topic["name"], it))
                }))
            });
        it.is(ListPartitionReassignments)
            && it.at.path.contains(&"topics")
            && java.iter().all(|it| quorate.contains(it))
            && quorate.iter().all(|it| java.contains(it))
    }),
    rule("UpdateRaftVoter does not name the leader to a node of another cluster", |it| {
        it.is(UpdateRaftVoter) && it.field() == "currentLeader" && it.is_rejected(104)
    }),
    rule("A pre-vote request that names the receiver's directory id but not the sender's", |it| {
        let asked = &it.body()["topics"][0]["partitions"][0];
        let [java, quorate] = it.at.parents;
        it.is(Vote)
            && it.field() == "errorCode"
            && asked["preVote"] == true
            && asked["replicaDirectoryId"] == uuid(0)
            && asked["voterDirectoryId"] != uuid(0)
            && (java["errorCode"] == 74 && quorate["errorCode"] == 0)
            && quorate["voteGranted"] == false
    }),
    rule("FetchSnapshot reports the error of its partition", |it| {
        it.is(FetchSnapshot)
            && it.java.codes == [-1]
            && matches!(it.quorate.codes[..], [0, 3 | 74 | 75 | 98])
    }),
    redundant("It writes no NoOpRecord", |it| {
        it.at.path == ["records", "NoOp"]
            && it.body().all("feature").iter().any(|it| *it == "kraft.version")
    }),
    rule("If several brokers or controllers lack support for a level", |it| {
        let [java, quorate] =
            [it.at.java, it.at.quorate].map(|it| it.text().split_once(". Broker "));
        it.is_message_of(95)
            && java.zip(quorate).is_some_and(|(java, quorate)| {
                java.0 == quorate.0 && quorate.1.get(..2) < java.1.get(..2)
            })
    }),
    rule("A request that is both denied and malformed", |it| {
        (it.is(CreateAcls) || it.is(DeleteAcls))
            && it.java.response["envelope"]["errorCode"] == 35
            && it.is_rejected(31)
    }),
    rule("A failed ElectLeaders v0 request for all partitions", |it| {
        it.is(ElectLeaders)
            && it.call.version == 0
            && it.body()["topicPartitions"].is_null()
            && it.java.codes.is_empty()
            && it.java.records.is_empty()
            && it.is_rejected(35)
    }),
    rule("One that both adds and removes a replica completes too", |it| {
        let adding = it.after(0, "addingReplicas").list();
        it.after(0, "removingReplicas").list().iter().any(|id| adding.contains(id))
            && it.after(1, "addingReplicas").list().is_empty()
    }),
    rule("If one heartbeat reports a failed directory and changes the broker's state", |it| {
        let changes_state =
            |it: &Value| it["fenced"].is_number() || it["inControlledShutdown"] == 1;
        let failed = &it.body()["offlineLogDirs"][0];
        it.before("partition")["directories"].list().contains(failed)
            && it.java.records.iter().any(changes_state)
            && it.after(1, "leader") != &it.body()["brokerId"]
            && it.has_safe_leader()
    }),
    redundant("The directory is recorded first", |it| {
        let [java, quorate] = [it.java, it.quorate].map(|outcome| {
            Vec::from_iter(outcome.records.iter().filter(|it| it["brokerId"].is_number()))
        });
        // Java also fences a fenced broker again.
        let is_repeated = |record: &Value| record["fenced"] == 1 && it.sender()["fenced"] == true;
        it.body()["offlineLogDirs"].is_array()
            && it.before("broker").is_object()
            && java.iter().all(|it| quorate.contains(it) || is_repeated(it))
            && quorate.iter().all(|it| java.contains(it))
    }),
    rule("Kafka forgets a broker's offset whenever its registration changes", |it| {
        let is_awaited = |it: &&Value| {
            it["fenced"] == false
                && it["inControlledShutdown"] == false
                && it["hasReported"] != true
        };
        it.sender()["inControlledShutdown"] == true
            && it.both_succeed()
            && it.java.response["shouldShutDown"] == false
            && it.quorate.response["shouldShutDown"] == true
            && it.state.all("broker").iter().any(is_awaited)
    }),
    rule("reports success only if its leader changed", |it| {
        let [java, quorate] = it.at.parents;
        let keeps_leader = |record: &Value| {
            record["partitionId"] == java["partitionId"]
                && record
                    .get("leader")
                    .is_none_or(|id| *id == it.state.get(&entity(record))["leader"])
        };
        it.is(ElectLeaders)
            && java["errorCode"] == 0
            && [80, 83].contains(&quorate["errorCode"].int())
            && it.java.records.iter().any(keeps_leader)
    }),
    rule("CreatePartitions takes the replication factor from partition 0", |case| {
        let partitions = case.extended_partitions();
        let count = |partition: &Value| partition["replicas"].list().len();
        partitions.iter().any(|partition| count(partition) != count(partitions[0]))
            && case.follows_factor_of(partitions[0])
            && case.rejects_a_factor()
    }),
    rule("It does not count the replicas that a reassignment is removing", |case| {
        case.extended_partitions().first().is_some_and(|first| {
            !first["removingReplicas"].list().is_empty()
                && case.follows_factor_of(first)
                && (case.rejects_a_factor() || case.is_about("partition"))
        })
    }),
    rule(
        "Enabling or disabling that feature keeps the candidates of a leaderless partition",
        |it| {
            let before = it.before("partition");
            let is_enabled = it.state.get("feature eligible.leader.replicas.version").is_object();
            it.differs_only_in("partition", LEADERSHIP)
                && it.has_safe_leader()
                && before["leader"] == -1
                && before["isr"].list().is_empty() != is_enabled
        },
    ),
    rule("A move that removes the leader waits 45 s", |it| {
        let before = it.before("partition");
        let leader = &before["leader"];
        before.is_object()
            && (before["isCatchingUp"] == true
                || it.state.joins_below_min_isr(before, it.after(1, "isr")))
            && it.after(1, "leader") == leader
            && it.after(1, "removingReplicas").list().contains(leader)
            && it.after(0, "leader") != leader
    }),
    rule("Preferred elections skip the partition meanwhile", |it| {
        let [java, quorate] = it.at.parents;
        let is_skipped = |record: &Value| {
            record["partitionId"] == java["partitionId"]
                && it.state.get(&entity(record))["isCatchingUp"] == true
        };
        let is_result = java["errorCode"] == 0
            && quorate["errorCode"] == 80
            && it.java.records.iter().any(is_skipped);
        let is_record = it.before("partition")["isCatchingUp"] == true && it.at.quorate.is_null();
        it.is(ElectLeaders) && it.body()["electionType"] != 1 && (is_result || is_record)
    }),
    rule("A reassignment does not complete while all remaining in-sync replicas", |it| {
        let is_moving = |side| {
            ["addingReplicas", "removingReplicas"]
                .iter()
                .any(|field| !it.after(side, field).list().is_empty())
        };
        is_moving(1) && !is_moving(0) && it.after(0, "leader") == -1
    }),
    rule("A failed directory also completes such a reassignment", |it| {
        let (before, broker) = (it.before("partition"), &it.body()["brokerId"]);
        let (isr, removing) = (before["isr"].list(), before["removingReplicas"].list());
        let only_loses_removed = |field| {
            let kept = before[field].list().iter().filter(|id| !removing.contains(id));
            kept.eq(it.after(1, field).list())
        };
        let adding = before["addingReplicas"].list();
        // Kafka's rule: if the replica count shrinks, all that remain must be in sync.
        let required =
            if adding.len() < removing.len() { it.after(1, "replicas").list() } else { adding };
        let moving = ["addingReplicas", "removingReplicas"];
        let failed = it.body()["offlineLogDirs"].list();
        !failed.is_empty()
            && !failed.contains(directory(before, broker))
            && isr.contains(broker)
            && it.at.java.is_null()
            && moving.iter().any(|field| !before[field].list().is_empty())
            && moving.iter().all(|field| it.after(1, field).list().is_empty())
            && required.iter().all(|id| isr.contains(id))
            && ["replicas", "isr"].into_iter().all(only_loses_removed)
            && *it.after(1, "leader") == before["leader"]
    }),
    rule(
        "A replica that is assigned to an offline directory leaves the ISR in the same record",
        |it| {
            it.is(AssignReplicasToDirs)
                && it.at.java.list().len() > 1
                && it.at.java[0].is_object()
                && it.at.quorate.list().len() == 1
                && it.differs_only_in("partition", &[])
        },
    ),
    rule("and its shutdown triggers no election", |it| {
        it.sender()["fenced"] == true
            && it.body()["wantShutDown"] == true
            && it.at.quorate.is_null()
            && it.before("partition")["leader"] == -1
            && it.before("partition")["isr"][0] == it.body()["brokerId"]
    }),
    rule("A newly failed directory delays it by one heartbeat", |it| {
        it.sender()["inControlledShutdown"] == true
            && it.both_succeed()
            && it.sender()["logDirs"].list().contains(&it.body()["offlineLogDirs"][0])
            && it.java.response["shouldShutDown"] == true
            && it.quorate.response["shouldShutDown"] == false
    }),
    // Of the conditions, only `alone` needs no timeout. A periodic ranking notices it, so the
    // difference depends on timing.
    rule("A clean election can pass over an in-sync replica", |case| {
        let before = case.before("partition");
        let passed_over = case.after(0, "leader");
        let elected = case.after(1, "leader");
        case.differs_only_in("partition", &["leader"])
            && !case.is(ElectLeaders)
            && *passed_over != before["leader"]
            && case.state.lone_leaders.contains(&passed_over.int())
            && *elected != before["leader"]
            && before["isr"].list().contains(elected)
            && case.has_safe_leader()
    }),
    rule("A lost copy is not in the ISR or the ELR", |it| it.disqualifies(|id| it.is_lost(id, 1))),
    rule("A replica that moves from a lost directory to another one counts as empty", |it| {
        it.is(AssignReplicasToDirs) && it.disqualifies(|id| it.is_lost(id, 0) || it.is_lost(id, 1))
    }),
    rule("A clean registration with as many directories as before loses no copy", |it| {
        let (before, id) = (it.before("partition"), &it.body()["brokerId"]);
        let (old, new) = (it.sender()["logDirs"].list(), it.body()["logDirs"].list());
        let mut directories = before["directories"].list().to_vec();
        let index = before["replicas"].list().iter().position(|replica| replica == id);
        let Some(own) = index.and_then(|index| directories.get_mut(index)) else { return false };
        let own = std::mem::replace(own, uuid(1).into());
        it.is(BrokerRegistration)
            && it.body()["previousBrokerEpoch"] == it.sender()["brokerEpoch"]
            && old.len() == new.len()
            && (old.contains(&own) && !new.contains(&own))
            && it.after(1, "directories").list() == directories
            && it.differs_only_in("partition", &["directories"])
    }),
    rule("A replica whose directory is not yet known leaves the ELR", |it| {
        let is_kept = |id| it.body()["logDirs"].list().contains(id);
        let is_unknown = |id: &Value| {
            *id == it.body()["brokerId"]
                && [0, 1].iter().any(|n| *directory(it.before("partition"), id) == uuid(*n))
        };
        it.is(BrokerRegistration)
            && !it.sender()["logDirs"].list().iter().all(is_kept)
            && it.disqualifies(is_unknown)
    }),
    rule("A replica cannot join an ISR until its broker has reported a working directory", |it| {
        let before = it.before("partition");
        let lists = it.body().all("newIsr").into_iter().flat_map(Value::list);
        let mut members = lists.chain(it.body().all("brokerId"));
        it.is(AlterPartition)
            && it.quorate.codes.contains(&107)
            && it.quorate.records.iter().all(|record| entity(record) != entity(before))
            && members.any(|id| before["replicas"].list().contains(id) && it.is_lost(id, 0))
    }),
    rule("If it was the last known leader, a member of the ELR takes that place", |it| {
        let is_removed = |id| !it.after(1, "replicas").list().contains(id);
        let before = it.before("partition");
        it.differs_only_in("partition", &[ELR, LAST])
            && it.after(0, LAST).list().iter().any(is_removed)
            && matches!(it.after(1, LAST).list(), [id] if before[ELR].list().contains(id))
    }),
    rule("A change of `min.insync.replicas` clears only the ELRs of partitions that have", |it| {
        let is_cleared = |partition: &Value| {
            let name = partition["topicId"].text().strip_prefix("@topic:").unwrap_or_default();
            let mut clears = it.java.records.iter().filter(|it| it["type"] == "ClearElr");
            clears.any(|it| it["topicName"] == "" || it["topicName"] == name)
        };
        let mut cleared = it.state.all("partition").into_iter().filter(|it| is_cleared(it));
        let is_replaced = cleared.any(|it| it["leader"] == -1 && has_elr(it));
        // The record for all topics makes those for single topics unnecessary.
        let is_covered = it.quorate.records.iter().any(|it| it["topicName"] == "");
        (it.is_about("elr") && it.at.quorate.is_null() && (is_replaced || is_covered))
            || (is_replaced && is_cleared(it.before("partition")) && it.clears_stale_elr())
    }),
    rule("Switching the feature clears the ELRs of partitions that have a leader", |it| {
        let all = it.state.all("partition");
        let leaders = || all.iter().filter(|it| has_elr(it)).map(|it| it["leader"].int());
        let clears_all = it.is_about("elr") && leaders().min().is_some_and(|id| id >= 0);
        it.body().all("feature").iter().any(|it| *it == "eligible.leader.replicas.version")
            && it.at.java.is_null()
            && (clears_all || it.clears_stale_elr())
    }),
];

/// Whether a broker's last record is a registration that it resent during its controlled shutdown.
fn has_registered_in_shutdown(broker: &Value) -> bool {
    broker["type"] == "RegisterBroker" && broker["inControlledShutdown"] == true
}

/// Whether a response has an authorization error.
fn denies(outcome: &Outcome) -> bool {
    let fields = ["errorCode", "topicConfigErrorCode"];
    let mut codes = fields.iter().flat_map(|field| outcome.response.all(field));
    codes.any(|code| [29, 30, 31, 65].contains(&code.int()))
}

fn is_same_resource(one: &Value, other: &Value) -> bool {
    ["resourceType", "resourceName"].iter().all(|field| one[field] == other[field])
}

fn has_elr(partition: &Value) -> bool {
    [ELR, LAST].iter().any(|field| !partition[field].list().is_empty())
}

/// The directory of a broker's replica, or null.
fn directory<'a>(partition: &'a Value, broker: &Value) -> &'a Value {
    let index = partition["replicas"].list().iter().position(|id| id == broker);
    index.map_or(&Value::Null, |index| &partition["directories"][index])
}

/// One differing field, with its request and the metadata before that request.
pub(super) struct Case<'a> {
    pub call: &'a Call,
    pub state: &'a State,
    pub java: &'a Outcome,
    pub quorate: &'a Outcome,
    pub at: &'a Difference<'a>,
}

impl Case<'_> {
    fn is(&self, api: ApiKey) -> bool {
        self.call.api == api
    }

    fn body(&self) -> &Value {
        &self.call.body
    }

    fn field(&self) -> &str {
        self.at.path.last().unwrap_or(&"")
    }

    fn both_succeed(&self) -> bool {
        self.java.codes == [0] && self.quorate.codes == [0]
    }

    /// The registration of the broker that sent the request.
    fn sender(&self) -> &Value {
        self.state.broker(self.body()["brokerId"].int())
    }

    /// A field of the differing entity after Java's records (0) or Quorate's (1).
    fn after(&self, side: usize, field: &str) -> &Value {
        let before = self.before("");
        let records = [self.java, self.quorate][side].records.iter().rev();
        let mut own = records.filter(|it| before.is_object() && entity(it) == entity(before));
        own.find_map(|it| it.get(field)).unwrap_or(&before[field])
    }

    /// The reassignment targets of the differing partition. Null cancels.
    fn targets(&self) -> Vec<&Value> {
        let partition = self.before("partition");
        let name = partition["topicId"].text().strip_prefix("@topic:");
        let topics = self.body()["topics"].list().iter().filter(|it| it["name"].as_str() == name);
        let entries = topics.flat_map(|it| it["partitions"].list());
        entries
            .filter(|it| it["partitionIndex"] == partition["partitionId"])
            .filter_map(|it| it.get("replicas"))
            .collect()
    }

    /// The old partitions of the topic for which the results of a CreatePartitions request differ.
    fn extended_partitions(&self) -> Vec<&Value> {
        if !self.is(CreatePartitions) {
            return Vec::new();
        }
        let name = match self.at.path[..] {
            ["records", entity, ..] => entity.split([':', ' ']).nth(2).unwrap_or_default(),
            _ => self.at.parents[0]["name"].text(),
        };
        self.state.all(&format!("partition @topic:{name} "))
    }

    /// Whether Quorate's new partitions of a topic have as many replicas as this one will keep.
    fn follows_factor_of(&self, partition: &Value) -> bool {
        let removing = partition["removingReplicas"].list();
        let staying = partition["replicas"].list().iter().filter(|id| !removing.contains(id));
        let factor = staying.count();
        self.quorate.records.iter().all(|new| {
            new["topicId"] != partition["topicId"] || new["replicas"].list().len() == factor
        })
    }

    /// Whether a controller has rejected a replication factor or an assignment.
    fn rejects_a_factor(&self) -> bool {
        let mut codes = self.java.codes.iter().chain(&self.quorate.codes);
        codes.any(|code| [38, 39].contains(code))
    }

    /// Whether Java wrote several copies of Quorate's only record for a partition.
    fn is_written_once(&self) -> bool {
        let copies = self.at.java.list();
        self.before("partition").is_object()
            && copies.len() > 1
            && copies.chunks(1).all(|it| it == self.at.quorate.list())
    }

    /// Whether both controllers leave the entity with the same values in all but these fields.
    fn differs_only_in(&self, kind: &str, except: &[&str]) -> bool {
        let records = self.java.records.iter().chain(&self.quorate.records);
        let mut fields = records.filter_map(Value::as_object).flat_map(|it| it.keys());
        self.before(kind).is_object()
            && self.at.path[0] == "records"
            && self.field() != "version"
            && fields.all(|it| {
                it == "type"
                    || it == "version"
                    || except.contains(&it.as_str())
                    || self.after(0, it) == self.after(1, it)
                    || (it == "fenced" && self.after(0, it) == 1 && self.after(1, it) == true)
            })
    }

    /// Whether Quorate's leader, if any, has all committed messages or is marked as recovering.
    fn has_safe_leader(&self) -> bool {
        let (before, leader) = (self.before("partition"), self.after(1, "leader"));
        let is_complete = ["isr", ELR].iter().any(|field| before[field].list().contains(leader));
        *leader == -1
            || self.after(1, "isr").list().contains(leader)
                && (is_complete || self.after(1, "leaderRecoveryState") == 1)
    }

    /// Whether the records for an entity of this kind differ.
    fn is_about(&self, kind: &str) -> bool {
        matches!(self.at.path[..], ["records", entity, ..] if entity.starts_with(kind))
    }

    /// Whether the differing partition has a leader, and Quorate only clears its ELR.
    fn clears_stale_elr(&self) -> bool {
        self.differs_only_in("partition", &[ELR, LAST])
            && self.before("partition")["leader"] != -1
            && [ELR, LAST].iter().all(|field| self.after(1, field).list().is_empty())
    }

    /// Whether a broker's copy of the differing partition is lost before (0) or after (1) the
    /// request.
    fn is_lost(&self, broker: &Value, when: usize) -> bool {
        let records = self.quorate.records.iter().filter(|_| when == 1);
        let (mut partition, mut registration) =
            (self.before("partition").clone(), self.state.broker(broker.int()).clone());
        for record in records {
            if entity(record) == entity(&partition) {
                for field in ["replicas", "directories"] {
                    partition[field] = self.after(1, field).clone();
                }
            } else if record["brokerId"] == *broker && record["type"] == "UnregisterBroker" {
                registration = Value::Null;
            } else if record["brokerId"] == *broker
                && (record["type"] == "RegisterBroker" || !record["logDirs"].list().is_empty())
            {
                registration = record.clone();
            }
        }
        let (directory, online) = (directory(&partition, broker), registration["logDirs"].list());
        let is_known = !directory.is_null() && *directory != uuid(0) && *directory != uuid(1);
        let has_failed = when == 1
            && self.body()["brokerId"] == *broker
            && self.body()["offlineLogDirs"].list().contains(directory);
        registration.is_null()
            || *directory == uuid(2)
            || (is_known && !online.is_empty() && (has_failed || !online.contains(directory)))
    }

    /// Whether Quorate differs only by taking candidacy from the replicas that `is_out` selects.
    fn disqualifies(&self, is_out: impl Fn(&Value) -> bool) -> bool {
        let before = self.before("partition");
        let complete =
            |side| ["isr", ELR].into_iter().flat_map(move |it| self.after(side, it).list());
        let mut candidates = ["isr", ELR, LAST].iter().flat_map(|field| before[field].list());
        let is_unclean = self.after(1, "leaderRecoveryState") == 1;
        self.differs_only_in("partition", LEADERSHIP)
            && candidates.any(&is_out)
            && self.has_safe_leader()
            && !self.after(1, ELR).list().iter().any(&is_out)
            && (is_unclean || complete(0).all(|id| is_out(id) || complete(1).any(|it| it == id)))
    }

    /// Whether both controllers give this error code, with different messages.
    fn is_message_of(&self, code: i64) -> bool {
        self.field() == "errorMessage"
            && self
                .at
                .parents
                .iter()
                .all(|it| it["errorCode"] == code && it["errorMessage"].is_string())
    }

    /// Whether Quorate failed the request with this code and wrote nothing.
    fn is_rejected(&self, code: i64) -> bool {
        self.quorate.codes == [code] && self.quorate.records.is_empty() && self.quorate.is_active
    }

    /// The entity whose records or results differ, or null if it is of another kind.
    fn before(&self, kind: &str) -> &Value {
        match self.at.path[..] {
            ["records", entity, ..] if entity.starts_with(kind) => self.state.get(entity),
            ["response", "topics", "partitions", _] if self.is(AlterPartition) => {
                let index = &self.at.parents[1]["partitionIndex"];
                let mut topics = self.quorate.response["topics"].list().iter();
                let topic = topics.find(|it| it["partitions"].list().contains(self.at.parents[1]));
                let topic = topic.map_or("", |it| it["topicId"].text());
                if "partition".starts_with(kind) {
                    self.state.get(&format!("partition {topic} {index}"))
                } else {
                    &Value::Null
                }
            }
            _ => &Value::Null,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reference_lists_every_deliberate_difference() {
        let page = crate::step::root().join("docs/reference/controller.md");
        let page = std::fs::read_to_string(page).unwrap();
        let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
        for text in RULES.iter().map(|rule| rule.text).chain([RESULT_ORDER]) {
            assert!(page.contains(text), "{text}");
        }
    }
}
