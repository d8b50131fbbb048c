//! Parses the subscribed topics from a consumer's member metadata.
//!
//! ```text
//! version i16 | topic_count i32 | topic_count x (len i16 | name) | fields of later versions
//! ```
//! Source: Kafka's ConsumerProtocolSubscription.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Buf;

/// Returns the subscribed topics, or `None` if `metadata` is not a valid subscription.
pub(crate) fn topics(mut metadata: &[u8]) -> Option<BTreeSet<Arc<str>>> {
    let version = metadata.try_get_i16().ok()?;
    let count = metadata.try_get_i32().ok()?;
    if version < 0 || count < 0 {
        return None;
    }
    let mut topics = BTreeSet::new();
    for _ in 0..count {
        let len = usize::try_from(metadata.try_get_i16().ok()?).ok()?;
        let name = metadata.get(..len)?;
        topics.insert(Arc::from(std::str::from_utf8(name).ok()?));
        metadata.advance(len);
    }
    Some(topics)
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{RngCore, SeedableRng};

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

    #[test]
    fn mutated_metadata_never_panics_and_yields_no_more_bytes_than_the_input() {
        let whole =
            b"\x00\x03\x00\x00\x00\x03\x00\x01a\x00\x02bc\x00\x04\xf0\x90\x8d\x88\xff\xff\xff\xff";
        let mut taken = 0;
        for round in 0..100_000 {
            let mut random = ChaCha8Rng::seed_from_u64(round);
            let mut metadata = whole.to_vec();
            for _ in 0..1 + random.next_u32() % 3 {
                let at = random.next_u32() as usize % metadata.len();
                match random.next_u32() % 4 {
                    0 => metadata[at] = [0, 1, 0x7f, 0x80, 0xff][random.next_u32() as usize % 5],
                    1 => metadata.truncate(at.max(1)),
                    2 => metadata.insert(at, random.next_u32() as u8),
                    _ => metadata[at] = random.next_u32() as u8,
                }
            }
            if let Some(topics) = topics(&metadata) {
                let bytes: usize = topics.iter().map(|topic| topic.len() + 2).sum();
                assert!(bytes <= metadata.len(), "round {round}");
                taken += 1;
            }
        }
        assert!(taken > 1000 && taken < 99_000, "{taken} accepted");
    }
}
