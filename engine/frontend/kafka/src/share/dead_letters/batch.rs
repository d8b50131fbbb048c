//! Builds one batch of dead letters, with Kafka's headers. Source: KIP-1191.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use highwater_broker::Broker;
use highwater_broker::access::{ReadFailure, Records, read_uncommitted};
use highwater_metadata::MetadataState;
use highwater_metadata::settings::DeadLetterConfig;
use highwater_partition::Partition;
use highwater_protocol_kafka::batch::HEADER_BYTES;
use highwater_record::{BatchBuilder, Flags, FrameView, HeadersBuilder, NewRecord};
use highwater_types::{DeliveryFailure, Knob, Offset};

use super::path::{HEADER_PREFIX, PREVIOUS_TOPICS, previous_topics};
use super::rights::Traffic;
use super::{Destination, WriteError};

/// Only a batch of one record is larger.
pub(super) const BATCH_BYTES: Knob<usize> = Knob::new("share.dead.letter.batch.bytes", 1 << 20);

/// Failed records are often far apart, so a read takes little more than one batch.
const READ_BYTES: u32 = 32 << 10;

/// An upper bound for the lengths, attributes and deltas of a dead letter in a v2 batch.
const RECORD_OVERHEAD_BYTES: usize = 22;

pub(super) struct DeadLetterBatch<'a> {
    pub(super) records: BatchBuilder,
    pub(super) count: u64,
    /// A record whose value was left out, as in Kafka, because of its size.
    pub(super) too_large: Option<Offset>,
    /// The size of the failed records that were read.
    read_len: usize,
    allowance: Traffic,
    group: &'a str,
    source: &'a Arc<Partition>,
    destination: &'a Destination,
    timestamp: i64,
    headers: HeadersBuilder,
}

impl<'a> DeadLetterBatch<'a> {
    pub(super) fn new(
        group: &'a str,
        source: &'a Arc<Partition>,
        destination: &'a Destination,
        allowance: Traffic,
        timestamp: i64,
    ) -> Self {
        Self {
            records: BatchBuilder::new(Flags(0), 0, None, 0),
            count: 0,
            too_large: None,
            read_len: 0,
            allowance,
            group,
            source,
            destination,
            timestamp,
            headers: HeadersBuilder::default(),
        }
    }

    /// What the batch counts against the quotas.
    pub(super) fn traffic(&self) -> Traffic {
        Traffic {
            read_len: self.read_len,
            written_len: self.records.len(),
        }
    }

    /// Handles at least the first of `letters`. Returns the offset below which all were added, or
    /// skipped because they have been in the dead-letter topic before.
    pub(super) async fn fill(
        &mut self,
        broker: &Broker,
        config: &DeadLetterConfig,
        letters: &[(Range<Offset>, DeliveryFailure)],
    ) -> Result<Offset, WriteError> {
        let mut letters = letters
            .iter()
            .flat_map(|(it, failure)| (it.start.0..it.end.0).map(move |at| (Offset(at), *failure)))
            .peekable();
        // In any other topic, a record with the headers of a dead letter was copied by a client.
        let has_dead_letters =
            accepts_dead_letters(&broker.metadata().state(), &self.source.name().topic);
        while let Some(&(from, _)) = letters.peek() {
            let read = if config.copies_records || has_dead_letters {
                self.read(broker, from).await?
            } else {
                Records::none_before(Offset::MAX)
            };
            let state = broker.metadata().state();
            let mut frames = read.frames().peekable();
            while let Some((offset, failure)) = letters.next_if(|it| it.0 < read.end()) {
                while frames.next_if(|it| it.offset < offset).is_some() {}
                // Compaction may have removed the record.
                let original = frames.peek().filter(|it| it.offset == offset);
                let previous = match original.filter(|_| has_dead_letters) {
                    Some(frame) => {
                        previous_topics(frame.headers, |name| accepts_dead_letters(&state, name))
                    }
                    None => BTreeSet::new(),
                };
                let copied = original.filter(|_| config.copies_records);
                if !previous.contains(&*config.topic)
                    && !self.push(offset, failure, copied, &previous)?
                {
                    return Ok(offset);
                }
                self.read_len +=
                    original.map_or(0, |it| content_len([it.key, it.value, Some(it.headers)]));
                if self.read_len >= self.allowance.read_len
                    || self.count > 0 && self.records.len() >= self.allowance.written_len
                {
                    return Ok(offset.plus(1));
                }
            }
        }
        Ok(Offset::MAX)
    }

    /// The result ends after `from`, and is empty if the log no longer has that offset.
    async fn read(&self, broker: &Broker, from: Offset) -> Result<Records, WriteError> {
        broker.runtime().yield_to_io().await;
        match read_uncommitted(broker, self.source, from, READ_BYTES).await {
            Ok(records) if records.end() > from => Ok(records),
            // The high watermark of a new leader may still be below the record.
            Ok(_) if from < self.source.offsets().end => Err(WriteError::Unreadable(from)),
            Err(ReadFailure::Unavailable) => Err(WriteError::Unreadable(from)),
            Ok(_) | Err(ReadFailure::OutOfRange { .. }) => Ok(Records::none_before(from.plus(1))),
        }
    }

    /// Returns false if the batch is full.
    fn push(
        &mut self,
        offset: Offset,
        failure: DeliveryFailure,
        original: Option<&FrameView<'_>>,
        previous_topics: &BTreeSet<&str>,
    ) -> Result<bool, WriteError> {
        // Applications compare these messages, so they are the ones that Kafka writes.
        let (delivery_count, message) = match failure {
            DeliveryFailure::Rejected(count) => (count, "Offset rejected by client."),
            DeliveryFailure::LimitReached(count) => {
                (count, "Offset delivery count exceeded the threshold.")
            }
        };
        self.headers.start(&[]);
        let mut add = |name: &str, value: &str| {
            self.headers
                .push(&[HEADER_PREFIX, name.as_bytes()], value.as_bytes());
        };
        add("topic", &self.source.name().topic);
        add("partition", &self.source.key().partition.to_string());
        add("offset", &offset.to_string());
        add("group", self.group);
        add("delivery.count", &delivery_count.to_string());
        add("message", message);
        if !previous_topics.is_empty() {
            add(
                PREVIOUS_TOPICS,
                &Vec::from_iter(previous_topics.iter().copied()).join(","),
            );
        }
        let mut record = NewRecord {
            timestamp: self.timestamp,
            key: original.and_then(|it| it.key),
            value: original.and_then(|it| it.value),
            headers: self.headers.finish(),
        };
        let bytes_max = self.destination.batch_bytes_max;
        if original.is_some() && batch_len(&record) > self.destination.record_bytes_max {
            self.too_large = Some(offset);
            record.key = record.key.filter(|_| self.destination.is_compacted);
            record.value = None;
        }
        // Stored frames are larger than the records of a v2 batch.
        if self.count > 0
            && self.records.len() + batch_len(&record) > bytes_max.min(BATCH_BYTES.get())
        {
            return Ok(false);
        }
        if self.destination.is_compacted && record.key.is_none() {
            return if self.count > 0 {
                Ok(false)
            } else {
                Err(WriteError::NoKey(offset))
            };
        }
        self.records.push(&record);
        self.count += 1;
        Ok(true)
    }
}

/// An upper bound for the size of a v2 batch that has only `record`.
fn batch_len(record: &NewRecord<'_>) -> usize {
    HEADER_BYTES
        + RECORD_OVERHEAD_BYTES
        + content_len([record.key, record.value, Some(record.headers)])
}

/// The size of a record's key, value and headers.
fn content_len(parts: [Option<&[u8]>; 3]) -> usize {
    parts.into_iter().flatten().map(<[u8]>::len).sum()
}

fn accepts_dead_letters(state: &MetadataState, topic: &str) -> bool {
    state
        .topic(topic)
        .is_some_and(|it| it.accepts_dead_letters())
}
