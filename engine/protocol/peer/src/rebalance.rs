//! The requests of rebalancing and decommissioning (ADR 41). Those from key 410 on are admin
//! requests too, which any broker forwards to the controller.

use highwater_codec::encoded;
use highwater_types::{BrokerId, RebalancePhase, TopicIdPartition};
use serde::Serialize;

use crate::message;

message! {
    /// Computes a plan, and changes nothing. An impossible plan is rejected with `Impossible`.
    key 410, version 1: PlanRebalance {
        /// The brokers to remove from the cluster; empty to only rebalance.
        pub decommission: Vec<BrokerId>,
    } -> RebalancePlan;

    /// Starts a rebalance, and returns its id. A running one takes over the brokers and the throttle
    /// instead, so the request may be retried.
    key 411, version 1: StartRebalance {
        /// The brokers to remove from the cluster; empty to only rebalance.
        pub decommission: Vec<BrokerId>,
        /// The bytes per second that each broker may send, and receive, for new replicas. 0 is no
        /// limit. `None` keeps the throttle of a running rebalance.
        pub throttle: Option<u64>,
    } -> u64;

    /// Requests the status of the running rebalance, or else of the last one.
    key 412, version 1: DescribeRebalance {} -> Option<RebalanceStatus>;

    /// Cancels the running rebalance and its unfinished moves. The response is whether there was one.
    key 413, version 1: CancelRebalance {} -> bool;

    /// Requests the sizes of the receiver's replicas.
    key 25, version 2: DescribeLogSizes {
        /// The partitions; `None` for those that the receiver leads.
        pub partitions: Option<Vec<TopicIdPartition>>,
    } -> LogSizes;

    /// Asks whether MQTT clients are connected to the receiver.
    key 26, version 1: HasMqttClients {} -> bool;
}

encoded! {
    /// The response to [`PlanRebalance`].
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct RebalancePlan {
        /// Every registered broker, by id.
        pub brokers: Vec<BrokerPlan>,
        /// The partitions whose replicas or preferred leader change.
        pub move_count: u64,
        /// The replicas to create.
        pub copy_count: u64,
        /// Their total size.
        pub copy_bytes: u64,
        /// The partitions whose leader changes.
        pub election_count: u64,
        /// The first 1,000 moves.
        #[serde(skip)]
        pub moves: Vec<PartitionMove>,
        /// What the operator should know before confirming.
        pub warnings: Vec<String>,
    }
}

encoded! {
    /// What a plan changes on one broker. Each pair has the values before and after.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct BrokerPlan {
        /// The broker.
        pub id: BrokerId,
        /// Its `broker.rack`.
        pub rack: Option<String>,
        /// Whether it is removed from the cluster.
        pub is_removed: bool,
        /// The number of its replicas.
        pub replicas: (u64, u64),
        /// The number of partitions that it leads.
        pub leaders: (u64, u64),
        /// The size of its replicas.
        pub bytes: (u64, u64),
    }
}

encoded! {
    /// The reassignment of one partition. The first replica is the preferred leader.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct PartitionMove {
        /// The topic's name.
        pub topic: String,
        /// The partition.
        pub partition: u32,
        /// The replicas before.
        pub from: Vec<BrokerId>,
        /// The replicas after.
        pub to: Vec<BrokerId>,
        /// The size of one replica.
        pub bytes: u64,
    }
}

encoded! {
    /// The response to [`DescribeRebalance`]. The totals change if the controller plans again.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct RebalanceStatus {
        /// Counts the cluster's rebalances, from 1.
        pub id: u64,
        /// How far it is.
        pub phase: RebalancePhase,
        /// Whether `auto.rebalance.enable` started it.
        pub is_automatic: bool,
        /// The brokers that it removes.
        pub decommission: Vec<BrokerId>,
        /// In bytes per second.
        pub throttle: Option<u64>,
        /// When it started, in ms since the Unix epoch.
        pub started_ms: i64,
        /// The finished moves.
        pub moves_done: u64,
        /// All moves.
        pub moves_total: u64,
        /// The bytes that are copied.
        pub bytes_done: u64,
        /// All bytes to copy.
        pub bytes_total: u64,
        /// The moves in progress.
        pub moving: Vec<PartitionMove>,
        /// Why it cannot finish at present, and what to do.
        pub blocked_by: Option<String>,
    }
}

encoded! {
    /// The response to [`DescribeLogSizes`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LogSizes {
        /// The free disk space for new replicas, if it is known.
        pub free_bytes: Option<u64>,
        /// Whether the broker rejects records for lack of space.
        pub is_disk_full: bool,
        /// The bytes of each log that is not empty.
        pub logs: Vec<(TopicIdPartition, u64)>,
    }
}
