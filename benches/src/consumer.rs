//! A consumer that encodes its Fetch request once, and changes the offsets in place.

use std::ops::Range;
use std::time::Instant;

use highwater_client::kafka::{self, FetchLimits, Isolation, encode_request, fetch_request};
use highwater_client::load::batch::{self, Batch, Record};

use crate::client::{FrameConnection, SILENCE_LIMIT};
use crate::topic::Topic;
use crate::{LoadError, wire};

/// The defaults of Kafka's consumer.
pub const LIMITS: FetchLimits = FetchLimits {
    isolation: Isolation::ReadUncommitted,
    max_wait_ms: 500,
    min_bytes: 1,
    max_bytes: 50 << 20,
    partition_max_bytes: 1 << 20,
};

/// The size of a partition's entry in the request, and the position of the fetch offset in it.
const ENTRY_BYTES: usize = 33;
const OFFSET_AT: usize = 8;
/// The last entry is followed by two tag counts, no forgotten topics and an empty rack id.
const TRAILER_BYTES: usize = 4;

/// Tracks the fetch offsets of some partitions of one leader. The caller sends the requests.
pub struct Consumer {
    /// The partitions in ascending order, with their fetch offsets.
    positions: Vec<(i32, i64)>,
    frame: Vec<u8>,
}

impl Consumer {
    /// `positions` are partitions in ascending order, with their fetch offsets.
    pub fn new(topic: &kafka::Topic, positions: Vec<(i32, i64)>, limits: FetchLimits) -> Self {
        let request = fetch_request(topic, positions.iter().copied(), limits);
        let frame = encode_request(&request, wire::FETCH_VERSION, 0);
        let frame = frame.expect("the version has these fields").into();
        Self { positions, frame }
    }

    /// The partitions with their fetch offsets, which the caller may change.
    pub fn positions(&mut self) -> impl Iterator<Item = (i32, &mut i64)> {
        self.positions.iter_mut().map(|(index, at)| (*index, at))
    }

    /// Returns the next request.
    pub fn request(&mut self) -> &[u8] {
        let start = self.frame.len() - TRAILER_BYTES - self.positions.len() * ENTRY_BYTES;
        let (entries, _) = self.frame[start..].as_chunks_mut::<ENTRY_BYTES>();
        for (entry, (_, offset)) in entries.iter_mut().zip(&self.positions) {
            entry[OFFSET_AT..][..8].copy_from_slice(&offset.to_be_bytes());
        }
        &self.frame
    }

    /// Calls `see` with each batch of `response`, and advances past it. Returns the bytes of all
    /// batches, including truncated ones.
    pub fn advance(
        &mut self,
        response: &[u8],
        mut see: impl FnMut(Batch<'_>) -> Result<(), LoadError>,
    ) -> Result<u64, LoadError> {
        let mut bytes = 0;
        wire::read_fetched(response, |partition, records| {
            if let Ok(at) = self.positions.binary_search_by_key(&partition, |it| it.0) {
                for batch in batch::batches(records) {
                    see(batch)?;
                    self.positions[at].1 = batch.next_offset();
                }
                bytes += records.len() as u64;
            }
            Ok(())
        })?;
        Ok(bytes)
    }
}

/// Fails with [`LoadError::WrongData`] if the CRC of `batch` does not match its bytes.
pub fn check_crc(batch: Batch<'_>) -> Result<(), LoadError> {
    if batch.has_valid_crc() {
        return Ok(());
    }
    let what = format!("wrong CRC in the batch at offset {}", batch.base_offset());
    Err(LoadError::WrongData(what))
}

/// Reads one partition with `read_committed`, to verify what a workload has written.
pub struct ReadBack<'a> {
    connection: FrameConnection,
    topic: &'a kafka::Topic,
    partition: i32,
}

impl<'a> ReadBack<'a> {
    /// Connects to the partition's leader.
    pub fn connect(topic: &'a Topic, partition: i32) -> Result<Self, LoadError> {
        Ok(Self {
            connection: FrameConnection::connect(topic.leader(partition))?,
            topic: &topic.metadata,
            partition,
        })
    }

    /// Calls `check` with each application record in `offsets`, in order. Batches must be
    /// uncompressed.
    ///
    /// # Errors
    /// The first error of `check`; [`LoadError::WrongData`] if a transaction was aborted;
    /// [`LoadError::TooLate`] if the last stable offset does not reach the end of `offsets`.
    pub fn read(
        &mut self,
        mut offsets: Range<i64>,
        mut check: impl FnMut(Record<'_>) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        let mut limits = LIMITS;
        limits.isolation = Isolation::ReadCommitted;
        // A broker returns at least one batch, so a single offset costs no more than that.
        if offsets.end - offsets.start == 1 {
            limits.partition_max_bytes = 1;
        }
        let mut consumer = Consumer::new(self.topic, vec![(self.partition, offsets.start)], limits);
        let mut response = Vec::new();
        let mut advanced = Instant::now();
        while !offsets.is_empty() {
            self.connection.send(consumer.request())?;
            self.connection.receive(&mut response)?;
            consumer.advance(&response, |batch| {
                check_crc(batch)?;
                if !batch.is_control() {
                    let mut records = batch.records().filter(|it| offsets.contains(&it.offset));
                    records.try_for_each(&mut check)?;
                }
                if batch.next_offset() > offsets.start {
                    (offsets.start, advanced) = (batch.next_offset(), Instant::now());
                }
                Ok(())
            })?;
            if advanced.elapsed() > SILENCE_LIMIT {
                return Err(LoadError::TooLate {
                    during: "read the committed records",
                    seconds: SILENCE_LIMIT.as_secs(),
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_is_changed_in_place_equals_a_newly_encoded_one() {
        let topic = kafka::Topic {
            name: "topic".to_owned(),
            id: Default::default(),
            internal: false,
            error: 0,
            partitions: Vec::new(),
        };
        let mut consumer = Consumer::new(&topic, vec![(3, 1), (5, 2)], LIMITS);
        consumer.positions().for_each(|(_, offset)| *offset <<= 40);
        let expected = Consumer::new(&topic, vec![(3, 1 << 40), (5, 2 << 40)], LIMITS);
        assert_eq!(consumer.request(), expected.frame);
    }
}
