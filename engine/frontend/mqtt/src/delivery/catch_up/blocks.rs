//! Reads single records by offset. The log is read in whole batches, so a cache lets the sessions
//! that want different records of one batch share the read.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use highwater_broker::access::{ReadFailure, Records, Router};
use highwater_record::FrameView;
use highwater_types::{Offset, Position, TopicIdPartition, plant};

/// Above this size, the oldest blocks are dropped.
const CACHE_BYTES_MAX: usize = 64 << 20;

/// The size of one read from the log.
const BLOCK_BYTES: u32 = 32 << 10;

/// A call returns once it has this many bytes of records.
const FRAMES_BYTES: usize = 128 << 10;

/// A call returns once it has read this many bytes from the log. The sessions then take turns, so
/// they pass through a backlog together even if it is larger than the cache.
const MISSED_BYTES: usize = 1 << 20;

/// How long a read waits for a follower to learn that the record is committed.
const READ_WAIT: Duration = Duration::from_millis(100);

/// The recently read parts of the log on one core.
#[derive(Default)]
pub(crate) struct BlockCache(RefCell<Blocks>);

#[derive(Default)]
struct Blocks {
    by_end: BTreeMap<(TopicIdPartition, Offset), Rc<Block>>,
    /// The keys of `by_end`, oldest first.
    order: VecDeque<(TopicIdPartition, Offset)>,
    bytes: usize,
}

/// A copy of the records from `first` up to `end`.
struct Block {
    first: Offset,
    end: Offset,
    bytes: Vec<u8>,
    /// Each record's offset, and its position in `bytes`.
    positions: Vec<(Offset, usize)>,
}

/// The records of the first requested offsets.
#[derive(Default)]
pub(crate) struct Frames {
    bytes: Vec<u8>,
    /// For each of those offsets, the position in `bytes`; `None` if there is no such record.
    positions: Vec<Option<usize>>,
    /// The log start offset, if some of the records are below it.
    pub(crate) log_start: Option<Offset>,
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
    pub(super) fn is_empty(&self) -> bool {
        self.0.borrow().order.is_empty()
    }

    pub(super) fn clear(&self) {
        self.0.take();
    }

    /// Reads the first of the committed records `wanted`. If the result has none, retry after a
    /// backoff.
    pub(super) async fn read(
        &self,
        router: &Router,
        wanted: impl Iterator<Item = (TopicIdPartition, Offset)>,
    ) -> Frames {
        let (mut frames, mut missed_bytes) = (Frames::default(), 0);
        let mut last: Option<(TopicIdPartition, Rc<Block>)> = None;
        for (partition, offset) in wanted {
            let in_last = last
                .take()
                .filter(|(key, block)| *key == partition && block.covers(offset));
            let mut block = in_last
                .map(|(_, block)| block)
                .or_else(|| self.get(partition, offset));
            if frames.bytes.len() >= FRAMES_BYTES || block.is_none() && missed_bytes >= MISSED_BYTES
            {
                break;
            }
            if block.is_none() {
                match router.read(partition, offset, BLOCK_BYTES, READ_WAIT).await {
                    Ok(records) if records.end() > offset => {
                        missed_bytes += records.stored_len();
                        block = Some(self.insert(partition, Block::new(offset, &records)));
                    }
                    Err(ReadFailure::OutOfRange { start, .. }) => {
                        frames.log_start = Some(start).filter(|it| offset < *it)
                    }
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
            if frames.log_start.is_some() {
                break;
            }
            last = block.map(|block| (partition, block));
        }
        frames
    }

    fn get(&self, partition: TopicIdPartition, offset: Offset) -> Option<Rc<Block>> {
        let blocks = self.0.borrow();
        let later = blocks
            .by_end
            .range((partition, offset.plus(1))..=(partition, Offset::MAX));
        // Blocks overlap if their reads started at different batches.
        later
            .take(4)
            .map(|(_, block)| block)
            .find(|block| block.covers(offset))
            .cloned()
    }

    fn insert(&self, partition: TopicIdPartition, block: Block) -> Rc<Block> {
        let (blocks, block) = (&mut *self.0.borrow_mut(), Rc::new(block));
        blocks.bytes += block.memory_len();
        match blocks
            .by_end
            .insert((partition, block.end), Rc::clone(&block))
        {
            Some(replaced) => blocks.bytes -= replaced.memory_len(),
            None => blocks.order.push_back((partition, block.end)),
        }
        while blocks.bytes > CACHE_BYTES_MAX {
            let oldest = blocks
                .order
                .pop_front()
                .and_then(|key| blocks.by_end.remove(&key));
            blocks.bytes -= oldest.expect("the bytes belong to a block").memory_len();
        }
        block
    }
}

/// Whether the log ends at `offset`, whose record was once committed. A read at that offset is just
/// as empty on a replica that lags, but only the leader rejects a read after it.
async fn is_lost(router: &Router, partition: TopicIdPartition, offset: Offset) -> bool {
    plant!(AwaitsLostRecord => return false);
    let after = router.read(partition, offset.plus(1), 1, Duration::ZERO);
    matches!(after.await, Err(ReadFailure::OutOfRange { end, .. }) if end <= offset)
}

impl Block {
    fn new(from: Offset, records: &Records) -> Self {
        let (mut bytes, mut positions) = (Vec::with_capacity(records.stored_len()), Vec::new());
        for (frame, stored) in records.frames_with_bytes() {
            positions.push((frame.offset, bytes.len()));
            bytes.extend_from_slice(stored);
        }
        let first = positions
            .first()
            .map_or(from, |(first, _)| from.min(*first));
        Self {
            first,
            end: records.end(),
            bytes,
            positions,
        }
    }

    fn covers(&self, offset: Offset) -> bool {
        (self.first..self.end).contains(&offset)
    }

    fn frame(&self, offset: Offset) -> Option<&[u8]> {
        let at = self
            .positions
            .binary_search_by_key(&offset, |(offset, _)| *offset)
            .ok()?;
        let end = self
            .positions
            .get(at + 1)
            .map_or(self.bytes.len(), |(_, position)| *position);
        Some(&self.bytes[self.positions[at].1..end])
    }

    fn memory_len(&self) -> usize {
        2 * size_of::<Self>()
            + self.bytes.capacity()
            + self.positions.capacity() * size_of::<(Offset, usize)>()
    }
}
