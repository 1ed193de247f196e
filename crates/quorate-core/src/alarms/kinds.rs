//! The kinds of alarms and findings, with every property that depends on the kind.
//!
//! To add a kind, append its row, raise it, and give it a section in
//! `docs/operating/troubleshooting.md`. `UPDATE=1 cargo test -p quorate-admin reference` then
//! writes the section's first line. Relations between kinds are in `quorate-admin`.

use self::Alert::{Missing, Rule};

/// The columns of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Properties {
    /// Its urgency.
    pub severity: Severity,
    /// Its effect on the tolerated failures.
    pub voter: Voter,
    /// Its effect on the readiness of the affected node.
    pub node: Node,
    /// The pages that show it.
    pub page: Page,
    /// The list of `quorate quorum describe` that has it.
    pub list: List,
    /// The alert that covers it.
    pub alert: Alert,
}

/// The urgency of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// A risk, or a condition that normally resolves itself.
    Warning,
    /// A fault that needs an operator.
    Alarm,
}

/// Whether the affected voter counts towards the tolerated failures, as long as it fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Voter {
    /// It does.
    Counts,
    /// It could not help the quorum to survive a failure.
    Impaired,
}

/// Whether the affected node can be ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Node {
    /// It can.
    Ready,
    /// It is of no use to its quorum, even if it has all records.
    NotReady,
}

/// The status pages and metrics that show a kind. They need no login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// Any node's. The message has no detail that needs a login, so other nodes may repeat it.
    Any,
    /// Only that of a node that has the evidence itself.
    Own,
    /// Only the metrics of a program that embeds the library.
    Library,
    /// None. The kind needs a login, or evidence that only a command collects.
    Never,
}

/// The lists of `quorate quorum describe --json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum List {
    /// `findings`. Scripts wait for it to be empty before they restart the next controller, so no
    /// kind may join it that a restart causes or cures.
    Findings,
    /// `clusterWarnings`.
    Warnings,
    /// Only `doctor` reports the kind.
    Neither,
}

/// The Prometheus alert that covers a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alert {
    /// The name of a rule in `packaging/monitoring/alerts.yml`.
    Rule(&'static str),
    /// The reason why the kind has none.
    Missing(&'static str),
}

const IN_APPLICATION: Alert = Missing("the application exports its own metrics");
const OF_COMMAND: Alert = Missing("it concerns the command's own connections");
const NEEDS_COMPARISON: Alert = Missing("no single node has the evidence");
const BEFORE_UPGRADE: Alert = Missing("it matters only before an upgrade");
const CHOSEN: Alert = Missing("it follows from an operator's choice");

macro_rules! kinds {
    ($(
        $(#[$doc:meta])*
        $kind:ident = $code:literal
            [$severity:ident, $voter:ident, $node:ident, $page:ident, $list:ident, $alert:expr],
    )*) => {
        /// The class of an [`Alarm`](super::Alarm).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum AlarmKind {
            $($(#[$doc])* $kind,)*
        }

        impl AlarmKind {
            /// Every kind.
            pub const ALL: &[AlarmKind] = &[$(AlarmKind::$kind,)*];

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

            /// Returns this kind's row of the table.
            pub fn properties(self) -> Properties {
                match self {
                    $(AlarmKind::$kind => Properties {
                        severity: Severity::$severity,
                        voter: Voter::$voter,
                        node: Node::$node,
                        page: Page::$page,
                        list: List::$list,
                        alert: $alert,
                    },)*
                }
            }
        }
    };
}

// The discriminants are released, so a new row goes to the end.
kinds! {
    /// Separate quorums use one cluster id.
    TwoHistories = "two-histories"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A node has stopped voting and fetching because its log contradicts the leader's.
    IntegrityFault = "integrity-fault"
        [Alarm, Impaired, NotReady, Own, Findings, Rule("QuorateAlarm")],
    /// A message named a second leader for an epoch.
    ConflictingLeader = "conflicting-leader"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// Two processes use one directory id.
    DuplicateDirectory = "duplicate-directory-id"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// Two processes with different directories use one node id.
    DuplicateNodeId = "duplicate-node-id"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A peer belongs to another cluster.
    ClusterIdMismatch = "cluster-id-mismatch"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A voter's recorded address leads to another node.
    WrongAddress = "wrong-address"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A node runs with a different directory than the voter set records.
    ReplacedDirectory = "replaced-directory"
        [Alarm, Counts, NotReady, Own, Findings, Rule("QuorateAlarm")],
    /// A node has lost synced data, and does not vote until its [repair](crate::repair) ends.
    UnderRepair = "under-repair"
        [Warning, Impaired, NotReady, Own, Findings, Rule("QuorateNodeNotReady")],
    /// A running voter does not fetch, or is behind and its fetch offset does not advance.
    StuckVoter = "stuck-voter"
        [Alarm, Impaired, Ready, Any, Findings, Rule("QuorateAlarm")],
    /// A voter that never campaigns rejects candidates because its log is longer, or a static
    /// voter rejects a better candidate that is not in its list.
    ElectionBlocked = "election-blocked"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A new voter does not campaign because no bootstrap server has responded.
    AwaitingBootstrap = "awaiting-bootstrap"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A voter's entry in the voter set lacks the controller listener.
    MissingListener = "missing-listener"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A node voted with an empty log although the quorum has a history.
    EmptyLogVote = "empty-log-vote"
        [Warning, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A voter is configured never to campaign.
    NeverCampaigns = "never-campaigns"
        [Warning, Counts, Ready, Own, Findings, CHOSEN],
    /// TLS or SASL fails between a node and a peer or tool, or their security protocols differ.
    AuthenticationFailed = "authentication-failed"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A kind from a newer release.
    Unknown = "unknown"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// Committed records differ between nodes.
    LogsDiffer = "logs-differ"
        [Alarm, Counts, Ready, Never, Neither, NEEDS_COMPARISON],
    /// A node's authorizer denies the requests of a peer or tool.
    AuthorizationFailed = "authorization-failed"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A node or tool cannot resolve a host name.
    UnresolvableName = "unresolvable-name"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// A write or sync has been outstanding for too long.
    StalledDisk = "stalled-disk"
        [Alarm, Counts, NotReady, Any, Findings, Rule("QuorateAlarm")],
    /// A node cannot connect to a peer that can connect to it.
    OneWayPartition = "one-way-partition"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// Running nodes cannot connect to each other.
    NetworkPartition = "network-partition"
        [Alarm, Counts, Ready, Never, Findings, NEEDS_COMPARISON],
    /// Too few voters are running to elect a leader.
    MajorityDown = "majority-down"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateNoQuorum")],
    /// A voter is down, but a majority is not.
    VoterDown = "voter-down"
        [Warning, Counts, Ready, Any, Warnings, Rule("QuorateFinding")],
    /// There is no leader, and no other kind explains why.
    NoLeader = "no-leader"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateNoQuorum")],
    /// No controller responds to a tool.
    NoController = "no-controller"
        [Alarm, Counts, Ready, Never, Neither, OF_COMMAND],
    /// A tool gets no response from some nodes or addresses, so its diagnosis is incomplete.
    NotExamined = "not-examined"
        [Warning, Counts, Ready, Never, Neither, OF_COMMAND],
    /// The registration of a node that is not running prevents a feature upgrade.
    StaleRegistration = "stale-registration"
        [Warning, Counts, Ready, Never, Neither, BEFORE_UPGRADE],
    /// A node has a log from before the quorum was recovered or restored.
    RetiredVoter = "retired-voter"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// The thread that runs a node's state machine makes no progress.
    StalledApply = "stalled-apply"
        [Alarm, Counts, Ready, Any, Findings, Rule("QuorateAlarm")],
    /// A controller cannot replay a metadata record, so it cannot be the active controller.
    MetadataError = "metadata-error"
        [Alarm, Counts, NotReady, Own, Findings, Rule("QuorateMetadataError")],
    /// After an edit of `controller.quorum.voters`, a node refuses to follow the leader, or cannot
    /// be elected, because committed records could otherwise be lost.
    ChangedVoterList = "changed-voter-list"
        [Alarm, Impaired, NotReady, Own, Findings, Rule("QuorateAlarm")],
    /// A node has auto-join enabled, but does not join because it was removed from the voters.
    RemovedVoter = "removed-voter"
        [Warning, Counts, Ready, Own, Findings, CHOSEN],
    /// A stored config has a value that a newer Kafka release rejects.
    InvalidConfig = "invalid-config"
        [Warning, Counts, Ready, Never, Neither, BEFORE_UPGRADE],
    /// A broker was repeatedly fenced early although it was alive.
    FalseFencing = "false-fencing"
        [Warning, Counts, Ready, Never, Warnings, Rule("QuorateFalseFencings")],
    /// A node skips a security check that a Java controller with the same settings applies.
    WeakSecurity = "weak-security"
        [Warning, Counts, Ready, Never, Neither, CHOSEN],
    /// The voters of a static quorum have different ids in `controller.quorum.voters`.
    VoterListsDiffer = "voter-lists-differ"
        [Warning, Counts, Ready, Any, Findings, Rule("QuorateFinding")],
    /// The voters differ in a setting that changes what happens after a failover.
    SettingsDiffer = "settings-differ"
        [Warning, Counts, Ready, Any, Warnings, Rule("QuorateFinding")],
    /// The active controller denies or rejects the requests of a broker.
    RejectedBroker = "rejected-broker"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateFinding")],
    /// Partitions have no leader.
    OfflinePartitions = "offline-partitions"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateOfflinePartitions")],
    /// A broker that has replicas is fenced, and does not appear to be restarting.
    FencedBroker = "fenced-broker"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFencedBrokers")],
    /// Topics still have the unlimited retention that a recovery gave them.
    SuspendedRetention = "suspended-retention"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFinding")],
    /// A node cannot write snapshots, so its log is not cleaned.
    SnapshotsFailing = "snapshots-failing"
        [Alarm, Counts, Ready, Own, Findings, Rule("QuorateAlarm")],
    /// The digest of a node's state differs from those of other nodes.
    StateDiverged = "state-diverged"
        [Alarm, Counts, NotReady, Library, Findings, IN_APPLICATION],
    /// Partitions have a leader, but fewer in-sync replicas than their minimum.
    UnderMinIsr = "under-min-isr"
        [Alarm, Counts, Ready, Own, Warnings, Rule("QuorateUnderMinIsr")],
    /// A plan of partition moves needs an operator.
    StalledMoves = "stalled-moves"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFinding")],
    /// A revocation list expires soon, cannot be used, or revokes the node's own certificate.
    RevocationList = "revocation-list"
        [Warning, Counts, Ready, Never, Neither, Rule("QuorateRevocationProblem")],
    /// A node of the voter pool neither votes nor responds to the leader.
    MissingPoolMember = "missing-pool-member"
        [Warning, Counts, Ready, Any, Neither, Rule("QuorateAlarm")],
    /// No spare could replace a voter.
    NoFitSpare = "no-fit-spare"
        [Warning, Counts, Ready, Any, Neither, Rule("QuorateAlarm")],
    /// A voter keeps dropping out, or stays behind.
    LaggingVoter = "lagging-voter"
        [Warning, Impaired, Ready, Any, Warnings, Rule("QuorateFinding")],
    /// A broker sends heartbeats, but does not apply the metadata log.
    StalledBroker = "stalled-broker"
        [Alarm, Counts, Ready, Own, Warnings, Rule("QuorateImpairedBroker")],
    /// Running followers keep up with every partition leader but one.
    IsolatedLeader = "isolated-leader"
        [Alarm, Counts, Ready, Own, Warnings, Rule("QuorateImpairedBroker")],
    /// A running broker has lost a log directory.
    FailedDirectory = "failed-directory"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFinding")],
    /// A broker's replicas stay out of sync, or keep falling out of sync.
    UnderReplicated = "under-replicated"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFinding")],
    /// A leader of an earlier release has moved the leaderships of a broker that its followers did
    /// not reach. Commands still meet this kind during an upgrade.
    ReplacedLeader = "replaced-leader"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFinding")],
    /// The quorum keeps changing its leader.
    FrequentElections = "frequent-elections"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFrequentElections")],
    /// A partition move fills a disk, blocks writes or cannot end, and cannot be reverted.
    HarmfulMove = "harmful-move"
        [Alarm, Counts, Ready, Own, Warnings, Rule("QuorateFinding")],
    /// An application has a deadline, but the cluster's stored format has no clock.
    ClockStopped = "clock-stopped"
        [Alarm, Counts, Ready, Library, Findings, IN_APPLICATION],
    /// An application's next deadline differs after its state was loaded or opened.
    DeadlineChanged = "deadline-changed"
        [Alarm, Counts, Ready, Library, Findings, IN_APPLICATION],
    /// An application does not clear a deadline that has passed.
    DeadlineOverdue = "deadline-overdue"
        [Alarm, Counts, Ready, Library, Findings, IN_APPLICATION],
    /// A broker keeps losing its in-sync copies, more often than the other brokers.
    UnstableBroker = "unstable-broker"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFinding")],
    /// Partitions with three or more replicas have only one in sync.
    SingleCopy = "single-copy"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFinding")],
    /// A node has less free space than two snapshots and 256 MiB.
    LowDiskSpace = "low-disk-space"
        [Warning, Counts, Ready, Any, Warnings, Rule("QuorateLowDiskSpace")],
    /// A certificate that a node needs expires soon, or has expired.
    CertificateExpiring = "certificate-expiring"
        [Warning, Counts, Ready, Any, Warnings, Rule("QuorateCertificateExpiring")],
    /// An application's database may have had rows of its own when its node joined.
    UnverifiedState = "unverified-state"
        [Warning, Counts, Ready, Library, Warnings, IN_APPLICATION],
    /// A broker is down, and healing has left it without replicas.
    HealedBroker = "healed-broker"
        [Warning, Counts, Ready, Own, Warnings, Rule("QuorateFinding")],
    /// The brokers' files have a higher minimum ISR than the one that applies, or would after an
    /// upgrade.
    LoweredMinIsr = "lowered-min-isr"
        [Warning, Counts, Ready, Never, Neither, NEEDS_COMPARISON],
    /// A controller runs without a vote, although the quorum would tolerate one more failure with it.
    UnusedController = "unused-controller"
        [Warning, Counts, Ready, Never, Neither, CHOSEN],
}
