//! The read-only requests with which a broker collects the state of the cluster.
//!
//! The receiver applies no ACLs; the sender filters what it shows to a user.

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_protocol_admin::health::Detail;
use highwater_protocol_peer::{encoded, message, tagged};
use highwater_types::{BrokerId, MissedOffsets, Offset, TopicId, TopicIdPartition};

message! {
    /// Requests the receiver's version, disk usage and counters.
    key 300, version 1: DescribeStatus {} -> Box<StatusReport>;

    /// Requests the offsets of the receiver's replicas. The response omits the partitions of which
    /// it has no open replica.
    key 301, version 1: DescribeReplicas(pub Vec<ReplicaQuery>) -> Vec<ReplicaReport>;

    /// Requests one page of the groups that the receiver coordinates.
    key 302, version 2: GroupsQuery {
        /// Partitions of `__consumer_offsets`, in ascending order.
        pub partitions: Vec<u32>,
        /// [`GroupsPage::next`] of the previous page.
        pub after: Option<(u32, String)>,
        /// Which committed offsets to include.
        pub offsets: OffsetSelection,
    } -> (GroupsPage, CompleteCounts);

    /// Requests the group with this id from its coordinator. The response is `None` if it does not
    /// exist.
    key 303, version 2: DescribeGroup(pub String) -> (Option<Box<GroupDetails>>, CompleteCounts);

    /// Requests what only the receiver knows about its health, and about the topics that it leads.
    key 304, version 5: DescribeBrokerHealth {} -> (BrokerHealth, TopicHealth);

    /// Requests what waits for push links and bridges on the receiver's volume, unless they all keep up,
    /// and what links have missed. It is sent from cluster level 3 on.
    key 308, version 1: DescribeLinkBacklog {} -> (Option<BacklogHealth>, MissedOffsets);
}

/// By share group and partition: how many offsets after the start offset are accepted, rejected or
/// archived. Source: KIP-1226.
pub type CompleteCounts = BTreeMap<String, BTreeMap<TopicIdPartition, u64>>;

encoded! {
    /// One broker's input to the health rules. The default has no problem.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct BrokerHealth {
        /// Whether appends are rejected for lack of space.
        pub is_disk_full: bool,
        /// The number of replicas that could not be opened, or whose last write failed.
        pub offline_replicas: u64,
        /// The number of replicas with a corrupt segment that has not been repaired.
        pub corrupt_replicas: u64,
        /// The number of stored MQTT sessions with unread messages that the retention budget
        /// deletes next.
        pub sessions_at_risk: u64,
        /// Why a topic that MQTT needs cannot be created. It names no topic.
        pub mqtt_topic_error: Option<String>,
        /// The bridges that cannot reach their remote brokers.
        pub failing_bridges: Vec<FailingBridge>,
        /// `default.replication.factor`.
        pub default_replication_factor: u32,
        /// The ids in `cluster.nodes`.
        pub listed_nodes: Vec<BrokerId>,
        /// The name of each security setting, with a digest of its value.
        pub security_digests: Vec<(String, u64)>,
        /// Whether its volume has no room for what the other replicas keep in the retention budget.
        pub exceeds_volume: bool,
        /// If its replicas will fill the disk before they reach `retention.bytes`: the bytes that they
        /// need at their limits, and the bytes that they can have.
        pub retention_shortage: Option<(u64, u64)>,
        /// Whether files of deleted partitions or segments could not be removed.
        pub has_failed_removals: bool,
        /// Its system's clock, in ms since the Unix epoch.
        pub wall_ms: i64,
        /// The time on which a majority of the clocks last agreed, as far as it knows, advanced until now.
        pub majority_wall_ms: Option<i64>,
        /// The reason codes of the problems with its TLS files.
        pub tls_problems: Vec<String>,
        /// The limits that rejected or delayed clients in the last minute.
        pub reached_limits: Vec<String>,
        /// The size of its state, if that exceeds its limit.
        pub exceeded_limits: Vec<String>,
        /// The bytes of state that others may still replicate to it.
        pub replicated_room_bytes: u64,
        /// The activities that currently fail on the object store, each with its error, which may name topics and buckets.
        pub failing_store_activities: Vec<(String, String)>,
        /// Whether a topic is tiered, although this broker has no `remote.storage.url`.
        pub lacks_store: bool,
        /// The brokers that it reaches only through the controller.
        pub relayed_brokers: Vec<BrokerId>,
        /// Why its last call of the login hook failed, if that was in the last minute.
        pub login_hook_failure: Option<String>,
    }
}

encoded! {
    /// The problems of single topics that one broker has found as a partition leader.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct TopicHealth {
        /// By topic: the number of recently produced records that no MQTT subscriber can get.
        pub unmappable_records: Vec<(String, u64)>,
        /// By source topic: why a share group cannot write its dead letters.
        pub blocked_dead_letters: Vec<(String, String)>,
        /// The links to other clusters that fail or are blocked on this broker.
        pub unhealthy_links: Vec<LinkHealth>,
    }
}

encoded! {
    /// The problems of one link on one broker.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LinkHealth {
        /// The link's name.
        pub name: String,
        /// Why its requests to the other cluster fail, if they do.
        pub failure: Option<String>,
        /// The number of partitions, topics and groups that need an operator.
        pub problem_count: u64,
        /// The first few of those partitions and topics.
        pub first_problems: Vec<Detail>,
    }
}

encoded! {
    /// The records on one broker's volume that wait for push links.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BacklogHealth {
        /// Their size.
        pub bytes: u64,
        /// The topics whose links lag, or whose writers are held back.
        pub topics: Vec<String>,
        /// The seconds until writers are held back; `None` if the backlog does not grow.
        pub seconds_left: Option<u64>,
        /// Whether writers are held back.
        pub holds_writers_back: bool,
    }
}

encoded! {
    /// An MQTT bridge that is not connected, or waits at a rejected message.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct FailingBridge {
        /// The bridge's name.
        pub name: String,
        /// Why its last connection or attempt failed.
        pub cause: String,
        /// The number of messages that it has not forwarded.
        pub backlog: u64,
        /// If false, `backlog` is a lower bound.
        pub is_backlog_exact: bool,
    }
}

encoded! {
    /// A broker's version, disk usage and counters.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct StatusReport {
        /// The release.
        pub version: String,
        /// When the broker started, in ms since the Unix epoch. The counters start there.
        pub started_ms: i64,
        /// When the counters were read.
        pub time_ms: i64,
        /// The size of all its replicas.
        pub log_bytes: u64,
        /// The free space of the data directory's file system, if known.
        pub disk_free_bytes: Option<u64>,
        /// The size of that file system, if known.
        pub disk_total_bytes: Option<u64>,
        /// Whether writes are rejected because free space is low.
        pub is_disk_full: bool,
        /// The number of fsyncs.
        pub fsync_count: u64,
        /// Their total duration in microseconds.
        pub fsync_us: u64,
        /// The traffic of Kafka clients.
        pub kafka: TrafficReport,
        /// The traffic of MQTT clients.
        pub mqtt: TrafficReport,
    }
}

encoded! {
    /// The traffic of one client protocol.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct TrafficReport {
        /// Open connections.
        pub connections: u64,
        /// Records received.
        pub records_in: u64,
        /// Bytes received.
        pub bytes_in: u64,
        /// Bytes sent.
        pub bytes_out: u64,
    }
}

encoded! {
    /// One partition of [`DescribeReplicas`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ReplicaQuery {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// The offsets for which a leader reports [`ReplicaReport::timestamps`].
        pub committed: Vec<Offset>,
    }
}

encoded! {
    /// The offsets and size of one replica.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ReplicaReport {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// Whether the offsets are those of the partition: the replica is the leader, holds a lease and
        /// knows the high watermark.
        pub is_leader: bool,
        /// The log start offset.
        pub log_start: Offset,
        /// The last stable offset.
        pub last_stable: Offset,
        /// The high watermark.
        pub high_watermark: Offset,
        /// The log end offset.
        pub log_end: Offset,
        /// The size of the log.
        pub bytes: u64,
        /// For the offsets of [`ReplicaQuery::committed`], in the same order: the timestamp of the first
        /// record that a `read_committed` consumer gets from there, or `None` if it gets none. An offset
        /// is omitted if the leader could not read that record in time.
        pub timestamps: Vec<(Offset, Option<i64>)>,
    }
}

/// A subset of the committed offsets of each group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSelection {
    /// No offsets.
    None,
    /// Those of one topic. Groups that have none are omitted.
    Topic(TopicId),
    /// All offsets.
    All,
}

tagged!(OffsetSelection {
    1 None,
    2 Topic(id),
    3 All,
});

encoded! {
    /// Groups in the order of their partition of `__consumer_offsets`, then of their id.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct GroupsPage {
        /// The groups.
        pub groups: Vec<GroupReport>,
        /// False if a requested partition was skipped, because its coordinator is loading or has moved.
        pub is_complete: bool,
        /// The partition and group id after which the next page starts; `None` on the last page.
        pub next: Option<(u32, String)>,
    }
}

encoded! {
    /// A group with its committed offsets.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct GroupReport {
        /// The group id.
        pub id: String,
        /// `classic`, `consumer` or `share`, as in ListGroups.
        pub group_type: String,
        /// The state, as in ListGroups.
        pub state: String,
        /// The protocol type; empty if the group never had a member.
        pub protocol_type: String,
        /// The number of members.
        pub member_count: u32,
        /// The committed offsets, or the start offsets of a share group, by topic and partition.
        pub offsets: Vec<(TopicId, Vec<(u32, Offset)>)>,
    }
}

encoded! {
    /// A group with its members.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct GroupDetails {
        /// The group with all its offsets.
        pub group: GroupReport,
        /// The assignor; empty for a classic group that is not stable.
        pub assignor: String,
        /// The generation id of a classic group, or the epoch of a consumer group.
        pub generation: i32,
        /// The epoch of a consumer group's target assignment.
        pub assignment_epoch: Option<i32>,
        /// The members, ordered by id.
        pub members: Vec<GroupMember>,
    }
}

encoded! {
    /// A member of a group, as in DescribeGroups.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct GroupMember {
        /// The member id.
        pub id: String,
        /// The `group.instance.id` of a static member.
        pub instance_id: Option<String>,
        /// The `client.id`.
        pub client_id: String,
        /// The address from which the member joined.
        pub host: String,
        /// In a classic group, the assignment as the group's leader encoded it; else empty.
        pub assignment: Bytes,
        /// Set if the group is a consumer group or a share group.
        pub consumer: Option<ConsumerMember>,
    }
}

encoded! {
    /// The state of a member of a consumer group (KIP-848).
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct ConsumerMember {
        /// The member epoch.
        pub epoch: i32,
        /// Whether the member uses the classic protocol.
        pub is_classic: bool,
        /// The current assignment.
        pub assigned: Vec<(TopicId, Vec<u32>)>,
        /// The target assignment.
        pub target: Vec<(TopicId, Vec<u32>)>,
    }
}

message! {
    /// Requests the receiver's Kafka and MQTT traffic in each ten seconds of the last hour, newest
    /// first. `connections` is 0.
    key 305, version 1: DescribeHistory {} -> Vec<(TrafficReport, TrafficReport)>;

    /// Requests the MQTT bridges that the receiver runs.
    key 306, version 1: DescribeBridges {} -> Vec<BridgeReport>;

    /// Requests what uses the receiver's memory.
    key 307, version 1: DescribeMemory {} -> MemoryReport;
}

encoded! {
    /// A broker's memory limit, and what uses it.
    #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
    pub struct MemoryReport {
        /// `memory.limit`.
        pub limit_bytes: u64,
        /// The state from which the largest holder cannot add any.
        pub state_limit_bytes: u64,
        /// All rows of the account.
        pub kinds: Vec<MemoryKindReport>,
    }
}

encoded! {
    /// One row of the memory account.
    #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
    pub struct MemoryKindReport {
        /// Its label in metrics and log lines.
        pub name: String,
        /// `state`, `buffers` or `caches`.
        pub class: String,
        /// What it holds, in words.
        pub description: String,
        /// What is in use or reserved.
        pub used_bytes: u64,
    }
}

encoded! {
    /// The state of a running bridge.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct BridgeReport {
        /// The name.
        pub name: String,
        /// Whether the remote broker has accepted the current connection.
        pub is_connected: bool,
        /// Why the last connection or attempt failed, unless a connection has lasted since.
        pub failure: Option<String>,
        /// The messages that the remote broker has not acknowledged.
        pub backlog: u64,
        /// If false, `backlog` is a lower bound.
        pub is_backlog_exact: bool,
    }
}
