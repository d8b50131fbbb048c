//! The requests with which a standby gets the retained messages that are older than its log (ADR 57).

use bytes::Bytes;
use highwater_codec::encoded;
use highwater_types::{LinkId, Offset, TopicId, TopicIdPartition};

use crate::message;

message! {
    /// Asks the link on the sender's own broker for records of its source's `__mqtt_retained`. The response
    /// is `None` if the source has no such topic.
    key 55, version 1: ReadSourceRetained {
        /// A topic that the link mirrors.
        pub topic: TopicId,
        /// The first offset to read.
        pub from: Offset,
    } -> Option<SourceRetained>;

    /// Asks the leader of `__mqtt_retained` which partitions of a link lack retained messages that only the
    /// source has. From level 3 on.
    key 56, version 1: ListRetainedGaps(pub LinkId) -> Vec<TopicIdPartition>;
}

encoded! {
    /// The response to [`ReadSourceRetained`].
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct SourceRetained {
        /// Record frames with the source's offsets, and with the MQTT fields as headers.
        pub frames: Bytes,
        /// The offset at which the next read starts.
        pub end: Offset,
        /// The source's high watermark.
        pub source_end: Offset,
    }
}
