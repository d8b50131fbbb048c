//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use super::subscription::{Subscription, decode_assignment, encode_assignment, topics};

/// Decodes a subscription or an assignment of the classic consumer protocol.
pub fn consumer_protocol(input: &[u8]) -> bool {
    let (names, subscription) = (topics(input), Subscription::decode(input));
    let names_len: usize = names.iter().flatten().map(|name| name.len() + 2).sum();
    assert!(names_len <= input.len());
    if let Some(subscription) = &subscription {
        assert_eq!(Some(&subscription.topics), names.as_ref());
    }
    let Some((partitions, _)) = decode_assignment(input) else {
        return subscription.is_some();
    };
    let again = encode_assignment(input, partitions.iter().collect());
    assert_eq!(decode_assignment(&again), Some((partitions, false)));
    true
}
