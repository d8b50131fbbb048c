//! Corrects the checksums of mutated input, so that it reaches the code behind them.
//!
//! The layouts are those of `docs/format`. If one changes, the test of the seeds fails.

use highwater_record::crc::{append, crc32c};
use highwater_record::{BatchHead, Flags, FrameView, SegmentHeader};
use highwater_types::Position;

use crate::log::{TOPIC, crc_seed};

/// Corrects a CRC in the last four bytes.
pub(crate) fn trailing(bytes: &mut [u8]) {
    if let Some((body, crc)) = bytes.split_last_chunk_mut() {
        *crc = crc32c(body).to_be_bytes();
    }
}

/// Corrects the length and the CRC of one Kafka batch of any message format.
pub(crate) fn kafka_batch(bytes: &mut [u8]) {
    if bytes.len() < 21 {
        return;
    }
    put(bytes, 8, bytes.len() as u32 - 12);
    if bytes[16] == 2 {
        put(bytes, 17, crc32c(&bytes[21..]));
    } else {
        let mut crc = flate2::Crc::new();
        crc.update(&bytes[16..]);
        put(bytes, 12, crc.sum());
    }
}

/// Corrects the batches of a Kafka segment, up to the first invalid length.
pub(crate) fn kafka_segment(mut bytes: &mut [u8]) {
    while let Some(batch) = get(bytes, 8).and_then(|len| bytes.split_off_mut(..12 + len)) {
        kafka_batch(batch);
    }
}

/// Returns record frames with the checksums of partition 0 of [`TOPIC`].
pub(crate) fn frames(input: &[u8]) -> Vec<u8> {
    let mut bytes = input.to_vec();
    frames_with_seed(&mut bytes, append(crc32c(&TOPIC.0), &[0; 4]));
    bytes
}

/// Corrects a plain or packed segment.
pub(crate) fn segment(mut bytes: &mut [u8]) -> Option<()> {
    let is_packed = highwater_log::is_packed(bytes);
    if is_packed {
        let preamble = bytes.split_off_mut(..17)?;
        limit_len(preamble, 9);
        trailing(preamble);
    }
    frames_with_seed(bytes.split_off_mut(..SegmentHeader::LEN)?, 0);
    if !is_packed {
        bytes.copy_from_slice(&frames(bytes));
        return Some(());
    }
    // Entries with their blocks, then the table of all entries, then their count.
    let table_len = 4 + 44 * get(bytes, bytes.len().checked_sub(4)?)?;
    let has_table = table_len <= bytes.len();
    while let Some(entry) = bytes.split_off_mut(..44) {
        if (!has_table || bytes.len() >= table_len)
            && let Some(block) = bytes.split_off_mut(..get(entry, 8)? & !(1 << 31))
        {
            put(entry, 12, crc32c(block));
        }
        limit_len(entry, 4);
        trailing(entry);
    }
    Some(())
}

/// A packed segment may expand to any length that its checksums confirm. Keeps that below 64 KiB.
fn limit_len(bytes: &mut [u8], at: usize) {
    bytes[at..at + 2].fill(0);
}

fn frames_with_seed(mut bytes: &mut [u8], seed: u32) {
    let mut epoch = 0_u32;
    while let Ok(Some(frame)) = FrameView::decode(bytes, Position(0)) {
        let (len, is_first) = (frame.frame_len, frame.flags.has(Flags::FIRST_OF_BATCH));
        let data_at = len - frame.value.map_or(0, <[u8]>::len);
        put(bytes, 27, crc32c(&bytes[data_at..len]));
        put(bytes, 31, 0);
        let mut mask = append(seed, &bytes[..8]);
        if !is_first {
            mask = append(mask, &epoch.to_be_bytes());
        }
        put(bytes, 31, crc32c(&bytes[8..data_at]) ^ mask);
        if let Ok(Some(head)) = BatchHead::parse(bytes, Position(0), crc_seed()) {
            epoch = head.facts.leader_epoch.0;
        }
        bytes = &mut bytes[len..];
    }
}

fn get(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

fn put(bytes: &mut [u8], at: usize, value: u32) {
    bytes[at..at + 4].copy_from_slice(&value.to_be_bytes());
}
