//! The purpose of a stored plan.

/// The task that a plan carries out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `quorate rebalance`.
    Rebalance,
    /// `quorate rebalance --repair-only`.
    Repair,
    /// `quorate broker drain`, or the controller's resumption of it.
    Drain,
    /// `quorate topic replicas`.
    Replicas,
    /// The controller's rebuilding of lost replicas.
    Heal,
    /// A kind from a later release, or none in a damaged plan. Its moves count as optional.
    Other(String),
}

impl Default for Kind {
    fn default() -> Kind {
        Kind::Other(String::new())
    }
}

impl Kind {
    /// Returns the name in stored plans, RPCs and JSON.
    pub fn name(&self) -> &str {
        match self {
            Kind::Rebalance => "rebalance",
            Kind::Repair => "repair",
            Kind::Drain => "drain",
            Kind::Replicas => "replicas",
            Kind::Heal => "heal",
            Kind::Other(name) => name,
        }
    }

    /// Returns the kind with this name.
    pub fn from_name(name: &str) -> Kind {
        let known = [Kind::Rebalance, Kind::Repair, Kind::Drain, Kind::Replicas, Kind::Heal];
        let found = known.into_iter().find(|kind| kind.name() == name);
        found.unwrap_or_else(|| Kind::Other(name.to_owned()))
    }
}
