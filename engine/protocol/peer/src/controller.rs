//! The requests about cluster membership, and those that the controller handles.

use highwater_codec::{encoded, tagged};
use highwater_types::{
    BrokerId, ClockStep, DeletionInputs, DiskProblem, Endpoint, IsrChange, LeaderEpoch, LevelRange,
    LogEndReport, Release, SealedReport, TopicIdPartition,
};

use crate::message;

message! {
    /// Requests the receiver's cluster id and quorum leader. Nodes without a cluster respond too.
    key 1, version 1: Discover {} -> Discovered;

    /// Asks the quorum leader to add the sender as a learner, or to promote it to voter. After the
    /// response, the quorum replicates to the sender.
    key 2, version 1: Join {
        /// The sender's node id.
        pub node: BrokerId,
        /// The sender's peer address: `host:port`.
        pub address: String,
        /// If true, the sender is a learner and requests promotion. If false, its data directory is
        /// empty or an old copy, and it asks to become a learner.
        pub voter: bool,
        /// The cluster levels that the sender supports.
        pub levels: LevelRange,
    } -> ();

    /// Registers a broker's incarnation and addresses. Repeated if the controller does not know
    /// that incarnation. The response is the index of the commit, which the broker must apply
    /// before it serves clients. Kafka: BrokerRegistration.
    key 3, version 2: Registration {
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
        /// It is unknown where the logs should end, as after any crash. They are not open yet.
        pub is_unverified: bool,
        /// The earlier incarnations recorded in the data directory. If the last registered incarnation
        /// is not among them, the directory is an old copy. Empty if unknown.
        pub earlier_incarnations: Vec<u64>,
        /// The release of this incarnation.
        pub release: Release,
        /// Its settings file, volume and clock.
        pub deletion_inputs: DeletionInputs,
    } -> u64;

    /// Reports to the controller that a broker is alive, and its metadata progress. Kafka:
    /// BrokerHeartbeat.
    #[derive(Copy)]
    key 4, version 1: Heartbeat {
        /// The broker.
        pub node: BrokerId,
        /// The broker's incarnation id.
        pub incarnation: u64,
        /// The last metadata commit that has taken effect on the broker.
        pub published: u64,
        /// The broker requests a controlled shutdown: move its leaderships away.
        pub leaving: bool,
    } -> HeartbeatAck;

    /// Requests ISR changes, each of which is decided separately. Kafka: AlterPartition.
    key 5, version 1: AlterIsr(pub Vec<IsrChange>) -> Vec<Result<(), AlterIsrErrorCode>>;

    /// Requests a block of unused producer ids. Kafka: AllocateProducerIds. The response is the
    /// range `[first, end)`.
    key 6, version 1: AllocateProducerIds {} -> (i64, i64);

    /// Reports segments that the sender sealed or deleted as leader. Each report is decided
    /// separately.
    key 7, version 1: ReportSealed(pub Vec<SealedReport>) -> Vec<Result<(), AlterIsrErrorCode>>;

    /// Reports that the sender lost, or may have lost, fsynced records of these partitions: its
    /// replicas no longer count as having all committed records. The response is the index of the
    /// commit.
    key 8, version 1: ReportLost(pub Vec<TopicIdPartition>) -> u64;

    /// Reports that the sender cannot read these partitions: other replicas should lead them. The
    /// response is the index of the commit.
    key 9, version 1: ReportUnreadable(pub Vec<TopicIdPartition>) -> u64;

    /// Reports the log end offsets of the sender's unverified replicas to the controller. The
    /// response is the index of the commit.
    key 10, version 1: ReportLogEnds(pub Vec<LogEndReport>) -> u64;

    /// Asks the controller to create topics that a broker needs. Errors of single topics are not
    /// reported: the sender looks for the topics in its metadata.
    key 11, version 1: CreateTopics(pub Vec<NewTopic>) -> ();

    /// Reports to the controller that the sender's disk has a problem, or no longer has one.
    key 12, version 1: ReportDisk(pub Option<DiskProblem>) -> ();

    /// Makes any broker measure an fsync. The response does not wait for that: it is the latency
    /// known so far in microseconds, if any.
    key 13, version 1: ProbeDisk {} -> Option<u64>;

    /// Tells a partition leader that it is about to lose these partitions, in the given leader
    /// epochs. The response is whether their ISRs have all acks=1 records; if not, repeat the
    /// request.
    key 14, version 1: PrepareTransfer(pub Vec<(TopicIdPartition, LeaderEpoch)>) -> bool;

    /// Reports to the controller that the sender's clock was set.
    key 15, version 1: ReportClockStep(pub ClockStep) -> ();

    /// Reports to the controller what MQTT's readers have lost. It is sent from cluster level 3 on.
    key 16, version 1: ReportReaderLosses(pub highwater_types::MqttLosses) -> ();

    /// Acknowledges the stored losses, and those of links up to these counts. The response is the
    /// state before. It is sent from cluster level 3 on.
    key 17, version 1: ClearReaderLosses(pub highwater_types::MissedOffsets) -> Box<highwater_types::ReaderLosses>;
}

encoded! {
    /// The response to [`Discover`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Discovered {
        /// The responder's node id.
        pub node: BrokerId,
        /// The cluster id; `None` if the responder's data directory is empty and it is waiting to
        /// join.
        pub cluster: Option<String>,
        /// The leader of the metadata quorum and its peer address, if known.
        pub leader: Option<(BrokerId, String)>,
        /// The cluster levels that the responder supports.
        pub levels: LevelRange,
    }
}

encoded! {
    /// The response to [`Heartbeat`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct HeartbeatAck {
        /// The broker's lease is not renewed, because it is fenced, its disk is stalled on metadata
        /// writes, or it has not applied the loss of a leadership.
        pub is_lease_denied: bool,
        /// The broker is shutting down and no longer leads any partition that another replica could
        /// lead.
        pub may_leave: bool,
    }
}

encoded! {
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
        /// The user whose request creates the topic; `None` if the broker needs it.
        pub creator: Option<String>,
    }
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

tagged!(AlterIsrErrorCode {
    1 Unknown,
    2 Fenced,
    3 Outdated,
    4 Ineligible,
});
