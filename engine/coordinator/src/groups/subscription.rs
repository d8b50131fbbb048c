//! The subscriptions and assignments that consumers exchange in the classic protocol.
//!
//! ```text
//! subscription: version i16 | topics | user_data | owned (from 1) | generation i32 (from 2)
//!               | rack_id (from 3) | fields of later versions
//! assignment:   version i16 | partitions | user_data | fields of later versions
//! topics: count i32 x (len i16 | name)    owned, partitions: count i32 x (name | count i32 x i32)
//! user_data: len i32 | bytes, or -1       rack_id: len i16 | name, or -1
//! ```
//! Source: Kafka's ConsumerProtocolSubscription and ConsumerProtocolAssignment.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::coding::put_str;

/// The protocol type of consumers, whose metadata is a subscription.
pub(crate) const CONSUMER: &str = "consumer";

/// The latest version of both messages.
const VERSION_MAX: i16 = 3;

/// Topic names and partition indexes.
type Partitions = BTreeSet<(Arc<str>, u32)>;

/// A consumer's member metadata.
pub(crate) struct Subscription {
    pub(crate) topics: BTreeSet<Arc<str>>,
    /// The partitions that the member keeps during the rebalance (KIP-429).
    pub(crate) owned: Partitions,
    pub(crate) rack_id: Option<Arc<str>>,
}

impl Subscription {
    /// Returns `None` if `metadata` is not a valid subscription.
    pub(crate) fn decode(mut metadata: &[u8]) -> Option<Self> {
        let input = &mut metadata;
        let version = version(input)?;
        let mut subscription = Self {
            topics: names(input)?,
            owned: Partitions::new(),
            rack_id: None,
        };
        skip_user_data(input)?;
        if version >= 1 {
            subscription.owned = partitions(input)?;
        }
        if version >= 2 {
            input.try_get_i32().ok()?;
        }
        if version >= 3 && !input.starts_with(&[0xff, 0xff]) {
            subscription.rack_id = Some(string(input)?).filter(|rack| !rack.is_empty());
        }
        Some(subscription)
    }
}

/// Returns the subscribed topics, or `None` if `metadata` does not start like a subscription.
pub(crate) fn topics(mut metadata: &[u8]) -> Option<BTreeSet<Arc<str>>> {
    version(&mut metadata)?;
    names(&mut metadata)
}

/// Returns the partitions of `assignment` and whether it has user data, or `None` if it is not
/// valid. A member that the leader left out has an assignment of no bytes.
pub(crate) fn decode_assignment(mut assignment: &[u8]) -> Option<(Partitions, bool)> {
    if assignment.is_empty() {
        return Some((Partitions::new(), false));
    }
    let input = &mut assignment;
    version(input)?;
    Some((partitions(input)?, skip_user_data(input)? > 0))
}

/// Encodes the sorted `partitions` for the member whose subscription is `metadata`.
pub(crate) fn encode_assignment(mut metadata: &[u8], partitions: Vec<&(Arc<str>, u32)>) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(version(&mut metadata).unwrap_or(0).min(VERSION_MAX));
    let topics = partitions.chunk_by(|a, b| a.0 == b.0);
    out.put_u32(topics.clone().count() as u32);
    for topic in topics {
        put_str(&mut out, &topic[0].0);
        out.put_u32(topic.len() as u32);
        topic.iter().for_each(|(_, index)| out.put_u32(*index));
    }
    out.put_i32(-1);
    out.freeze()
}

fn version(input: &mut &[u8]) -> Option<i16> {
    input.try_get_i16().ok().filter(|version| *version >= 0)
}

/// Reads an `i32` that must not be negative.
fn unsigned(input: &mut &[u8]) -> Option<u32> {
    u32::try_from(input.try_get_i32().ok()?).ok()
}

fn string(input: &mut &[u8]) -> Option<Arc<str>> {
    let len = usize::try_from(input.try_get_i16().ok()?).ok()?;
    Some(Arc::from(
        std::str::from_utf8(input.split_off(..len)?).ok()?,
    ))
}

fn names(input: &mut &[u8]) -> Option<BTreeSet<Arc<str>>> {
    let mut names = BTreeSet::new();
    for _ in 0..unsigned(input)? {
        names.insert(string(input)?);
    }
    Some(names)
}

fn partitions(input: &mut &[u8]) -> Option<Partitions> {
    let mut partitions = Partitions::new();
    for _ in 0..unsigned(input)? {
        let topic = string(input)?;
        for _ in 0..unsigned(input)? {
            partitions.insert((Arc::clone(&topic), unsigned(input)?));
        }
    }
    Some(partitions)
}

/// Skips the user data and returns its length.
fn skip_user_data(input: &mut &[u8]) -> Option<usize> {
    let len = usize::try_from(input.try_get_i32().ok()?).unwrap_or(0);
    input.split_off(..len).map(<[u8]>::len)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn topics_are_parsed_and_every_truncation_is_rejected() {
        let metadata = b"\x00\x01\x00\x00\x00\x02\x00\x01a\x00\x02bc";
        let expected = BTreeSet::from([Arc::from("a"), Arc::from("bc")]);
        assert_eq!(topics(metadata), Some(expected));
        for cut in 0..metadata.len() {
            assert_eq!(topics(&metadata[..cut]), None, "truncated at {cut}");
        }
        assert_eq!(topics(b"\x00\x01\x7f\xff\xff\xff"), None);
    }
}
