//! The last copied record of a partition, with which the source's log is compared.
//!
//! Leader epochs do not show that a source has lost records and reused their offsets within one epoch,
//! as after the restore of a data directory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_broker::access::read_local;
use highwater_partition::Partition;
use highwater_protocol_kafka::batch::mirror::{Converter, MirrorError, spans};
use highwater_protocol_kafka::batch::{Aborted, BatchHeader, Scratch, attribute};
use highwater_record::crc::crc32c;
use highwater_record::{BatchHead, CrcSeed, Flags, FrameView};
use highwater_types::{LeaderEpoch, Offset, Position, TopicId};

/// How many batches are read to find a record before the placeholders at the end of a log.
const READS_MAX: usize = 64;
/// A comparison decompresses records up to this size, or up to that of the stored batch.
const INFLATED_BYTES_MIN: usize = 1 << 20;

/// A record of the local log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LastRecord {
    pub(super) offset: Offset,
    /// The stored size of its batch.
    pub(super) batch_len: usize,
    pub(super) digest: Digest,
}

/// The timestamp of a record, and the CRCs of its key and value unless they are null.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Digest {
    timestamp: i64,
    key: Option<u32>,
    value: Option<u32>,
}

/// What the source has at the offset of a [`LastRecord`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    /// Another record, an aborted one, or a transaction marker.
    Different,
    /// The record was deleted or compacted away, or its batch is corrupt. That proves nothing.
    Absent,
}

impl Digest {
    fn of(frame: &FrameView<'_>) -> Self {
        Self {
            timestamp: frame.timestamp.max(-1),
            key: frame.key.map(crc32c),
            value: frame.value.map(crc32c),
        }
    }
}

impl LastRecord {
    /// Reads the last record below `end`, which is committed. `None` if the disk has none near it.
    pub(super) async fn read(
        broker: &Broker,
        replica: &Arc<Partition>,
        mut end: Offset,
    ) -> Option<Self> {
        let seed = CrcSeed::new(replica.key().topic, replica.key().partition);
        let mut distance = 1;
        for _ in 0..READS_MAX {
            let start = replica.offsets().start;
            if end <= start {
                break;
            }
            let from = Offset(end.0.saturating_sub(distance)).max(start);
            let records = read_local(broker, replica, from, 1, Duration::ZERO).await?;
            if let Some((frame, _)) = records.frames_with_bytes().last() {
                return Some(Self {
                    offset: frame.offset,
                    batch_len: records.stored_len(),
                    digest: Digest::of(&frame),
                });
            }
            let head = BatchHead::parse(&records.into_frames(), Position(0), seed).ok()?;
            (end, distance) = match head.map(|head| head.base_offset()) {
                Some(base) if base <= from => (base, 1),
                // A read skips the end of a batch whose last records are compacted away.
                _ => (from, distance.saturating_mul(2)),
            };
        }
        None
    }

    /// Compares it with the result of a `read_committed` fetch at its offset. `None` if that has no
    /// complete batch at or after the offset and below `last_stable`. It belongs on a thread pool.
    pub(super) fn compare(
        &self,
        records: &Bytes,
        aborted: Vec<Aborted>,
        last_stable: Offset,
        scratch: &mut Scratch,
    ) -> Option<Comparison> {
        let mut position = 0;
        for span in spans(records) {
            let Ok(span) = span else {
                return Some(Comparison::Absent);
            };
            if span.offsets.end <= self.offset {
                position += span.wire_len;
                continue;
            }
            if span.offsets.start > self.offset {
                return Some(Comparison::Absent);
            }
            if span.offsets.end > last_stable {
                return None;
            }
            let is_marker = span.offsets.end.since(span.offsets.start) == 1
                && BatchHeader::parse(&records[position..]).is_ok_and(|header| {
                    header.attributes & attribute::CONTROL != 0 && header.record_count > 0
                });
            let mut find = |aborted| {
                let offsets = self.offset..span.offsets.end;
                let converter = Converter::new(records.clone(), aborted, offsets);
                first_record(converter, self.batch_len.max(INFLATED_BYTES_MIN), scratch)
            };
            return Some(match find(aborted) {
                Err(_) => Comparison::Absent,
                Ok(Some(digest)) if digest == self.digest => Comparison::Equal,
                Ok(Some(_)) => Comparison::Different,
                Ok(None) if is_marker || matches!(find(Vec::new()), Ok(Some(_))) => {
                    Comparison::Different
                }
                Ok(None) => Comparison::Absent,
            });
        }
        None
    }
}

/// The record at the first offset of `converter`, as it would be stored.
fn first_record(
    mut converter: Converter,
    inflated_bytes_max: usize,
    scratch: &mut Scratch,
) -> Result<Option<Digest>, MirrorError> {
    let (offset, mut batches) = (converter.remaining().start, Vec::new());
    converter.step(1, inflated_bytes_max, scratch, &mut batches)?;
    Ok(batches.first_mut().and_then(|batch| {
        batch.assign(CrcSeed::new(TopicId::NONE, 0), offset, LeaderEpoch(0));
        let first = batch.frames().next()?;
        (first.offset == offset && !first.flags.has(Flags::CONTROL)).then(|| Digest::of(&first))
    }))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use highwater_protocol_kafka::batch::{Codec, Compressor, OutgoingRecord};

    use super::*;

    /// A batch of the producer 7 with the offsets `base..=last`, and tombstones at `deltas`.
    fn batch((base, last): (i64, i64), attributes: u16, key: &str, deltas: &[i32]) -> Bytes {
        let (mut records, mut wire) = (BytesMut::new(), BytesMut::new());
        for delta in deltas {
            let record = OutgoingRecord {
                timestamp_delta: 0,
                offset_delta: (*delta).into(),
                key: Some(key.as_bytes()),
                value: None,
                headers: &[],
            };
            record.put(&mut records);
        }
        let is_append_time = attributes & attribute::APPEND_TIME != 0;
        let header = BatchHeader {
            base_offset: base,
            batch_len: 0,
            leader_epoch: 0,
            crc: 0,
            attributes,
            last_offset_delta: (last - base) as i32,
            base_timestamp: if is_append_time { 1 } else { 100 },
            max_timestamp: 100,
            producer_id: 7,
            producer_epoch: 0,
            base_sequence: 0,
            record_count: deltas.len() as i32,
        };
        Compressor::new(Codec::Gzip, None).put_batch(&header, &records, &mut wire);
        wire.freeze()
    }

    #[test]
    fn only_another_record_an_aborted_one_or_a_marker_differs() {
        use Comparison::{Absent, Different, Equal};
        let last = LastRecord {
            offset: Offset(5),
            batch_len: 0,
            digest: Digest {
                timestamp: 100,
                key: Some(crc32c(b"k")),
                value: None,
            },
        };
        let (transactional, append_time) = (attribute::TRANSACTIONAL, attribute::APPEND_TIME);
        let mut corrupt = BytesMut::from(&batch((5, 5), 0, "other", &[0])[..]);
        *corrupt.last_mut().expect("it has records") ^= 1;
        let cases = [
            (batch((5, 5), 0, "k", &[0]), Some(Equal)),
            (batch((3, 6), 0, "k", &[0, 2]), Some(Equal)),
            (batch((5, 6), append_time, "k", &[0, 1]), Some(Equal)),
            (batch((4, 5), append_time, "k", &[0, 1]), Some(Equal)),
            (batch((4, 5), 0, "other", &[0, 1]), Some(Different)),
            (batch((5, 5), transactional, "k", &[0]), Some(Different)),
            (
                batch((5, 5), attribute::CONTROL, "\0\0\0\x01", &[0]),
                Some(Different),
            ),
            (batch((4, 6), 0, "other", &[0, 2]), Some(Absent)),
            (batch((5, 5), 0, "", &[]), Some(Absent)),
            (batch((6, 6), 0, "other", &[0]), Some(Absent)),
            (corrupt.freeze(), Some(Absent)),
            (batch((5, 9), 0, "other", &[0]), None),
            (batch((5, 5), 0, "other", &[0]).slice(..70), None),
            (Bytes::new(), None),
        ];
        for (index, (records, expected)) in cases.into_iter().enumerate() {
            let aborted = vec![Aborted {
                producer_id: 7,
                first_offset: 5,
            }];
            let found = last.compare(&records, aborted, Offset(8), &mut Scratch::new());
            assert_eq!(found, expected, "case {index}");
        }
    }
}
