//! The subscriptions and assignments that the members of a consumer group exchange.
//!
//! ```text
//! subscription   version i16 | [topic string]                   | user_data bytes | ...
//! assignment     version i16 | [topic string | [partition i32]] | user_data bytes | ...
//! ```
//!
//! Version 0 is written, which every client reads. Later versions only append fields, so any
//! version can be read. Source: Kafka, `ConsumerProtocolSubscription.json` and
//! `ConsumerProtocolAssignment.json`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};

/// The partitions of one member, by topic.
pub(super) type Assignment = BTreeMap<String, Vec<i32>>;

pub(super) fn encode_subscription(topic: &str) -> Bytes {
    let mut out = vec![0, 0];
    put_count(&mut out, 1);
    put_string(&mut out, topic);
    put_count(&mut out, 0);
    out.into()
}

/// The subscribed topics; `None` if `bytes` is not a subscription.
pub(super) fn decode_subscription(mut bytes: &[u8]) -> Option<BTreeSet<String>> {
    bytes.try_get_i16().ok()?;
    let count = bytes.try_get_i32().ok()?;
    (0..count).map(|_| take_string(&mut bytes)).collect()
}

pub(super) fn encode_assignment(assignment: &Assignment) -> Bytes {
    let mut out = vec![0, 0];
    put_count(&mut out, assignment.len());
    for (topic, partitions) in assignment {
        put_string(&mut out, topic);
        put_count(&mut out, partitions.len());
        for partition in partitions {
            out.put_i32(*partition);
        }
    }
    put_count(&mut out, 0);
    out.into()
}

/// The assigned partitions; `None` if `bytes` is not an assignment.
pub(super) fn decode_assignment(mut bytes: &[u8]) -> Option<Vec<(String, i32)>> {
    let mut all = Vec::new();
    // A member that the leader left out receives no bytes.
    if bytes.is_empty() {
        return Some(all);
    }
    bytes.try_get_i16().ok()?;
    for _ in 0..bytes.try_get_i32().ok()? {
        let topic = take_string(&mut bytes)?;
        for _ in 0..bytes.try_get_i32().ok()? {
            all.push((topic.clone(), bytes.try_get_i32().ok()?));
        }
    }
    Some(all)
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_i32(i32::try_from(count).expect("a response holds fewer than 2^31 items"));
}

fn put_string(out: &mut Vec<u8>, topic: &str) {
    out.put_i16(i16::try_from(topic.len()).expect("the name of an existing topic is short"));
    out.put_slice(topic.as_bytes());
}

fn take_string(bytes: &mut &[u8]) -> Option<String> {
    let len = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
    Some(String::from_utf8_lossy(bytes.split_off(..len)?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_has_kafkas_layout_and_a_truncated_one_is_rejected() {
        let bytes = encode_subscription("ab");
        assert_eq!(&bytes[..], b"\0\0\0\0\0\x01\0\x02ab\0\0\0\0");
        assert_eq!(decode_subscription(&bytes), Some(["ab".to_owned()].into()));
        assert!((0..10).all(|len| decode_subscription(&bytes[..len]).is_none()));
    }

    #[test]
    fn an_assignment_has_kafkas_layout_and_a_truncated_one_is_rejected() {
        let bytes = encode_assignment(&[("t".to_owned(), vec![7])].into());
        assert_eq!(
            &bytes[..],
            b"\0\0\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x07\0\0\0\0"
        );
        assert_eq!(decode_assignment(&bytes), Some(vec![("t".to_owned(), 7)]));
        assert!((1..17).all(|len| decode_assignment(&bytes[..len]).is_none()));
    }
}
