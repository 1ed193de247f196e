//! The searches of the bound `guards`, which together reach every guard and every command.
//!
//! Each adds a script to a small [`Bound`]. The script's events happen in order, but at any point
//! and on any of the given nodes. Every prefix of a script is therefore explored too.

use std::ops::Range;

use quorate_core::repair::Loss;

use self::Injection::*;
use crate::bound::{Bound, CI};

/// A bound with its initial disks and additional events.
#[derive(Clone, Copy)]
pub(crate) struct Scenario {
    pub(crate) bound: Bound,
    pub(crate) start: Start,
    pub(crate) script: &'static [(Range<u8>, Injection)],
    /// Whether every Fetch offers a stream.
    pub(crate) has_streams: bool,
}

/// The initial state of the disks.
#[derive(Clone, Copy)]
pub(crate) enum Start {
    Formatted,
    /// Every voter starts with [`Loss::Unknown`].
    Empty,
    /// Every node has stored a contradiction.
    Contradicted,
    /// The first of the `previous` static voters wrote two batches in epoch 1. `batches` is the
    /// number of them on each node.
    EditedList {
        previous: &'static [usize],
        batches: [usize; 3],
    },
}

/// An event of a script. Only storage faults can occur while an immediate event is pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Injection {
    /// Stops all messages between these two nodes, of which the lower comes first.
    Partition(u8, u8),
    /// Ends a partition. The stopped messages arrive.
    Heal(u8, u8),
    /// The node crashes, and loses only unsynced writes.
    Restart,
    /// The node crashes, and loses synced data.
    Damage(Loss),
    /// A running follower loses its last batch, and reopens its directory.
    Reopen,
    /// No further write completes until a restart.
    FailStorage,
    /// A recovered quorum rejects the node's request.
    Reject,
    /// The leader's response to a Fetch contradicts the node's committed records.
    Contradict,
    /// The leader denies that it has the recorded directory.
    DenyIdentity,
    BeginRead,
    BeginOverlappingRead,
    /// A follower receives the confirmed read index.
    ReadIndex,
    TransferTo(u8),
    TransferTimeout,
    FetchProgress,
    /// A true or false hint about the leader's host, and its withdrawal.
    HostSilent,
    HostResponds,
    /// The node creates a snapshot after each committed batch, and tries to forget all of them.
    ForgetSnapshots,
}

impl Scenario {
    pub(crate) const fn new(bound: Bound, script: &'static [(Range<u8>, Injection)]) -> Scenario {
        Scenario { bound, start: Start::Formatted, script, has_streams: false }
    }

    const fn with_streams(self) -> Scenario {
        Scenario { has_streams: true, ..self }
    }

    const fn edited(bound: Bound, previous: &'static [usize], batches: [usize; 3]) -> Scenario {
        let bound = Bound { static_voters: true, ..bound };
        Scenario {
            bound,
            start: Start::EditedList { previous, batches },
            ..Scenario::new(bound, &[])
        }
    }

    /// The number of events that precede the start: the first partitions, if the list was edited.
    pub(crate) fn initial_events(&self) -> u8 {
        let Start::EditedList { .. } = self.start else { return 0 };
        self.script.iter().map_while(|(_, it)| matches!(it, Partition(..)).then_some(1)).sum()
    }

    /// Whether two nodes cannot communicate after this many events of the script.
    pub(crate) fn is_partitioned(&self, injected: u8, a: u8, b: u8) -> bool {
        let past = self.script[..injected.into()].iter().rev().map(|(_, injection)| *injection);
        let (a, b) = (a.min(b), a.max(b));
        past.take_while(|it| *it != Heal(a, b)).any(|it| it == Partition(a, b))
    }

    pub(crate) fn has(&self, matches: impl Fn(Injection) -> bool) -> bool {
        self.script.iter().any(|(_, injection)| matches(*injection))
    }
}

/// Two timeouts, and nothing else.
const SMALL: Bound = Bound { timeouts: 2, proposals: 0, crashes: 0, delays: Some(0), ..CI };
const DELAYED: Bound = Bound { delays: Some(1), ..SMALL };

const ANY: Range<u8> = 0..3;

/// Nodes 0 and 1 campaign, and node 2 decides between them.
const SPLIT: (Range<u8>, Injection) = (0..1, Partition(0, 1));
const HEAL: (Range<u8>, Injection) = (0..1, Heal(0, 1));

pub(crate) const GUARDS: &[Scenario] = &[
    Scenario::new(
        Bound { name: "lost-records", proposals: 1, crashes: 1, ..SMALL },
        &[SPLIT, (ANY, Damage(Loss::Records)), HEAL],
    ),
    Scenario::new(Bound { name: "reopen", proposals: 1, ..DELAYED }, &[(ANY, Reopen)]),
    Scenario::new(
        Bound { name: "lost-election-state", timeouts: 3, proposals: 1, ..SMALL },
        &[SPLIT, (ANY, Damage(Loss::ElectionState)), HEAL],
    ),
    // The repair skips 1,000 epochs.
    Scenario::new(
        Bound { name: "lost-votes", epochs: 1003, timeouts: 3, ..SMALL },
        &[SPLIT, (ANY, Damage(Loss::Votes)), HEAL],
    ),
    Scenario::new(
        Bound { name: "second-vote", epochs: 1, ..DELAYED },
        &[SPLIT, (2..3, Damage(Loss::Votes))],
    ),
    Scenario::new(
        Bound { name: "lost-disk", ..SMALL },
        &[SPLIT, (ANY, Damage(Loss::Unknown)), HEAL],
    ),
    Scenario {
        bound: Bound { name: "empty-voters", timeouts: 1, crashes: 1, ..DELAYED },
        start: Start::Empty,
        script: &[],
        has_streams: false,
    },
    // Node 2 helps to depose a leader, forgets that, and follows that leader again.
    Scenario::new(
        Bound { name: "deposed-leader", ..SMALL },
        &[
            SPLIT,
            (0..1, Partition(0, 2)),
            (2..3, Restart),
            (0..1, BeginRead),
            (1..2, Partition(1, 2)),
            (2..3, Damage(Loss::ElectionState)),
            (0..1, Heal(0, 2)),
        ],
    ),
    Scenario::new(
        Bound { name: "new-leader", timeouts: 3, epochs: 2, ..DELAYED },
        &[SPLIT, (0..1, Restart), (0..1, BeginRead)],
    ),
    // Node 2 accepts the first round, and elects node 1 before its response arrives.
    Scenario::new(
        Bound { name: "overlapping-rounds", ..DELAYED },
        &[
            SPLIT,
            (0..1, BeginRead),
            (0..1, Partition(0, 2)),
            (2..3, Restart),
            (0..1, BeginOverlappingRead),
            (0..1, Heal(0, 2)),
        ],
    ),
    Scenario::new(
        Bound { name: "read-index", proposals: 1, ..DELAYED },
        &[(ANY, BeginRead), (ANY, ReadIndex)],
    ),
    Scenario::new(
        Bound { name: "transfer", proposals: 1, ..DELAYED },
        &[(0..1, TransferTo(1)), (0..1, TransferTimeout)],
    ),
    Scenario::new(
        Bound { name: "streams", timeouts: 1, proposals: 2, crashes: 1, campaigners: 1, ..DELAYED },
        &[],
    )
    .with_streams(),
    // Two pushes to node 1 are in flight while it may replace the leader.
    Scenario::new(
        Bound { name: "streams-new-leader", proposals: 2, epochs: 2, ..DELAYED },
        &[SPLIT, (0..1, Partition(0, 2)), (2..3, Restart), HEAL],
    )
    .with_streams(),
    Scenario::new(Bound { name: "failed-storage", ..SMALL }, &[(ANY, FailStorage), (ANY, Restart)]),
    Scenario::new(Bound { name: "retired", ..DELAYED }, &[(ANY, FetchProgress), (ANY, Reject)]),
    Scenario::new(
        Bound { name: "silent-host", ..DELAYED },
        &[(ANY, HostSilent), (ANY, HostResponds)],
    ),
    // A voter halts, or goes on without its own leader. Both must keep Raft's invariants.
    Scenario::new(
        Bound { name: "contradicted", ..DELAYED },
        &[(ANY, Contradict), (ANY, DenyIdentity)],
    ),
    Scenario {
        start: Start::Contradicted,
        ..Scenario::new(Bound { name: "sole-voter", voters: 1, crashes: 1, ..SMALL }, &[])
    },
    Scenario::new(Bound { name: "bootstrap", searching: true, timeouts: 1, ..DELAYED }, &[]),
    Scenario::new(Bound { name: "snapshots", proposals: 2, ..SMALL }, &[(ANY, ForgetSnapshots)]),
    Scenario::edited(Bound { name: "replaced-voter", ..DELAYED }, &[3, 0, 1], [2, 1, 0]),
    Scenario::edited(Bound { name: "same-history", crashes: 1, ..DELAYED }, &[0], [2, 2, 1]),
    Scenario::edited(
        Bound { name: "empty-majority", timeouts: 3, proposals: 1, ..DELAYED },
        &[0],
        [2, 0, 0],
    ),
    // The new voters can use epoch 1 again before they hear of the previous voter.
    // With one delay, this search finds a known fault: a new voter that led epoch 1 without
    // replicating anything keeps its own first batch when it follows the previous voter.
    Scenario {
        script: &[SPLIT, (0..1, Partition(0, 2)), (0..1, Heal(0, 2)), HEAL],
        ..Scenario::edited(
            Bound { name: "another-history", timeouts: 4, proposals: 2, campaigners: 3, ..SMALL },
            &[0],
            [2, 0, 0],
        )
    },
];
