//! Registrations of absent nodes that prevent a feature upgrade (KIP-584).

use quorate_wire::Uuid;
use quorate_wire::message::{ApiVersionsRequest, RegisteredFeature};
use quorate_wire::metadata::{RegisterBrokerRecord, RegisterControllerRecord};

use super::{Finding, FindingKind};
use crate::connection::{CLIENT_ID, WRITE_TIMEOUT, send_with};
use crate::{Admin, QuorumDescription, Result};

const METADATA_VERSION: &str = "metadata.version";
const KRAFT_VERSION: &str = "kraft.version";
/// The first metadata.version, 4.4-IV2, at which a controller can be unregistered (KIP-1312).
const UNREGISTER_CONTROLLER_SINCE: i16 = 33;

/// The upgrades of metadata.version and kraft.version that the leader supports.
#[derive(Clone, Debug)]
pub struct Upgrades {
    leader: QuorumDescription,
    /// Each feature's name, its current level, and the leader's highest.
    features: Vec<(&'static str, i16, i16)>,
    metadata_version: i16,
}

impl Admin {
    /// Asks the leader for the current and the supported feature levels.
    pub async fn upgrades(&self, leader: &QuorumDescription) -> Result<Upgrades> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_ID.to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        let levels = send_with(&self.connector, &leader.endpoint, &request, WRITE_TIMEOUT).await?;
        let finalized = levels.finalized_features.iter().find(|it| it.name == METADATA_VERSION);
        let metadata_version = finalized.map_or(0, |it| it.max_version_level);
        let mut voters = leader.partition.current_voters.iter();
        let kraft_version = voters.any(|voter| voter.replica_directory_id != Uuid::ZERO).into();
        let current = [(METADATA_VERSION, metadata_version), (KRAFT_VERSION, kraft_version)];
        // The log of an application has no registrations that could block an upgrade.
        let registration = quorate_wire::message::ApiKey::BrokerRegistration.code();
        let is_controller = levels.api_keys.iter().any(|it| it.api_key == registration);
        let features = current.into_iter().filter(|_| is_controller).filter_map(|(name, level)| {
            let highest = levels.supported_features.iter().find(|it| it.name == name)?.max_version;
            (level < highest).then_some((name, level, highest))
        });
        Ok(Upgrades { leader: leader.clone(), features: features.collect(), metadata_version })
    }
}

struct Registration<'a> {
    id: i32,
    is_broker: bool,
    is_stale: bool,
    features: &'a [RegisteredFeature],
}

impl Registration<'_> {
    fn highest(&self, name: &str) -> i16 {
        self.features.iter().rfind(|it| it.name == name).map_or(0, |it| it.max_supported_version)
    }
}

impl Upgrades {
    /// Returns whether both features are at their highest level, so that nothing can block them.
    pub fn is_empty(&self) -> bool {
        self.features.is_empty()
    }

    /// Finds the registrations of absent nodes that prevent an upgrade which all other nodes
    /// support. Each broker comes with whether it is fenced.
    pub fn blockers<'a>(
        &self,
        brokers: impl IntoIterator<Item = (&'a RegisterBrokerRecord, bool)>,
        controllers: impl IntoIterator<Item = &'a RegisterControllerRecord>,
    ) -> Vec<Finding> {
        let is_gone =
            |id| self.leader.voter(id).is_none() && self.leader.live_observers(id).next().is_none();
        let brokers = brokers.into_iter().map(|(record, is_fenced)| Registration {
            id: record.broker_id,
            is_broker: true,
            is_stale: is_fenced && self.leader.live_observers(record.broker_id).next().is_none(),
            features: &record.features,
        });
        let controllers = controllers.into_iter().map(|record| Registration {
            id: record.controller_id,
            is_broker: false,
            is_stale: is_gone(record.controller_id),
            features: &record.features,
        });
        let (stale, active): (Vec<_>, Vec<_>) =
            brokers.chain(controllers).partition(|it| it.is_stale);
        let findings = stale.iter().filter_map(|node| {
            let blocked = self.features.iter().filter_map(|&(name, level, highest)| {
                let target = active.iter().map(|it| it.highest(name)).fold(highest, i16::min);
                let limit = node.highest(name);
                (level < target && limit < target)
                    .then(|| format!("{name} from {level} to {target} (it supports up to {limit})"))
            });
            let blocked = blocked.collect::<Vec<_>>().join(" and ");
            (!blocked.is_empty()).then(|| self.finding(node, &blocked))
        });
        findings.collect()
    }

    fn finding(&self, node: &Registration<'_>, blocked: &str) -> Finding {
        let (id, role) = (node.id, if node.is_broker { "broker" } else { "controller" });
        let cause = format!(
            "{role} {id} is not running, but its registration blocks the upgrade of {blocked}"
        );
        let step = if node.is_broker {
            format!(
                "Start it with a newer release. If it is retired and holds no replicas, run \
                 `quorate broker unregister {id}`"
            )
        } else if self.metadata_version >= UNREGISTER_CONTROLLER_SINCE {
            "Start it with a newer release. If it is retired, run `quorate broker unregister`"
                .to_owned()
        } else {
            format!(
                "Start it with a newer release. If it is retired, start a current release once with \
                 node.id={id}, as an observer on a new directory and without auto-join. See \
                 docs/reference/controller.md"
            )
        };
        Finding::new(FindingKind::StaleRegistration, id, &cause, &step)
    }
}
