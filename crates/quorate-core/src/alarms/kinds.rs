//! The kinds of alarms and findings.

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $code:literal,)*) => {
        /// The class of an [`Alarm`](super::Alarm).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum AlarmKind {
            $($(#[$doc])* $kind,)*
        }

        impl AlarmKind {
            /// Returns the stable name that logs, RPCs and JSON use.
            pub fn code(self) -> &'static str {
                match self {
                    $(AlarmKind::$kind => $code,)*
                }
            }

            /// Returns the kind with this [code](AlarmKind::code).
            pub fn from_code(code: &str) -> AlarmKind {
                match code {
                    $($code => AlarmKind::$kind,)*
                    _ => AlarmKind::Unknown,
                }
            }
        }
    };
}

kinds! {
    /// Separate quorums use one cluster id.
    TwoHistories = "two-histories",
    /// A node has stopped voting and fetching because its log contradicts the leader's.
    IntegrityFault = "integrity-fault",
    /// A message named a second leader for an epoch.
    ConflictingLeader = "conflicting-leader",
    /// Two processes use one directory id.
    DuplicateDirectory = "duplicate-directory-id",
    /// Two processes with different directories use one node id.
    DuplicateNodeId = "duplicate-node-id",
    /// A peer belongs to another cluster.
    ClusterIdMismatch = "cluster-id-mismatch",
    /// A voter's recorded address leads to another node.
    WrongAddress = "wrong-address",
    /// A node runs with a different directory than the voter set records.
    ReplacedDirectory = "replaced-directory",
    /// A node has lost synced data, and does not vote until its [repair](crate::repair) ends.
    UnderRepair = "under-repair",
    /// A running voter does not fetch, or is behind and its fetch offset does not advance.
    StuckVoter = "stuck-voter",
    /// A voter that never campaigns rejects candidates because its log is longer, or a static
    /// voter rejects a better candidate that is not in its list.
    ElectionBlocked = "election-blocked",
    /// A new voter does not campaign because no bootstrap server has responded.
    AwaitingBootstrap = "awaiting-bootstrap",
    /// A voter's entry in the voter set lacks the controller listener.
    MissingListener = "missing-listener",
    /// A node voted with an empty log although the quorum has a history.
    EmptyLogVote = "empty-log-vote",
    /// A voter is configured never to campaign.
    NeverCampaigns = "never-campaigns",
    /// TLS or SASL fails between a node and a peer or tool, or their security protocols differ.
    AuthenticationFailed = "authentication-failed",
    /// A kind from a newer release.
    Unknown = "unknown",
    /// Committed records differ between nodes.
    LogsDiffer = "logs-differ",
    /// A node's authorizer denies the requests of a peer or tool.
    AuthorizationFailed = "authorization-failed",
    /// A node or tool cannot resolve a host name.
    UnresolvableName = "unresolvable-name",
    /// A write or sync has been outstanding for too long.
    StalledDisk = "stalled-disk",
    /// A node cannot connect to a peer that can connect to it.
    OneWayPartition = "one-way-partition",
    /// Running nodes cannot connect to each other.
    NetworkPartition = "network-partition",
    /// Too few voters are running to elect a leader.
    MajorityDown = "majority-down",
    /// A voter is down, but a majority is not.
    VoterDown = "voter-down",
    /// There is no leader, and no other kind explains why.
    NoLeader = "no-leader",
    /// No controller responds to a tool.
    NoController = "no-controller",
    /// A tool gets no response from some nodes or addresses, so its diagnosis is incomplete.
    NotExamined = "not-examined",
    /// The registration of a node that is not running prevents a feature upgrade.
    StaleRegistration = "stale-registration",
    /// A node has a log from before the quorum was recovered or restored.
    RetiredVoter = "retired-voter",
    /// The thread that runs a node's state machine makes no progress.
    StalledApply = "stalled-apply",
    /// A controller cannot replay a metadata record, so it cannot be the active controller.
    MetadataError = "metadata-error",
    /// After an edit of `controller.quorum.voters`, a node refuses to follow the leader, or cannot
    /// be elected, because committed records could otherwise be lost.
    ChangedVoterList = "changed-voter-list",
    /// A node has auto-join enabled, but does not join because it was removed from the voters.
    RemovedVoter = "removed-voter",
    /// A stored config has a value that a newer Kafka release rejects.
    InvalidConfig = "invalid-config",
    /// A broker was repeatedly fenced early although it was alive.
    FalseFencing = "false-fencing",
    /// A node skips a security check that a Java controller with the same settings applies.
    WeakSecurity = "weak-security",
    /// The voters of a static quorum have different ids in `controller.quorum.voters`.
    VoterListsDiffer = "voter-lists-differ",
    /// The voters differ in a setting that changes what happens after a failover.
    SettingsDiffer = "settings-differ",
    /// The active controller denies or rejects the requests of a broker.
    RejectedBroker = "rejected-broker",
    /// Partitions have no leader.
    OfflinePartitions = "offline-partitions",
    /// A broker that has replicas is fenced, and does not appear to be restarting.
    FencedBroker = "fenced-broker",
    /// Topics still have the unlimited retention that a recovery gave them.
    SuspendedRetention = "suspended-retention",
    /// A node cannot write snapshots, so its log is not cleaned.
    SnapshotsFailing = "snapshots-failing",
    /// The digest of a node's state differs from those of other nodes.
    StateDiverged = "state-diverged",
    /// Partitions have a leader, but fewer in-sync replicas than their minimum.
    UnderMinIsr = "under-min-isr",
    /// A plan of partition moves needs an operator.
    StalledMoves = "stalled-moves",
    /// A revocation list expires soon, cannot be used, or revokes the node's own certificate.
    RevocationList = "revocation-list",
    /// A node of the voter pool neither votes nor responds to the leader.
    MissingPoolMember = "missing-pool-member",
    /// No spare could replace a voter.
    NoFitSpare = "no-fit-spare",
    /// A voter keeps dropping out, or stays behind.
    LaggingVoter = "lagging-voter",
    /// A broker sends heartbeats, but does not apply the metadata log.
    StalledBroker = "stalled-broker",
    /// Running followers keep up with every partition leader but one.
    IsolatedLeader = "isolated-leader",
    /// A running broker has lost a log directory.
    FailedDirectory = "failed-directory",
    /// A broker's replicas stay out of sync, or keep falling out of sync.
    UnderReplicated = "under-replicated",
    /// The controller has moved the leaderships of a broker that its followers did not reach.
    ReplacedLeader = "replaced-leader",
    /// The quorum keeps changing its leader.
    FrequentElections = "frequent-elections",
    /// A partition move fills a disk, blocks writes or cannot end, and cannot be reverted.
    HarmfulMove = "harmful-move",
    /// An application has a deadline, but the cluster's stored format has no clock.
    ClockStopped = "clock-stopped",
    /// An application's next deadline differs after its state was loaded or opened.
    DeadlineChanged = "deadline-changed",
    /// An application does not clear a deadline that has passed.
    DeadlineOverdue = "deadline-overdue",
}
