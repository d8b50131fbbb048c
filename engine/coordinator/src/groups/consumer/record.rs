//! The values of a consumer group's records. All integers are big-endian.
//!
//! ```text
//! group:  version u16 = 0x8001 | since_ms i64 | epoch i32 | assignment_epoch i32 | topics_hash u64
//!         | topics_bytes u64 | creator bytes
//! member: version u16 = 1 | owner bytes
//!         | instance_id opt | rack_id opt | client_id str | client_host str
//!         | session_timeout_ms u32 | rebalance_timeout_ms u32 | topic_count u32 x str | regex opt
//!         | assignor opt | protocol_count u16 x (name str | bytes) | epoch i32
//!         | previous_epoch i32 | awaits_release u8 | denied_hash u64 | assigned | revoking
//!   assigned, revoking: topic_count u32 x (name str | id 16 | count u32 x (index u32 | epoch i32))
//! target: version u16 = 1 | topic_count u32 x (id 16 | count u32 x index u32)
//! ```
//! Specified in `docs/format/groups.md`; a change here must update that page and the version.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_codec::{Field, Input};
use highwater_types::TopicId;

use super::group::Header;
use super::member::{Consumer, Ownership, Partitions, Profile};
use super::message::insert;
use super::{Assignment, Assignor};
use crate::coding::{after, opt, put_bytes, put_opt, put_owner, put_str, string};
use crate::groups::{GroupType, Key, Protocol, Record, RecordError};

/// All types of group have the same key, so that one record decides a group's type. The high bit
/// of the version marks a consumer group.
const HEADER_VERSION: u16 = 0x8001;
/// The two high bits mark a share group, which has the same fields.
const SHARE_HEADER_VERSION: u16 = 0xc001;
const MEMBER_VERSION: u16 = 1;
const TARGET_VERSION: u16 = 1;

pub(super) fn member_key(group: &Arc<str>, member: &Arc<str>) -> Key {
    let (group, member) = (Arc::clone(group), Arc::clone(member));
    Key::Member { group, member }
}

pub(super) fn target_key(group: &Arc<str>, member: &Arc<str>) -> Key {
    let (group, member) = (Arc::clone(group), Arc::clone(member));
    Key::Target { group, member }
}

fn record(key: &Key, value: BytesMut) -> Record {
    Record {
        key: key.encode(),
        value: Some(value.freeze()),
    }
}

fn put_count(out: &mut BytesMut, count: usize) {
    out.put_u32(u32::try_from(count).expect("a member's size is limited"));
}

impl Header {
    pub(super) fn record(&self, group: &Arc<str>) -> Record {
        let mut out = BytesMut::new();
        out.put_u16(match self.group_type {
            GroupType::Share => SHARE_HEADER_VERSION,
            _ => HEADER_VERSION,
        });
        out.put_i64(self.since_ms);
        out.put_i32(self.epoch);
        out.put_i32(self.assignment_epoch);
        out.put_u64(self.topics_hash);
        out.put_u64(self.topics_bytes as u64);
        put_owner(&mut out, &self.creator);
        record(&Key::Group(Arc::clone(group)), out)
    }

    /// Decodes the value of a group record; `None` if it is not that of a consumer or share group.
    pub(super) fn decode(value: &Bytes) -> Result<Option<Self>, RecordError> {
        let input = &mut Input::new(value.clone());
        let header = Self {
            group_type: match input.u16() {
                Ok(HEADER_VERSION) => GroupType::Consumer,
                Ok(SHARE_HEADER_VERSION) => GroupType::Share,
                _ => return Ok(None),
            },
            since_ms: input.i64()?,
            epoch: input.i32()?,
            assignment_epoch: input.i32()?,
            topics_hash: input.u64()?,
            // Bounded, so that sums of corrupt values cannot overflow.
            topics_bytes: input.u64()?.min(u32::MAX.into()) as usize,
            creator: Field::take(input)?,
        };
        input.end()?;
        Ok(Some(header))
    }
}

impl Consumer {
    pub(super) fn record(&self, key: &Key) -> Record {
        let mut out = BytesMut::new();
        out.put_u16(MEMBER_VERSION);
        self.profile.put(&mut out);
        out.put_i32(self.epoch);
        out.put_i32(self.previous_epoch);
        out.put_u8(u8::from(self.awaits_release));
        out.put_u64(self.denied_hash);
        put_partitions(&mut out, &self.assigned);
        put_partitions(&mut out, &self.revoking);
        record(key, out)
    }

    pub(super) fn decode(value: &Bytes) -> Result<Self, RecordError> {
        let input = &mut after(MEMBER_VERSION, value)?;
        let member = Self {
            profile: Profile::decode(input)?,
            epoch: input.i32()?,
            previous_epoch: input.i32()?,
            awaits_release: input.u8()? != 0,
            denied_hash: input.u64()?,
            assigned: decode_partitions(input)?,
            revoking: decode_partitions(input)?,
            ..Self::default()
        };
        input.end()?;
        Ok(member)
    }
}

impl Profile {
    fn put(&self, out: &mut BytesMut) {
        put_owner(out, &self.owner);
        put_opt(out, self.instance_id.as_deref());
        put_opt(out, self.rack_id.as_deref());
        put_str(out, &self.client_id);
        put_str(out, &self.client_host);
        out.put_u32(self.session_timeout_ms);
        out.put_u32(self.rebalance_timeout_ms);
        put_count(out, self.topics.len());
        for topic in self.topics.iter() {
            put_str(out, topic);
        }
        put_opt(out, self.regex.as_deref());
        put_opt(out, self.assignor.map(Assignor::name));
        out.put_u16(u16::try_from(self.protocols.len()).expect("the protocol count was validated"));
        for protocol in &self.protocols {
            put_str(out, &protocol.name);
            put_bytes(out, &protocol.metadata);
        }
    }

    fn decode(input: &mut Input) -> Result<Self, RecordError> {
        let mut profile = Self {
            owner: Field::take(input)?,
            instance_id: opt(input)?,
            rack_id: opt(input)?,
            client_id: string(input)?,
            client_host: string(input)?,
            session_timeout_ms: input.u32()?,
            rebalance_timeout_ms: input.u32()?,
            ..Self::default()
        };
        profile.topics = Arc::new(input.list(string)?);
        profile.regex = opt(input)?;
        profile.assignor = opt(input)?.and_then(|name| Assignor::from_name(&name));
        for _ in 0..input.u16()? {
            profile.protocols.push(Protocol {
                name: string(input)?,
                metadata: input.copied_bytes()?,
            });
        }
        Ok(profile)
    }
}

fn put_partitions(out: &mut BytesMut, partitions: &Partitions) {
    let all: Vec<_> = partitions.iter().collect();
    let topics = all.chunk_by(|(a, of_a), (b, of_b)| a.0 == b.0 && of_a.topic_id == of_b.topic_id);
    put_count(out, topics.clone().count());
    for topic in topics {
        let ((name, _), first) = topic[0];
        put_str(out, name);
        out.put_slice(&first.topic_id.0);
        put_count(out, topic.len());
        for ((_, partition), ownership) in topic {
            out.put_u32(*partition);
            out.put_i32(ownership.epoch);
        }
    }
}

fn decode_partitions(input: &mut Input) -> Result<Partitions, RecordError> {
    let mut partitions = Partitions::new();
    for _ in 0..input.u32()? {
        let (name, topic_id) = (string(input)?, TopicId::take(input)?);
        for _ in 0..input.u32()? {
            let (partition, epoch) = (input.u32()?, input.i32()?);
            let key = (Arc::clone(&name), partition);
            partitions.insert(key, Ownership { topic_id, epoch });
        }
    }
    Ok(partitions)
}

pub(super) fn target_record(key: &Key, target: &Assignment) -> Record {
    let mut out = BytesMut::new();
    out.put_u16(TARGET_VERSION);
    put_count(&mut out, target.len());
    for (topic_id, partitions) in target {
        out.put_slice(&topic_id.0);
        put_count(&mut out, partitions.len());
        for partition in partitions {
            out.put_u32(*partition);
        }
    }
    record(key, out)
}

pub(super) fn decode_target(value: &Bytes) -> Result<Assignment, RecordError> {
    let input = &mut after(TARGET_VERSION, value)?;
    let mut target = Assignment::new();
    for _ in 0..input.u32()? {
        let topic_id = TopicId::take(input)?;
        for _ in 0..input.u32()? {
            insert(&mut target, topic_id, input.u32()?);
        }
    }
    input.end()?;
    Ok(target)
}

#[cfg(test)]
impl super::ConsumerGroup {
    /// Returns the group's whole stored state.
    pub(crate) fn records(&self) -> Vec<Record> {
        let mut records = vec![self.header.record(&self.id)];
        for (id, member) in &self.members {
            records.push(member.record(&member_key(&self.id, id)));
            records.push(target_record(&target_key(&self.id, id), &member.target));
        }
        records
    }
}

#[cfg(test)]
mod tests;
