//! Builds a stored batch. Records are written once; offsets and the leader epoch are filled in
//! later, under the log's lock.

use bytes::BytesMut;
use highwater_types::{LeaderEpoch, Offset};

use crate::facts::FACTS_BYTES_MAX;
use crate::new_frame::NewFrame;
use crate::{BatchFacts, BatchKind, Flags, MqttFields, Producer, StagedBatch, crc, wire_len};

/// One record to be stored, borrowing the producer's bytes.
#[derive(Clone, Copy, Debug)]
pub struct NewRecord<'a> {
    /// Milliseconds since the Unix epoch, or -1 for none.
    pub timestamp: i64,
    /// The key; `None` is null.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is null.
    pub value: Option<&'a [u8]>,
    /// Headers in Kafka v2 encoding (count, then entries), already validated; empty for none.
    pub headers: &'a [u8],
}

/// Writes the frames of one batch in a single pass, with no allocation per record.
#[derive(Debug)]
pub struct BatchBuilder {
    frames: BytesMut,
    flags: Flags,
    facts: BatchFacts,
    /// The timestamp of the first record.
    base_timestamp: i64,
    /// The size of the batch so far as a v2 batch.
    wire_len: usize,
    /// The buffer for a frame's protocol data.
    protocol_data: Vec<u8>,
}

impl BatchBuilder {
    /// Starts a batch of application records, or a control batch if `flags` has [`Flags::CONTROL`],
    /// with capacity for `reserve` bytes of frames. `attributes` are Kafka's batch attributes,
    /// stored unchanged.
    #[must_use]
    pub fn new(flags: Flags, attributes: u16, producer: Option<Producer>, reserve: usize) -> Self {
        let kind = if flags.has(Flags::CONTROL) {
            BatchKind::Control
        } else {
            BatchKind::Records
        };
        let facts = BatchFacts {
            attributes,
            producer,
            ..empty_facts(kind)
        };
        Self {
            frames: BytesMut::with_capacity(reserve),
            flags: Flags(flags.0 & Flags::OF_BATCH),
            facts,
            base_timestamp: -1,
            wire_len: wire_len::BATCH_HEADER_BYTES,
            protocol_data: Vec::new(),
        }
    }

    /// Sets [`BatchFacts::compressed_len`].
    ///
    /// # Panics
    /// If a record was pushed: its frame has no space for the field.
    pub fn set_compressed_len(&mut self, len: u32) {
        assert!(self.is_empty(), "the first frame is written already");
        self.facts.compressed_len = Some(len);
    }

    /// Sets [`BatchFacts::records_crc`].
    ///
    /// # Panics
    /// If a record was pushed: its frame has no space for the field.
    pub fn set_records_crc(&mut self, crc: u32) {
        assert!(self.is_empty(), "the first frame is written already");
        self.facts.records_crc = Some(crc);
    }

    /// Appends one record with offset delta `record_count` (deltas are contiguous from 0). Returns
    /// the CRC-32C of its value, for reuse by the caller.
    ///
    /// # Panics
    /// If the record is larger than [`crate::SECTIONS_BYTES_MAX`], which request validation
    /// prevents.
    #[inline(always)]
    pub fn push(&mut self, record: &NewRecord<'_>) -> u32 {
        let value = record.value.unwrap_or_default();
        let data_crc = crc::crc32c(value);
        self.push_with_crc(record, data_crc);
        data_crc
    }

    /// Like [`BatchBuilder::push`], for a value whose CRC-32C is already known from another frame.
    ///
    /// # Panics
    /// As [`BatchBuilder::push`].
    #[inline(always)]
    pub fn push_with_crc(&mut self, record: &NewRecord<'_>, data_crc: u32) {
        self.push_frame(record, data_crc, None);
    }

    /// Like [`BatchBuilder::push`], for a batch with the flag [`Flags::ORIGIN_MQTT`].
    ///
    /// # Panics
    /// As [`BatchBuilder::push`], or if the batch lacks the flag.
    pub fn push_mqtt(&mut self, record: &NewRecord<'_>, fields: &MqttFields<'_>) {
        assert!(self.flags.has(Flags::ORIGIN_MQTT), "not an MQTT batch");
        let data_crc = crc::crc32c(record.value.unwrap_or_default());
        self.push_frame(record, data_crc, Some(fields));
    }

    #[inline(always)]
    fn push_frame(&mut self, record: &NewRecord<'_>, data_crc: u32, mqtt: Option<&MqttFields<'_>>) {
        let is_first = self.facts.record_count == 0;
        let protocol_data: &[u8] = if is_first || mqtt.is_some() {
            self.protocol_data.clear();
            if is_first {
                // Only reserves space: `assign` overwrites it with the final batch facts.
                self.protocol_data.reserve(FACTS_BYTES_MAX);
                self.facts.put(&mut self.protocol_data);
                self.base_timestamp = record.timestamp;
            }
            if let Some(fields) = mqtt {
                fields.encode(&mut self.protocol_data);
            }
            &self.protocol_data
        } else {
            &[]
        };
        let first = if is_first { Flags::FIRST_OF_BATCH } else { 0 };
        let frame = NewFrame {
            offset: Offset::ZERO,
            batch_flags: self.flags.0 | first,
            timestamp: record.timestamp,
            data_crc,
            key: record.key,
            headers: record.headers,
            protocol_data,
            value: record.value,
        };
        frame.put(&mut self.frames);
        let offset_delta = self.facts.record_count.into();
        self.wire_len += wire_len::of_record(record, mqtt, self.base_timestamp, offset_delta);
        self.facts.record_count += 1;
        self.facts.max_timestamp = self.facts.max_timestamp.max(record.timestamp);
    }

    /// Returns the size in bytes of the frames written so far.
    #[must_use]
    pub fn len(&self) -> usize {
        self.frames.len()
    }

    /// Whether no record has been pushed yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.facts.record_count == 0
    }

    /// Finishes the batch.
    ///
    /// # Panics
    /// If no record was pushed: a batch has at least one.
    #[must_use]
    pub fn finish(mut self) -> StagedBatch {
        assert!(!self.is_empty(), "a batch has at least one record");
        self.facts.frames_len =
            u32::try_from(self.frames.len()).expect("validation limits a batch to under 4 GiB");
        self.facts.last_delta = self.facts.record_count - 1;
        self.facts.wire_len = wire_len::narrow(self.wire_len);
        StagedBatch::new(self.frames, self.facts, None)
    }
}

/// Returns the batch facts of an empty batch of `kind`.
pub(crate) fn empty_facts(kind: BatchKind) -> BatchFacts {
    BatchFacts {
        kind,
        base_delta: 0,
        last_delta: 0,
        record_count: 0,
        frames_len: 0,
        wire_len: 0,
        leader_epoch: LeaderEpoch(0),
        attributes: 0,
        max_timestamp: -1,
        producer: None,
        delete_horizon: None,
        marker: None,
        compressed_len: None,
        records_crc: None,
    }
}
