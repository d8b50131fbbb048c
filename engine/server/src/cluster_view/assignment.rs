//! Parses the partitions that the leader of a consumer group has assigned to a member.
//!
//! ```text
//! version i16 | topic_count i32 | topic_count x (len i16 | name | count i32 | count x i32) | ...
//! ```
//! Source: Kafka's ConsumerProtocolAssignment.

use serde::Serialize;

/// The partitions of one topic that a member consumes.
#[derive(Debug, Serialize)]
pub struct AssignedTopic {
    /// The topic's name.
    pub topic: String,
    /// The partitions, in ascending order.
    pub partitions: Vec<u32>,
}

/// Returns the topics ordered by name, or `None` if `bytes` are not a valid assignment.
pub(super) fn parse(mut bytes: &[u8]) -> Option<Vec<AssignedTopic>> {
    let bytes = &mut bytes;
    let mut topics = Vec::new();
    let _version = number(bytes, 2)?;
    for _ in 0..number(bytes, 4)? {
        let len = number(bytes, 2)? as usize;
        let topic = std::str::from_utf8(bytes.split_off(..len)?)
            .ok()?
            .to_owned();
        let mut partitions = Vec::new();
        for _ in 0..number(bytes, 4)? {
            partitions.push(number(bytes, 4)?);
        }
        partitions.sort_unstable();
        topics.push(AssignedTopic { topic, partitions });
    }
    topics.sort_unstable_by(|a, b| a.topic.cmp(&b.topic));
    Some(topics)
}

/// Takes a signed big-endian integer of `len` bytes; `None` if it is truncated or negative.
fn number(bytes: &mut &[u8], len: usize) -> Option<u32> {
    let digits = bytes.split_off(..len)?;
    let number = digits.iter().fold(0, |sum, it| sum << 8 | u32::from(*it));
    (digits[0] < 0x80).then_some(number)
}
