//! Builds frames as a later release might write them, for the tests of other crates.

use highwater_types::Position;

use crate::frame::{Head, frame_crc, toggle_mask};

/// Applies `edit` to the first frame in `bytes`, without its data, and keeps the frame CRC valid.
///
/// # Panics
/// If `bytes` does not start with a valid frame.
#[must_use]
pub fn edit_frame(bytes: &[u8], edit: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let decoded = Head::decode(bytes, Position(0), None).ok().flatten();
    let (head, rest) = bytes.split_at(decoded.expect("a valid frame").data_at);
    let mut edited = head.to_vec();
    edit(&mut edited);
    let change = frame_crc(head) ^ frame_crc(&edited);
    toggle_mask(&mut edited, change);
    edited.extend_from_slice(rest);
    edited
}

/// Increments the version of the first frame in `bytes`, as [`edit_frame`] does.
#[must_use]
pub fn with_next_version(bytes: &[u8]) -> Vec<u8> {
    edit_frame(bytes, |frame| frame[crate::frame::at::METADATA] += 1)
}
