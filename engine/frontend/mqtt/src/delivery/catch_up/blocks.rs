//! Reads single records by offset. The log is read in whole batches, so a cache lets the sessions
//! that want different records of one batch share the read.

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, Router};
use highwater_broker::{Broker, RecordBlock, RecordCache};
use highwater_record::FrameView;
use highwater_runtime::interval;
use highwater_types::{Knob, MemoryKind, Offset, Position, TopicIdPartition, plant};

use super::NeedsTier;
use crate::delivery::queued::{Copies, or_copies};

/// A call returns once it has this many bytes of records.
const FRAMES_BYTES: Knob<usize> = Knob::new("mqtt.catch.up.bytes", 128 << 10);

/// A call returns once it has read this many bytes from the log. The sessions then take turns, so
/// they pass through a backlog together even if it is larger than the cache.
const MISSED_BYTES: usize = 1 << 20;

/// The parts of the log that one core has recently read for resends and shared subscriptions.
pub(crate) struct BlockCache(RecordCache<TopicIdPartition>);

/// The records of the first requested offsets.
#[derive(Default)]
pub(crate) struct Frames {
    bytes: Vec<u8>,
    /// For each of those offsets, the position in `bytes`; `None` if there is no such record.
    positions: Vec<Option<usize>>,
}

impl Frames {
    /// The number of requested offsets that were read.
    pub(crate) fn len(&self) -> usize {
        self.positions.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Option<FrameView<'_>>> {
        let decode = |at: usize| {
            FrameView::decode(&self.bytes[at..], Position(0))
                .ok()
                .flatten()
        };
        self.positions.iter().map(move |at| at.and_then(decode))
    }
}

impl BlockCache {
    pub(crate) fn new(broker: &Broker) -> Self {
        let (bytes_max, gauge) = broker.limit_monitor().memory().cache(MemoryKind::MqttCache);
        let bytes_max = (bytes_max / broker.settings().memory.threads).clamp(64 << 10, 16 << 20);
        Self(RecordCache::new(bytes_max).with_gauge(gauge))
    }

    /// See [`RecordCache::release_idle`].
    pub(crate) fn release_idle(&self) -> bool {
        self.0.release_idle()
    }

    /// Drops all blocks, because offsets no longer mean the same messages.
    pub(crate) fn clear(&self) {
        self.0.clear();
    }

    /// Reads the first of the committed records `wanted`. If the result has none, retry after a
    /// backoff.
    pub(crate) async fn read(
        &self,
        router: &Router,
        wanted: impl Iterator<Item = (TopicIdPartition, Offset)>,
        may_read_tier: bool,
    ) -> Result<Frames, NeedsTier> {
        let (mut frames, mut missed_bytes) = (Frames::default(), 0);
        let mut last: Option<(TopicIdPartition, Arc<RecordBlock>)> = None;
        for (partition, offset) in wanted {
            let in_last = last
                .take()
                .filter(|(key, block)| *key == partition && block.covers(offset));
            let mut block = in_last
                .map(|(_, block)| block)
                .or_else(|| self.0.get(partition, offset));
            if frames.bytes.len() >= FRAMES_BYTES.get()
                || block.is_none() && missed_bytes >= MISSED_BYTES
            {
                break;
            }
            if block.is_none() {
                if !may_read_tier && router.tiered_until(partition, offset).await.is_some() {
                    return if frames.len() > 0 {
                        Ok(frames)
                    } else {
                        Err(NeedsTier)
                    };
                }
                let read = router
                    .read(partition, offset, RecordBlock::READ_BYTES, interval::POLL)
                    .await;
                let read =
                    or_copies(read, router, (partition, offset..Offset::MAX), Copies::All).await;
                match read.map(|unread| unread.records) {
                    Ok(records) if records.end() > offset => {
                        missed_bytes += records.stored_len();
                        block = Some(self.0.insert(partition, records.to_block()));
                    }
                    Err(ReadFailure::OutOfRange { .. }) => {}
                    Err(_)
                        if router
                            .broker()
                            .metadata()
                            .state()
                            .partition_by_id(partition)
                            .is_none() => {}
                    Ok(_) if is_lost(router, partition, offset).await => {}
                    Ok(_) | Err(_) => break,
                }
            }
            let frame = block.as_ref().and_then(|block| block.frame(offset));
            frames.positions.push(frame.map(|_| frames.bytes.len()));
            frames.bytes.extend_from_slice(frame.unwrap_or_default());
            last = block.map(|block| (partition, block));
        }
        Ok(frames)
    }
}

/// Whether the log ends at `offset`, whose record was once committed. A read at that offset is just
/// as empty on a replica that lags, but only the leader rejects a read after it.
async fn is_lost(router: &Router, partition: TopicIdPartition, offset: Offset) -> bool {
    plant!("awaits-lost-record" => return false);
    let after = router.read(partition, offset.plus(1), 1, Duration::ZERO);
    matches!(after.await, Err(ReadFailure::OutOfRange { end, .. }) if end <= offset)
}
