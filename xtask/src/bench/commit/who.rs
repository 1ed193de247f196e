//! What is measured beside each other.

use clap::ValueEnum;

/// What the command line names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum System {
    /// A minimal model of replication, which gives a lower bound.
    Floor,
    Quorate,
    /// Quorate with mutual TLS between the voters.
    QuorateTls,
    Kafka,
}

/// What a line of a table is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Who {
    Floor,
    Quorate,
    QuorateTls,
    /// With its default linger.
    Kafka,
    KafkaNoLinger,
}

impl Who {
    pub(super) fn name(self) -> &'static str {
        match self {
            Who::Floor => "floor",
            Who::Quorate => "Quorate",
            Who::QuorateTls => "Quorate, mutual TLS",
            Who::Kafka => "Kafka",
            Who::KafkaNoLinger => "Kafka, linger 0",
        }
    }
}
