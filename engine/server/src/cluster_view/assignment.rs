//! The partitions that are assigned to a member. The leader of a classic group encodes them as:
//!
//! ```text
//! version i16 | topic_count i32 | topic_count x (len i16 | name | count i32 | count x i32) | ...
//! ```
//! Source: Kafka's ConsumerProtocolAssignment.

use highwater_metadata::MetadataState;
use highwater_types::TopicId;
use serde::Serialize;

/// The partitions of one topic that a member consumes.
#[derive(Debug, Serialize)]
pub struct AssignedTopic {
    /// The topic's name.
    pub topic: String,
    /// The partitions, in ascending order.
    pub partitions: Vec<u32>,
}

/// Returns those of `topics` that still exist, ordered by name.
pub(super) fn with_names(
    state: &MetadataState,
    topics: &[(TopicId, Vec<u32>)],
) -> Vec<AssignedTopic> {
    let named = topics.iter().filter_map(|(id, partitions)| {
        Some(AssignedTopic {
            topic: state.topic_by_id(*id)?.name.to_string(),
            partitions: partitions.clone(),
        })
    });
    sorted(named.collect())
}

/// How many bytes of a group's assignments are parsed, without their user data. A group's leader
/// chooses them, and their JSON is several times as large. About 130,000 partitions fit.
const GROUP_BYTES_MAX: usize = 512 << 10;

/// Parses the assignments of one group, up to [`GROUP_BYTES_MAX`].
#[derive(Default)]
pub(super) struct Parser {
    parsed_len: usize,
}

impl Parser {
    /// Returns the topics ordered by name, which are none if `bytes` are not a valid assignment.
    /// Returns `None` if the limit is reached.
    pub(super) fn parse(&mut self, bytes: &[u8]) -> Option<Vec<AssignedTopic>> {
        let len = bytes.len().min(GROUP_BYTES_MAX - self.parsed_len);
        let mut rest = &bytes[..len];
        let topics = parse(&mut rest);
        self.parsed_len += len - rest.len();
        topics.or((len == bytes.len()).then(Vec::new))
    }
}

fn parse(bytes: &mut &[u8]) -> Option<Vec<AssignedTopic>> {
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
    Some(sorted(topics))
}

fn sorted(mut topics: Vec<AssignedTopic>) -> Vec<AssignedTopic> {
    topics.sort_unstable_by(|a, b| a.topic.cmp(&b.topic));
    topics
}

/// Takes a signed big-endian integer of `len` bytes; `None` if it is truncated or negative.
fn number(bytes: &mut &[u8], len: usize) -> Option<u32> {
    let digits = bytes.split_off(..len)?;
    let number = digits.iter().fold(0, |sum, it| sum << 8 | u32::from(*it));
    (digits[0] < 0x80).then_some(number)
}
