//! The producer snapshot file format: every producer with its retained batches.
//!
//! ```text
//! "HWPS" | version u8 (3) | offset u64 | print u32 | forgotten i64 | count u32
//!   | (id i64 | epoch i16 | last_seen_ms i64 | batch_count u8
//!      | (first_sequence i32 | last_sequence i32 | base u64 | last u64 | timestamp i64)*)*
//! | crc u32
//! ```
//!
//! `offset` is the log end offset that the snapshot covers. `print` is the fingerprint of the batch
//! that ends there, because after a truncation another batch may end at the same offset.
//! `forgotten` is the largest id of a producer whose state may be missing, or -1 for none.
//! Specified in `docs/format/log.md`.

use bytes::{BufMut, Bytes};
use highwater_types::{Offset, ProducerEpoch, ProducerId};

use super::{BatchEntry, ProducerEntry, ProducerState, WINDOW};
use crate::coding::{self, Decoder, Opened};

const MAGIC: [u8; 4] = *b"HWPS";
const VERSION: u8 = 3;

/// Encodes the producer state of a log that ends at `offset`. `print` is the fingerprint of the
/// last batch.
pub(crate) fn encode(producers: &ProducerState, offset: Offset, print: u32) -> Bytes {
    let mut out = coding::begin(MAGIC, VERSION);
    out.put_u64(offset.0);
    out.put_u32(print);
    out.put_i64(producers.forgotten.0);
    out.put_u32(u32::try_from(producers.len()).expect("fewer producers than 2^32"));
    for (id, entry) in producers.iter() {
        out.put_i64(id.0);
        out.put_i16(entry.epoch.0);
        out.put_i64(entry.last_seen_ms);
        out.put_u8(entry.batch_count);
        for batch in entry.batches() {
            out.put_i32(batch.first_sequence);
            out.put_i32(batch.last_sequence);
            out.put_u64(batch.base_offset.0);
            out.put_u64(batch.last_offset.0);
            out.put_i64(batch.timestamp);
        }
    }
    coding::finish(out)
}

/// A decoded producer snapshot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) offset: Offset,
    pub(crate) fingerprint: u32,
    pub(crate) producers: ProducerState,
}

/// Decodes a snapshot file. Returns `None` if it is corrupt or has another version; the caller then
/// rebuilds the state.
pub(crate) fn decode(content: &[u8]) -> Option<Snapshot> {
    let Opened::Body(body) = coding::open(MAGIC, VERSION, content) else {
        return None;
    };
    let mut take = Decoder(body);
    let offset = Offset(take.u64()?);
    let print = take.u32()?;
    let forgotten = ProducerId(take.i64()?);
    let mut producers = ProducerState {
        forgotten,
        ..ProducerState::default()
    };
    for _ in 0..take.u32()? {
        let id = ProducerId(take.i64()?);
        let mut entry = ProducerEntry::new(ProducerEpoch(take.i16()?), take.i64()?);
        let batch_count = take.u8()?;
        if usize::from(batch_count) > WINDOW {
            return None;
        }
        for _ in 0..batch_count {
            entry.push_batch(BatchEntry {
                first_sequence: take.i32()?,
                last_sequence: take.i32()?,
                base_offset: Offset(take.u64()?),
                last_offset: Offset(take.u64()?),
                timestamp: take.i64()?,
            });
        }
        producers.entries.insert(id, entry);
    }
    take.done()?;
    Some(Snapshot {
        offset,
        fingerprint: print,
        producers,
    })
}
