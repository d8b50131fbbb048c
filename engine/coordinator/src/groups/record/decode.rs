//! Decodes `__consumer_offsets` records, treating all input as untrusted.

use bytes::Bytes;
use highwater_types::{Principal, TopicId, TopicIdPartition};

use super::{
    Committed, GROUP_VERSION, GroupValue, Key, MemberValue, OFFSET_VERSION, TAG_EXPIRES, TAG_OWNER,
    TAG_SINCE, TAG_TOPIC_ID, TYPE_GROUP, TYPE_MEMBER, TYPE_OFFSET, TYPE_SHARE_PARTITION,
    TYPE_TARGET,
};
use crate::coding::Input;
use crate::groups::{Protocol, RecordError};

impl Key {
    /// Decodes a record key.
    ///
    /// # Errors
    /// [`RecordError`]: the partition's groups must not be served.
    pub fn decode(key: &Bytes) -> Result<Self, RecordError> {
        let mut input = Input(key.clone());
        let key = match input.u16()? {
            TYPE_GROUP => Self::Group(input.str()?),
            TYPE_MEMBER => Self::Member {
                group: input.str()?,
                member: input.str()?,
            },
            TYPE_TARGET => Self::Target {
                group: input.str()?,
                member: input.str()?,
            },
            TYPE_SHARE_PARTITION => Self::SharePartition {
                group: input.str()?,
                partition: TopicIdPartition::new(TopicId(input.id()?), input.u32()?),
            },
            TYPE_OFFSET => Self::Offset {
                group: input.str()?,
                topic: input.str()?,
                partition: input.u32()?,
            },
            other => return Err(RecordError::Unsupported(other)),
        };
        input.end()?;
        Ok(key)
    }
}

impl GroupValue {
    /// Decodes the value of a group record.
    ///
    /// # Errors
    /// [`RecordError`]: the partition's groups must not be served.
    pub fn decode(value: &Bytes) -> Result<Self, RecordError> {
        let mut input = Input::after(GROUP_VERSION, value)?;
        let (since_ms, generation) = (input.i64()?, input.i32()?);
        let (protocol_type, protocol_name) = (input.opt()?, input.opt()?);
        let leader = input.opt()?;
        let mut members = Vec::new();
        for _ in 0..input.u32()? {
            members.push(MemberValue::decode(&mut input)?);
        }
        let creator = input.owner()?;
        input.end()?;
        Ok(Self {
            since_ms,
            generation,
            protocol_type,
            protocol_name,
            leader,
            members,
            creator,
        })
    }
}

impl MemberValue {
    fn decode(input: &mut Input) -> Result<Self, RecordError> {
        let id = input.str()?;
        let instance_id = input.opt()?;
        let (client_id, client_host) = (input.str()?, input.str()?);
        let (session_timeout_ms, rebalance_timeout_ms) = (input.u32()?, input.u32()?);
        let mut protocols = Vec::new();
        for _ in 0..input.u16()? {
            protocols.push(Protocol {
                name: input.str()?,
                metadata: input.bytes()?,
            });
        }
        let assignment = input.bytes()?;
        Ok(Self {
            id,
            instance_id,
            client_id,
            client_host,
            session_timeout_ms,
            rebalance_timeout_ms,
            protocols,
            assignment,
            owner: input.owner()?,
        })
    }
}

impl Committed {
    /// Decodes the value of an offset record.
    ///
    /// # Errors
    /// [`RecordError`]: the partition's groups must not be served.
    pub fn decode(value: &Bytes) -> Result<Self, RecordError> {
        let mut input = Input::after(OFFSET_VERSION, value)?;
        let mut committed = Self {
            offset: input.i64()?,
            leader_epoch: input.i32()?,
            metadata: input.compact_str()?,
            committed_ms: input.i64()?,
            topic_id: TopicId::NONE,
            since_ms: 0,
            expires_ms: None,
            owner: Principal::anonymous(),
        };
        committed.since_ms = committed.committed_ms;
        for _ in 0..input.varint()? {
            let (tag, len) = (input.varint()?, input.varint()?);
            let mut field = Input(input.take(len as usize)?);
            match tag {
                TAG_TOPIC_ID => committed.topic_id = TopicId(field.id()?),
                TAG_EXPIRES => committed.expires_ms = Some(field.i64()?),
                TAG_SINCE => committed.since_ms = field.i64()?,
                TAG_OWNER => committed.owner = field.owner()?,
                _ => continue,
            }
            field.end()?;
        }
        input.end()?;
        Ok(committed)
    }
}
