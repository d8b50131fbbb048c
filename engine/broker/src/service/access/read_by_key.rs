//! Reads the committed records whose keys match a filter from a local replica, through the key index.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{Isolation, Partition, Watermarks};
use highwater_runtime::task::{LocalBoxFuture, yield_now};
use highwater_types::{Knob, Offset, TopicIdPartition};

use super::read::{Records, read_any, verified};
use crate::replicas::key_index::{FileName, ReadPlan};
use crate::{Broker, KeyFilter, RecordBlock};

/// The size of one read of a scan.
const SCAN_BYTES: Knob<u32> = Knob::new("key.read.scan.bytes", 128 << 10);

/// A call returns once it has this many bytes of records, or has read this many from the log.
const RESULT_BYTES: Knob<usize> = Knob::new("key.read.result.bytes", 96 << 10);
const READ_BYTES: usize = 1 << 20;

/// A call also returns once it has used this many bytes of the cache. Concurrent readers then pass
/// through a backlog together, even if it is larger than the cache.
const CACHED_BYTES: usize = 8 << 20;

/// Returns at least the records from `range.start` up to [`Records::end`] whose keys match `filter`,
/// at `read_committed`. That end is above `range.start`, and at most `range.end`.
///
/// Returns `None` if this broker cannot serve a record at `range.start`. [`super::Router::read`]
/// then reports why.
pub fn read_by_key<'a>(
    broker: &'a Broker,
    partition: TopicIdPartition,
    range: Range<Offset>,
    filter: &'a Arc<dyn KeyFilter>,
) -> LocalBoxFuture<'a, Option<Records>> {
    Box::pin(async move {
        let replica = broker.catalog().with_key(partition).cloned()?;
        let Watermarks { offsets, epoch } = replica.replica_reader(None).watermarks().ok()?;
        let (from, limit) = (range.start, range.end.min(offsets.last_stable));
        if from >= limit {
            return None;
        }
        let plan = if from < offsets.start {
            Box::pin(plan_tiered(broker, &replica, from, filter)).await?
        } else {
            broker.key_index.plan(&replica, from..limit, filter).await
        };
        let mut reader = Reader {
            broker,
            replica: &replica,
            frames: Vec::new(),
            read_len: 0,
        };
        let end = match plan {
            ReadPlan::Offsets(file, offsets) => {
                broker.runtime().mark("key-index.read");
                let [first, end] =
                    [from, limit].map(|bound| offsets.partition_point(|offset| *offset < bound));
                let unread = reader.read_offsets(file, &offsets[first..end]).await;
                unread.unwrap_or(file.end.min(limit))
            }
            ReadPlan::Scan(range) => {
                reader
                    .scan(range.start..range.end.min(limit), &**filter)
                    .await
            }
            ReadPlan::Unindexed(end) => {
                let end = reader.scan(from..end, &**filter).await;
                broker.key_index.record_scan(partition, reader.read_len);
                end
            }
        };
        // In a new leader epoch, the log may have been truncated since the files were checked.
        replica.replica_reader(Some(epoch)).watermarks().ok()?;
        (end > from).then(|| Records::from_frames(reader.frames.into(), from..end))
    })
}

/// The next part of the committed `offsets` that may have a timestamp in `times`, by the key index of the
/// local `replica`. No record before it has one. It is empty only if it begins after `offsets.start`.
pub fn next_in_time<'a>(
    broker: &'a Broker,
    replica: &'a Partition,
    offsets: Range<Offset>,
    times: Range<i64>,
) -> LocalBoxFuture<'a, Range<Offset>> {
    Box::pin(async move {
        let (from, index) = (offsets.start, &broker.key_index);
        let tier = (from < replica.offsets().start).then(|| broker.tiers.begin_read(replica, None));
        let run = match tier.map(|tier| tier.filter(|tier| tier.offsets.start <= from)) {
            None => index.next_in_time(replica, from, times).await,
            // The read reports what is wrong.
            Some(None) => offsets.clone(),
            Some(Some(tier)) => match tier.wait_for(|tier| tier.key_index(from)).await {
                Ok(Ok(found)) => index.next_in_time_in_chunk(found, from, times).await,
                Ok(Err(end)) => from..end,
                Err(_) => offsets.clone(),
            },
        };
        run.start.min(offsets.end)..run.end.min(offsets.end)
    })
}

/// Plans a read at `from` with the key index of its chunk; `None` unless `replica` can read that.
async fn plan_tiered(
    broker: &Broker,
    replica: &Partition,
    from: Offset,
    filter: &Arc<dyn KeyFilter>,
) -> Option<ReadPlan> {
    replica.leader_reader(None).check_epoch().ok()?;
    let tier = broker
        .tiers
        .begin_read(replica, None)
        .filter(|tier| tier.offsets.start <= from)?;
    broker.runtime().mark("tier.read-by-key");
    Some(
        match tier.wait_for(|tier| tier.key_index(from)).await.ok()? {
            Ok(index) => broker.key_index.plan_in_chunk(index, from, filter).await,
            Err(end) => ReadPlan::Scan(from..end),
        },
    )
}

/// The state of one call.
struct Reader<'a> {
    broker: &'a Broker,
    replica: &'a Arc<Partition>,
    frames: Vec<u8>,
    read_len: usize,
}

impl Reader<'_> {
    /// Copies the records at `offsets`. Returns the first offset that was not read.
    async fn read_offsets(&mut self, file: FileName, offsets: &[Offset]) -> Option<Offset> {
        let cache = &self.broker.key_index.records;
        let (mut rest, mut cached_len) = (offsets, 0);
        while let Some(&first) = rest.first()
            && !self.is_done()
            && cached_len < CACHED_BYTES
        {
            let block = match cache.get(file, first) {
                Some(block) => block,
                None => match self.read(first, RecordBlock::READ_BYTES).await {
                    Some(records) => cache.insert(file, records.to_block()),
                    None => break,
                },
            };
            cached_len += block.memory_len();
            let covered;
            (covered, rest) = rest.split_at(rest.partition_point(|offset| block.covers(*offset)));
            for frame in covered.iter().filter_map(|offset| block.frame(*offset)) {
                self.frames.extend_from_slice(frame);
            }
        }
        rest.first().copied()
    }

    /// Copies the matching records of `range`. Returns the first offset that was not read.
    async fn scan(&mut self, mut range: Range<Offset>, filter: &dyn KeyFilter) -> Offset {
        while !range.is_empty() && !self.is_done() {
            let Some(records) = self.read(range.start, SCAN_BYTES.get()).await else {
                break;
            };
            for (frame, bytes) in records.frames_with_bytes() {
                if range.contains(&frame.offset)
                    && frame.key.is_some_and(|key| filter.may_match(key))
                {
                    self.frames.extend_from_slice(bytes);
                }
            }
            range.start = records.end().min(range.end);
        }
        range.start
    }

    async fn read(&mut self, from: Offset, bytes_max: u32) -> Option<Records> {
        if self.read_len > 0 {
            yield_now().await;
        }
        let bytes = read_any(
            self.broker,
            self.replica,
            Isolation::ReadCommitted,
            from,
            bytes_max,
            Duration::ZERO,
        )
        .await
        .ok()?;
        let records = verified(self.broker, self.replica, &bytes, from)?;
        self.read_len += records.stored_len();
        (records.end() > from).then_some(records)
    }

    fn is_done(&self) -> bool {
        self.frames.len() >= RESULT_BYTES.get() || self.read_len >= READ_BYTES
    }
}
