//! The producer state of a log that is being written, and its `.snapshot` files.
//!
//! ```text
//! version i16 = 1 | crc u32 | count i32
//!   | (producer_id i64 | epoch i16 | last_sequence i32 | last_offset i64 | offset_delta i32
//!      | timestamp i64 | coordinator_epoch i32 | first offset of the open transaction i64)*
//! ```
//!
//! The CRC-32C covers the bytes after it. An absent value is -1.

use std::collections::{BTreeMap, BTreeSet};

use bytes::BufMut;
use highwater_protocol_kafka::batch::BatchHeader;
use highwater_record::{BatchFacts, TransactionOutcome, crc};

use crate::Marker;

/// Kafka's default `producer.id.expiration.ms`.
const EXPIRATION_MS: i64 = 86_400_000;

const SNAPSHOT_VERSION: i16 = 1;

/// The producers that have written to the log and have not expired.
#[derive(Default)]
pub(super) struct Producers {
    entries: BTreeMap<i64, Entry>,
    /// The first offset and producer id of each open transaction.
    open: BTreeSet<(i64, i64)>,
}

struct Entry {
    epoch: i16,
    last_sequence: i32,
    last_offset: i64,
    offset_delta: i32,
    timestamp: i64,
    coordinator_epoch: i32,
    transaction_start: Option<i64>,
}

/// An entry of a `.txnindex` file.
pub(super) struct Aborted {
    pub(super) producer_id: i64,
    pub(super) first_offset: i64,
    pub(super) marker_offset: i64,
    /// The last stable offset after the marker.
    pub(super) last_stable_offset: i64,
}

impl Producers {
    /// Applies a data batch.
    pub(super) fn add_batch(&mut self, header: &BatchHeader) {
        if header.producer_id < 0 {
            return;
        }
        let entry = self.entry(header);
        entry.last_sequence = match header.base_sequence {
            ..0 => -1,
            base => base.wrapping_add(header.last_offset_delta) & i32::MAX,
        };
        entry.last_offset = header.base_offset + i64::from(header.last_offset_delta);
        entry.offset_delta = header.last_offset_delta;
        if header.attributes & BatchFacts::TRANSACTIONAL != 0 && entry.transaction_start.is_none() {
            entry.transaction_start = Some(header.base_offset);
            self.open.insert((header.base_offset, header.producer_id));
        }
    }

    /// Applies a transaction marker. Returns the transaction if it is aborted and has a batch in
    /// the log.
    pub(super) fn add_marker(&mut self, header: &BatchHeader, marker: Marker) -> Option<Aborted> {
        let entry = self.entry(header);
        entry.coordinator_epoch = marker.coordinator_epoch;
        let first_offset = entry.transaction_start.take()?;
        self.open.remove(&(first_offset, header.producer_id));
        let next_open = self.open.first().map(|(offset, _)| *offset);
        (marker.outcome == TransactionOutcome::Abort).then_some(Aborted {
            producer_id: header.producer_id,
            first_offset,
            marker_offset: header.base_offset,
            last_stable_offset: next_open.unwrap_or(header.base_offset + 1),
        })
    }

    /// The producer id, producer epoch and coordinator epoch of the oldest open transaction.
    pub(super) fn first_open(&self) -> Option<(i64, i16, i32)> {
        let (_, id) = self.open.first()?;
        let entry = &self.entries[id];
        Some((*id, entry.epoch, entry.coordinator_epoch))
    }

    /// Forgets the producers that Kafka would have expired by `now_ms`.
    pub(super) fn expire(&mut self, now_ms: i64) {
        self.entries.retain(|_, entry| {
            entry.transaction_start.is_some()
                || now_ms.saturating_sub(entry.timestamp) < EXPIRATION_MS
        });
    }

    /// Encodes the state as a `.snapshot` file.
    pub(super) fn snapshot(&self) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_i32(i32::try_from(self.entries.len()).expect("the entries fit into memory"));
        for (id, entry) in &self.entries {
            body.put_i64(*id);
            body.put_i16(entry.epoch);
            body.put_i32(entry.last_sequence);
            body.put_i64(entry.last_offset);
            body.put_i32(entry.offset_delta);
            body.put_i64(entry.timestamp);
            body.put_i32(entry.coordinator_epoch);
            body.put_i64(entry.transaction_start.unwrap_or(-1));
        }
        let mut out = Vec::new();
        out.put_i16(SNAPSHOT_VERSION);
        out.put_u32(crc::crc32c(&body));
        out.put_slice(&body);
        out
    }

    /// The entry of the batch's producer, with the batch's epoch and timestamp.
    fn entry(&mut self, header: &BatchHeader) -> &mut Entry {
        let entry = self.entries.entry(header.producer_id).or_insert(Entry {
            epoch: header.producer_epoch,
            last_sequence: -1,
            last_offset: -1,
            offset_delta: 0,
            timestamp: -1,
            coordinator_epoch: -1,
            transaction_start: None,
        });
        // Sequence numbers start again in each epoch.
        if entry.epoch != header.producer_epoch {
            entry.epoch = header.producer_epoch;
            (entry.last_sequence, entry.last_offset, entry.offset_delta) = (-1, -1, 0);
        }
        entry.timestamp = header.max_timestamp;
        entry
    }
}
