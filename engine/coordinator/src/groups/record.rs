//! The record format of `__consumer_offsets`. All integers are big-endian.
//!
//! ```text
//! a committed offset, as Kafka's OffsetCommitKey and OffsetCommitValue:
//!   key:    type u16 = 1 | group str | topic str | partition u32
//!   value:  version u16 = 4 | offset i64 | leader_epoch i32 | metadata compact string
//!           | committed_ms i64 | tagged fields: 0 topic_id 16 bytes, 18519 expires_ms i64,
//!             18520 since_ms i64, 18521 owner bytes, 18522 origin u8
//! a group, under a type that Kafka's readers skip as unknown:
//!   key:    type u16 = 0x4857 | group str
//!   value:  version u16 = 1 | since_ms i64 | generation i32 | protocol_type opt
//!           | protocol_name opt | leader opt | member_count u32 | members | creator bytes
//!   member: id str | instance_id opt | client_id str | client_host str | session_timeout_ms u32
//!           | rebalance_timeout_ms u32 | protocol_count u16 | protocol_count x (name str | bytes)
//!           | assignment bytes | owner bytes
//! a member of a consumer group, and its target assignment:
//!   key:    type u16 = 0x4858 or 0x4859 | group str | member str
//! a partition of a share group, whose value is in `share/record.rs`:
//!   key:    type u16 = 0x485a | group str | topic_id 16 bytes | partition u32
//! ```
//! The values of a consumer group are in `consumer/record.rs`. A record without a value is a
//! tombstone. Specified in `docs/format/groups.md`; a change here must update that page and the
//! version.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_types::{Principal, TopicId, TopicIdPartition};

use crate::coding::{put_bytes, put_opt, put_owner, put_partition, put_str, put_varint};
use crate::groups::{OffsetOrigin, Protocol, Record};

mod decode;

const TYPE_OFFSET: u16 = 1;
const OFFSET_VERSION: u16 = 4;
const TAG_TOPIC_ID: u32 = 0;
/// Not one of Kafka's tags. Kafka stores an expiry time only in version 1, which has no topic id.
const TAG_EXPIRES: u32 = 0x4857;
/// Not one of Kafka's tags either. Omitted if it equals the commit time.
const TAG_SINCE: u32 = 0x4858;
/// Not one of Kafka's tags either. Omitted for the anonymous user.
const TAG_OWNER: u32 = 0x4859;
/// Not one of Kafka's tags either. Omitted for an offset that a client has committed.
const TAG_ORIGIN: u32 = 0x485a;
const ORIGIN_COPIED: u8 = 1;
const ORIGIN_RELEASED: u8 = 2;
const TYPE_GROUP: u16 = 0x4857;
const TYPE_MEMBER: u16 = 0x4858;
const TYPE_TARGET: u16 = 0x4859;
const TYPE_SHARE_PARTITION: u16 = 0x485a;
const GROUP_VERSION: u16 = 1;

/// The key of a `__consumer_offsets` record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    /// A group's metadata.
    Group(Arc<str>),
    /// A member of a consumer group.
    Member {
        /// The group id.
        group: Arc<str>,
        /// The member id.
        member: Arc<str>,
    },
    /// A member's share of a consumer group's target assignment.
    Target {
        /// The group id.
        group: Arc<str>,
        /// The member id.
        member: Arc<str>,
    },
    /// The state of a share group for a partition.
    SharePartition {
        /// The group id.
        group: Arc<str>,
        /// The topic and partition.
        partition: TopicIdPartition,
    },
    /// A group's committed offset for a partition.
    Offset {
        /// The group id.
        group: Arc<str>,
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
    },
}

/// A group's state as of its last completed rebalance. Kafka: GroupMetadataValue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupValue {
    /// When the group entered its current state, in ms of coordinator time.
    pub since_ms: i64,
    /// The generation.
    pub generation: i32,
    /// The protocol type, such as `consumer`.
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol (assignor); `None` if there is no leader.
    pub protocol_name: Option<Arc<str>>,
    /// The member id of the group leader; `None` if the group is empty, or was converted from a
    /// consumer group and must rebalance.
    pub leader: Option<Arc<str>>,
    /// The members and their assignments.
    pub members: Vec<MemberValue>,
    /// The user who created the group.
    pub creator: Principal,
}

/// A member's state as of the last completed rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberValue {
    /// The member's id.
    pub id: Arc<str>,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's `client.id`.
    pub client_id: Arc<str>,
    /// The host that the client connected from.
    pub client_host: Arc<str>,
    /// How long the member may go without a heartbeat before it is removed.
    pub session_timeout_ms: u32,
    /// How long the member may take to rejoin.
    pub rebalance_timeout_ms: u32,
    /// The supported protocols (assignors) with their metadata.
    pub protocols: Vec<Protocol>,
    /// The member's assignment.
    pub assignment: Bytes,
    /// The user who last joined as this member.
    pub owner: Principal,
}

/// A committed offset. Kafka: OffsetCommitValue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The next offset to be consumed.
    pub offset: i64,
    /// The leader epoch of the last consumed record; -1 when unknown.
    pub leader_epoch: i32,
    /// The topic's id at the time of the commit.
    pub topic_id: TopicId,
    /// The commit time, in wall-clock milliseconds.
    pub committed_ms: i64,
    /// The commit time in milliseconds of coordinator time, from which the retention counts.
    pub since_ms: i64,
    /// The expiry time in coordinator time, if the client requested its own retention time.
    pub expires_ms: Option<i64>,
    /// Arbitrary metadata that the consumer stored with the offset.
    pub metadata: Arc<str>,
    /// The user who committed the offset.
    pub owner: Principal,
    /// Whether a client or a link has written it.
    pub origin: OffsetOrigin,
}

impl Key {
    /// Encodes the key.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Self::Group(group) => {
                out.put_u16(TYPE_GROUP);
                put_str(&mut out, group);
            }
            Self::Member { group, member } | Self::Target { group, member } => {
                let is_member = matches!(self, Self::Member { .. });
                out.put_u16(if is_member { TYPE_MEMBER } else { TYPE_TARGET });
                put_str(&mut out, group);
                put_str(&mut out, member);
            }
            Self::SharePartition { group, partition } => {
                out.put_u16(TYPE_SHARE_PARTITION);
                put_str(&mut out, group);
                put_partition(&mut out, *partition);
            }
            Self::Offset {
                group,
                topic,
                partition,
            } => {
                out.put_u16(TYPE_OFFSET);
                put_str(&mut out, group);
                put_str(&mut out, topic);
                out.put_u32(*partition);
            }
        }
        out.freeze()
    }

    /// Returns the tombstone for this key.
    #[must_use]
    pub fn tombstone(&self) -> Record {
        Record {
            key: self.encode(),
            value: None,
        }
    }
}

impl GroupValue {
    /// Encodes this state as the record of `group`.
    #[must_use]
    pub fn record(&self, group: &Arc<str>) -> Record {
        let mut out = BytesMut::new();
        out.put_u16(GROUP_VERSION);
        out.put_i64(self.since_ms);
        out.put_i32(self.generation);
        put_opt(&mut out, self.protocol_type.as_deref());
        put_opt(&mut out, self.protocol_name.as_deref());
        put_opt(&mut out, self.leader.as_deref());
        out.put_u32(u32::try_from(self.members.len()).expect("the member count fits in an i32"));
        for member in &self.members {
            member.put(&mut out);
        }
        put_owner(&mut out, &self.creator);
        let key = Key::Group(Arc::clone(group)).encode();
        Record {
            key,
            value: Some(out.freeze()),
        }
    }
}

impl MemberValue {
    fn put(&self, out: &mut BytesMut) {
        put_str(out, &self.id);
        put_opt(out, self.instance_id.as_deref());
        put_str(out, &self.client_id);
        put_str(out, &self.client_host);
        out.put_u32(self.session_timeout_ms);
        out.put_u32(self.rebalance_timeout_ms);
        out.put_u16(u16::try_from(self.protocols.len()).expect("the protocol count was validated"));
        for protocol in &self.protocols {
            put_str(out, &protocol.name);
            put_bytes(out, &protocol.metadata);
        }
        put_bytes(out, &self.assignment);
        put_owner(out, &self.owner);
    }
}

impl Committed {
    /// Encodes this offset as the record of `group` for a partition.
    #[must_use]
    pub fn record(&self, group: &Arc<str>, topic: &Arc<str>, partition: u32) -> Record {
        let mut out = BytesMut::new();
        out.put_u16(OFFSET_VERSION);
        out.put_i64(self.offset);
        out.put_i32(self.leader_epoch);
        put_varint(&mut out, self.metadata.len() as u32 + 1);
        out.put_slice(self.metadata.as_bytes());
        out.put_i64(self.committed_ms);
        let has_since = self.since_ms != self.committed_ms;
        let has_owner = !self.owner.is_anonymous();
        let origin = match self.origin {
            OffsetOrigin::Client => None,
            OffsetOrigin::Copied => Some(ORIGIN_COPIED),
            OffsetOrigin::Released => Some(ORIGIN_RELEASED),
        };
        let tag_count = 1
            + u32::from(self.expires_ms.is_some())
            + u32::from(has_since)
            + u32::from(has_owner)
            + u32::from(origin.is_some());
        put_varint(&mut out, tag_count);
        let mut put_tagged = |tag, field: &[u8]| {
            put_varint(&mut out, tag);
            put_varint(&mut out, field.len() as u32);
            out.put_slice(field);
        };
        put_tagged(TAG_TOPIC_ID, &self.topic_id.0);
        if let Some(at_ms) = self.expires_ms {
            put_tagged(TAG_EXPIRES, &at_ms.to_be_bytes());
        }
        if has_since {
            put_tagged(TAG_SINCE, &self.since_ms.to_be_bytes());
        }
        if has_owner {
            let mut field = BytesMut::new();
            put_owner(&mut field, &self.owner);
            put_tagged(TAG_OWNER, &field);
        }
        if let Some(origin) = origin {
            put_tagged(TAG_ORIGIN, &[origin]);
        }
        let (group, topic) = (Arc::clone(group), Arc::clone(topic));
        let key = Key::Offset {
            group,
            topic,
            partition,
        }
        .encode();
        Record {
            key,
            value: Some(out.freeze()),
        }
    }
}

#[cfg(test)]
mod tests;
