//! The messages of the peer protocol. Their encoding is specified in `docs/format/peer.md`.

use bytes::Bytes;
use highwater_types::TopicIdPartition;
use highwater_types::{
    BrokerId, CompactionState, Endpoint, FetchResult, IsrChange, LeaderEpoch, LogEndReport, Offset,
    ProducerIdAndEpoch, SealedReport, SegmentNo, SessionInfo, SessionResponse, TopicId,
};
pub use highwater_types::{ReplicaPosition, SealedSegment, SegmentBoundary};

use crate::{ClaimOutcome, MqttCall, SharedSubscriptionReply, TransactionCall, Verdict};

/// A request. Each gets one [`Reply`]; replies may arrive in any order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Requests the receiver's cluster id and quorum leader. Nodes without a cluster respond too.
    Discover,
    /// Asks the quorum leader to add the sender as a learner, or to promote it to voter.
    Join {
        /// The sender's node id.
        node: BrokerId,
        /// The sender's peer address: `host:port`.
        address: String,
        /// If true, the sender is a learner and requests promotion. If false, its data directory is
        /// empty or an old copy, and it asks to become a learner.
        voter: bool,
    },
    /// Registers the sender's incarnation. Repeated if the controller does not know that
    /// incarnation. Kafka: BrokerRegistration.
    Register(Registration),
    /// Reports to the controller that the sender is alive. Kafka: BrokerHeartbeat.
    Heartbeat(Heartbeat),
    /// Requests ISR changes, each of which is decided separately. Kafka: AlterPartition.
    AlterIsr(Vec<IsrChange>),
    /// Requests a block of unused producer ids. Kafka: AllocateProducerIds.
    ProducerIds,
    /// A client request that only the receiver can handle, as the controller or as a partition
    /// leader.
    Forward {
        /// The client's address.
        client: String,
        /// The name of the listener that the client is connected to.
        listener: String,
        /// The user as whom the client has authenticated.
        user: String,
        /// Whether the sender applies no ACLs to this user. The receiver may still apply them.
        is_exempt: bool,
        /// The request without its length prefix.
        frame: Bytes,
    },
    /// A follower fetch. The leader delays the response until it has something to return or the
    /// wait time expires.
    Fetch(ReplicaFetch),
    /// Reports segments that the sender sealed or deleted as leader. Each report is decided
    /// separately.
    Sealed(Vec<SealedReport>),
    /// Requests raw bytes of a sealed segment that is corrupt on the sender.
    Segment(SegmentFetch),
    /// Requests records that the sender lost, regardless of the receiver's segment boundaries.
    Records {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: u32,
        /// The base offset of the first requested batch.
        from: Offset,
    },
    /// Like [`Call::Records`], if the log of the sender or the receiver is compacted.
    CompactedRecords {
        /// The topic and partition.
        partition: TopicIdPartition,
        /// An offset in the first requested batch.
        from: Offset,
        /// Below this offset, the receiver removes aborted records and clears the transactional
        /// flag of committed ones.
        resolve_below: Offset,
    },
    /// Reports that the sender lost, or may have lost, fsynced records of these partitions: its
    /// replicas no longer count as having all committed records.
    Lost(Vec<TopicIdPartition>),
    /// Reports that the sender cannot read these partitions: other replicas should lead them.
    Unreadable(Vec<TopicIdPartition>),
    /// Reports the log end offsets of the sender's unverified replicas to the controller.
    LogEndOffsets(Vec<LogEndReport>),
    /// Asks the controller to create topics that a broker needs. Errors of single topics are not
    /// reported: the sender looks for the topics in its metadata.
    CreateTopics(Vec<NewTopic>),
    /// Asks a partition's leader to append a batch with acks=all.
    Append {
        /// The topic and partition.
        partition: TopicIdPartition,
        /// One stored batch, with the CRCs of this partition and any base offset.
        batch: Bytes,
    },
    /// Reads committed batches from a partition's leader.
    Read {
        /// The topic and partition.
        partition: TopicIdPartition,
        /// The first batch contains this offset.
        from: Offset,
        /// Limit on the bytes of the response; a single batch may exceed it.
        bytes_max: u32,
        /// How long the leader may wait for records, in milliseconds.
        wait_ms: u32,
    },
    /// Requests the log end offset of a partition's leader, once that offset is committed, or the
    /// last stable offset if that is lower.
    CommittedEnd(TopicIdPartition),
    /// Asks a partition's confirmed leader for the next sequence number of a producer, once the
    /// producer's batches are committed.
    NextSequence {
        /// The topic and partition.
        partition: TopicIdPartition,
        /// The producer.
        producer: ProducerIdAndEpoch,
    },
    /// A request for the state of the receiver's replicas and groups.
    View(crate::view::ViewCall),
    /// Asks the leader of some partitions where reads start and end.
    Seek(Box<crate::SeekQuery>),
    /// Like [`Call::Append`], for a caller that does not retry and needs the offset.
    AppendOnce {
        /// The topic and partition.
        partition: TopicIdPartition,
        /// As in [`Call::Append`].
        batch: Bytes,
    },
    /// A request for the receiver's MQTT front end.
    Mqtt(MqttCall),
    /// A request between a transaction coordinator and a partition leader.
    Transaction(TransactionCall),
}

/// A topic to create, with automatic replica placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// The name.
    pub name: String,
    /// The partition count; `None` for the default.
    pub partitions: Option<u32>,
    /// The replication factor; `None` for the default.
    pub replication: Option<u16>,
    /// The setting overrides.
    pub configs: Vec<(String, Option<String>)>,
}

/// The response to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// Response to [`Call::Discover`].
    Discovered {
        /// The responder's node id.
        node: BrokerId,
        /// The cluster id; `None` if the responder's data directory is empty and it is waiting to
        /// join.
        cluster: Option<String>,
        /// The leader of the metadata quorum and its peer address, if known.
        leader: Option<(BrokerId, String)>,
    },
    /// Response to [`Call::Join`]: the quorum replicates to the sender from now on.
    Joined,
    /// Response to [`Call::Register`], [`Call::Lost`], [`Call::Unreadable`] and
    /// [`Call::LogEndOffsets`]: the change was committed. After a registration, the broker must
    /// apply this commit before it serves clients.
    Registered {
        /// The commit index.
        index: u64,
    },
    /// Response to [`Call::Heartbeat`].
    HeartbeatAck {
        /// The broker's lease is not renewed, because it is fenced, its disk is stalled on metadata
        /// writes, or it has not applied the loss of a leadership.
        fenced: bool,
        /// The broker is shutting down and no longer leads any partition that another replica could
        /// lead.
        may_leave: bool,
    },
    /// Response to [`Call::AlterIsr`] and [`Call::Sealed`]: one result per entry, in request order.
    Altered(Vec<Result<(), AlterIsrErrorCode>>),
    /// Response to [`Call::ProducerIds`]: the range `[first, end)`.
    ProducerIds {
        /// The first id.
        first: i64,
        /// The id after the last one.
        end: i64,
    },
    /// Response to [`Call::Forward`]: the client response with its length prefix. Empty if the
    /// client expects none (acks=0) or its connection must be closed.
    Forwarded(Bytes),
    /// Response to [`Call::Fetch`]. Partitions with nothing to return are omitted.
    Fetched(Vec<PartitionFetchResponse>),
    /// Response to [`Call::Segment`]: at most 1 MiB of the segment file, empty at its end. Response
    /// to [`Call::Records`]: about 1 MiB of whole stored batches, at least one; empty at the log
    /// end. Response to [`Call::Read`]: whole stored batches, none if the wait time expired.
    Chunk(Bytes),
    /// Response to [`Call::CompactedRecords`]. Without batches, also the response of a compacted
    /// replica to [`Call::Segment`] and [`Call::Records`].
    CompactedRecords {
        /// The compaction state of the batches.
        compaction: CompactionState,
        /// About 1 MiB of whole stored batches; none if their transaction is still open.
        bytes: Bytes,
    },
    /// Response to [`Call::CreateTopics`] and [`Call::Append`]: the change is committed. Response
    /// to [`TransactionCall::WriteMarker`]: the marker is durable, or a later one has replaced it.
    Committed,
    /// Response to [`Call::Append`]: the confirmed leader lacks the producer's previous batch.
    SequenceGap,
    /// Response to [`Call::Read`]: the offset is outside the log.
    OutOfRange {
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// Response to [`Call::CommittedEnd`] and [`Call::AppendOnce`], with one offset.
    Offsets(Vec<Offset>),
    /// Response to [`Call::Seek`], in request order and as of before the wait. `None` if the
    /// receiver does not lead the partition.
    Positions(Vec<Option<crate::SeekResult>>),
    /// Response to [`Call::AppendOnce`]: the batch may be in the log. Has the reason.
    Unacknowledged(String),
    /// Response to [`MqttCall::Sessions`].
    SessionPage(Box<crate::SessionPage>),
    /// Response to [`MqttCall::Tree`].
    Tree(Box<crate::TreeLevel>),
    /// Response to [`MqttCall::Takeover`], in request order.
    Claimed(Vec<ClaimOutcome>),
    /// Response to [`MqttCall::Retained`].
    Retained {
        /// The frames of the messages, ordered by topic name.
        frames: Bytes,
        /// The topic name after which the next page starts; `None` on the last page.
        next: Option<String>,
    },
    /// Response to [`Call::NextSequence`]; 0 if the leader has no batch of that producer epoch.
    Sequence(i32),
    /// Response to [`Call::View`].
    View(crate::view::ViewReply),
    /// Response to [`MqttCall::Session`].
    Session(SessionResponse),
    /// Response to [`MqttCall::ListSessions`]; empty after the last page.
    Sessions(Vec<SessionInfo>),
    /// Response to [`MqttCall::SharedSubscription`].
    SharedSubscription(SharedSubscriptionReply),
    /// Response to [`TransactionCall::Verify`].
    Verified(Verdict),
    /// Response to [`MqttCall::CopiedOffsets`].
    Copied(Vec<(TopicIdPartition, Offset)>),
    /// Response to [`crate::AdminCall::Authorize`].
    Authorization {
        /// Whether the operation is allowed.
        is_allowed: bool,
        /// The deciding ACL or setting, as a clause for an operator.
        reason: String,
    },
    /// Response to [`crate::AdminCall::DescribeMapping`].
    Mapping(crate::MappingStatus),
    /// Response to [`crate::AdminCall::ListSessions`] and [`crate::AdminCall::DescribeSession`];
    /// empty after the last page, or if there is no such session.
    SessionDescriptions(Vec<crate::SessionDescription>),
    /// Response to [`crate::AdminCall::DeleteSession`]: whether the session existed.
    SessionDeleted(bool),
    /// Response to an [`crate::AdminCall`] that the ACLs do not allow: the code, as in CreateAcls,
    /// of the operation on the cluster that it needs.
    Denied(u8),
    /// Response to any call: the request was rejected.
    Rejected(PeerRejection),
}

/// A one-way message, which may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A Raft message of the metadata quorum.
    Quorum(Bytes),
    /// Follower positions that changed while a fetch is in flight, for example after an fsync.
    Progress(Vec<ReplicaPosition>),
}

/// Why a node rejected a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerRejection {
    /// The receiver is not the controller: retry at the given quorum leader, if known.
    NotController(Option<BrokerId>),
    /// The caller is not the registered incarnation of its broker: register again.
    StaleIncarnation,
    /// A transient failure, with its reason: retry.
    Unavailable(String),
    /// A permanent failure, with its reason: an operator must act.
    Impossible(String),
}

/// A broker's identity and addresses, as registered with the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The node id.
    pub node: BrokerId,
    /// The incarnation id.
    pub incarnation: u64,
    /// The advertised address of each Kafka listener.
    pub endpoints: Vec<Endpoint>,
    /// The peer address, `host:port`; empty for a single-node broker.
    pub address: String,
    /// The broker's rack, if configured.
    pub rack: Option<String>,
    /// The broker has lost no data since its previous run: it shut down cleanly, or only the
    /// process crashed.
    pub clean: bool,
    /// The logs were recovered without knowing where they should end, as after a crash.
    pub is_unverified: bool,
    /// The earlier incarnations recorded in the data directory. If the last registered incarnation
    /// is not among them, the directory is an old copy. Empty if unknown.
    pub after: Vec<u64>,
}

/// A broker's heartbeat, with its metadata progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The broker.
    pub node: BrokerId,
    /// The broker's incarnation id.
    pub incarnation: u64,
    /// The last metadata commit that has taken effect on the broker.
    pub published: u64,
    /// The broker requests a controlled shutdown: move its leaderships away.
    pub leaving: bool,
}

/// A request for raw bytes of a segment. Only a segment with the same number and offset range
/// matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentFetch {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The segment's number.
    pub no: SegmentNo,
    /// The segment's start offset.
    pub start: Offset,
    /// The start offset of the next segment.
    pub end: Offset,
    /// The file position of the first requested byte.
    pub at: u64,
}

/// Why the controller rejected an ISR change; modelled on the error codes of Kafka's AlterPartition
/// (KIP-903).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlterIsrErrorCode {
    /// No such partition: it was deleted.
    Unknown,
    /// The sender does not lead the partition in this epoch.
    Fenced,
    /// The partition epoch is stale: newer metadata is on its way to the sender.
    Outdated,
    /// A proposed member is ineligible: it is fenced, shutting down, or has restarted since it
    /// caught up.
    Ineligible,
}

/// A follower's fetch request for many partitions.
///
/// The leader remembers the positions sent over each connection, so a request lists only new and
/// changed ones, like an incremental fetch in Kafka.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaFetch {
    /// Approximate limit on the record bytes in the response; a single batch may exceed it.
    pub bytes_max: u32,
    /// The same limit for the partitions that the follower's replication throttle applies to. With
    /// 0 they are left out; `u32::MAX` means that no rate is set.
    pub throttled_bytes_max: u32,
    /// How long the leader may wait for new data, in milliseconds.
    pub wait_ms: u32,
    /// New and changed positions.
    pub positions: Vec<ReplicaPosition>,
    /// Partitions that the sender no longer follows.
    pub forgotten: Vec<TopicIdPartition>,
}

/// One partition's part of the response to a follower fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionFetchResponse {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The leader epoch of the position that this responds to. A follower ignores a response for
    /// another epoch.
    pub leader_epoch: LeaderEpoch,
    /// The result of the fetch.
    pub result: FetchResult,
    /// The bytes of [`FetchResult::Records`] are one compressed block (`docs/format/packed.md`).
    pub is_compressed: bool,
}
