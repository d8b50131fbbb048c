//! Fuzzes the parts of a stored session that are opaque to the coordinator.

use bytes::Bytes;

use super::format::{Progress, decode_subscriptions, decode_will};

/// Decodes the subscriptions of a session.
pub fn subscriptions(input: &[u8]) -> bool {
    decode_subscriptions(&Bytes::copy_from_slice(input)).is_ok()
}

/// Decodes the offsets and the messages in flight of a session.
pub fn progress(input: &[u8]) -> bool {
    let Ok(progress) = Progress::decode(&Bytes::copy_from_slice(input)) else {
        return false;
    };
    assert_eq!(Progress::decode(&progress.encode()), Ok(progress));
    true
}

/// Decodes a will and its properties.
pub fn will(input: &[u8]) -> bool {
    let will = decode_will(&Bytes::copy_from_slice(input));
    will.map(|it| it.message.as_publish().properties.count())
        .is_ok()
}
