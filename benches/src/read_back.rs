//! Reads one partition with `read_committed`, to verify what a workload has written.

use std::ops::Range;
use std::time::Instant;

use bytes::Bytes;
use highwater_client::kafka::Connection;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest};

use crate::LoadError;
use crate::batch::{self, Record};
use crate::client::{SILENCE_LIMIT, connect};
use crate::cluster::{Led, topic_name};

/// A `read_committed` consumer of one partition in which no transaction was aborted.
pub struct ReadBack<'a> {
    client: Connection,
    topic: &'a str,
    partition: i32,
}

impl<'a> ReadBack<'a> {
    /// Connects to the partition's leader.
    ///
    /// # Errors
    /// [`LoadError::Io`].
    pub fn connect(topic: &'a str, led: Led) -> Result<Self, LoadError> {
        Ok(Self {
            client: connect(led.leader)?,
            topic,
            partition: led.partition,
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
        // A broker returns at least one batch, so a single offset costs no more than that.
        let max_bytes = if offsets.end - offsets.start == 1 {
            1
        } else {
            4 << 20
        };
        let (mut position, mut advanced) = (offsets.start, Instant::now());
        while position < offsets.end {
            for batch in batch::batches(&self.fetch(position, max_bytes)?) {
                batch::check_crc(batch).map_err(LoadError::io("check a batch"))?;
                let wanted = position..offsets.end;
                if !batch.is_control() {
                    let mut records = batch.records().filter(|one| wanted.contains(&one.offset));
                    records.try_for_each(&mut check)?;
                }
                if batch.next_offset() > position {
                    (position, advanced) = (batch.next_offset(), Instant::now());
                }
            }
            if advanced.elapsed() > SILENCE_LIMIT {
                return Err(LoadError::TooLate {
                    during: "read the committed records",
                    seconds: SILENCE_LIMIT.as_secs(),
                });
            }
        }
        Ok(())
    }

    fn fetch(&mut self, offset: i64, max_bytes: i32) -> Result<Bytes, LoadError> {
        let partition = FetchPartition::default()
            .with_partition(self.partition)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(max_bytes);
        let topic = FetchTopic::default()
            .with_topic(topic_name(self.topic))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_isolation_level(1)
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_topics(vec![topic]);
        let response = self.client.call_in_version(&request, 12)?;
        LoadError::check("fetch", response.error_code)?;
        let topics = response.responses.into_iter();
        let Some(found) = topics.flat_map(|topic| topic.partitions).next() else {
            return Ok(Bytes::new());
        };
        LoadError::check("fetch", found.error_code)?;
        if let Some(aborted) = found.aborted_transactions.iter().flatten().next() {
            return Err(LoadError::WrongData(format!(
                "the transaction at offset {} of partition {} was aborted",
                aborted.first_offset, self.partition
            )));
        }
        Ok(found.records.unwrap_or_default())
    }
}
