//! The requests that read the records of a range of time. The broker keeps no state between them.

use bytes::{BufMut, Bytes};
use highwater_protocol_peer::{encoded, message, tagged};
use highwater_types::{BrokerId, Offset, TopicIdPartition};

message! {
    /// Requests the offsets that hold the records of a query, in all partitions that may have any.
    key 490, version 1: PlanHistory(pub HistoryQuery) -> Result<Vec<HistoryRange>, Refusal>;

    /// Requests the next records of a query from the leader of a partition.
    key 491, version 1: ReadHistory {
        /// The query.
        pub query: HistoryQuery,
        /// What remains to be read.
        pub range: HistoryRange,
        /// The page ends with the record that takes it to this size.
        pub bytes_max: u32,
        /// Whether the page has the records, and not only their lowest timestamp.
        pub has_entries: bool,
    } -> Result<HistoryReply, Refusal>;
}

encoded! {
    /// Selects committed records.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct HistoryQuery {
        /// Which records.
        pub source: HistorySource,
        /// The lowest timestamp, in ms since 1970.
        pub since_ms: i64,
        /// The timestamps are below this one.
        pub until_ms: i64,
    }
}

encoded! {
    /// Offsets of one partition.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct HistoryRange {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// The first offset.
        pub from: Offset,
        /// The end, exclusive.
        pub end: Offset,
        /// The end of the plan of which this is a part.
        pub planned_end: Offset,
    }
}

encoded! {
    /// The records of a query in the first part of a [`HistoryRange`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct HistoryPage {
        /// The offset at which the next page begins.
        pub next: Offset,
        /// The lowest timestamp of the records; `None` if there are none.
        pub lowest_ms: Option<i64>,
        /// Each as a [`HistoryEntry`], in the order of their offsets.
        pub entries: Bytes,
    }
}

/// The records that a [`HistoryQuery`] is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistorySource {
    /// The MQTT messages that match one of these filters, as a replay gets them.
    Mqtt(Vec<String>),
    /// The records of this Kafka topic that have one of these keys; all if there is none.
    Kafka {
        /// The name of the topic.
        topic: String,
        /// The keys.
        keys: Vec<Bytes>,
    },
}

tagged!(HistorySource {
    1 Mqtt(filters),
    2 Kafka { topic, keys },
});

/// The response to [`ReadHistory`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryReply {
    /// The next page.
    Page(HistoryPage),
    /// Send the request to this broker.
    Leader(BrokerId),
    /// The user's quota is exhausted. Repeat the request after this many ms.
    Throttled(u32),
    /// The records before this offset are deleted.
    Deleted(Offset),
}

tagged!(HistoryReply {
    1 Page(page),
    2 Leader(leader),
    3 Throttled(pause_ms),
    4 Deleted(start),
});

/// Why a query fails, also if it is repeated. The texts are whole sentences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The query is invalid.
    Invalid(String),
    /// The ACLs or the settings deny it.
    Denied(String),
    /// Its topic or its records do not exist.
    NotFound(String),
}

tagged!(Refusal {
    1 Invalid(why),
    2 Denied(why),
    3 NotFound(why),
});

/// One record of a [`HistoryPage`]. A length of -1 stands for null.
///
/// ```text
/// offset u64 | timestamp i64 | name_len i32 | value_len i32 | headers_len i32 | name | value | headers
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryEntry<'a> {
    /// The offset.
    pub offset: Offset,
    /// In ms since 1970, or -1.
    pub timestamp: i64,
    /// The MQTT topic name, or the Kafka key.
    pub name: Option<&'a [u8]>,
    /// The payload, or the value.
    pub value: Option<&'a [u8]>,
    /// The user properties or the headers, as a record frame has them.
    pub headers: &'a [u8],
}

impl<'a> HistoryEntry<'a> {
    /// Its size in a page, in bytes.
    #[inline]
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        let len = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        28 + len(self.name) + len(self.value) + self.headers.len()
    }

    /// Appends it to a page.
    #[inline]
    pub fn put(&self, out: &mut Vec<u8>) {
        let parts = [self.name, self.value, Some(self.headers)];
        out.put_u64(self.offset.0);
        out.put_i64(self.timestamp);
        for part in parts {
            out.put_i32(part.map_or(-1, |bytes| bytes.len() as i32));
        }
        for part in parts {
            out.put_slice(part.unwrap_or_default());
        }
    }

    /// Takes one from the start of `rest`. Returns `None` if there is no whole one.
    #[inline]
    pub fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let (offset, after) = rest.split_first_chunk()?;
        let (timestamp, after) = after.split_first_chunk()?;
        let (lens, mut after) = after.split_first_chunk::<12>()?;
        let mut part =
            |index: usize| match usize::try_from(i32::from_be_bytes(lens.as_chunks().0[index])) {
                Ok(len) => after.split_off(..len).map(Some),
                Err(_) => Some(None),
            };
        let entry = Self {
            offset: Offset(u64::from_be_bytes(*offset)),
            timestamp: i64::from_be_bytes(*timestamp),
            name: part(0)?,
            value: part(1)?,
            headers: part(2)??,
        };
        *rest = after;
        Some(entry)
    }
}
