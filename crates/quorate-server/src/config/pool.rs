//! `quorate.voters.*`: the pool from which the leader replaces dead voters.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_node::raw::{PolicySetting, VoterPolicy};

use super::properties::{Properties, trim};
use super::quorum::{BOOTSTRAP, VOTERS, nodes};
use super::{Config, INT_MAX};
use crate::Error;

const POOL: &str = "quorate.voters.pool";
const COUNT: &str = "quorate.voters.count";
pub(super) const DELAY: &str = "quorate.voters.replace.after.ms";
const ZONES: &str = "quorate.voters.zones";
const LEADER_ZONE: &str = "quorate.voters.leader.zone";
pub(super) const KEYS: [&str; 5] = [POOL, COUNT, DELAY, ZONES, LEADER_ZONE];

impl Config {
    /// Returns the addresses of the pool's members, except these voters.
    pub fn spare_endpoints(&self, voters: &[NodeId]) -> Vec<quorate_core::Endpoint> {
        let members = self.voter_policy.iter().flat_map(VoterPolicy::members);
        members.filter(|(id, _)| !voters.contains(id)).map(|(_, address)| address.clone()).collect()
    }

    /// Reads the pool, and adapts the settings that it affects.
    pub(super) fn with_voter_pool(mut self) -> Result<Config, Error> {
        let Some(policy) = read(&self.properties)? else {
            let set = KEYS[1..].iter().filter(|key| self.properties.get(key).is_some());
            self.warnings.extend(set.map(|key| format!("{key} is ignored without {POOL}")));
            return Ok(self);
        };
        if !self.static_voters.is_empty() {
            let what = format!("needs a dynamic quorum, but {VOTERS} is set");
            return Err(self.properties.bad(POOL, what).next(format!(
                "run `quorate quorum upgrade`, and then replace {VOTERS} with {BOOTSTRAP}"
            )));
        }
        if std::mem::take(&mut self.auto_join) {
            self.warnings.push(format!(
                "controller.quorum.auto.join.enable is ignored: the leader chooses the voters from \
                 {POOL}"
            ));
        }
        let (listed, omitted): (Vec<_>, Vec<_>) =
            policy.members().partition(|(_, address)| self.bootstrap_servers.contains(address));
        // A list without any of the addresses may have one name for the whole pool.
        if let Some((id, _)) = omitted.first().filter(|_| !listed.is_empty()) {
            self.warnings.push(format!(
                "{BOOTSTRAP} omits node {id} of {POOL}; a broker with this list is fenced once \
                 the listed nodes are gone, so list the whole pool on every broker"
            ));
        }
        // The voters may all have moved to these, so an empty node must ask them too.
        let others = omitted.into_iter().filter(|(id, _)| *id != self.node);
        self.bootstrap_servers.extend(others.map(|(_, address)| address.clone()));
        self.voter_policy = Some(policy);
        Ok(self)
    }
}

fn read(properties: &Properties) -> Result<Option<VoterPolicy>, Error> {
    KEYS.into_iter().try_for_each(|key| properties.check_resolved(key))?;
    let pool = nodes(properties, POOL)?;
    let delay = Duration::from_millis(properties.number(DELAY, 1..=INT_MAX)?.into());
    if pool.is_empty() {
        return Ok(None);
    }
    // A default could shrink an existing quorum.
    if properties.get(COUNT).is_none() {
        return Err(properties
            .bad(POOL, format!("needs {COUNT}"))
            .next("set it to the number of voters"));
    }
    let count = properties.number(COUNT, 0..=INT_MAX)? as usize;
    let zones = properties.list(ZONES).into_iter().map(|entry| {
        let (id, zone) = entry.split_once(':')?;
        Some((NodeId(trim(id).parse().ok()?), trim(zone).to_owned()))
    });
    let zones = zones.collect::<Option<_>>().ok_or_else(|| {
        properties.bad(ZONES, "is not a list of ID:ZONE").next("for example 1:a,2:b,3:c,4:a")
    })?;
    let leader_zone = properties.get(LEADER_ZONE).filter(|it| !it.is_empty()).map(str::to_owned);
    VoterPolicy::new(pool, count, delay, zones, leader_zone).map(Some).map_err(|error| {
        let key = match error.setting {
            PolicySetting::Pool => POOL,
            PolicySetting::Count => COUNT,
            PolicySetting::Zones => ZONES,
            PolicySetting::LeaderZone => LEADER_ZONE,
        };
        properties.bad(key, error.problem).next(error.next)
    })
}
