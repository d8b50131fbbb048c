//! The wire order of the fields of every peer message.
//!
//! Specified in `docs/format/peer.md`; a change here changes that page, the golden bytes and
//! [`PEER_VERSION`](super::PEER_VERSION). If a message has a field that is missing here, the code
//! does not compile.

use bytes::Bytes;
use highwater_types::TopicIdPartition;
use highwater_types::{
    AcquireSession, BrokerId, CleanOffsets, CompactionState, ConnectionEnd, ConnectionId,
    EndTransaction, Endpoint, EpochEnd, FetchResult, IsrChange, LeaderEpoch, LogEndReport, Offset,
    ProducerEpoch, ProducerId, ProducerIdAndEpoch, ProducerPage, SaveSession, SealedReport,
    SegmentNo, SessionInfo, SessionRequest, SessionResponse, SessionUser, SessionWill, TopicId,
    TransactionSequence,
};

use super::admin::{AccessQuery, AdminCall, MappingStatus, SessionDescription};
use super::browse::{
    ConnectedClient, SeekQuery, SeekResult, SeekTarget, SessionPage, SessionQuery, TreeChild,
    TreeLevel, TreeQuery, TreeSubscriber,
};
use super::fields::{Field, Input, Output, Tagged};
use super::view::{
    ConsumerMember, GroupDetails, GroupMember, GroupReport, GroupsPage, GroupsQuery,
    OffsetSelection, ReplicaQuery, ReplicaReport, StatusReport, TrafficReport, ViewCall, ViewReply,
};
use super::{
    AlterIsrErrorCode, Assignment, BadReason, Call, ClaimOutcome, ClientIdClaim, Heartbeat,
    MemberReport, MqttCall, NewTopic, Notice, PartitionFetchResponse, PeerRejection, Registration,
    ReplicaFetch, ReplicaPosition, Reply, RetainedQuery, SealedSegment, SegmentBoundary,
    SegmentFetch, SharedSubscriptionAction, SharedSubscriptionCall, SharedSubscriptionMember,
    SharedSubscriptionReply, TransactionCall, Verdict,
};

/// Implements `Field` for a struct: its fields in order.
macro_rules! fields {
    ($name:ident { $($field:ident: $kind:ty,)* }) => {
        impl Field for $name {
            const LEN_MIN: usize = 0 $(+ <$kind as Field>::LEN_MIN)*;

            fn put(&self, out: &mut Output) {
                let Self { $($field),* } = self;
                $($field.put(out);)*
            }

            fn take(input: &mut Input) -> Result<Self, BadReason> {
                $(let $field = <$kind as Field>::take(input)?;)*
                Ok(Self { $($field),* })
            }
        }
    };
}

/// Implements `Tagged` for an enum: the variant's tag, then its fields.
macro_rules! tagged {
    ($name:ident {
        $($tag:literal $variant:ident $({ $($field:ident),* })? $(($inner:ident))?,)*
    }) => {
        impl Tagged for $name {
            fn tag(&self) -> u8 {
                match self { $(Self::$variant { .. } => $tag,)* }
            }

            fn put_fields(&self, out: &mut Output) {
                let _ = &out;
                match self { $(
                    Self::$variant $({ $($field),* })? $(($inner))? => {
                        $($($field.put(out);)*)?
                        $($inner.put(out);)?
                    }
                )* }
            }

            fn take_fields(tag: u8, input: &mut Input) -> Result<Self, BadReason> {
                let _ = &input;
                match tag {
                    $($tag => {
                        $($(let $field = Field::take(input)?;)*)?
                        $(let $inner = Field::take(input)?;)?
                        Ok(Self::$variant $({ $($field),* })? $(($inner))?)
                    })*
                    _ => Err(BadReason::Tag(tag)),
                }
            }
        }
    };
}

/// Implements `Field` for boxes of these types. A generic impl would overlap with that for `Tagged`.
macro_rules! boxed {
    ($($name:ident),*) => { $(
        impl Field for Box<$name> {
            const LEN_MIN: usize = $name::LEN_MIN;

            fn put(&self, out: &mut Output) {
                (**self).put(out);
            }

            fn take(input: &mut Input) -> Result<Self, BadReason> {
                $name::take(input).map(Self::new)
            }
        }
    )* };
}

// The tags of calls, replies and notices are the kinds of their frames: 1 to 63, 64 to 127, 128
// to 191.
tagged!(Call {
    1 Discover,
    2 Join { node, address, voter },
    3 Register(registration),
    4 Heartbeat(heartbeat),
    5 AlterIsr(changes),
    6 ProducerIds,
    7 Forward { client, listener, user, is_exempt, frame },
    8 Fetch(fetch),
    9 Sealed(reports),
    10 Segment(fetch),
    11 Records { topic, partition, from },
    12 Lost(partitions),
    13 Unreadable(partitions),
    14 LogEndOffsets(reports),
    16 CreateTopics(topics),
    17 Append { partition, batch },
    18 Read { partition, from, bytes_max, wait_ms },
    19 CommittedEnd(partition),
    20 Mqtt(call),
    21 Transaction(call),
    22 CompactedRecords { partition, from, resolve_below },
    23 NextSequence { partition, producer },
    24 View(call),
    28 Seek(query),
    29 AppendOnce { partition, batch },
});

tagged!(Reply {
    64 Rejected(refusal),
    65 Discovered { node, cluster, leader },
    66 Joined,
    67 Registered { index },
    68 HeartbeatAck { fenced, may_leave },
    69 Altered(outcomes),
    70 ProducerIds { first, end },
    71 Forwarded(frame),
    72 Fetched(update),
    73 Chunk(bytes),
    75 Committed,
    76 SequenceGap,
    77 OutOfRange { start, end },
    78 Offsets(offsets),
    79 Claimed(outcomes),
    80 Retained { frames, next },
    81 Verified(verdict),
    82 CompactedRecords { compaction, bytes },
    83 Sequence(next),
    84 Session(response),
    85 Sessions(sessions),
    86 SharedSubscription(reply),
    89 Authorization { is_allowed, reason },
    90 Mapping(status),
    91 Copied(offsets),
    92 SessionDescriptions(sessions),
    93 SessionDeleted(existed),
    94 Denied(operation),
    95 View(reply),
    99 Positions(results),
    100 Unacknowledged(why),
    101 SessionPage(page),
    102 Tree(level),
});

tagged!(TransactionCall {
    1 Verify { id, producer, add, partitions },
    2 WriteMarker { partition, leader_epoch, end },
});

tagged!(Verdict {
    1 Current { sequence, missing },
    2 Fenced,
    3 UnknownProducer,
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

tagged!(MqttCall {
    1 Takeover(claims),
    2 Retained(query),
    3 CopiedOffsets(topics),
    4 Session { client_id, request },
    5 ListSessions { partition, after },
    6 SharedSubscription(call),
    7 CheckUser { client_id, user },
    8 Sessions(query),
    9 Tree(query),
    10 Admin(call),
    11 SkipRetained { partition, before },
});

tagged!(SessionRequest {
    1 Acquire(acquire),
    2 Save(save),
    3 Describe,
    4 User,
});

tagged!(SessionUser {
    1 Anonymous,
    2 Named(name),
    3 Broker,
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
    9 User(user),
    10 OtherUser,
});

fields!(ConnectionId {
    node: BrokerId,
    incarnation: u64,
    number: u64,
});

fields!(AcquireSession {
    connection: ConnectionId,
    user: SessionUser,
    previous: Option<ConnectionId>,
    clean_start: bool,
    expiry_s: u32,
    will: Option<SessionWill>,
});

fields!(SessionWill {
    delay_s: u32,
    message: Bytes,
});

fields!(SaveSession {
    connection: ConnectionId,
    number: u64,
    expiry_s: u32,
    subscriptions: Option<Bytes>,
    progress: Option<Bytes>,
    end: Option<ConnectionEnd>,
});

tagged!(ConnectionEnd {
    1 WithWill,
    2 WithoutWill,
    3 Rejected,
});

fields!(SessionInfo {
    client_id: String,
    owner: ConnectionId,
    user: SessionUser,
    epoch: u32,
    disconnected_ms: Option<i64>,
    expiry_s: u32,
    has_will: bool,
    subscriptions: Bytes,
    progress: Bytes,
});

fields!(SharedSubscriptionCall {
    filter: String,
    report: MemberReport,
    action: SharedSubscriptionAction,
});

fields!(MemberReport {
    member: u64,
    epoch: u32,
    received_below: u64,
    sent_below: u64,
    unacknowledged: Vec<u64>,
    denied: Vec<u64>,
});

tagged!(SharedSubscriptionAction {
    1 Join { member, starts },
    2 Poll(wait_ms),
    3 Disconnect(expiry_s),
    4 Leave,
    5 Return,
});

fields!(SharedSubscriptionMember {
    client_id: String,
    user: String,
    host: std::net::IpAddr,
    qos: u8,
    window: u16,
    expiry_s: Option<u32>,
});

tagged!(SharedSubscriptionReply {
    1 Assigned(assignments),
    2 Fenced,
    3 QuotaExceeded,
});

fields!(Assignment {
    serial: u64,
    partition: TopicIdPartition,
    offset: Offset,
    qos: u8,
});

boxed!(SessionRequest, SessionInfo, SharedSubscriptionCall);
boxed!(SeekQuery, SessionQuery, SessionPage, TreeQuery, TreeLevel);

tagged!(SeekTarget {
    1 Offset(offset),
    2 End,
    3 Time(timestamp),
});

fields!(SeekQuery {
    topic: TopicId,
    partitions: Vec<(u32, SeekTarget)>,
    is_backward: bool,
    wait_ms: u32,
});

fields!(SeekResult {
    offset: Offset,
    end: Offset,
    timestamp: Option<i64>,
});

fields!(SessionQuery {
    after: String,
    filter: String,
    is_exact: bool,
    limit: u32,
    partitions: Vec<u32>,
});

fields!(SessionPage {
    connected: Vec<ConnectedClient>,
    coordinated: Vec<SessionInfo>,
    last: Option<String>,
    is_partial: bool,
});

fields!(ConnectedClient {
    client_id: String,
    user: String,
    address: (std::net::IpAddr, u16),
    level: u8,
    in_flight_count: u32,
    queued_count: u64,
    is_lagging: bool,
    subscriptions: Vec<(String, u8)>,
});

fields!(TreeQuery {
    path: Option<String>,
    after: Option<String>,
    limit: u32,
    user: String,
    host: std::net::IpAddr,
    is_exempt: bool,
    has_retained: bool,
    partitions: Option<Vec<u32>>,
});

fields!(TreeLevel {
    message: Option<Bytes>,
    subscribers: Vec<TreeSubscriber>,
    children: Vec<(String, TreeChild)>,
    is_partial: bool,
});

fields!(TreeSubscriber {
    client_id: String,
    qos: u8,
    share: Option<String>,
});

fields!(TreeChild {
    retained_count: u64,
    subscription_count: u64,
    has_children: bool,
    preview: Option<(u32, Bytes)>,
});

tagged!(ClaimOutcome {
    1 Granted,
    2 Connecting,
    3 Connected(timestamp),
    4 OtherUser,
});

fields!(NewTopic {
    name: String,
    partitions: Option<u32>,
    replication: Option<u16>,
    configs: Vec<(String, Option<String>)>,
});

fields!(ClientIdClaim {
    client_id: String,
    timestamp: u64,
    node: BrokerId,
    user: SessionUser,
});

fields!(RetainedQuery {
    filter: String,
    after: String,
    starts: Vec<(TopicIdPartition, Offset)>,
    awaited: Vec<TopicId>,
});

tagged!(Notice {
    128 Quorum(message),
    129 Progress(positions),
});

tagged!(PeerRejection {
    1 NotController(controller),
    2 StaleIncarnation,
    3 Unavailable(why),
    4 Impossible(why),
});

// Tag 0 means that the change was accepted.
tagged!(AlterIsrErrorCode {
    1 Unknown,
    2 Fenced,
    3 Outdated,
    4 Ineligible,
});

fields!(EpochEnd {
    epoch: LeaderEpoch,
    end_offset: Offset,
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

fields!(Registration {
    node: BrokerId,
    incarnation: u64,
    endpoints: Vec<Endpoint>,
    address: String,
    rack: Option<String>,
    clean: bool,
    is_unverified: bool,
    after: Vec<u64>,
});

fields!(Heartbeat {
    node: BrokerId,
    incarnation: u64,
    published: u64,
    leaving: bool,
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

fields!(ReplicaFetch {
    bytes_max: u32,
    throttled_bytes_max: u32,
    wait_ms: u32,
    positions: Vec<ReplicaPosition>,
    forgotten: Vec<TopicIdPartition>,
});

fields!(PartitionFetchResponse {
    topic: TopicId,
    partition: u32,
    leader_epoch: LeaderEpoch,
    is_compressed: bool,
    result: FetchResult,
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

fields!(SegmentFetch {
    topic: TopicId,
    partition: u32,
    no: SegmentNo,
    start: Offset,
    end: Offset,
    at: u64,
});

impl Field for Result<(), AlterIsrErrorCode> {
    const LEN_MIN: usize = 1;

    fn put(&self, out: &mut Output) {
        match self {
            Ok(()) => 0_u8.put(out),
            Err(rejection) => rejection.put(out),
        }
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        match u8::take(input)? {
            0 => Ok(Ok(())),
            tag => AlterIsrErrorCode::take_fields(tag, input).map(Err),
        }
    }
}

tagged!(AdminCall {
    1 DescribeMapping,
    2 ListSessions { after },
    3 DescribeSession(client_id),
    4 DeleteSession(client_id),
    5 Authorize(query),
    6 SkipRetained { topic, partition, before },
});

tagged!(ViewCall {
    1 Status,
    2 Replicas(queries),
    3 Groups(query),
    4 Group(id),
});

tagged!(ViewReply {
    1 Status(status),
    2 Replicas(reports),
    3 Groups(page),
    4 Group(details),
});

tagged!(OffsetSelection {
    1 None,
    2 Topic(id),
    3 All,
});

boxed!(StatusReport, GroupsQuery, GroupsPage, GroupDetails);

fields!(StatusReport {
    version: String,
    started_ms: i64,
    time_ms: i64,
    log_bytes: u64,
    disk_free_bytes: Option<u64>,
    disk_total_bytes: Option<u64>,
    is_disk_full: bool,
    fsync_count: u64,
    fsync_us: u64,
    kafka: TrafficReport,
    mqtt: TrafficReport,
});

fields!(TrafficReport {
    connections: u64,
    records_in: u64,
    bytes_in: u64,
    bytes_out: u64,
});

fields!(ReplicaQuery {
    partition: TopicIdPartition,
    committed: Vec<Offset>,
});

fields!(ReplicaReport {
    partition: TopicIdPartition,
    is_leader: bool,
    log_start: Offset,
    last_stable: Offset,
    high_watermark: Offset,
    log_end: Offset,
    bytes: u64,
    timestamps: Vec<(Offset, Option<i64>)>,
});

fields!(GroupsQuery {
    partitions: Vec<u32>,
    after: Option<(u32, String)>,
    offsets: OffsetSelection,
});

fields!(GroupsPage {
    groups: Vec<GroupReport>,
    is_complete: bool,
    next: Option<(u32, String)>,
});

fields!(GroupReport {
    id: String,
    group_type: String,
    state: String,
    protocol_type: String,
    member_count: u32,
    offsets: Vec<(TopicId, Vec<(u32, Offset)>)>,
});

fields!(GroupDetails {
    group: GroupReport,
    assignor: String,
    generation: i32,
    assignment_epoch: Option<i32>,
    members: Vec<GroupMember>,
});

fields!(GroupMember {
    id: String,
    instance_id: Option<String>,
    client_id: String,
    host: String,
    assignment: Bytes,
    consumer: Option<ConsumerMember>,
});

fields!(ConsumerMember {
    epoch: i32,
    is_classic: bool,
    assigned: Vec<(TopicId, Vec<u32>)>,
    target: Vec<(TopicId, Vec<u32>)>,
});

fields!(AccessQuery {
    user: String,
    host: Option<String>,
    client_id: String,
    resource_type: u8,
    name: String,
    operation: u8,
});

fields!(SessionDescription {
    client_id: String,
    user: String,
    broker: BrokerId,
    disconnected_ms: Option<i64>,
    expiry_s: u32,
    epoch: u32,
    has_will: bool,
    subscriptions: Vec<(String, u8)>,
    in_flight_count: u32,
    unreleased_count: u32,
    backlog: u64,
    is_backlog_exact: bool,
    deleted_offsets: u64,
});

fields!(MappingStatus {
    active: String,
    configured: Option<String>,
    pending: Vec<(String, u32)>,
});
