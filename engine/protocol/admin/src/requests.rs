//! The requests and their responses.

use bytes::Bytes;
use highwater_protocol_peer::{encoded, message};
use highwater_types::{BrokerId, Offset};
use serde::Serialize;

message! {
    /// Requests the mapping rules as the receiver knows them.
    key 400, version 1: DescribeMapping {} -> MappingStatus;

    /// Requests the next stored sessions of the cluster, ordered by client id. The response is
    /// empty after the last page.
    key 401, version 1: ListSessions {
        /// The page starts after this session key; empty for the first page.
        pub after: String,
    } -> Vec<SessionDescription>;

    /// Requests the stored session of this client id.
    key 402, version 1: DescribeSession {
        /// The client id.
        pub client_id: String,
        /// The user; needed only if several have the client id.
        pub user: Option<String>,
    } -> Option<SessionDescription>;

    /// Requests the last disconnect of this client id that a broker remembers, with or without a stored session.
    key 407, version 1: DescribeDisconnect {
        /// The client id.
        pub client_id: String,
        /// The user; any user if `None`.
        pub user: Option<String>,
    } -> Option<Disconnect>;

    /// Ends the stored session of this client id, as a clean start does. The response is whether it
    /// existed.
    key 403, version 1: DeleteSession {
        /// The client id.
        pub client_id: String,
        /// The user; needed only if several have the client id.
        pub user: Option<String>,
    } -> bool;

    /// Asks how the receiver would decide on an operation of a user on a resource.
    key 404, version 1: AccessQuery {
        /// The user name, without `User:`.
        pub user: String,
        /// The user's IP address; `None` for that of the caller.
        pub host: Option<String>,
        /// The MQTT client id, for the placeholder `%c`.
        pub client_id: String,
        /// The code of the resource type, as in CreateAcls.
        pub resource_type: u8,
        /// The resource name, or an MQTT topic name or filter.
        pub name: String,
        /// The code of the operation, as in CreateAcls.
        pub operation: u8,
    } -> Authorization;

    /// Makes the leader of `__mqtt_retained` skip records that it fails to copy. The response is
    /// the first skipped offset.
    key 405, version 1: SkipRetained {
        /// The name of a mapped topic.
        pub topic: String,
        /// The partition.
        pub partition: u32,
        /// The offset at which the copy continues.
        pub before: Offset,
    } -> Option<Offset>;

    /// Requests the receiver's bridges that wait at rejected messages, each with a description of those.
    key 408, version 1: DescribeRejected {} -> Vec<(String, String)>;

    /// Makes a bridge of the receiver drop the rejected messages at which it waits. The response
    /// describes them; it is `None` if there are none, or the receiver does not run that bridge.
    key 409, version 1: SkipRejected(pub String) -> Option<String>;

    /// Asks whether MQTT subscribers would get these records if a Kafka client produced them now.
    key 406, version 1: CheckRecords {
        /// The Kafka topic.
        pub topic: String,
        /// The key of each record, and whether it has a value.
        pub records: Vec<(Option<Bytes>, bool)>,
    } -> RecordCheck;
}

impl CheckRecords {
    /// The largest encoded request. Every user may send one, and it is larger once it is decoded.
    pub const BYTES_MAX: usize = 512 << 10;
}

encoded! {
    /// The response to [`CheckRecords`].
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct RecordCheck {
        /// Whether the topic stores MQTT messages, or has done so. If not, no record is reported.
        pub is_mqtt_topic: bool,
        /// A sentence about the first record that no subscriber would get.
        pub problem: Option<String>,
        /// The other topic to which the key of that record maps, if the user may describe it.
        pub mapped_topic: Option<String>,
    }
}

impl RecordCheck {
    /// The problem with its remedy.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        let problem = self.problem?;
        Some(match self.mapped_topic {
            Some(topic) => format!("{problem} Produce it to {topic} instead."),
            None => problem,
        })
    }
}

encoded! {
    /// The response to [`AccessQuery`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Authorization {
        /// Whether the operation is allowed.
        pub is_allowed: bool,
        /// The deciding ACL or setting, as a clause for an operator.
        pub reason: String,
    }
}

encoded! {
    /// The end of an MQTT connection.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct Disconnect {
        /// In ms since the Unix epoch.
        pub time_ms: i64,
        /// The broker of the connection.
        pub broker: BrokerId,
        /// The client's `HOST:PORT`.
        pub address: String,
        /// A phrase for an operator.
        pub reason: String,
    }
}

encoded! {
    /// A stored session as of its last snapshot, which is up to a second old while it is connected.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct SessionDescription {
        /// The client id.
        pub client_id: String,
        /// The user to whom the session belongs, without `User:`; `ANONYMOUS` without a login.
        pub user: String,
        /// The broker of the current or last connection.
        pub broker: BrokerId,
        /// When the last connection ended, in ms since the Unix epoch; `None` while it is open.
        pub disconnected_ms: Option<i64>,
        /// For how many seconds the session outlives its connection; `u32::MAX` is forever.
        #[serde(skip)]
        pub expiry_s: u32,
        /// The number of connections that the session has had.
        #[serde(rename = "connections")]
        pub epoch: u32,
        /// Whether a will is stored.
        pub has_will: bool,
        /// The topic filters with their granted QoS.
        #[serde(skip)]
        pub subscriptions: Vec<(String, u8)>,
        /// The messages to the client that are not acknowledged.
        #[serde(rename = "in_flight")]
        pub in_flight_count: u32,
        /// The QoS 2 publishes of the client that wait for PUBREL.
        #[serde(rename = "awaiting_pubrel")]
        pub unreleased_count: u32,
        /// The QoS 1 and 2 messages that were not sent yet, without those of shared subscriptions.
        pub backlog: u64,
        /// Whether `backlog` is exact. If not, the log was too long or unavailable, and it is a lower
        /// bound.
        #[serde(rename = "backlog_is_exact")]
        pub is_backlog_exact: bool,
        /// How many offsets were deleted before the session read them. Not all need have matched.
        pub deleted_offsets: u64,
    }
}

encoded! {
    /// The response to [`DescribeMapping`]. Rules have the syntax of `mqtt.mapping.rules`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MappingStatus {
        /// The rules that apply.
        pub active: String,
        /// The dynamic setting, if there is one. It differs from `active` until the controller acts.
        pub configured: Option<String>,
        /// The topics and partitions in which earlier rules still apply, because they are unavailable.
        pub pending: Vec<(String, u32)>,
    }
}
