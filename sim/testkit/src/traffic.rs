//! What clients sent, and the responses that reached them. Of a record, only hashes are kept.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use highwater_types::TopicId;

use crate::matching::Matching;

/// Each list is in the order of observation. Times are those of the brokers.
#[derive(Default)]
pub(crate) struct Traffic {
    /// Decides [`Fingerprint::id`].
    pub matching: Matching,
    pub writes: Vec<Write>,
    /// The topics of the Produce requests, which may have been deleted since.
    pub topic_names: BTreeMap<TopicId, String>,
    /// Earlier connections are those of `--setup`.
    pub first_connection: u64,
    pub fetches: Vec<Fetch>,
    pub commits: Vec<Commit>,
    pub transaction_ends: Vec<TransactionEnd>,
    /// For each partition, the offset in the command's last Fetch request.
    pub positions: BTreeMap<(TopicId, i32), (Origin, i64)>,
    /// The ListOffsets requests for the end of a partition.
    pub end_lookups: Vec<(Origin, (TopicId, i32))>,
    /// The topics of the Metadata requests, with the clients' time of the first.
    pub requested_topics: BTreeMap<String, Duration>,
    pub groups: BTreeSet<String>,
    /// The responses that told a consumer that it is no longer a member of this group.
    pub fenced: Vec<(Origin, String)>,
    /// By connection.
    pub sessions: BTreeMap<u64, Session>,
    /// The first request of each client id with each risky setting.
    pub risks: BTreeMap<(Risk, Rc<str>), Origin>,
}

impl Traffic {
    /// Whether the command sent the request, and not `--setup`.
    pub fn is_from_command(&self, origin: &Origin) -> bool {
        origin.connection >= self.first_connection
    }

    /// The fetches that begin before the end of an earlier one.
    pub fn refetches(&self) -> impl Iterator<Item = &Fetch> {
        let mut ends = BTreeMap::new();
        self.fetches.iter().filter(move |fetch| {
            let end = ends.entry((fetch.topic, fetch.partition)).or_insert(0);
            let previous = *end;
            *end = previous.max(fetch.offsets.end);
            fetch.offsets.start < previous
        })
    }

    /// The first request to end the transaction of `write`.
    pub fn transaction_end(&self, write: &Write) -> Option<&TransactionEnd> {
        let Mode::Transactional { producer } = write.mode else {
            return None;
        };
        let ends = &self.transaction_ends;
        let later = &ends[ends.partition_point(|end| end.origin.at <= write.origin.at)..];
        let end = later.iter().find(|end| end.producer == producer)?;
        (end.origin.incarnation == write.origin.incarnation).then_some(end)
    }
}

/// The sender and the time of a request.
#[derive(Clone, Default)]
pub(crate) struct Origin {
    pub client: Rc<str>,
    pub connection: u64,
    /// Distinguishes the starts of the application.
    pub incarnation: u32,
    pub at: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint {
    /// Equal for an input record and its output.
    pub id: u64,
    pub key: u64,
    /// Covers the key and the value.
    pub content: u64,
    pub headers: u64,
    pub timestamp: i64,
}

/// One batch of a Produce request, or a PUBLISH packet.
pub(crate) struct Write {
    pub origin: Origin,
    pub topic: TopicId,
    /// Unknown for MQTT.
    pub partition: Option<i32>,
    pub mode: Mode,
    pub records: Box<[Fingerprint]>,
    /// The successful response, if it reached the client.
    pub ack: Option<Ack>,
}

impl Write {
    pub fn expects_ack(&self) -> bool {
        !matches!(
            self.mode,
            Mode::Plain { acks: 0 } | Mode::Mqtt { qos: 0, .. }
        )
    }

    pub fn is_transactional(&self) -> bool {
        matches!(self.mode, Mode::Transactional { .. })
    }

    /// Whether the client reports it to the application as sent.
    pub fn is_complete(&self) -> bool {
        self.ack.is_some() || !self.expects_ack()
    }
}

#[derive(PartialEq)]
pub(crate) enum Mode {
    Plain {
        acks: i16,
    },
    Idempotent,
    Transactional {
        producer: i64,
    },
    Mqtt {
        name: Box<str>,
        qos: u8,
        retain: bool,
    },
}

#[derive(Clone, Copy)]
pub(crate) struct Ack {
    pub at: Duration,
    pub base_offset: Option<i64>,
}

/// Records in a Fetch or ShareFetch response.
pub(crate) struct Fetch {
    pub origin: Origin,
    pub topic: TopicId,
    pub partition: i32,
    pub offsets: Range<i64>,
    /// Whether the client passes on the records of aborted transactions.
    pub reads_uncommitted: bool,
}

/// One partition of an OffsetCommit or TxnOffsetCommit request, whatever its result.
pub(crate) struct Commit {
    pub origin: Origin,
    pub group: String,
    pub topic: TopicId,
    pub partition: i32,
    pub offset: i64,
    pub is_transactional: bool,
    /// Whether the client got an error.
    pub is_rejected: bool,
}

/// An EndTxn request, whatever its result.
pub(crate) struct TransactionEnd {
    pub origin: Origin,
    pub producer: i64,
    pub is_commit: bool,
}

/// An MQTT connection that the broker has accepted.
#[derive(Default)]
pub(crate) struct Session {
    pub origin: Origin,
    /// The time of the CONNACK packet.
    pub accepted: Duration,
    /// Its Session Present flag.
    pub is_resumed: bool,
    pub clean_start: bool,
    /// Whether the session outlives the connection.
    pub is_persistent: bool,
    pub subscriptions: Vec<Subscription>,
    pub received: Vec<Delivery>,
    pub end: Option<Duration>,
    /// Whether the connection ended although the client did not end it.
    pub is_interrupted: bool,
}

/// A PUBLISH packet from the broker.
pub(crate) struct Delivery {
    pub content: u64,
    pub dup: bool,
    pub qos: u8,
    pub at: Duration,
    /// The time of the client's PUBACK or PUBREC packet.
    pub acknowledged: Option<Duration>,
}

#[derive(Clone)]
pub(crate) struct Subscription {
    pub filter: String,
    pub qos: u8,
    pub no_local: bool,
    pub at: Duration,
    pub is_unsubscribed: bool,
}

/// A setting of a client with which a fault can lose or repeat records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Risk {
    AcksZero,
    AcksOne,
    NoIdempotence,
    ReadUncommitted,
    UnfencedCommit,
    CleanSession,
    QosZero,
}
