//! Seeded requests. Most fields are valid, so that requests get past the first check.
//!
//! All addresses are loopback literals, and all endpoints are the controller's own. A sequence does
//! nothing that a reset cannot undo.

mod brokers;
mod configs;
mod quorum;
mod security;
mod topics;

use std::cell::RefCell;
use std::net::Ipv6Addr;

use quorate_wire::message::ApiKey::{self, *};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

pub(super) use self::brokers::{controller_registration, feature_update, heartbeat, registration};
use super::View;
use super::call::{APIS, Call, Client};
use super::pair::Configuration;
use super::state::State;

pub(super) const BROKERS: [i64; 4] = [11, 12, 13, 14];

/// Each sequence draws most requests from one theme, to reach deep states.
const THEMES: [&[(ApiKey, usize)]; 4] = [
    &[
        (BrokerHeartbeat, 8),
        (AlterPartition, 7),
        (AlterPartitionReassignments, 4),
        (ElectLeaders, 3),
        (BrokerRegistration, 2),
        (UnregisterBroker, 1),
        (AssignReplicasToDirs, 2),
        (IncrementalAlterConfigs, 1),
        (ListPartitionReassignments, 1),
        (CreatePartitions, 1),
    ],
    &[
        (CreateTopics, 5),
        (CreatePartitions, 3),
        (DeleteTopics, 2),
        (BrokerHeartbeat, 3),
        (UpdateFeatures, 3),
        (BrokerRegistration, 2),
        (ControllerRegistration, 1),
    ],
    &[(IncrementalAlterConfigs, 7), (AlterConfigs, 3), (DescribeConfigs, 1), (CreateTopics, 2)],
    &[
        (CreateAcls, 3),
        (DeleteAcls, 1),
        (DescribeAcls, 1),
        (AlterClientQuotas, 3),
        (AlterUserScramCredentials, 2),
        (CreateDelegationToken, 1),
        (RenewDelegationToken, 1),
        (ExpireDelegationToken, 1),
    ],
];

pub(super) const FORWARDED: &[ApiKey] = &[
    CreateTopics,
    DeleteTopics,
    CreateAcls,
    DeleteAcls,
    AlterConfigs,
    CreatePartitions,
    ElectLeaders,
    IncrementalAlterConfigs,
    AlterPartitionReassignments,
    ListPartitionReassignments,
    AlterClientQuotas,
    AlterUserScramCredentials,
    DescribeQuorum,
    UpdateFeatures,
    UnregisterBroker,
    AllocateProducerIds,
    AddRaftVoter,
    RemoveRaftVoter,
    UnregisterController,
];

/// Whether a request could leave a stale entry in an index of Kafka 4.4.0. That happens if it clears
/// an ELR, or deletes a partition with an empty ISR. Once the topic is gone, the controller resigns
/// at each registration of that broker, or failure of that directory.
///
/// Kafka also never responds to an AlterConfigs that repeats a name among resources of unknown types.
pub(super) fn corrupts_java(call: &Call, state: &State) -> bool {
    let any = |test: fn(&Value) -> bool| state.all("partition").into_iter().any(test);
    let has_elr = || any(|it| !it["eligibleLeaderReplicas"].list().is_empty());
    match call.api {
        DeleteTopics => any(|it| it["isr"].list().is_empty()),
        AlterConfigs => {
            let mut unknown = call.body["resources"]
                .list()
                .iter()
                .filter(|it| [0, 3].contains(&it["resourceType"].int()));
            let mut names = std::collections::BTreeSet::new();
            has_elr() || !unknown.all(|it| names.insert(it["resourceName"].text()))
        }
        IncrementalAlterConfigs => {
            has_elr() && call.body.all("name").iter().any(|it| *it == "min.insync.replicas")
        }
        _ => false,
    }
}

pub(super) struct Generator {
    random: RefCell<Xoshiro256PlusPlus>,
    configuration: Configuration,
    level: i64,
    theme: Vec<ApiKey>,
}

impl Generator {
    pub(super) fn new(seed: u64, configuration: Configuration, level: i64) -> Generator {
        let theme = THEMES[(seed % 5) as usize % THEMES.len()];
        let theme = theme.iter().flat_map(|&(api, weight)| vec![api; weight]).collect();
        let random = RefCell::new(Xoshiro256PlusPlus::seed_from_u64(seed));
        Generator { random, configuration, level, theme }
    }

    /// Returns the requests that set up brokers, topics and permissions.
    pub(super) fn opening(&self) -> Vec<Call> {
        let mut calls = Vec::new();
        if self.chance(70) {
            calls.push(feature_update("eligible.leader.replicas.version", 1));
        }
        calls.extend(BROKERS.iter().flat_map(|&id| [registration(id), heartbeat(id)]));
        if self.theme.contains(&BrokerHeartbeat) {
            calls.extend(BROKERS.map(heartbeat));
        }
        calls.push(Call::new(CreateTopics, self.first_topics()));
        if self.configuration == Configuration::Secured {
            calls.push(Call::new(CreateAcls, self.first_acls()));
        }
        calls
    }

    pub(super) fn next(&self, state: &State) -> Call {
        self.request(self.pick(if self.chance(75) { &self.theme } else { APIS }), state)
    }

    pub(super) fn request(&self, api: ApiKey, state: &State) -> Call {
        let version = self.pick(&api.versions().collect::<Vec<_>>());
        let body = (self.topic_request(api, state))
            .or_else(|| self.broker_request(api, version, state))
            .or_else(|| self.config_request(api, state))
            .or_else(|| self.security_request(api, state))
            .unwrap_or_else(|| self.quorum_request(api));
        let forwarded = match api {
            CreateDelegationToken | RenewDelegationToken | ExpireDelegationToken => 90,
            _ if FORWARDED.contains(&api) => 50,
            _ => 2,
        };
        let client = self.chance(forwarded).then(|| Client {
            user: self.chance(99).then(|| self.word("admin|alice|alice|bob").to_owned()),
            address: match self.below(100) {
                0 => vec![127],
                1..10 => Ipv6Addr::LOCALHOST.octets().to_vec(),
                _ => vec![127, 0, 0, self.pick(&[1, 2])],
            },
            has_token: self.chance(5),
        });
        Call { api, version, body, client }
    }

    fn below(&self, limit: usize) -> usize {
        self.random.borrow_mut().next_u32() as usize % limit
    }

    fn chance(&self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn pick<T: Clone>(&self, from: &[T]) -> T {
        from[self.below(from.len())].clone()
    }

    /// Picks one of the alternatives that `|` separates.
    fn word<'a>(&self, words: &'a str) -> &'a str {
        self.pick(&words.split('|').collect::<Vec<_>>())
    }

    /// Returns the usual value or, rarely, an element of the array `odd`.
    fn mostly(&self, usual: impl Into<Value>, odd: Value) -> Value {
        match odd.as_array() {
            Some(odd) if self.chance(6) => self.pick(odd),
            _ => usual.into(),
        }
    }

    /// Makes a short array, which is rarely empty.
    fn some(&self, element: impl Fn() -> Value) -> Value {
        let count = if self.chance(3) { 0 } else { self.pick(&[1, 1, 1, 1, 2, 2, 3]) };
        (0..count).map(|_| element()).collect()
    }

    /// Picks an existing entity of a kind.
    fn existing<'a>(&self, state: &'a State, kind: &str) -> Option<&'a Value> {
        let all = state.all(kind);
        (!all.is_empty()).then(|| self.pick(&all))
    }

    fn broker(&self) -> Value {
        self.mostly(self.pick(&BROKERS), json!([-1, 99]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_same_encodable_requests_with_only_loopback_endpoints() {
        for seed in 0..5 {
            let twins = [(); 2].map(|()| Generator::new(seed, Configuration::Secured, 33));
            for _ in 0..400 {
                let [call, twin] = twins.each_ref().map(|it| it.next(&State::default()));
                assert_eq!(call.to_string(), twin.to_string());
                let body = call.trimmed().unwrap().body;
                assert!(body["listeners"].all("host").iter().all(|it| *it == "127.0.0.1"));
                assert!(body.all("port").iter().all(|it| *it == "@port"));
            }
        }
    }
}
