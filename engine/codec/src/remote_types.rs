//! The encodings of the types that describe tiers and backups.

use highwater_types::{
    BackupFailure, BackupState, BackupSummary, CompactionState, Extent, LeaderEpoch, LogCopy,
    ObjectKind, ObjectName, ObjectWriter, Offset, RemoteLog, RunningBackup, StoreToken, Tier,
    TopicIdPartition, Verification, VerifyStep,
};

use crate::{fields, tagged};

tagged!(ObjectWriter {
    0 Tier { leader_epoch, sequence },
    1 Backup(id),
});

tagged!(ObjectKind {
    0 Chunk,
    1 Manifest,
});

fields!(ObjectName {
    writer: ObjectWriter,
    nonce: u64,
    kind: ObjectKind,
});

fields!(Extent {
    object: ObjectName,
    base: Offset,
    end: Offset,
    max_timestamp: i64,
    size: u64,
    stored_len: u64,
    table_len: u32,
});

fields!(RemoteLog {
    start: Offset,
    end: Offset,
    root: Option<Extent>,
    oldest: Option<Extent>,
    epochs: Vec<(LeaderEpoch, Offset)>,
});

fields!(Tier {
    sequence: u64,
    extended_in: LeaderEpoch,
    log: RemoteLog,
});

fields!(BackupState {
    last_id: u64,
    running: Option<RunningBackup>,
    last: Option<BackupSummary>,
    failure: Option<BackupFailure>,
});

fields!(StoreToken {
    generation: u64,
    nonce: u64,
});

fields!(RunningBackup {
    id: u64,
    started_ms: i64,
    is_scheduled: bool,
    is_full: bool,
    summary: Option<BackupSummary>,
});

fields!(BackupSummary {
    id: u64,
    started_ms: i64,
    finished_ms: i64,
    is_scheduled: bool,
    topic_count: u64,
    stored_len: u64,
    uploaded_len: u64,
    contents: ObjectName,
});

fields!(BackupFailure {
    id: u64,
    at_ms: i64,
    error: Option<String>,
});

fields!(LogCopy {
    tiered: RemoteLog,
    log: RemoteLog,
    leader_epoch: LeaderEpoch,
    compaction: CompactionState,
});
fields!(VerifyStep {
    next: Option<(u64, Offset)>,
    remaining_len: u64,
    damaged: Vec<(String, String)>,
});

fields!(Verification {
    backup: u64,
    at_ms: i64,
    damage: Vec<(TopicIdPartition, (Offset, Offset))>,
});
