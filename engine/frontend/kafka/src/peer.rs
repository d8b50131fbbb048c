//! The requests between the Kafka front ends of a cluster.

use bytes::Bytes;
use highwater_protocol_admin::{ClientFilter, ClientPage, ListClients};
use highwater_protocol_peer::{encoded, message, tagged};
use highwater_types::{
    EndTransaction, LeaderEpoch, ProducerIdAndEpoch, ShareStateRequest, ShareStateResponse,
    TopicIdPartition, TransactionSequence,
};

message! {
    /// A client request that only the receiver can handle, as the controller or as a partition
    /// leader. The response is that for the client, with its length prefix. It is empty if the
    /// client expects none (acks=0) or its connection must be closed.
    key 100, version 1: Forward {
        /// The client's address.
        pub client: String,
        /// The name of the listener that the client is connected to; `http:NAME` for HTTP.
        pub listener: String,
        /// The user as whom the client has authenticated.
        pub user: String,
        /// Whether the sender applies no ACLs to this user. The receiver may still apply them.
        pub is_exempt: bool,
        /// The id of the credential with which the client logged in; 0 without a password.
        pub credential: u64,
        /// The request without its length prefix.
        pub frame: Bytes,
    } -> Bytes;

    /// Asks the coordinator whether a producer may write to partitions that the sender leads.
    /// Kafka: AddPartitionsToTxn from version 4.
    key 101, version 1: VerifyTransaction {
        /// The transactional id.
        pub id: String,
        /// The producer.
        pub producer: ProducerIdAndEpoch,
        /// Whether to add the partitions to the transaction (TV2), or only to look for them (TV1).
        pub add: bool,
        /// The topics and partitions.
        pub partitions: Vec<TopicIdPartition>,
    } -> Verdict;

    /// Asks a partition's leader to append a marker. Kafka: WriteTxnMarkers. After the response,
    /// the marker is durable or a later one has replaced it.
    key 102, version 1: WriteTxnMarker {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// The receiver must lead the partition in this epoch.
        pub leader_epoch: LeaderEpoch,
        /// The marker.
        pub end: EndTransaction,
    } -> ();

    /// Requests a page of the receiver's own client connections.
    key 103, version 1: ListLocalClients(pub ListClients) -> ClientPage;

    /// Closes client connections of the receiver. The response is their number.
    key 104, version 1: DisconnectLocalClients(pub ClientFilter) -> u64;

    /// Reads or writes the state of a share partition at its group's coordinator. Kafka: ReadShareGroupState and WriteShareGroupState.
    key 105, version 1: AccessShareState {
        /// The group id.
        pub group: String,
        /// The topic and partition, which the sender leads.
        pub partition: TopicIdPartition,
        /// The operation.
        pub request: ShareStateRequest,
    } -> ShareStateResponse;

    /// Asks a leader to load share partitions that have dead letters to write, unless it has done
    /// so.
    key 106, version 1: LoadSharePartitions(pub Vec<SharePartitionLoad>) -> ();
}

encoded! {
    /// One share partition of [`LoadSharePartitions`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct SharePartitionLoad {
        /// The group id.
        pub group: String,
        /// The group's creator, to whom the memory is charged.
        pub user: String,
        /// The topic and partition.
        pub partition: TopicIdPartition,
    }
}

/// The coordinator's response to [`VerifyTransaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The producer is the current one.
    Current {
        /// The producer's latest transaction.
        sequence: TransactionSequence,
        /// The partitions that are not in it. If it has ended, these are all.
        missing: Vec<TopicIdPartition>,
    },
    /// The producer's epoch is not the current one.
    Fenced,
    /// The transactional id does not belong to the producer id.
    UnknownProducer,
}

tagged!(Verdict {
    1 Current { sequence, missing },
    2 Fenced,
    3 UnknownProducer,
});
