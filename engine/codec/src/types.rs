//! The encodings of the structs and enums of `highwater-types`.

use bytes::Bytes;
use highwater_types::{
    AcquireSession, BrokerClock, BrokerId, CleanOffsets, ClockPeriod, ClockStep, CompactionState,
    ConnectionEnd, ConnectionId, DeletionInputs, DiskProblem, EndTransaction, Endpoint, EpochEnd,
    FetchResult, IsrChange, LeaderEpoch, LogEndReport, Offset, OnlineClient, Principal,
    ProducerEpoch, ProducerId, ProducerIdAndEpoch, ProducerPage, RebalancePhase, ReplicaPosition,
    SaveSession, SealedReport, SealedSegment, SegmentBoundary, SegmentNo, SessionInfo, SessionKey,
    SessionRequest, SessionResponse, SessionWill, TopicId, TopicIdPartition, TransactionSequence,
    UptimePeriod,
};

use crate::{converted, fields, tagged};

converted!(
    Principal,
    String,
    |it| it.user_name().expect("only users are encoded").to_owned(),
    |name| Some(Self::user(name))
);

fields!(DeletionInputs {
    settings: std::collections::BTreeMap<String, String>,
    volume_bytes: Option<u64>,
    wall_ms: i64,
});

fields!(ClockStep {
    from_ms: i64,
    to_ms: i64,
});

fields!(UptimePeriod {
    from_ms: i64,
    to_ms: i64,
});

fields!(ClockPeriod {
    first_ms: i64,
    last_ms: i64,
    continued_ms: i64,
    next_ms: i64,
    lead_ms: i64,
});

fields!(BrokerClock {
    last_step: ClockStep,
    periods: Vec<ClockPeriod>,
});

fields!(TopicIdPartition {
    topic: TopicId,
    partition: u32,
});

fields!(ProducerIdAndEpoch {
    id: ProducerId,
    epoch: ProducerEpoch,
});

fields!(TransactionSequence {
    coordinator_epoch: i32,
    number: u64,
});

fields!(EndTransaction {
    producer: ProducerIdAndEpoch,
    commit: bool,
    sequence: TransactionSequence,
});

fields!(ConnectionId {
    node: BrokerId,
    incarnation: u64,
    number: u64,
});

fields!(AcquireSession {
    connection: ConnectionId,
    previous: Option<ConnectionId>,
    clean_start: bool,
    expiry_s: u32,
    will: Option<SessionWill>,
    presence_address: Option<String>,
});

fields!(OnlineClient {
    key: SessionKey,
    address: String,
    broker: BrokerId,
});

fields!(SessionWill {
    delay_s: u32,
    message: Bytes,
});

fields!(SaveSession {
    connection: ConnectionId,
    number: u64,
    expiry_s: u32,
    subscriptions: Vec<(String, Option<Bytes>)>,
    progress: Option<Bytes>,
    end: Option<ConnectionEnd>,
    close_reason: Option<u8>,
});

fields!(SessionInfo {
    key: SessionKey,
    owner: ConnectionId,
    epoch: u32,
    disconnected_ms: Option<i64>,
    expiry_s: u32,
    has_will: bool,
    subscriptions: Bytes,
    progress: Bytes,
});

fields!(EpochEnd {
    epoch: LeaderEpoch,
    end_offset: Offset,
});

fields!(ProducerPage {
    from: ProducerId,
    next: Option<ProducerId>,
    snapshot: Bytes,
});

fields!(Endpoint {
    listener: String,
    host: String,
    port: u16,
});

fields!(LogEndReport {
    topic: TopicId,
    partition: u32,
    leader_epoch: LeaderEpoch,
    end: Offset,
});

fields!(IsrChange {
    topic: TopicId,
    partition: u32,
    leader_epoch: LeaderEpoch,
    partition_epoch: u32,
    in_sync: Vec<(BrokerId, u64)>,
});

fields!(ReplicaPosition {
    topic: TopicId,
    partition: u32,
    leader_epoch: LeaderEpoch,
    end: Offset,
    synced: Offset,
    last_epoch: Option<LeaderEpoch>,
    segment_start: Offset,
    next_segment: SegmentNo,
    high_watermark: Offset,
    log_start: Offset,
    compaction: CompactionState,
    replicas_clean: CleanOffsets,
    missing_producers: Option<ProducerId>,
    requests_restart: bool,
});

fields!(CompactionState {
    clean: Offset,
    purged: Offset,
    basis: Option<EpochEnd>,
    restart_epoch: LeaderEpoch,
});

fields!(CleanOffsets {
    lowest: Offset,
    highest: Offset,
});

fields!(SegmentBoundary {
    no: SegmentNo,
    start: Offset,
    created_ms: i64,
});

fields!(SealedReport {
    topic: TopicId,
    partition: u32,
    leader_epoch: LeaderEpoch,
    start: Offset,
    segments: Vec<SealedSegment>,
});

fields!(SealedSegment {
    no: SegmentNo,
    start: Offset,
    end: Offset,
    bytes: u32,
    crc: u32,
});

tagged!(FetchResult {
    1 Records { from, segment, high_watermark, log_start, compaction, replicas_clean, bytes },
    2 Diverged(leader),
    3 OutOfRange { start, end },
    4 NotLeader,
    5 Unavailable,
    6 Producers(page),
    7 Restart { start, restart_epoch },
});

tagged!(SessionRequest {
    1 Acquire(acquire),
    2 Save(save),
    3 Describe,
    4 Find,
    5 StartPresence { connection, address },
    6 ListOnline { partition, prefix },
    7 ReplaceWillCredential { connection, credential },
    8 Adopt { connection },
});

tagged!(SessionResponse {
    1 Acquired { epoch, resumed },
    2 OwnedBy(owner),
    3 Saved,
    4 WillPending,
    5 Fenced,
    6 TooManySessions,
    7 Described(session),
    8 Unavailable,
    9 Ambiguous,
    10 TooManyBytes,
    11 AcquiredWithoutPresence { epoch, resumed },
    12 Online { clients, next },
});

tagged!(ConnectionEnd {
    1 WithWill,
    2 WithoutWill,
    3 Rejected,
    4 Moved { grace_s },
});

tagged!(DiskProblem {
    1 Slow,
    2 Full,
});
tagged!(RebalancePhase {
    0 MovingReplicas,
    1 RemovingBrokers,
    2 ElectingLeaders,
    3 Completed,
    4 Cancelled,
});
