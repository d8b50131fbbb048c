//! The requests for the unread messages that outlive retention. They are sent from cluster level 3 on.

use std::ops::Range;

use highwater_protocol_peer::{encoded, message};
use highwater_types::{Offset, SessionInfo, TopicIdPartition};

use super::FilteredRecords;

message! {
    /// Like [`super::ListStoredSessions`], but the page also has the shared subscriptions.
    key 215, version 1: ListReaders {
        /// A partition of `__mqtt_sessions`.
        pub partition: u32,
        /// The page starts after this session key; empty for the first page.
        pub after: String,
        /// Whether the coordinator must first confirm that it has no successor.
        pub must_be_current: bool,
    } -> Vec<SessionInfo>;

    /// Asks the leader of `__mqtt_queued` to copy the unread messages that default limits are about to
    /// delete. The response has the partitions in which the copy has begun; send the rest again.
    key 216, version 1: CopyUnread(pub Vec<SourceRange>) -> Vec<CopyProgress>;

    /// Asks the leader of `__mqtt_queued` for the first copies among deleted offsets.
    key 217, version 1: ReadQueued {
        /// The offsets.
        pub source: SourceRange,
        /// The hashes of the reader's topic filters; `None` for all copies.
        pub filters: Option<Vec<u32>>,
    } -> QueuedRecords;

    /// Makes the leader of `__mqtt_queued` delete its copies of the records that DeleteRecords has deleted.
    key 218, version 1: DeleteQueued {
        /// A partition of a mapped topic.
        pub partition: TopicIdPartition,
        /// The offset of the request.
        pub end: Offset,
    } -> ();

    /// Asks the leader of a partition whether its metadata has `__mqtt_queued`. If not, nothing that it
    /// has deleted was copied.
    key 219, version 1: HasQueuedTopic(pub TopicIdPartition) -> bool;
}

encoded! {
    /// Offsets in a partition of a mapped topic.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct SourceRange {
        /// The partition.
        pub partition: TopicIdPartition,
        /// The first offset.
        pub start: Offset,
        /// The offset after the last.
        pub end: Offset,
    }
}

impl SourceRange {
    pub(crate) fn new(partition: TopicIdPartition, offsets: &Range<Offset>) -> Self {
        Self {
            partition,
            start: offsets.start,
            end: offsets.end,
        }
    }
}

encoded! {
    /// The response to one part of [`CopyUnread`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct CopyProgress {
        /// The partition.
        pub partition: TopicIdPartition,
        /// The copies of the unread messages below this offset are committed.
        pub end: Offset,
        /// Whether a bridge waits for the record at `end`, and the bridges have no room for more copies.
        pub awaits_bridge: bool,
    }
}

encoded! {
    /// The response to [`ReadQueued`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct QueuedRecords {
        /// At least the copies for the reader's filters.
        pub records: FilteredRecords,
        /// The first offset and the end of the range in which every unread message was copied.
        pub copied: (Offset, Offset),
    }
}
