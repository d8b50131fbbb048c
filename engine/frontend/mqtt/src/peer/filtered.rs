//! The request with which a broker without a replica reads only the records that it needs.

use bytes::Bytes;
use highwater_protocol_peer::{encoded, message};
use highwater_types::{Offset, TopicIdPartition};

message! {
    /// Asks a partition's leader for the next committed records whose keys match. The response is
    /// `None` if it cannot serve a record at `from`; a `Read` then reports why.
    key 209, version 1: FilteredRead {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// The first offset.
        pub from: Offset,
        /// The response ends at this offset or before it.
        pub limit: Offset,
        /// Topic filters that apply to record keys.
        pub patterns: Vec<String>,
    } -> Option<FilteredRecords>;
}

encoded! {
    /// The response to [`FilteredRead`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct FilteredRecords {
        /// The frames of at least all matching records below `end`.
        pub frames: Bytes,
        /// The CRC-32C of `frames`. Their own CRCs cannot be verified without their batches.
        pub crc: u32,
        /// The offset at which the next read continues.
        pub end: Offset,
    }
}
