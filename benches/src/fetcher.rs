//! A Fetch request that is encoded once, and whose offsets are changed in place.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Instant;

use highwater_client::kafka::{self, FetchLimits, Isolation, encode_request, fetch_request};
use highwater_client::load::batch::{self, Batch, Record};
use highwater_client::load::{Consumer, Fetcher, Offsets, Records, run_blocking};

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

/// The request of one consumer.
pub struct Request {
    topic: kafka::Topic,
    limits: FetchLimits,
    partition_count: usize,
    frame: Vec<u8>,
}

impl Request {
    pub fn new(topic: &kafka::Topic, limits: FetchLimits) -> Self {
        Self {
            topic: topic.clone(),
            limits,
            partition_count: 0,
            frame: Vec::new(),
        }
    }

    /// Returns the frame for `positions`, which has the partitions of the last call or some of them.
    pub fn frame(&mut self, positions: &Offsets) -> &[u8] {
        if positions.len() != self.partition_count {
            let entries = positions.keys().map(|partition| (*partition, 0));
            let request = fetch_request(&self.topic, entries, self.limits);
            let frame = encode_request(&request, wire::FETCH_VERSION, 0);
            self.frame = frame.expect("the version has these fields").into();
            self.partition_count = positions.len();
        }
        let start = self.frame.len() - TRAILER_BYTES - positions.len() * ENTRY_BYTES;
        let (entries, _) = self.frame[start..].as_chunks_mut::<ENTRY_BYTES>();
        for (entry, offset) in entries.iter_mut().zip(positions.values()) {
            entry[OFFSET_AT..][..8].copy_from_slice(&offset.to_be_bytes());
        }
        &self.frame
    }
}

/// Fetches on a connection that blocks its thread.
pub struct BlockingFetcher {
    connection: FrameConnection,
    request: Request,
    response: Vec<u8>,
}

impl BlockingFetcher {
    pub fn connect(leader: SocketAddr, request: Request) -> Result<Self, LoadError> {
        Ok(Self {
            connection: FrameConnection::connect(leader)?,
            request,
            response: Vec::new(),
        })
    }
}

impl Fetcher for BlockingFetcher {
    type Error = LoadError;

    async fn fetch(
        &mut self,
        positions: &Offsets,
        see: impl FnMut(i32, &[u8]) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        self.connection.send(self.request.frame(positions))?;
        self.connection.receive(&mut self.response)?;
        wire::read_fetched(&self.response, see)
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
    fetcher: BlockingFetcher,
    topic: &'a kafka::Topic,
    partition: i32,
}

impl<'a> ReadBack<'a> {
    /// Connects to the partition's leader.
    pub fn connect(topic: &'a Topic, partition: i32) -> Result<Self, LoadError> {
        let request = Request::new(&topic.metadata, LIMITS);
        Ok(Self {
            fetcher: BlockingFetcher::connect(topic.leader(partition), request)?,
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
        offsets: Range<i64>,
        mut check: impl FnMut(Record<'_>) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        let mut limits = LIMITS;
        limits.isolation = Isolation::ReadCommitted;
        // A broker returns at least one batch, so a single offset costs no more than that.
        if offsets.end - offsets.start == 1 {
            limits.partition_max_bytes = 1;
        }
        self.fetcher.request = Request::new(self.topic, limits);
        let mut consumer = Consumer {
            positions: [(self.partition, offsets.start)].into(),
            ends: Some(&[(self.partition, offsets.end)].into()),
            restarts: None,
        };
        let mut advanced = Instant::now();
        while consumer.has_more() {
            let see = |Records { wire, offsets, .. }: Records<'_>| {
                if !offsets.is_empty() {
                    advanced = Instant::now();
                }
                for batch in batch::batches(wire) {
                    check_crc(batch)?;
                    if !batch.is_control() {
                        let mut records = batch.records().filter(|it| offsets.contains(&it.offset));
                        records.try_for_each(&mut check)?;
                    }
                }
                Ok(())
            };
            run_blocking(consumer.poll(&mut self.fetcher, see))?;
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
        let mut request = Request::new(&topic, LIMITS);
        for positions in [
            &[(3, 1), (5, 2)][..],
            &[(3, 1 << 40), (5, 2 << 40)],
            &[(5, 7)],
        ] {
            let expected = fetch_request(&topic, positions.iter().copied(), LIMITS);
            let expected = encode_request(&expected, wire::FETCH_VERSION, 0).expect("encodes");
            assert_eq!(
                request.frame(&positions.iter().copied().collect()),
                expected
            );
        }
    }
}
