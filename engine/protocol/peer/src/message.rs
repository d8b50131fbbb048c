//! What nodes of a cluster say to each other. Its bytes are in `docs/format/peer.md`.

use bytes::Bytes;
use highwater_types::{BrokerId, LeaderEpoch, Offset, SegmentNo, TopicId};
pub use highwater_types::{ReplicaPosition, SealedSegment, SegmentPlace};

/// A question; each gets one [`Reply`], in any order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// Asks a node for its cluster and for the leader of its quorum. Nodes without a cluster
    /// answer, too.
    Look,
    /// Asks the quorum's leader to add the sender to the quorum, or to give it a vote.
    Join {
        /// Who asks.
        node: BrokerId,
        /// Where it listens for other nodes: `host:port`.
        address: String,
        /// True: the node is a learner and wants a vote. False: its data folder is empty or an
        /// older copy, and it wants to become a learner.
        voter: bool,
    },
    /// Registers a start of the sender. Repeated if the controller does not know that start.
    Register(Registration),
    /// Tells the controller that the sender is alive.
    Heartbeat(Heartbeat),
    /// Asks for other in-sync sets. Each change is decided on its own.
    Alter(Vec<InSyncChange>),
    /// Asks for producer ids that nobody ever had.
    ProducerIds,
    /// A client's request that only the receiver can answer, as the controller or a partition's
    /// leader.
    Forward {
        /// The client's address.
        client: String,
        /// The request without its length.
        frame: Bytes,
    },
    /// Asks a leader for what the sender's replicas lack. The answer waits until there is
    /// something.
    Fetch(ReplicaFetch),
    /// Reports segments that the sender, as their leader, sealed or deleted. Each report counts on
    /// its own.
    Sealed(Vec<SealedReport>),
    /// Asks for bytes of a sealed segment that is damaged at the sender.
    Segment(SegmentFetch),
    /// Asks for records that the sender lost, whichever segments have them at the receiver.
    Records {
        /// The topic.
        topic: TopicId,
        /// The partition.
        partition: u32,
        /// The first offset of the first wanted batch.
        from: Offset,
    },
    /// The sender's disk lost synced records of these partitions, or may have: its replicas do not
    /// count as complete.
    Lost(Vec<(TopicId, u32)>),
    /// The sender's disk cannot read these partitions: other replicas should lead them.
    Unread(Vec<(TopicId, u32)>),
    /// Asks where the receiver's logs of these partitions end.
    Ends(Vec<(TopicId, u32)>),
    /// The sender's logs of these partitions end before those of another complete replica: while
    /// that one is complete, they do not count as complete.
    Behind {
        /// The other replica.
        ahead: BrokerId,
        /// The partitions.
        partitions: Vec<(TopicId, u32)>,
    },
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// To [`Call::Look`].
    Seen {
        /// Who answers.
        node: BrokerId,
        /// The cluster's id; `None`: its folder is empty and it waits to be taken in.
        cluster: Option<String>,
        /// Who leads the metadata quorum, and where it listens, if that is known.
        leader: Option<(BrokerId, String)>,
    },
    /// To [`Call::Join`]: the quorum sends everything from now on.
    Joined,
    /// To [`Call::Register`], [`Call::Lost`], [`Call::Unread`] and [`Call::Behind`]: it was
    /// committed. After a registration, serve once this commit is applied.
    Registered {
        /// The commit's number.
        index: u64,
    },
    /// To [`Call::Heartbeat`].
    Heard {
        /// The broker's lease is not renewed, because it is fenced or its disk takes no metadata.
        fenced: bool,
        /// The broker is leaving, and leads nothing that another replica could lead.
        may_leave: bool,
    },
    /// To [`Call::Alter`] and [`Call::Sealed`], in their order.
    Altered(Vec<Result<(), AlterRefusal>>),
    /// To [`Call::ProducerIds`]: `[first, end)`.
    ProducerIds {
        /// The first id.
        first: i64,
        /// The id after the last one.
        end: i64,
    },
    /// To [`Call::Forward`]: the whole answer with its length. Empty: there is none, because the
    /// client wants none (acks=0) or its connection must be closed.
    Answer(Bytes),
    /// To [`Call::Fetch`]; partitions without news are left out.
    News(Vec<ReplicaNews>),
    /// To [`Call::Segment`]: at most 1 MiB of the segment's file; empty at its end. To
    /// [`Call::Records`]: whole stored batches, at least one, of about 1 MiB; empty at the log end.
    Piece(Bytes),
    /// To [`Call::Ends`], in its order. `None`: the log is not there, offline, or lacks records.
    Ends(Vec<Option<Offset>>),
    /// To any call: not here, or not now.
    Refused(PeerRefusal),
}

/// Something that needs no answer and may get lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A message of the metadata quorum.
    Quorum(Bytes),
    /// Positions that changed while a fetch is open, for example because records were synced.
    Progress(Vec<ReplicaPosition>),
}

/// Why a node does not do what another asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerRefusal {
    /// Ask the node that leads the metadata quorum, if it is known.
    NotController(Option<BrokerId>),
    /// The caller is not the registered start of its broker: register again.
    StaleIncarnation,
    /// It cannot be done now, and why: try again.
    Unavailable(String),
    /// It cannot be done, and why: an operator must act.
    Impossible(String),
}

/// Who a broker is and where it is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// Its number.
    pub node: BrokerId,
    /// Which of its starts this is.
    pub incarnation: u64,
    /// Where clients are told to connect.
    pub host: String,
    /// The port there.
    pub port: u16,
    /// Where it listens for other nodes: `host:port`; empty for a node that never has peers.
    pub address: String,
    /// The rack that it stands in, if that is known.
    pub rack: Option<String>,
    /// The broker has lost nothing since its last run: that stopped cleanly, or only the process
    /// died.
    pub clean: bool,
    /// The earlier starts that its data folder names; one of them was registered last. If the
    /// controller knows another one, the folder is an old copy. Empty: nothing is known.
    pub after: Vec<u64>,
}

/// A broker is alive, and how far it has applied metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The broker.
    pub node: BrokerId,
    /// Which of its starts.
    pub incarnation: u64,
    /// The last metadata commit that has taken effect there.
    pub acted: u64,
    /// It wants to stop: move its leaderships away.
    pub leaving: bool,
}

/// The leader of a partition wants another in-sync set, or resigns. Source: KIP-497, KIP-903.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InSyncChange {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The leadership that asks.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: u32,
    /// The new in-sync replicas, each with the start in which it caught up. A leader that is not
    /// among them resigns; if there are none, it may lack records that others have.
    pub in_sync: Vec<(BrokerId, u64)>,
}

/// What the leader of a partition says of its sealed segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedReport {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The leadership that reports.
    pub leader_epoch: LeaderEpoch,
    /// Its log start: segments before are deleted.
    pub start: Offset,
    /// New sealed segments, in order.
    pub segments: Vec<SealedSegment>,
}

/// The bytes that a replica lost. Only a segment with the same number, start and end has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentFetch {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The segment's number.
    pub no: SegmentNo,
    /// The offset that it starts at.
    pub start: Offset,
    /// The offset that the next one starts at.
    pub end: Offset,
    /// The first wanted byte of its file.
    pub at: u64,
}

/// Why the controller left the in-sync replicas as they are (kafka rule 45).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlterRefusal {
    /// No such partition: it was deleted.
    Unknown,
    /// The sender does not lead the partition in this epoch.
    Fenced,
    /// The partition has changed since: newer metadata is on its way to the sender.
    Outdated,
    /// A member may not be in sync: fenced, leaving, or started anew since it caught up.
    Ineligible,
}

/// A follower's request to a leader for many partitions.
///
/// The leader remembers the positions that came over a connection: a request names only those that
/// are new or have changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaFetch {
    /// About how many bytes of records the answer may have; one batch may pass it.
    pub bytes_max: u32,
    /// How long to wait for news, in ms.
    pub wait_ms: u32,
    /// Positions that are new or moved.
    pub positions: Vec<ReplicaPosition>,
    /// Partitions that are not followed any more.
    pub forgotten: Vec<(TopicId, u32)>,
}

/// News of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaNews {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The leader epoch of the position that is answered. A replica ignores news of another epoch.
    pub leader_epoch: LeaderEpoch,
    /// What is new.
    pub news: News,
}

/// What a leader tells a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// Records from the replica's end on, or changed watermarks, or a roll.
    Records {
        /// The log end that the replica had named.
        from: Offset,
        /// The segment that the bytes lie in, or that the leader's log goes on with at `from`.
        segment: SegmentPlace,
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start.
        log_start: Offset,
        /// Whole stored batches as the leader's file has them; may be empty.
        bytes: Bytes,
    },
    /// The logs differ before the replica's end: the largest epoch that the leader has at or below
    /// the replica's newest one, and where it ends there (kafka rule 34). Nothing else is told.
    Diverged {
        /// The epoch.
        epoch: LeaderEpoch,
        /// Its end in the leader's log.
        end: Offset,
    },
    /// The leader's log does not reach the replica's end, or starts behind it (kafka rule 39).
    OutOfRange {
        /// The leader's log start.
        start: Offset,
        /// The leader's log end.
        end: Offset,
    },
    /// The asked broker does not lead the partition in this epoch: wait for metadata.
    NotLeader,
    /// The leader cannot read now: ask again later.
    Unavailable,
}
