//! The bugs that the simulator plants in the engine to test its checkers (`docs/contributors/planted-bugs.md`).

use std::cell::Cell;

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

impl Bug {
    /// Enables this bug, and no other, on the calling thread. A simulation has a thread of its own.
    pub fn plant(self) {
        PLANTED.set(Some(self));
    }

    /// Whether this bug is enabled on the calling thread.
    #[inline]
    #[must_use]
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }
}

macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident = $name:literal,)*) => {
        /// A deliberate defect, at one or more [`plant!`](crate::plant) statements.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[$doc])* $bug,)*
        }

        impl Bug {
            /// All bugs, ordered by name.
            pub const ALL: &[Self] = &[$(Self::$bug,)*];

            /// The name on the simulator's command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$bug => $name,)*
                }
            }
        }
    };
}

bugs! {
    /// An aborted record replaces the committed value of its key.
    AbortedSupersedes = "aborted-supersedes",
    /// KAFKA-9807: records of aborted transactions are served.
    AbortsNotListed = "aborts-not-listed",
    /// acks=all is acknowledged before the followers have the records.
    AckBeforeReplicas = "ack-before-replicas",
    /// An append starts no fsync, so its acknowledgement waits for the periodic flush.
    AckWaitsForPeriodicFlush = "ack-waits-for-periodic-flush",
    /// An error in a request with acks=0 does not close the connection.
    AcksZeroErrorIgnored = "acks-zero-error-ignored",
    /// Raft entries are acknowledged before their fsync.
    AppendAckedBeforeFsync = "append-acked-before-fsync",
    /// A partition goes to its next owner before its owner has revoked it.
    AssignsBeforeRevoked = "assigns-before-revoked",
    /// A change that was forwarded to the controller gets no audit record.
    AuditSkipsForwarded = "audit-skips-forwarded",
    /// A resumed session waits to resend a lost record at the log end offset.
    AwaitsLostRecord = "awaits-lost-record",
    /// A backup copies the data before the topics with positions.
    BackupCutsDataFirst = "backup-cuts-data-first",
    /// The log cleaner runs during a backup, and the copy lacks the records that it relied on.
    BackupIgnoresCleaner = "backup-ignores-cleaner",
    /// A lagging MQTT session reads past a routing boundary.
    BoundaryIgnoredByCatchUp = "boundary-ignored-by-catch-up",
    /// The copier of retained messages reads past a routing boundary.
    BoundaryIgnoredByCopier = "boundary-ignored-by-copier",
    /// A bridge acknowledges an inbound message before it is committed.
    BridgeAcksBeforeCommit = "bridge-acks-before-commit",
    /// A bridge starts a new local session for each connection.
    BridgeDropsBacklog = "bridge-drops-backlog",
    /// A bridge forwards the messages that it has received.
    BridgeLoops = "bridge-loops",
    /// The retention budget deletes all segments of the largest partition.
    BudgetDeletesAll = "budget-deletes-all",
    /// The retention budget leaves the files of deleted segments on the disk.
    BudgetKeepsFiles = "budget-keeps-files",
    /// A lagging subscriber resumes one offset too late.
    CatchUpSkipsRecord = "catch-up-skips-record",
    /// KAFKA-10471, KAFKA-15375: the clean-shutdown marker survives the next startup.
    CleanMarkerKept = "clean-marker-kept",
    /// A producer's last batches lose their sequence numbers.
    CleanerForgetsProducers = "cleaner-forgets-producers",
    /// Kafka consumers do not get a reserved header.
    ClientIdHeaderMissing = "client-id-header-missing",
    /// A commit does not complete the parked fetches.
    CommitWakesNoFetch = "commit-wakes-no-fetch",
    /// After an unclean election, a follower does not truncate below its high watermark.
    CommittedNeverTruncated = "committed-never-truncated",
    /// A controller that resumes from a suspend responds from its stale state, because its lease
    /// appears valid.
    ControllerTrustsLease = "controller-trusts-lease",
    /// A coordinator keeps serving without a lease.
    CoordinatorIgnoresLease = "coordinator-ignores-lease",
    /// Frame checksums do not cover the partition, so misdirected records are served.
    CrcIgnoresPartition = "crc-ignores-partition",
    /// The replicas of a decommissioned broker are removed without replacement.
    DecommissionDropsReplicas = "decommission-drops-replicas",
    /// A decommissioned broker is unregistered, but remains a voter.
    DecommissionKeepsVoter = "decommission-keeps-voter",
    /// DeleteRecords does not wait for the followers.
    DeletesOnLeaderOnly = "deletes-on-leader-only",
    /// An old release opens a data directory whose `highwater.meta` has a higher level.
    DirectoryLevelIgnored = "directory-level-ignored",
    /// The session expiry in DISCONNECT is ignored.
    DisconnectExpiryIgnored = "disconnect-expiry-ignored",
    /// KAFKA-6361, KIP-279: the leader is asked about an epoch that it never had.
    DivergenceIgnored = "divergence-ignored",
    /// A consumer at the end of an epoch is told that it has diverged.
    DivergesAtEpochEnd = "diverges-at-epoch-end",
    /// A drained broker accepts new MQTT clients.
    DrainAcceptsClients = "drain-accepts-clients",
    /// The wills of the clients that a drain disconnects get no grace period.
    DrainPublishesWills = "drain-publishes-wills",
    /// A replica outside the ISR and ELR is elected without permission.
    ElectsOutsideIsr = "elects-outside-isr",
    /// An empty value is stored as null.
    EmptyValueAsNull = "empty-value-as-null",
    /// KIP-890: EndTxn keeps the epoch, so a delayed request affects the next transaction.
    EndKeepsEpoch = "end-keeps-epoch",
    /// A new member gets the backlog of a group that has ended.
    EndedGroupContinues = "ended-group-continues",
    /// KAFKA-7415: a new leader does not record its own epoch.
    EpochNotRecorded = "epoch-not-recorded",
    /// The MQTT sessions that the tailer excludes from a turn catch up from a later offset.
    ExcludedOwnerSkipsRecords = "excluded-owner-skips-records",
    /// An expired message is delivered.
    ExpiredMessageSent = "expired-message-sent",
    /// A new session coordinator continues the timers by its wall clock.
    ExpiryByWallClock = "expiry-by-wall-clock",
    /// A fenced batch is routed again although its old partition has it.
    FencedBatchRepeated = "fenced-batch-repeated",
    /// An upgrade is finalized although a broker is fenced.
    FinalizeIgnoresFenced = "finalize-ignores-fenced",
    /// Other brokers are advertised with their first listener.
    FirstListenerAdvertised = "first-listener-advertised",
    /// A Kafka client may write with the producer id of another user.
    ForeignProducerIdAccepted = "foreign-producer-id-accepted",
    /// The controller does not authorize a forwarded request.
    ForwardedRequestUnchecked = "forwarded-request-unchecked",
    /// A resource that one principal has exhausted is denied to all.
    HeadroomMissing = "headroom-missing",
    /// A partition counts as under-replicated unless every broker has a replica.
    HealthExpectsReplicasEverywhere = "health-expects-replicas-everywhere",
    /// An isolated broker judges the cluster by its stale metadata.
    HealthIgnoresIsolation = "health-ignores-isolation",
    /// `/health` reports only the broker's own problems.
    HealthIgnoresOtherBrokers = "health-ignores-other-brokers",
    /// A broker never replaces the first health report of another broker.
    HealthKeepsFirstReport = "health-keeps-first-report",
    /// A heartbeat does not restart the session timeout.
    HeartbeatKeepsDeadline = "heartbeat-keeps-deadline",
    /// `segment.ms` is checked only at an append.
    IdleLogNeverRolls = "idle-log-never-rolls",
    /// KAFKA-14617, KAFKA-15221: an ISR expansion names the broker's latest incarnation, not the
    /// one that caught up.
    IncarnationReadLate = "incarnation-read-late",
    /// `sasl.initial.users` still applies after a password has changed.
    InitialUsersKept = "initial-users-kept",
    /// KAFKA-7128: a replica joins the ISR before it reaches the leader epoch's start offset.
    IsrExpandsTooEarly = "isr-expands-too-early",
    /// The journal drops the entries of a segment whose fsync failed.
    JournalDropsFailedRun = "journal-drops-failed-run",
    /// Journal entries are dropped before their segment is fsynced (compare BookKeeper PR 3329).
    JournalReclaimsBeforeFsync = "journal-reclaims-before-fsync",
    /// A silent connection is closed after one keep alive instead of 1.5.
    KeepAliveEarly = "keep-alive-early",
    /// A corrupt key index file counts as one without matches.
    KeyIndexErrorIgnored = "key-index-error-ignored",
    /// A merge of key index files omits the first one.
    KeyIndexMergeDropsFile = "key-index-merge-drops-file",
    /// `replica.lag.time.max.ms` is read as seconds.
    LagTimeInSeconds = "lag-time-in-seconds",
    /// The high watermark does not wait for the followers.
    LeaderCommitsAlone = "leader-commits-alone",
    /// The session is not saved when its connection ends.
    LastSnapshotSkipped = "last-snapshot-skipped",
    /// A delayed marker ends the producer's next transaction.
    LateMarkerAccepted = "late-marker-accepted",
    /// A controller that started from a snapshot renews the lease of a deposed leader.
    LeaseIgnoresSnapshot = "lease-ignores-snapshot",
    /// A broker's leadership lease never expires.
    LeaseNeverExpires = "lease-never-expires",
    /// After all replicas crash, the first to start leads although its log is shorter (KIP-966).
    LogEndsNotCompared = "log-ends-not-compared",
    /// A re-authentication may name another user.
    LoginChangesUser = "login-changes-user",
    /// Requests are served after `connections.max.reauth.ms`.
    LoginNeverExpires = "login-never-expires",
    /// Before KIP-966: with `min.insync.replicas=1`, a replica that lost its page cache stays in
    /// the ISR.
    LossyReplicaStaysInIsr = "lossy-replica-stays-in-isr",
    /// The connections of a dead broker stay open at their coordinator.
    LostBrokerIgnored = "lost-broker-ignored",
    /// A replica that lost its oldest segments stays in the ISR.
    LostHeadUnreported = "lost-head-unreported",
    /// A broker misses a metadata change.
    MetadataChangeMissed = "metadata-change-missed",
    /// A fetch returns as soon as it has one record.
    MinBytesIgnored = "min-bytes-ignored",
    /// KAFKA-15583, KIP-966: the high watermark advances below `min.insync.replicas`.
    MinIsrIgnored = "min-isr-ignored",
    /// The ACLs on client ids are not checked.
    MqttClientIdUnchecked = "mqtt-client-id-unchecked",
    /// Only SUBSCRIBE is authorized, and not each delivery.
    MqttDeliveryUnchecked = "mqtt-delivery-unchecked",
    /// All users share one set of client ids.
    MqttSessionOwnerIgnored = "mqtt-session-owner-ignored",
    /// Redpanda PRs 9404, 9597: a repeated upload has the key of an earlier one.
    ObjectKeyReused = "object-key-reused",
    /// QoS 0 messages are kept for an offline session.
    OfflineQos0Delivered = "offline-qos0-delivered",
    /// A clock step expires committed offsets.
    OffsetsExpireByWallClock = "offsets-expire-by-wall-clock",
    /// An open transaction does not hold back the last stable offset.
    OpenTransactionIsStable = "open-transaction-is-stable",
    /// After all replicas lost their page cache, the metadata does not record the loss.
    OutageLossNotRecorded = "outage-loss-not-recorded",
    /// A block is unpacked without checking its CRCs.
    PackedBlockUnchecked = "packed-block-unchecked",
    /// The page cache is trusted after a failed fsync and a restart.
    PageCacheTrusted = "page-cache-trusted",
    /// A cached password stays valid after the credential has changed.
    PasswordCacheStale = "password-cache-stale",
    /// KIP-497: the high watermark ignores a proposed ISR.
    PendingIsrIgnored = "pending-isr-ignored",
    /// A new coordinator forgets which connections need a disconnect record.
    PresenceAddressNotLoaded = "presence-address-not-loaded",
    /// A new coordinator drops the presence records that were not published yet.
    PresenceQueueNotLoaded = "presence-queue-not-loaded",
    /// KIP-360: the epoch of an idempotent producer is not compared.
    ProducerEpochIgnored = "producer-epoch-ignored",
    /// A clock step expires idempotent producers.
    ProducersExpireByWallClock = "producers-expire-by-wall-clock",
    /// A follower restarts its log without the leader's producer state.
    ProducersNotCopied = "producers-not-copied",
    /// PUBACK is sent before the record is committed.
    PubackBeforeCommit = "puback-before-commit",
/// A compressed Kafka batch may carry the header `mqtt.user` into a topic of MQTT publishes.
PublisherHeaderUnchecked = "publisher-header-unchecked",
    /// A PUBREL is not resent after a resume.
    PubrelNotResent = "pubrel-not-resent",
    /// A tombstone is removed although an absent replica has not seen it, as in Kafka.
    PurgesWithoutAgreement = "purges-without-agreement",
    /// A QoS 0 or QoS 1 message overtakes an earlier QoS 2 message of a stored session.
    Qos2Overtaken = "qos2-overtaken",
    /// A QoS 2 PUBLISH that is repeated before PUBREL is stored again.
    Qos2ReplayStored = "qos2-replay-stored",
    /// An outbound QoS 2 PUBLISH is sent before its packet id is durable.
    Qos2SentBeforeSave = "qos2-sent-before-save",
    /// Each connection gets a token bucket of its own.
    QuotaPerConnection = "quota-per-connection",
    /// A read before the cached records of a remote partition returns those records.
    ReadCacheSkipsGap = "read-cache-skips-gap",
    /// KAFKA-9835: records above the high watermark are served.
    ReadsUncommitted = "reads-uncommitted",
    /// A rebalance moves no replicas to a new broker.
    RebalanceOnlyEvacuates = "rebalance-only-evacuates",
    /// After `cluster recover`, the peer handshake accepts the nodes of the old quorum.
    RecoverAcceptsOldVoters = "recover-accepts-old-voters",
    /// `cluster recover` elects a surviving replica without comparing the logs.
    RecoverElectsAnyReplica = "recover-elects-any-replica",
    /// `cluster recover` aborts the transactions whose commit markers are partly written.
    RecoverIgnoresCommits = "recover-ignores-commits",
    /// `cluster recover` continues with the last leader epoch that the survivors know.
    RecoverReusesEpochs = "recover-reuses-epochs",
    /// Recovery does not verify checksums.
    RecoveryUnchecked = "recovery-unchecked",
    /// KIP-516: replicas are matched by topic name, so a recreated topic has the records of the
    /// deleted one.
    RecreatedTopicKeepsLog = "recreated-topic-keeps-log",
    /// Replay accepts a commit from before its journal file was reused.
    RecycledCommitAccepted = "recycled-commit-accepted",
    /// A broker that was rolled back keeps the cluster levels of its earlier incarnation.
    RegistrationKeepsLevels = "registration-keeps-levels",
    /// A stored session keeps its saved positions when a replay starts.
    ReplayPositionNotSaved = "replay-position-not-saved",
    /// A replay also rewinds the session's other subscriptions.
    ReplayRewindsOthers = "replay-rewinds-others",
    /// Unacknowledged messages are resent in reverse order.
    ResendOutOfOrder = "resend-out-of-order",
    /// A resend has no DUP flag.
    ResendWithoutDup = "resend-without-dup",
    /// Resends do not count against the new receive maximum.
    ResendsIgnoreQuota = "resends-ignore-quota",
    /// A heartbeat's response is sent before the member's record is durable.
    RespondsBeforeDurable = "responds-before-durable",
    /// KAFKA-9491: the high watermark stays behind after a full truncation.
    RestartKeepsWatermark = "restart-keeps-watermark",
    /// A restored MQTT session keeps its producer id, so new messages are taken for duplicates.
    RestoreKeepsProducerIds = "restore-keeps-producer-ids",
    /// A retained message is deleted before it expires.
    RetainedExpiresEarly = "retained-expires-early",
    /// Retained messages are read before their copy has caught up.
    RetainedReadEarly = "retained-read-early",
    /// A new leader of `__mqtt_retained` charges no one for the messages that it loads.
    RetainedUsageNotLoaded = "retained-usage-not-loaded",
    /// `retention.bytes` deletes one segment too many.
    RetentionBytesOffByOne = "retention-bytes-off-by-one",
    /// `retention.ms` deletes one segment too many.
    RetentionMsOffByOne = "retention-ms-off-by-one",
    /// A batch is resent with new sequence numbers after a failover.
    RetryRenumbered = "retry-renumbered",
    /// A connection stays open after its credential was changed or deleted.
    RevokedLoginKept = "revoked-login-kept",
    /// SCRAM's server nonce is constant.
    ScramNonceRepeats = "scram-nonce-repeats",
    /// A segment is truncated, replaced or removed while replay can still apply its entries.
    SealedSegmentNotReleased = "sealed-segment-not-released",
    /// A fetch session with topic ids looks up forgotten partitions by name.
    SessionForgetsByName = "session-forgets-by-name",
    /// KAFKA-9338: only the first fetch of a session is fenced.
    SessionForgetsEpoch = "session-forgets-epoch",
    /// A stored session never expires.
    SessionNeverExpires = "session-never-expires",
    /// A setting of a higher cluster level is accepted before the upgrade is finalized.
    SettingNotGated = "setting-not-gated",
    /// A member of a shared subscription gets assignments that are not durable.
    ShareAssignedBeforeSave = "share-assigned-before-save",
    /// A member that leaves takes its unacknowledged QoS 1 messages with it.
    ShareDropsUnacknowledged = "share-drops-unacknowledged",
    /// An acknowledgement of a share group succeeds before it is durable.
    ShareGroupAcksBeforeWrite = "share-group-acks-before-write",
    /// A share group at `read_committed` acquires aborted records.
    ShareGroupDeliversAborted = "share-group-delivers-aborted",
    /// The leader keeps its copy of a share partition whose offsets were reset or deleted.
    ShareGroupKeepsStaleCopy = "share-group-keeps-stale-copy",
    /// The lock of a record times out after its acceptance, and makes it available again.
    ShareGroupLateLockTimeout = "share-group-late-lock-timeout",
    /// KAFKA-18494: the records between the stored ranges of a share partition are never acquired.
    ShareGroupSkipsGaps = "share-group-skips-gaps",
    /// The first start offset of a share partition is not written before the first response.
    ShareGroupStartUnwritten = "share-group-start-unwritten",
    /// The coordinator accepts a write from an earlier load of a share partition.
    ShareGroupWriteNotFenced = "share-group-write-not-fenced",
    /// A group by name reads the new partition of a topic name before the old one.
    ShareIgnoresRouting = "share-ignores-routing",
    /// A topic name moves to a new member while the old one has unacknowledged messages of it.
    ShareNameMovesEarly = "share-name-moves-early",
    /// A message that a member returns is assigned after the later messages of its topic name.
    ShareNameReordered = "share-name-reordered",
    /// A restarted single node assigns the QoS 0 messages after its saved position again.
    ShareRepeatsQos0 = "share-repeats-qos0",
    /// The unacknowledged messages of a member that disconnects go to the others, although its
    /// session keeps them.
    ShareReturnsSent = "share-returns-sent",
    /// A new dispatcher reuses the serials of assignments that were not saved.
    ShareReusesSerials = "share-reuses-serials",
    /// A metadata snapshot is written at the binary's highest level instead of the cluster's.
    SnapshotAtBinaryLevel = "snapshot-at-binary-level",
    /// A snapshot of the metadata lacks the ACLs.
    SnapshotOmitsAcls = "snapshot-omits-acls",
    /// A metadata snapshot lacks the cluster level.
    SnapshotOmitsLevel = "snapshot-omits-level",
    /// A member may commit any partition with an old member epoch.
    StaleEpochCommits = "stale-epoch-commits",
    /// A follower accepts a response from another leader epoch.
    StaleFetchAccepted = "stale-fetch-accepted",
    /// KAFKA-10284: the new member id of a restarted static member is not written to the log.
    StaticRejoinUnwritten = "static-rejoin-unwritten",
    /// The cleaned file replaces its inputs before it is fsynced.
    SwapWithoutFsync = "swap-without-fsync",
    /// A CONNECT does not close the connections on other brokers.
    TakeoverLocalOnly = "takeover-local-only",
    /// After a restart, the term is taken from the last entry.
    TermForgotten = "term-forgotten",
    /// Redpanda PR 7819: a read from the tier lists only the aborts that the local log has.
    TierAbortsFromLocalLog = "tier-aborts-from-local-log",
    /// KAFKA-20732: `retention.bytes` counts uploaded segments both on disk and in the tier.
    TierBytesCountedTwice = "tier-bytes-counted-twice",
    /// Redpanda PR 10099: an expired chunk is deleted while the committed manifest lists it.
    TierDeletesBeforeCommit = "tier-deletes-before-commit",
    /// KAFKA-15351: a new leader takes its local start offset for the log start offset.
    TierStartsConfused = "tier-starts-confused",
    /// Transactional ids never expire.
    TransactionalIdsStay = "transactional-ids-stay",
    /// KAFKA-1211, KIP-101: a follower truncates to its high watermark.
    TruncatesToHighWatermark = "truncates-to-high-watermark",
    /// KAFKA-5634: retention deletes uncommitted records.
    UncommittedExpires = "uncommitted-expires",
    /// KAFKA-6857: a leader returns its log end offset for an unknown epoch.
    UnknownEpochPasses = "unknown-epoch-passes",
    /// The plain file is removed just before the packed one is renamed, with no await in between.
    UnlinksBeforeRename = "unlinks-before-rename",
    /// KIP-447: OffsetFetch ignores `require_stable`.
    UnstableOffsetServed = "unstable-offset-served",
    /// A follower reports its log end offset as fsynced.
    UnsyncedReportedAsSynced = "unsynced-reported-as-synced",
    /// User properties are not stored.
    UserPropertiesDropped = "user-properties-dropped",
    /// CreatePartitions ignores `validate_only`.
    ValidateOnlyIgnored = "validate-only-ignored",
    /// A vote for another node is not written to the Raft log.
    VoteNotPersisted = "vote-not-persisted",
    /// A lagging consumer waits for `min_bytes` at the end of each segment.
    WaitsAtSegmentEnd = "waits-at-segment-end",
    /// A will is published after a normal DISCONNECT.
    WillAfterDisconnect = "will-after-disconnect",
    /// The will delay is ignored.
    WillDelayIgnored = "will-delay-ignored",
    /// A client's own retained message supersedes its will.
    WillSupersededByOwnMessage = "will-superseded-by-own-message",
    /// A restarted single node accepts clients before it has published its wills.
    WillsNotAwaited = "wills-not-awaited",
    /// KIP-890: a fenced producer's batch opens a transaction that no marker ends.
    ZombieVerified = "zombie-verified",
}
