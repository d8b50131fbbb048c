//! The records of `__mqtt_retained`. Specified in `docs/format/retained.md`.
//!
//! ```text
//! message     key = topic name, value = payload or null if cleared, MQTT fields, user properties
//! checkpoint  key = 0x00 | partition u32 | topic id [16], value = empty
//! truncation  key = 0x00 | partition u32 | topic id [16] | offset u64, value = 0x01
//! gap filled  key = 0x00 | partition u32 | topic id [16] | 0x02, value = 0x02
//! all         last header "mqtt.source" = topic id [16] | partition u32 | offset u64
//! ```
//!
//! A message has the offset of its source record. A checkpoint has the offset up to which its
//! source partition is copied. No topic name starts with 0x00, so compaction keeps the kinds
//! apart. A truncation affects earlier messages, so later checkpoints must not supersede it.

use highwater_record::{
    BatchBuilder, Flags, FrameView, Headers, HeadersBuilder, MqttFields, NewRecord, StagedBatch,
};
use highwater_types::{Offset, TopicId, TopicIdPartition};

use crate::mapping::Message;

const SOURCE_HEADER: &[u8] = b"mqtt.source";

/// A query reads a whole batch for one message, so batches are small.
const BATCH_BYTES: usize = 2 << 10;

/// A position in a mapped topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) partition: TopicIdPartition,
    pub(crate) offset: Offset,
}

impl Source {
    /// The source in a record of `__mqtt_retained`.
    pub(super) fn of(frame: &FrameView<'_>) -> Option<Self> {
        let (SOURCE_HEADER, Some(source)) = Headers::new(frame.headers).last()? else {
            return None;
        };
        Self::decode(source)
    }

    /// The same for a record that was fetched from another cluster, and so has more headers.
    pub(super) fn of_fetched(frame: &FrameView<'_>) -> Option<Self> {
        let mut headers = Headers::new(frame.headers);
        Self::decode(headers.find(|(name, _)| *name == SOURCE_HEADER)?.1?)
    }

    fn decode(source: &[u8]) -> Option<Self> {
        let (topic, rest) = source.split_first_chunk()?;
        let (partition, offset) = rest.split_first_chunk()?;
        Some(Self {
            partition: TopicIdPartition::new(TopicId(*topic), u32::from_be_bytes(*partition)),
            offset: Offset(u64::from_be_bytes(*offset.as_array()?)),
        })
    }
}

/// A decoded record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetainedRecord<'a> {
    Set(&'a str, Source),
    Cleared(&'a str),
    Checkpoint(Source),
    /// A checkpoint after the source partition lost its records from this offset on.
    Truncated(Source),
    /// The messages that a link's source had retained from below this offset are copied. From level 3 on.
    GapFilled(Source),
}

impl<'a> RetainedRecord<'a> {
    /// Returns `None` for a record that [`RetainedBatches`] did not write.
    pub(crate) fn decode(frame: &FrameView<'a>) -> Option<Self> {
        let source = Source::of(frame)?;
        Some(match (frame.key?, frame.value) {
            ([0, ..], Some([])) => Self::Checkpoint(source),
            ([0, ..], Some([1])) => Self::Truncated(source),
            ([0, ..], Some([2])) => Self::GapFilled(source),
            ([0, ..], _) => return None,
            (name, Some(_)) => Self::Set(str::from_utf8(name).ok()?, source),
            (name, None) => Self::Cleared(str::from_utf8(name).ok()?),
        })
    }
}

/// Builds the batches of one round of copying.
#[derive(Default)]
pub(crate) struct RetainedBatches {
    batches: Vec<StagedBatch>,
    open: Option<BatchBuilder>,
    headers: HeadersBuilder,
}

impl RetainedBatches {
    /// Adds `message`. An empty payload clears the retained message (MQTT 5, 3.3.1.3).
    pub(super) fn push_message(&mut self, message: &Message<'_>, timestamp: i64, source: Source) {
        self.headers.start(&[]);
        for (name, value) in message.user_headers() {
            // Subscribers would not get a header with a null value.
            value
                .into_iter()
                .for_each(|value| self.headers.push(&[name], value));
        }
        let value = Some(message.payload).filter(|payload| !payload.is_empty());
        self.push(
            (message.topic.as_bytes(), value),
            timestamp,
            &message.fields,
            source,
        );
    }

    /// The batches that clear the `expired` messages.
    pub(super) fn tombstones(expired: &[(Box<str>, Source)], now_ms: i64) -> Vec<StagedBatch> {
        let mut round = Self::default();
        for (name, source) in expired {
            round.headers.start(&[]);
            round.push(
                (name.as_bytes(), None),
                now_ms,
                &MqttFields::default(),
                *source,
            );
        }
        round.into_batches()
    }

    /// The batch with [`RetainedRecord::GapFilled`].
    pub(super) fn gap_filled(end: Source, now_ms: i64) -> Vec<StagedBatch> {
        let (mut round, key) = (Self::default(), [&position_key(end)[..], &[2]].concat());
        round.headers.start(&[]);
        round.push((&key, Some(&[2])), now_ms, &MqttFields::default(), end);
        round.into_batches()
    }

    /// The batches, without a checkpoint.
    pub(super) fn into_batches(mut self) -> Vec<StagedBatch> {
        self.batches.extend(self.open.map(BatchBuilder::finish));
        self.batches
    }

    /// Ends the round with a checkpoint. It comes last, because a crash can cut off any suffix.
    pub(crate) fn finish(
        mut self,
        copied: Source,
        is_truncated: bool,
        now_ms: i64,
    ) -> Vec<StagedBatch> {
        let mut key = position_key(copied);
        if is_truncated {
            key.extend(copied.offset.0.to_be_bytes());
        }
        let value: &[u8] = if is_truncated { &[1] } else { &[] };
        self.headers.start(&[]);
        self.push((&key, Some(value)), now_ms, &MqttFields::default(), copied);
        self.into_batches()
    }

    fn push(
        &mut self,
        (key, value): (&[u8], Option<&[u8]>),
        timestamp: i64,
        fields: &MqttFields<'_>,
        source: Source,
    ) {
        let mut position = [0; 28];
        position[..16].copy_from_slice(&source.partition.topic.0);
        position[16..20].copy_from_slice(&source.partition.partition.to_be_bytes());
        position[20..].copy_from_slice(&source.offset.0.to_be_bytes());
        self.headers.push(&[SOURCE_HEADER], &position);
        let record = NewRecord {
            timestamp,
            key: Some(key),
            value,
            headers: self.headers.finish(),
        };
        let len = value.map_or(0, <[u8]>::len);
        let full = self.open.take_if(|batch| batch.len() + len > BATCH_BYTES);
        self.batches.extend(full.map(BatchBuilder::finish));
        let new = || BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, None, 0);
        self.open.get_or_insert_with(new).push_mqtt(&record, fields);
    }
}

fn position_key(Source { partition, .. }: Source) -> Vec<u8> {
    [
        &[0][..],
        &partition.partition.to_be_bytes(),
        &partition.topic.0,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use highwater_types::Position;

    use super::*;

    #[test]
    fn compaction_keeps_a_truncation_and_the_newest_checkpoint() {
        let key = |offset, is_truncated| {
            let (partition, offset) = (TopicIdPartition::new(TopicId([7; 16]), 3), Offset(offset));
            let round = RetainedBatches::default();
            let batches = round.finish(Source { partition, offset }, is_truncated, 0);
            let frame = batches[0].frames().next().expect("a checkpoint");
            frame.key.map(<[u8]>::to_vec)
        };
        assert_eq!(key(5, false), key(9, false));
        assert_ne!(key(5, true), key(9, false));
        assert_ne!(key(5, true), key(9, true));
    }

    #[test]
    fn an_unknown_kind_of_record_is_not_mistaken_for_a_truncation() {
        let (partition, offset) = (TopicIdPartition::new(TopicId([7; 16]), 3), Offset(5));
        let batches = RetainedBatches::default().finish(Source { partition, offset }, true, 0);
        let mut frame = batches[0].frames().next().expect("a truncation");
        frame.value = Some(&[3]);
        assert_eq!(RetainedRecord::decode(&frame), None);
    }

    #[test]
    fn every_kind_of_record_round_trips_and_a_forged_source_header_is_not_copied() {
        let source = Source {
            partition: TopicIdPartition::new(TopicId([7; 16]), 3),
            offset: Offset(9),
        };
        let mut forged = HeadersBuilder::default();
        forged.start(&[]);
        forged.push(&[SOURCE_HEADER], &[0; 28]);
        for is_truncated in [false, true] {
            let mut round = RetainedBatches::default();
            for payload in [&[1; BATCH_BYTES][..], b""] {
                let (fields, headers) = (MqttFields::default(), forged.finish());
                round.push_message(
                    &Message {
                        topic: "a",
                        payload,
                        fields,
                        headers,
                        timestamp: 0,
                        is_from_kafka: false,
                        is_backlog: false,
                    },
                    0,
                    source,
                );
            }
            let batches = round.finish(source, is_truncated, 0);
            assert_eq!(batches.len(), 2);
            let bytes = [batches[0].bytes(), batches[1].bytes()].concat();
            let last = if is_truncated {
                RetainedRecord::Truncated(source)
            } else {
                RetainedRecord::Checkpoint(source)
            };
            let mut rest = &bytes[..];
            for expected in [
                RetainedRecord::Set("a", source),
                RetainedRecord::Cleared("a"),
                last,
            ] {
                let frame = FrameView::decode(rest, Position(0))
                    .expect("valid")
                    .expect("whole");
                assert_eq!(Headers::new(frame.headers).count(), 1);
                assert_eq!(RetainedRecord::decode(&frame), Some(expected));
                rest = &rest[frame.frame_len..];
            }
        }
    }

    #[test]
    fn every_kind_of_record_has_its_golden_bytes() {
        use RetainedRecord::*;
        use highwater_golden::{assert_covers, check, line, variant_name};
        let (partition, offset) = (TopicIdPartition::new(TopicId([7; 16]), 3), Offset(9));
        let source = Source { partition, offset };
        let rounds = [(&b"x"[..], false), (b"", true)].map(|(payload, is_truncated)| {
            let (mut round, fields) = (RetainedBatches::default(), MqttFields::default());
            round.push_message(
                &Message {
                    topic: "a",
                    payload,
                    fields,
                    headers: &[],
                    timestamp: 0,
                    is_from_kafka: false,
                    is_backlog: false,
                },
                0,
                source,
            );
            round.finish(source, is_truncated, 0)
        });
        let filled = RetainedBatches::gap_filled(source, 0);
        let frames = || (rounds.iter().flatten().chain(&filled)).flat_map(StagedBatch::frames);
        let records = Vec::from_iter(frames().map(|it| RetainedRecord::decode(&it).unwrap()));
        assert_covers!(
            records.clone(),
            Set(..),
            Cleared(_),
            Checkpoint(_),
            Truncated(_),
            GapFilled(_)
        );
        check("mqtt-retained", |level| {
            let has_gaps = level >= highwater_types::ClusterLevel::WHOLE_COPIES;
            let known = frames().zip(&records);
            let known = known.filter(|(_, record)| has_gaps || !matches!(record, GapFilled(_)));
            let lines = known.map(|(it, record)| {
                [it.key, it.value, Some(it.headers)]
                    .into_iter()
                    .flatten()
                    .fold(variant_name(record), line)
            });
            lines.collect()
        });
    }
}
