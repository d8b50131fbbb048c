//! The record format of `__consumer_offsets`. All integers are big-endian.
//!
//! ```text
//! key:    version u8 = 1 | kind u8 | group str | kind 2: topic str | partition u32
//! value of kind 1, a group:
//!         version u8 = 1 | since_ms i64 | generation i32 | protocol_type opt | protocol_name opt
//!         | leader opt | member_count u32 | members
//! member: id str | instance_id opt | client_id str | client_host str | session_timeout_ms u32
//!         | rebalance_timeout_ms u32 | protocol_count u16 | protocol_count x (name str | bytes)
//!         | assignment bytes
//! value of kind 2, a committed offset:
//!         version u8 = 1 | offset i64 | leader_epoch i32 | topic_id 16 bytes | committed_ms i64
//!         | expires_ms i64, -1 for none | metadata str
//! str: len u16 | UTF-8     opt: a str, or len 0xffff for none     bytes: len u32 | bytes
//! ```
//! A record without a value is a tombstone for its group or offset. Specified in
//! `docs/format/groups.md`; a change here must update that page and the version.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_types::TopicId;

use crate::Protocol;

mod decode;

const VERSION: u8 = 1;
const KIND_GROUP: u8 = 1;
const KIND_OFFSET: u8 = 2;
const NO_STRING: u16 = u16::MAX;

/// A record of the coordinator's partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The encoded [`Key`] of a group or an offset.
    pub key: Bytes,
    /// The encoded state; `None` for a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// Returns the total size of key and value in bytes.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The key of a `__consumer_offsets` record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    /// A group's metadata.
    Group(Arc<str>),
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
    /// When the group entered its current state, in wall-clock milliseconds.
    pub since_ms: i64,
    /// The generation.
    pub generation: i32,
    /// The protocol type, such as `consumer`.
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol (assignor); `None` if the group is empty.
    pub protocol_name: Option<Arc<str>>,
    /// The member id of the group leader; `None` if the group is empty.
    pub leader: Option<Arc<str>>,
    /// The members and their assignments.
    pub members: Vec<MemberValue>,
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
    /// The expiry time in wall-clock milliseconds, if the client requested its own retention time.
    pub expires_ms: Option<i64>,
    /// Arbitrary metadata that the consumer stored with the offset.
    pub metadata: Arc<str>,
}

/// A record that is corrupt, or was written by a newer version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record is truncated, has trailing bytes, or contains invalid UTF-8.
    #[error("a group record is corrupt")]
    Corrupt,
    /// A newer version wrote the record: run that version, or restore a backup of the data
    /// directory.
    #[error("a group record has version {0}, and this broker reads version 1")]
    Newer(u8),
}

impl Key {
    /// Encodes the key.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        match self {
            Self::Group(group) => {
                out.put_u8(KIND_GROUP);
                put_str(&mut out, group);
            }
            Self::Offset {
                group,
                topic,
                partition,
            } => {
                out.put_u8(KIND_OFFSET);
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
        out.put_u8(VERSION);
        out.put_i64(self.since_ms);
        out.put_i32(self.generation);
        put_opt(&mut out, self.protocol_type.as_deref());
        put_opt(&mut out, self.protocol_name.as_deref());
        put_opt(&mut out, self.leader.as_deref());
        out.put_u32(u32::try_from(self.members.len()).expect("the member count fits in an i32"));
        for member in &self.members {
            member.put(&mut out);
        }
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
    }
}

impl Committed {
    /// Encodes this offset as the record of `group` for a partition.
    #[must_use]
    pub fn record(&self, group: &Arc<str>, topic: &Arc<str>, partition: u32) -> Record {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_i64(self.offset);
        out.put_i32(self.leader_epoch);
        out.put_slice(&self.topic_id.0);
        out.put_i64(self.committed_ms);
        out.put_i64(self.expires_ms.unwrap_or(-1));
        put_str(&mut out, &self.metadata);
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

/// Strings come from Kafka messages, where they are shorter than 2^15 bytes.
fn put_str(out: &mut BytesMut, text: &str) {
    let len = u16::try_from(text.len())
        .ok()
        .filter(|len| *len < NO_STRING);
    out.put_u16(len.expect("string lengths were validated"));
    out.put_slice(text.as_bytes());
}

fn put_opt(out: &mut BytesMut, text: Option<&str>) {
    match text {
        Some(text) => put_str(out, text),
        None => out.put_u16(NO_STRING),
    }
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).expect("a request is shorter than 2^31 bytes"));
    out.put_slice(bytes);
}

#[cfg(test)]
mod tests;
