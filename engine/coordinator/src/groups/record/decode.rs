//! Decodes `__consumer_offsets` records, treating all input as untrusted.

use bytes::Bytes;
use highwater_codec::{Field, Input};
use highwater_types::{Principal, TopicId};

use super::{
    Committed, GROUP_VERSION, GroupValue, Key, MemberValue, OFFSET_VERSION, ORIGIN_COPIED,
    ORIGIN_RELEASED, TAG_EXPIRES, TAG_ORIGIN, TAG_OWNER, TAG_SINCE, TAG_TOPIC_ID, TYPE_GROUP,
    TYPE_MEMBER, TYPE_OFFSET, TYPE_SHARE_PARTITION, TYPE_TARGET,
};
use crate::coding::{after, compact_string, opt, string, varint};
use crate::groups::{OffsetOrigin, Protocol, RecordError};

impl Key {
    /// Decodes a record key.
    ///
    /// # Errors
    /// [`RecordError`]: the partition's groups must not be served.
    pub fn decode(key: &Bytes) -> Result<Self, RecordError> {
        let input = &mut Input::new(key.clone());
        let key = match input.u16()? {
            TYPE_GROUP => Self::Group(string(input)?),
            TYPE_MEMBER => Self::Member {
                group: string(input)?,
                member: string(input)?,
            },
            TYPE_TARGET => Self::Target {
                group: string(input)?,
                member: string(input)?,
            },
            TYPE_SHARE_PARTITION => Self::SharePartition {
                group: string(input)?,
                partition: Field::take(input)?,
            },
            TYPE_OFFSET => Self::Offset {
                group: string(input)?,
                topic: string(input)?,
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
        let input = &mut after(GROUP_VERSION, value)?;
        let (since_ms, generation) = (input.i64()?, input.i32()?);
        let (protocol_type, protocol_name) = (opt(input)?, opt(input)?);
        let leader = opt(input)?;
        let mut members = Vec::new();
        for _ in 0..input.u32()? {
            members.push(MemberValue::decode(input)?);
        }
        let creator = Field::take(input)?;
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
        let id = string(input)?;
        let instance_id = opt(input)?;
        let (client_id, client_host) = (string(input)?, string(input)?);
        let (session_timeout_ms, rebalance_timeout_ms) = (input.u32()?, input.u32()?);
        let mut protocols = Vec::new();
        for _ in 0..input.u16()? {
            protocols.push(Protocol {
                name: string(input)?,
                metadata: input.copied_bytes()?,
            });
        }
        let assignment = input.copied_bytes()?;
        Ok(Self {
            id,
            instance_id,
            client_id,
            client_host,
            session_timeout_ms,
            rebalance_timeout_ms,
            protocols,
            assignment,
            owner: Field::take(input)?,
        })
    }
}

impl Committed {
    /// Decodes the value of an offset record.
    ///
    /// # Errors
    /// [`RecordError`]: the partition's groups must not be served.
    pub fn decode(value: &Bytes) -> Result<Self, RecordError> {
        let input = &mut after(OFFSET_VERSION, value)?;
        let mut committed = Self {
            offset: input.i64()?,
            leader_epoch: input.i32()?,
            metadata: compact_string(input)?,
            committed_ms: input.i64()?,
            topic_id: TopicId::NONE,
            since_ms: 0,
            expires_ms: None,
            owner: Principal::anonymous(),
            origin: OffsetOrigin::Client,
        };
        committed.since_ms = committed.committed_ms;
        for _ in 0..varint(input)? {
            let (tag, len) = (varint(input)?, varint(input)?);
            let field = &mut Input::new(input.slice(len as usize)?);
            match tag {
                TAG_TOPIC_ID => committed.topic_id = TopicId::take(field)?,
                TAG_EXPIRES => committed.expires_ms = Some(field.i64()?),
                TAG_SINCE => committed.since_ms = field.i64()?,
                TAG_OWNER => committed.owner = Field::take(field)?,
                TAG_ORIGIN => {
                    committed.origin = match field.u8()? {
                        ORIGIN_COPIED => OffsetOrigin::Copied,
                        ORIGIN_RELEASED => OffsetOrigin::Released,
                        _ => return Err(RecordError::Corrupt),
                    };
                }
                _ => continue,
            }
            field.end()?;
        }
        input.end()?;
        Ok(committed)
    }
}
