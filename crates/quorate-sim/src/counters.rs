//! Counters of the situations that runs are meant to cover.

use std::sync::LazyLock;

use quorate_core::guard::Guard;

macro_rules! counters {
    ($vis:vis enum $type:ident; $($name:ident $text:literal;)*) => {
        /// Something worth provoking.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[allow(missing_docs)] // Their names are printed.
        $vis enum $type { $($name,)* }

        impl $type {
            /// All of them.
            $vis const ALL: &[$type] = &[$($type::$name,)*];

            /// As it is printed.
            $vis fn name(self) -> &'static str {
                match self { $($type::$name => $text,)* }
            }
        }
    };
}

counters! {
    pub enum Count;
    Lost "network: message lost";
    Doubled "network: request doubled";
    Late "network: message very late";
    Reordered "network: message overtaken";
    OneWay "network: cut in one direction";
    Partition "network: cut in both directions";
    Partial "network: one link cut, the others whole";
    SlowLink "network: slow link";
    ResetConnection "network: connection reset";
    RefusedConnection "network: connection refused, nothing listens";
    RefusedAlive "network: connection refused by one that runs";
    OldVersion "network: older version used";
    RepeatedFetch "network: old Fetch repeated";
    SlowSync "disk: slow sync";
    StuckSync "disk: stuck sync";
    WriteError "disk: error from write";
    SyncError "disk: error from fsync";
    RenameError "disk: error from rename";
    SyncDirError "disk: error from a directory's fsync";
    DiskFull "disk: write to a full disk";
    BitRot "disk: bit rot below a process that runs not";
    LiveRot "disk: bit rot below one that runs";
    RotRead "disk: damage met by a read";
    Wiped "disk: wiped, new directory id";
    TornWrite "disk: stopped in the middle of a write";
    TornBatch "disk: a batch survives in part";
    OutOfOrder "disk: unsynced writes survive out of order";
    Kill "process: killed";
    PowerCut "process: power cut";
    Blackout "process: power cut of all at once";
    Restart "process: started again";
    Paused "process: paused";
    ShutDown "process: shut down in good order";
    Drift "time: clocks drift";
    ClockJump "time: monotonic clock jumped";
    WallSet "time: wall clock set";
    UnattachedToUnattached "role: unattached -> unattached";
    FollowerToUnattached "role: follower -> unattached";
    ProspectiveToUnattached "role: prospective -> unattached";
    CandidateToUnattached "role: candidate -> unattached";
    LeaderToUnattached "role: leader -> unattached";
    ResignedToUnattached "role: resigned -> unattached";
    UnattachedToFollower "role: unattached -> follower";
    FollowerToFollower "role: follower -> follower";
    ProspectiveToFollower "role: prospective -> follower";
    CandidateToFollower "role: candidate -> follower";
    LeaderToFollower "role: leader -> follower";
    ResignedToFollower "role: resigned -> follower";
    UnattachedToProspective "role: unattached -> prospective";
    FollowerToProspective "role: follower -> prospective";
    CandidateToProspective "role: candidate -> prospective";
    ProspectiveToCandidate "role: prospective -> candidate";
    CandidateToLeader "role: candidate -> leader";
    LeaderToResigned "role: leader -> resigned";
    Truncation "path: truncation";
    CheckQuorum "path: check-quorum resignation";
    NoPreVote "path: fallback from pre-vote";
    PreVoteLost "path: pre-vote lost";
    VoteLost "path: vote lost, waited out";
    OwnEpochHolds "path: own-epoch rule holds a commit back";
    TailCut "path: recovery cuts a tail";
    TailSurvived "path: unsynced writes survive";
    StuckResignation "path: resignation for a stuck disk";
    DiskResignation "path: resignation for a failed disk";
    StateMachineResigns "path: state machine resigns";
    HandOver "path: hand-over in a shutdown";
    BarrierWait "path: a write waits for a barrier";
    GroupCommit "path: appends share a sync";
    Roll "path: segment rolled";
    ColdRead "path: answer read from disk";
    MovedOn "path: answer outdated by a truncation";
    RestartAsLeader "path: restart of a leader";
    RestartAsVoter "path: restart of one that voted";
    Concurrent "client: proposals at the same time";
    OutcomeCommitted "client: committed";
    OutcomeNotAppended "client: not appended";
    OutcomeUnknown "client: outcome unknown";
    QueueFull "client: queue full";
    LateAnswer "path: answer to a forgotten request";
    SnapshotMade "snapshot: made";
    SnapshotFailed "snapshot: not made, or not received, for the disk";
    SnapshotNeeded "snapshot: needed by a follower";
    SnapshotGone "snapshot: gone when a slice was asked for";
    SnapshotReceived "snapshot: received";
    SnapshotAbandoned "snapshot: given up by its receiver";
    SnapshotInstalled "snapshot: takes the place of a log";
    SnapshotAtStart "snapshot: loaded at a start";
    TornSnapshot "snapshot: stopped in the middle of one";
    LogStartMoved "snapshot: the log start moves";
    ChangeDone "voters: a tool's change done";
    ChangeRefused "voters: a tool's change refused";
    Joins "voters: a node asks to join";
    VotersTakenBack "voters: another set truncated";
    LeaderRemoved "voters: the leader was removed";
}

// `Count` is public and exhaustive, so new counters go here.
counters! {
    pub(crate) enum Extra;
    ResponseDoubled "network: response doubled";
    Pushed "stream: push received";
    PushAbandoned "stream: push after its Fetch was abandoned";
    PushLost "stream: push lost";
    Bootstrapped "apply: bootstrap records";
    ApplyStalled "apply: state machine stalled";
    AppliedFromDisk "apply: batches read from disk";
    ObserverThrottled "observer: response delayed";
    ObserverRead "observer: response read from disk";
    SnapshotRequested "snapshot: created on request";
    SnapshotRefused "snapshot: request beyond a limit";
    SnapshotOvertaken "lag: snapshot overtaken by the leader's";
    Repaired "disk: repaired from a leader";
    ElectionStateLost "disk: election state lost";
    StateDeleted "script: quorum-state deleted";
    KafkaRan "script: deleted after Kafka ran";
    FormattedAgain "script: formatted again";
    MajorityAdded "voter-list: one to three without a fork";
    LedMidResize "resize: long list leads beside a short";
    TailTruncated "resize: truncation after a clean stop";
    LowerShorter "founder: lower epoch, shorter log";
    LowerLonger "founder: lower epoch, longer log";
    EqualShorter "founder: equal epoch, shorter log";
    EqualLonger "founder: equal epoch, longer log";
    HigherShorter "founder: higher epoch, shorter log";
    HigherLonger "founder: higher epoch, longer log";
    Incomparable "founder: no batch to compare";
    TwoHistories "founder: two histories reported";
    InstallationMissed "retired: at a new voter's address";
    TrueHostHint "host: true hint";
    FalseHostHint "host: false hint";
    HostHintWithdrawn "host: hint withdrawn";
    ReadOnLeader "reads: on the leader";
    ReadOnFollower "reads: on a follower";
    ReadOnObserver "reads: on an observer";
    ReadByVoter "reads: the requester counts";
    ReadUnsupported "reads: unsupported by the leader";
    ReadFailed "reads: timed out or stopped";
    Transferred "reads: transfer completed";
    TransferLost "reads: transfer won by another voter";
    TransferFailed "reads: transfer given up";
    Rollback "controller: uncommitted records undone";
    HeldResponseFailed "controller: held response failed";
    BackPressure "controller: back-pressure";
    ServiceQueueFull "controller: append finds a full queue";
    SnapshotWhileStaged "controller: snapshot during a write";
    FencingStep "controller: fencing in several steps";
    ShutdownStep "controller: shutdown in several steps";
    ElectionStep "controller: elections in several steps";
    Interruption "controller: fault between steps";
    IsrElection "controller: election from the ISR";
    ElrElection "controller: election from the ELR";
    LastKnownLeaderElection "controller: last known leader elected";
    UncleanElection "controller: unclean election";
    IsrShrink "controller: ISR shrunk on request";
    IsrExpand "controller: ISR expanded on request";
    IneligibleReplica "controller: ineligible replica rejected";
    ControlledShutdown "controller: broker allowed to shut down";
    ReassignmentCompleted "controller: reassignment completed";
    ReassignmentCancelled "controller: reassignment cancelled";
    DirectoryFailed "controller: log directory failed";
    DirectoriesAssigned "controller: log directories assigned";
    ReplicasMoved "controller: replicas change directory";
    CopyLost "controller: copy lost with its directory";
    ClusterOutage "controller: all brokers stopped at once";
    AbsentBrokerReturns "controller: recovery without a broker";
    OperatorElection "controller: operator forces an election";
    MinIsrChanged "controller: min ISR changed";
    ElrEnabled "controller: ELR feature enabled";
    ElrDisabled "controller: ELR feature disabled";
    TopicCreated "controller: topic created";
    TopicDeleted "controller: topic deleted";
    ProducerIds "controller: producer ids allocated";
    ForwardedToRaft "controller: DescribeQuorum forwarded";
    ControllerRegistered "controller: standby registered";
    MessagesAcknowledged "controller: messages acknowledged";
    MessagesTruncated "controller: divergent messages truncated";
    MessagesLost "controller: unflushed messages lost";
    FencedRefused "fencing: listener refuses";
    FencedDisconnected "fencing: connections closed";
    FencedSilent "fencing: broker silent";
    FalseAlarm "fencing: broker was alive";
    LieOffline "fencing: offline without transactions";
    Demoted "fencing: broker demoted";
    DemotedHandover "fencing: demoted leader replaced";
    StalledFenced "impaired: stalled broker fenced";
    StallOffline "impaired: offline without transactions";
    CopyStarted "disks: copy started";
    HeldForSpace "disks: move held for space";
    ReceiverAvoided "disks: move beside a stalled or unreadable broker";
    StopApproved "incidents: stop approved";
    StopRefused "incidents: stop refused";
    OperatorPlan "incidents: operator stores a plan";
    Healed "incidents: healing stores a plan";
    CopyFinished "incidents: planned copy finished";
    FencedEarly "incidents: dead broker fenced early";
    FencedAsStalled "incidents: stalled broker fenced";
    VoterReplaced "incidents: spare becomes a voter";
    DownReported "incidents: down broker reported";
    StallReported "incidents: stalled broker reported";
    MissingReported "incidents: missing copies reported";
    RepetitionReported "incidents: repeated outages reported";
    VoterReported "incidents: failed voter reported";
    DiskFilled "incidents: another program fills a disk";
    OperatorDemotes "incidents: broker demoted";
    OperatorUpgrades "incidents: features upgraded";
    RaisedFenced "incidents: finding fenced-broker";
    RaisedStalled "incidents: finding stalled-broker";
    RaisedIsolated "incidents: finding isolated-leader";
    RaisedUnstable "incidents: finding unstable-broker";
    RaisedHealed "incidents: finding healed-broker";
    RaisedDirectory "incidents: finding failed-directory";
    RaisedFalseFencing "incidents: finding false-fencing";
    RaisedUnderReplicated "incidents: finding under-replicated";
    RaisedOffline "incidents: finding offline-partitions";
    RaisedUnderMinIsr "incidents: finding under-min-isr";
    RaisedSingleCopy "incidents: finding single-copy";
    RaisedStalledMoves "incidents: finding stalled-moves";
    RaisedLoweredMinIsr "incidents: finding lowered-min-isr";
    FalseEvidence "accepted: running broker fenced early";
    SlowDiskFenced "accepted: broker with a very slow disk fenced";
    RecoveringFenced "accepted: broker fenced just after its stall";
    FollowersFailed "accepted: leader blamed for its followers";
    HiddenAtStop "accepted: stop beside a hidden fault";
    HiddenFromVerdict "accepted: harm without a symptom";
    SlowTakeover "accepted: slow takeover after a stop";
    PlanStored "moves: plan stored";
    HealingStarted "moves: healing started";
    PlanFinished "moves: plan finished";
    PlanCancelled "moves: plan cancelled";
    MoveDone "moves: move done";
    MoveReverted "moves: move reverted";
    WriteRefused "app: write in no log";
    SessionRetried "app: retry of an applied command";
    SessionExpired "app: session expired";
}

/// The names of all counters, in the order of [`Counters::values`].
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    static GUARDS: LazyLock<[String; Guard::ALL.len()]> =
        LazyLock::new(|| Guard::ALL.map(|guard| format!("guard: {guard:?}")));
    Count::ALL
        .iter()
        .map(|count| count.name())
        .chain(Extra::ALL.iter().map(|extra| extra.name()))
        .chain(GUARDS.iter().map(String::as_str))
}

impl Count {
    /// Returns the counter of a role transition, if the table in the core's `role.rs` lists it.
    pub fn of_move(from: &str, to: &str) -> Option<Count> {
        let name = format!("role: {from} -> {to}");
        Count::ALL.iter().copied().find(|count| count.name() == name)
    }
}

/// The coverage counts of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counters(Vec<u64>);

impl Default for Counters {
    fn default() -> Counters {
        Counters(vec![0; names().count()])
    }
}

impl Counters {
    /// Increments a counter.
    pub fn hit(&mut self, count: Count) {
        if let Some(n) = self.0.get_mut(count as usize) {
            *n += 1;
        }
    }

    pub(crate) fn hit_extra(&mut self, extra: Extra) {
        self.0[Count::ALL.len() + extra as usize] += 1;
    }

    /// Counts a turn of a driver whose replica has this guard active.
    pub(crate) fn hit_guard(&mut self, guard: Guard) {
        let index = Guard::ALL.iter().position(|it| *it == guard).expect("all guards are listed");
        self.0[Count::ALL.len() + Extra::ALL.len() + index] += 1;
    }

    pub(crate) fn values(&self) -> &[u64] {
        &self.0
    }

    /// Returns a counter's value.
    pub fn get(&self, count: Count) -> u64 {
        self.0.get(count as usize).copied().unwrap_or(0)
    }
}
