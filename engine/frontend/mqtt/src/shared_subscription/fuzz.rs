//! Fuzzes the stored state of a shared subscription.

use std::time::Duration;

use bytes::Bytes;

use super::group::{GroupConfig, SharedSubscription};

/// Decodes the state. Encoding reserves serial numbers, so the result only has to decode again.
pub fn shared_group(input: &[u8]) -> bool {
    let decode = |bytes| SharedSubscription::decode(&bytes, GroupConfig::default(), Duration::ZERO);
    let Ok(group) = decode(Bytes::copy_from_slice(input)) else {
        return false;
    };
    assert_eq!(decode(group.encode(&Default::default())).err(), None);
    true
}
