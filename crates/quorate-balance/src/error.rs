//! Why a layout has no plan.

/// An invalid layout, or one that cannot be made to follow the rules.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // The messages explain the fields.
pub enum Error {
    /// The layout is malformed, inconsistent or too large.
    #[error("invalid layout: {0}")]
    Invalid(String),
    /// A replication factor exceeds the brokers that can hold the partition.
    #[error(
        "too few brokers: partition {partition} needs {factor}, and {usable} can hold it; add \
         brokers, start fenced ones, uncordon cordoned ones, or lower the replication factor"
    )]
    TooFewBrokers { partition: String, factor: usize, usable: usize },
    /// A new replica belongs in a rack whose unused brokers are all held.
    #[error(
        "too few racks: partition {partition} needs a replica in the rack of broker {broker}, \
         which is held (fenced or cordoned); restart or uncordon it, or add a broker to its rack"
    )]
    TooFewRacks { partition: String, broker: i32 },
    /// A lower replication factor would remove a replica from a held broker.
    #[error(
        "cannot lower the replication factor of partition {partition} to {factor}: its brokers \
         {brokers:?} are held (fenced or cordoned); restart, uncordon or drain them first"
    )]
    Held { partition: String, factor: usize, brokers: Vec<i32> },
    /// No placement was found within the disk limit.
    #[error(
        "too little space: with partition {partition} ({size} bytes), broker {broker} would hold \
         {bytes} bytes (limit {limit}, 85 % of its capacity); add brokers or disk space"
    )]
    NoSpace { partition: String, size: i64, broker: i32, bytes: i64, limit: i64 },
    /// The moves wait for each other's space.
    #[error(
        "too little space: found no order of the moves that keeps brokers {brokers:?} within 90 % \
         of their capacity; add brokers or disk space"
    )]
    NoOrder { brokers: Vec<i32> },
}

/// Returns [`Error::Invalid`] with a formatted message, unless the condition holds.
macro_rules! require {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err($crate::Error::Invalid(format!($($message)+)));
        }
    };
}
pub(crate) use require;
