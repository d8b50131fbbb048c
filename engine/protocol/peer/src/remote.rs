//! The requests of backups and tiered storage (ADR 43). Those with keys from 460 on are admin
//! requests too.

use highwater_codec::{encoded, tagged};
use highwater_types::{
    BackupState, BackupSummary, LeaderEpoch, LogCopy, Offset, Tier, TopicIdPartition, Verification,
    VerifyCursor, VerifyStep,
};

use crate::message;

message! {
    /// Asks the controller to replace a tier. The response is whether it did.
    key 40, version 1: CommitTier {
        /// The partition.
        pub partition: TopicIdPartition,
        /// Must be the partition's current leader epoch.
        pub leader_epoch: LeaderEpoch,
        /// Its sequence number must follow the current one.
        pub tier: Tier,
    } -> bool;

    /// Asks a leader to add at most one chunk to a backup. The controller keeps the state.
    key 41, version 1: CopyPartition {
        /// The id of the running backup.
        pub backup: u64,
        /// The partition.
        pub partition: TopicIdPartition,
        /// The epoch in which the receiver must lead.
        pub leader_epoch: LeaderEpoch,
        /// From the previous response, or else from the previous backup.
        pub copy: LogCopy,
        /// From the previous response in this leader epoch.
        pub cut: Option<Cut>,
    } -> CopyStep;

    /// Asks whether the receiver finds an object that the sender has just written.
    key 42, version 1: ReadProbe {
        /// A `file://` URL that is about to be set; `None` for the receiver's own stores.
        pub url: Option<String>,
        /// The number in the object's name.
        pub nonce: u64,
    } -> bool;

    /// Asks the controller to store the result of a verification.
    key 43, version 1: RecordVerification {
        /// The result.
        pub verification: Verification,
    } -> ();

    /// Makes a transaction coordinator begin no commit for a few seconds. A repeat renews that. The
    /// response is whether all commits that have begun have their markers. From level 3 on.
    key 44, version 1: HoldCommits(pub CommitHold) -> bool;

    /// Ends the hold. The response is whether no commit has begun since it was requested.
    key 45, version 1: ReleaseCommits(pub CommitHold) -> bool;

    /// Starts a backup, and returns its id. Returns `None` while another one is running.
    key 440, version 1: CreateBackup {
        /// Whether to copy everything again, instead of referring to the previous backup.
        pub is_full: bool,
    } -> Option<u64>;

    /// Requests the state of the running backup and the last one.
    key 441, version 1: DescribeBackup {} -> BackupStatus;

    /// Lists the backups in the object store by id, each with its summary or why that is unreadable.
    key 442, version 1: ListBackups {} -> Vec<(u64, Result<BackupSummary, String>)>;

    /// Deletes a backup, or cancels the running one. The response is whether it existed.
    key 443, version 1: DeleteBackup {
        /// The backup.
        pub id: u64,
    } -> bool;

    /// Downloads and checks the objects of a backup for a few seconds. The client keeps the state.
    key 444, version 1: VerifyBackup {
        /// The backup.
        pub id: u64,
        /// From the previous response.
        pub cursor: VerifyCursor,
    } -> VerifyStep;

    /// Makes the cluster take the object store from a copy of it. The response is whether it owns the
    /// store already; repeat the request until it does.
    key 445, version 1: TakeOverStore {} -> bool;
}

/// Where the copy of a partition ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Not known until the last stable offset reaches this offset, an earlier high watermark.
    Pending(Offset),
    /// At this offset, or later if compaction has relied on later records.
    At(Offset),
    /// In a request: take the cut now, and upload nothing yet. From level 3 on.
    Now,
    /// The response to [`Cut::Now`]. The copy ends later only if the log has changed too much meanwhile.
    Exactly(Offset),
}

tagged!(Cut {
    0 Pending(offset),
    1 At(offset),
    2 Now,
    3 Exactly(offset),
});

encoded! {
    /// One hold of the commits of one transaction coordinator.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct CommitHold {
        /// A partition of `__transaction_state`.
        pub partition: u32,
        /// The epoch in which the receiver must lead it.
        pub leader_epoch: LeaderEpoch,
        /// A random number.
        pub id: u64,
    }
}

encoded! {
    /// The response to [`CopyPartition`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct CopyStep {
        /// What is copied so far.
        pub copy: LogCopy,
        /// Where the copy ends.
        pub cut: Cut,
        /// The length of the new chunk, or 0.
        pub uploaded_len: u64,
        /// Whether the copy is complete.
        pub is_done: bool,
    }
}

encoded! {
    /// The response to [`DescribeBackup`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BackupStatus {
        /// The URL to which the controller writes backups.
        pub url: Option<String>,
        /// The running backup, the last one and the last failure.
        pub state: BackupState,
        /// How far the running backup is.
        pub progress: BackupProgress,
    }
}

encoded! {
    /// How far a backup is. A new controller begins again.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct BackupProgress {
        /// The partitions that are copied.
        pub partitions_done: u64,
        /// All partitions.
        pub partitions_total: u64,
        /// The length of the new chunks.
        pub uploaded_len: u64,
        /// What the backup is waiting for.
        pub blocked_by: Option<String>,
    }
}
