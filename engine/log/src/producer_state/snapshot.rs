//! The producer snapshot file format: every producer with its retained batches, and the
//! transactions.
//!
//! ```text
//! "HWPS" | version u8 (1) | offset u64 | fingerprint u32 | forgotten i64 | count u32
//!   | (id i64 | epoch i16 | idle_ms u64 | last_timestamp i64 | coordinator_epoch i32
//!      | batch_count u8
//!      | (first_sequence i32 | last_sequence i32 | base u64 | last u64 | timestamp i64)*)*
//! | used_from i64 | open_count u32 | (producer i64 | first u64)*
//! | ended_count u32 | (marker u64 | first u64)*
//! | index_from u64 | abort_count u32 | (producer i64 | first u64 | marker u64 | stable_after u64)*
//! | has_unknown u8 | (from u64 | hidden u64 | end u64)?
//! | crc u32
//! ```
//!
//! `offset` is the log end offset that the snapshot covers. `fingerprint` identifies the batch
//! that ends there, because after a truncation another batch may end at the same offset.
//! `forgotten` is the largest serial number of a producer whose state may be missing, or -1.
//! Specified in `docs/format/log.md`.

use bytes::{BufMut, Bytes, BytesMut};
use highwater_codec::{BadReason, Input};
use highwater_runtime::DiskError;
use highwater_types::{Offset, ProducerEpoch, ProducerId};

use super::transactions::{EndedTransaction, UnknownRange};
use super::{AbortedTransaction, BatchEntry, ProducerEntry, ProducerState, Transactions, WINDOW};
use crate::coding::{self, Opened};

const MAGIC: [u8; 4] = *b"HWPS";
const VERSION: u8 = 1;

/// Encodes the producer state of a log that ends at `offset`. `fingerprint` identifies the
/// last batch.
pub(crate) fn encode(producers: &ProducerState, offset: Offset, fingerprint: u32) -> Bytes {
    let mut out = coding::begin(MAGIC, VERSION);
    out.put_u64(offset.0);
    out.put_u32(fingerprint);
    out.put_i64(producers.forgotten.0);
    out.put_u32(u32::try_from(producers.len()).expect("fewer producers than 2^32"));
    for (id, entry) in producers.iter() {
        out.put_i64(id.0);
        out.put_i16(entry.epoch.0);
        out.put_u64(entry.idle_ms);
        out.put_i64(entry.last_timestamp);
        out.put_i32(entry.coordinator_epoch);
        out.put_u8(entry.batch_count);
        for batch in entry.batches() {
            out.put_i32(batch.first_sequence);
            out.put_i32(batch.last_sequence);
            out.put_u64(batch.base_offset.0);
            out.put_u64(batch.last_offset.0);
            out.put_i64(batch.timestamp);
        }
    }
    encode_transactions(&producers.transactions, &mut out);
    coding::finish(out)
}

fn encode_transactions(transactions: &Transactions, out: &mut BytesMut) {
    let count = |count: usize| u32::try_from(count).expect("fewer transactions than 2^32");
    out.put_i64(transactions.used_from.map_or(-1, Offset::wire));
    out.put_u32(count(transactions.open().len()));
    for (id, first) in transactions.open() {
        out.put_i64(id.0);
        out.put_u64(first.0);
    }
    out.put_u32(count(transactions.ended().len()));
    for EndedTransaction { marker, first } in transactions.ended() {
        out.put_u64(marker.0);
        out.put_u64(first.0);
    }
    let index = &transactions.index;
    out.put_u64(index.from.0);
    out.put_u32(count(index.aborted.len()));
    for aborted in &index.aborted {
        out.put_i64(aborted.producer.0);
        out.put_u64(aborted.first_offset.0);
        out.put_u64(aborted.marker_offset.0);
        out.put_u64(aborted.stable_after.0);
    }
    out.put_u8(index.unknown.is_some().into());
    if let Some(UnknownRange { from, hidden, end }) = index.unknown {
        [from, hidden, end]
            .iter()
            .for_each(|offset| out.put_u64(offset.0));
    }
}

/// A decoded producer snapshot.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub(crate) offset: Offset,
    pub(crate) fingerprint: u32,
    pub(crate) producers: ProducerState,
}

/// Checks that the snapshot file `path` has no other version.
pub(crate) fn check_version(path: &str, content: &[u8]) -> Result<(), DiskError> {
    coding::check_version(MAGIC, VERSION, path, content)
}

/// Decodes a snapshot file. Returns `None` if it is corrupt or has another version.
pub(crate) fn decode(content: &[u8]) -> Option<Snapshot> {
    let Opened::Body(body) = coding::open(MAGIC, VERSION, content) else {
        return None;
    };
    decode_body(body).ok()
}

fn decode_body(body: &[u8]) -> Result<Snapshot, BadReason> {
    let mut input = Input::new(body);
    let offset = input.offset()?;
    let fingerprint = input.u32()?;
    let forgotten = ProducerId(input.i64()?);
    let mut producers = ProducerState {
        forgotten,
        ..ProducerState::default()
    };
    for _ in 0..input.u32()? {
        let id = ProducerId(input.i64()?);
        let mut entry = ProducerEntry::new(ProducerEpoch(input.i16()?), input.u64()?);
        (entry.last_timestamp, entry.coordinator_epoch) = (input.i64()?, input.i32()?);
        let batch_count = input.u8()?;
        if usize::from(batch_count) > WINDOW {
            return Err(BadReason::Invalid("batch count"));
        }
        for _ in 0..batch_count {
            entry.push_batch(BatchEntry {
                first_sequence: input.i32()?,
                last_sequence: input.i32()?,
                base_offset: input.offset()?,
                last_offset: input.offset()?,
                timestamp: input.i64()?,
            });
        }
        producers.entries.insert(id, entry);
    }
    producers.transactions = decode_transactions(&mut input)?;
    input.end()?;
    Ok(Snapshot {
        offset,
        fingerprint,
        producers,
    })
}

fn decode_transactions(input: &mut Input<&[u8]>) -> Result<Transactions, BadReason> {
    let mut transactions = Transactions::default();
    transactions.used_from = Offset::from_wire(input.i64()?);
    for _ in 0..input.u32()? {
        transactions.begin(ProducerId(input.i64()?), input.offset()?);
    }
    for _ in 0..input.u32()? {
        transactions.push_ended(input.offset()?, input.offset()?);
    }
    let index = &mut transactions.index;
    index.from = input.offset()?;
    for _ in 0..input.u32()? {
        index.aborted.push(AbortedTransaction {
            producer: ProducerId(input.i64()?),
            first_offset: input.offset()?,
            marker_offset: input.offset()?,
            stable_after: input.offset()?,
        });
    }
    if input.u8()? != 0 {
        index.unknown = Some(UnknownRange {
            from: input.offset()?,
            hidden: input.offset()?,
            end: input.offset()?,
        });
    }
    Ok(transactions)
}
