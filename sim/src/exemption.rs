//! Exemptions: the cases in which a checker accepts what it would otherwise report.
//!
//! Each use is counted and appears in the summary of a batch, because an exemption that applies too
//! often hides bugs.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// A reason to accept an observation that violates a property in the absence of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exemption {
    /// A record that was acknowledged with acks=1 is missing after a failover.
    AcksOneLost,
    /// A record is missing or has moved after all replicas that had it may have lost their page
    /// cache, with `durability=replicated`.
    PageCacheLost,
    /// A record is missing or has moved after an unclean election that the topic allows.
    UncleanElection,
    /// A record is missing or has moved, because it is newer than the backup that was restored.
    AfterBackup,
    /// A record is missing or has moved, because no survivor of `cluster recover` was in the ISR.
    StaleSurvivors,
    /// The metadata records a possible loss because a broker could not verify its log.
    UnverifiableLog,
    /// An ISR member lacks records after a failed fsync, and has not left the ISR yet.
    FailedFsyncInIsr,
    /// A replica counts records as fsynced that are not, and an fsync of its disk had failed before its
    /// broker started.
    FailedFsyncBeforeRestart,
    /// The second batch of a producer overtook its first, which was made before the partition had
    /// recovered from an unclean election.
    FirstBatchOvertaken,
    /// A restored partition does not know a producer whose last batch before the restore is only in the
    /// tier, or was deleted.
    ProducerNotRestored,
    /// A wait is repeated after the operator has raised a drawn limit or segment size that is too small
    /// for the load.
    LimitRaised,
    /// The wait for the clients goes on while they still read records.
    StillReading,
    /// A broker with a bad disk exits for that reason, before it can tell that its cluster was recovered.
    BadDiskAtStartup,
    /// The simulator does not see an acknowledged change of the metadata, because the broker has stopped
    /// since, or its controller is still starting.
    ChangeNotSeen,
    /// A message is delivered after a later one, because the session returned to a state from before the
    /// message was skipped.
    SkipUndone,
    /// The order of a bridged message is not checked, because a limit may have rejected an earlier attempt.
    BridgedResend,
    /// A partition accepts no write, because a replica that it needs for `min.insync.replicas` has
    /// lost committed records and is still copying them.
    ReplicaCopying,
    /// The log start offset advanced after a DeleteRecords request with offset -1 that got no
    /// response.
    UnansweredDeleteRecords,
    /// Records were deleted under `retention.ms`, and their timestamps are unknown: no client has
    /// seen them, or compaction may have removed the newest.
    DeletedAgeUnknown,
    /// A record is stored although its producer was told that it was not written, and the network
    /// duplicated Produce requests.
    DuplicatedProduce,
    /// A replica is left out of the final comparison: no other replica still has the records of its
    /// corrupt segment.
    UnrepairableSegment,
    /// A replica is left out of the final comparison: its active segment has corruption that no read
    /// has met. The scrub finds it once the segment is sealed.
    ActiveSegmentUnread,
    /// The operator forces an unclean election: the partition may have lost records already, and
    /// the only member of its ISR and ELR is corrupt or has lost its disk.
    OperatorElection,
    /// A single node is restarted, because read errors made it give up on a segment.
    RestartAfterReadErrors,
    /// A broker responded as the leader or coordinator after it was deposed, within its lease.
    WithinLease,
    /// A quorum node forgot its term or its vote, because its disk was replaced or restored.
    QuorumDiskLost,
    /// A request without a response took effect after a later one was acknowledged.
    LateRequest,
    /// A record or a read of the recreated topic overlapped a change of its topic id on the broker.
    AmbiguousTopicId,
    /// A read of the recreated topic during the faults ended before an acknowledged record.
    LaggingRead,
    /// A partition that may have lost records lacks a producer's state, a transaction marker or an
    /// acks=0 record, lowers its high watermark, or reports that a consumer has diverged.
    LogRolledBack,
    /// A cut covers committed records, so the replicas are no longer compared with them.
    ReplicasNotCompared,
    /// A consumer saw the log start offset decrease, after a crash or a failed DeleteRecords.
    LogStartReverted,
    /// A consumer saw the high watermark decrease with a Fetch version that has no leader epoch.
    FetchWithoutEpoch,
    /// A Fetch response came before `min_bytes` and `max_wait_ms`, in a run that injects this.
    EarlyFetchInjected,
    /// The idle group member lost its place after a fault delayed its heartbeats for a session
    /// timeout or moved its coordinator.
    HeartbeatGap,
    /// A fenced member's heartbeat succeeded once, as it does while the coordinator is loading.
    CoordinatorLoading,
    /// A group changed after a request that got no response, and that may have arrived late.
    LateGroupRequest,
    /// A response was not compared with the broker's state, which changed during the request.
    StateChanged,
    /// A QoS 1 message was repeated or a discarded will was published, because a fault may have
    /// kept a broker from saving the session.
    SessionNotSaved,
    /// A shared subscription group got a QoS 1 message again, after a fault or a move of its dispatcher.
    SharedRedispatch,
    /// A client discarded a resumed session, because a CONNECT of its own that got no CONNACK may
    /// have replaced it.
    AmbiguousSession,
    /// A will was published while its connection still worked, on a broker that the coordinator or
    /// a takeover could not reach, or before the last messages of a broker that died.
    OwnerUnreachable,
    /// The simulator saw the commit of a will only after the next CONNACK, or that of a bridged message
    /// only after its PUBACK, because a broker failed.
    CommitNotSeen,
    /// No member of a shared subscription group has a message that may have been sent to a member
    /// that left, or that had QoS 0 during a fault.
    SharedMemberGone,
    /// A connection was closed during a fault, and neither a takeover nor its login explains that.
    ClosedDuringFault,
    /// A deadline of an MQTT connection, the order of a takeover or the owner of a topic name in a shared
    /// subscription is not checked, because of a fault of a broker that the session depends on.
    SessionBrokerFault,
    /// An ISR shrink, a health report or a drain is late during a fault of a broker that it may need.
    DelayedByFault,
    /// An MQTT message may have been deleted on all replicas before the simulator read it.
    DeletedUnobserved,
    /// A record may have reached the delivery limit in ShareFetch responses that were lost.
    UnansweredShareFetch,
    /// The owner of a record could not acknowledge it, and the leader may have discarded its locks.
    ShareLocksDiscarded,
    /// A push link repeats a record after a crash or a failover of its partition, or after a stop or
    /// a planned leader change that timed out.
    LinkFailedOver,
    /// A push link repeats a record, because a part of an unacknowledged batch was deleted before the
    /// next leader could resend it.
    LinkBatchDeleted,
    /// A push link repeats a record that it had sent when a request last got no response, and the other
    /// cluster expires producers within seconds.
    LinkProducerExpired,
    /// A mirrored partition has stopped after its source may have lost records, and the two final
    /// logs do not show the difference.
    LinkSourceCut,
    /// A group is below its last commit in a mirror. The link may have moved the offset beyond that commit
    /// first, and from then on the offset follows the link in both directions.
    MirrorCommitOvertaken,
    /// The state of a transaction was evicted after `cluster recover` had aborted it.
    AbortedByRecovery,
}

impl Exemption {
    /// Whether a planned operation or a client itself can cause the case. All others stand for a loss, a will
    /// or a repeat that only a fault justifies.
    fn applies_without_fault(self) -> bool {
        matches!(
            self,
            Self::AmbiguousSession
                | Self::AmbiguousTopicId
                | Self::BridgedResend
                | Self::ChangeNotSeen
                | Self::ClosedDuringFault
                | Self::CommitNotSeen
                | Self::CoordinatorLoading
                | Self::DelayedByFault
                | Self::DeletedAgeUnknown
                | Self::DeletedUnobserved
                | Self::EarlyFetchInjected
                | Self::FetchWithoutEpoch
                | Self::HeartbeatGap
                | Self::LaggingRead
                | Self::LateGroupRequest
                | Self::LateRequest
                | Self::LimitRaised
                | Self::LinkBatchDeleted
                | Self::LogStartReverted
                | Self::QuorumDiskLost
                | Self::SessionBrokerFault
                | Self::ShareLocksDiscarded
                | Self::SharedMemberGone
                | Self::SharedRedispatch
                | Self::SkipUndone
                | Self::StateChanged
                | Self::StillReading
                | Self::UnansweredDeleteRecords
                | Self::UnansweredShareFetch
                | Self::WithinLease
        )
    }

    /// The name in a summary.
    pub fn name(self) -> &'static str {
        match self {
            Self::AcksOneLost => "acks-1-lost",
            Self::PageCacheLost => "page-cache-lost",
            Self::AfterBackup => "after-backup",
            Self::StaleSurvivors => "stale-survivors",
            Self::UncleanElection => "unclean-election",
            Self::UnverifiableLog => "unverifiable-log",
            Self::FailedFsyncInIsr => "failed-fsync-in-isr",
            Self::FailedFsyncBeforeRestart => "failed-fsync-before-restart",
            Self::FirstBatchOvertaken => "first-batch-overtaken",
            Self::ProducerNotRestored => "producer-not-restored",
            Self::LimitRaised => "limit-raised",
            Self::StillReading => "still-reading",
            Self::BadDiskAtStartup => "bad-disk-at-startup",
            Self::ChangeNotSeen => "change-not-seen",
            Self::SkipUndone => "skip-undone",
            Self::BridgedResend => "bridged-resend",
            Self::ReplicaCopying => "replica-copying",
            Self::UnansweredDeleteRecords => "unanswered-delete-records",
            Self::DeletedAgeUnknown => "deleted-age-unknown",
            Self::DuplicatedProduce => "duplicated-produce",
            Self::UnrepairableSegment => "unrepairable-segment",
            Self::ActiveSegmentUnread => "active-segment-unread",
            Self::OperatorElection => "operator-election",
            Self::RestartAfterReadErrors => "restart-after-read-errors",
            Self::WithinLease => "within-lease",
            Self::QuorumDiskLost => "quorum-disk-lost",
            Self::LateRequest => "late-request",
            Self::AmbiguousTopicId => "ambiguous-topic-id",
            Self::LaggingRead => "lagging-read",
            Self::LogRolledBack => "log-rolled-back",
            Self::ReplicasNotCompared => "replicas-not-compared",
            Self::LogStartReverted => "log-start-reverted",
            Self::FetchWithoutEpoch => "fetch-without-epoch",
            Self::EarlyFetchInjected => "early-fetch-injected",
            Self::HeartbeatGap => "heartbeat-gap",
            Self::CoordinatorLoading => "coordinator-loading",
            Self::LateGroupRequest => "late-group-request",
            Self::StateChanged => "state-changed",
            Self::SessionNotSaved => "session-not-saved",
            Self::SharedRedispatch => "shared-redispatch",
            Self::AmbiguousSession => "ambiguous-session",
            Self::OwnerUnreachable => "owner-unreachable",
            Self::CommitNotSeen => "commit-not-seen",
            Self::SharedMemberGone => "shared-member-gone",
            Self::ClosedDuringFault => "closed-during-fault",
            Self::SessionBrokerFault => "session-broker-fault",
            Self::DelayedByFault => "delayed-by-fault",
            Self::DeletedUnobserved => "deleted-unobserved",
            Self::UnansweredShareFetch => "unanswered-share-fetch",
            Self::ShareLocksDiscarded => "share-locks-discarded",
            Self::LinkFailedOver => "link-failed-over",
            Self::LinkBatchDeleted => "link-batch-deleted",
            Self::LinkProducerExpired => "link-producer-expired",
            Self::LinkSourceCut => "link-source-cut",
            Self::MirrorCommitOvertaken => "mirror-commit-overtaken",
            Self::AbortedByRecovery => "aborted-by-recovery",
        }
    }
}

/// How often each exemption was used in a run.
#[derive(Debug, Default)]
pub struct Exemptions {
    counts: RefCell<BTreeMap<Exemption, u64>>,
    is_strict: Cell<bool>,
}

impl Exemptions {
    /// Returns `applies`, and counts a use of `exemption` if it is true. Call it only for an
    /// observation that would otherwise be a violation, or that is then left unchecked.
    pub fn excuses(&self, exemption: Exemption, applies: bool) -> bool {
        if applies {
            *self.counts.borrow_mut().entry(exemption).or_default() += 1;
        }
        applies && !self.is_refused(exemption)
    }

    /// Makes [`Exemptions::excuses`] return false for the cases that need a fault, so that each checker
    /// reports its own violation.
    pub fn refuse_faults(&self) {
        self.is_strict.set(true);
    }

    /// An exemption that a checker has asked for, and that was refused.
    pub fn refused(&self) -> Option<Exemption> {
        self.counts
            .borrow()
            .keys()
            .copied()
            .find(|it| self.is_refused(*it))
    }

    fn is_refused(&self, exemption: Exemption) -> bool {
        self.is_strict.get() && !exemption.applies_without_fault()
    }

    /// Whether there is a `cause`. If so, counts its use.
    pub fn accepts(&self, cause: Option<Exemption>) -> bool {
        cause.is_some_and(|cause| self.excuses(cause, true))
    }

    /// The number of uses, by name.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        let counts = self.counts.borrow();
        let named = counts.iter().map(|(one, count)| (one.name(), *count));
        named.collect()
    }
}
