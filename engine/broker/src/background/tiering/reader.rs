//! Reads tiered records: manifest, chunk table, compressed blocks, batches.
//!
//! A read never waits. It returns what is cached, or else starts the first load that it lacks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_log::{AbortedTransaction, BLOCK_COPIES, BatchSelector, EncodedLimits, is_encoded};
use highwater_partition::{OffsetError, Offsets, Readable};
use highwater_record::{CrcSeed, StoredBatch};
use highwater_remote::{Block, ChunkTable, Manifest, ObjectId, Section};
use highwater_runtime::Lock;
use highwater_runtime::task::timeout;
use highwater_types::{
    Extent, Knob, ObjectKind, Offset, Position, Principal, TopicIdPartition, plant,
};

use super::Tiers;
use super::loads::{LARGE_BLOCK_BYTES, Miss, Part, Value};

/// A read returns at most this many bytes, or one batch.
const READ_BYTES_MAX: usize = LARGE_BLOCK_BYTES;
/// One download reads ahead at most about this many bytes.
const RANGE_BYTES_MAX: Knob<usize> = Knob::new("tier.range.bytes", 4 << 20);
/// Blocks are also unpacked ahead while there are at most this many sequential readers.
const UNPACKING_STREAMS_MAX: usize = 4;
const STREAMS_MAX: usize = 4_096;
const STREAM_LIFETIME: Knob<Duration> =
    Knob::new("tier.stream.lifetime.ms", Duration::from_secs(10));
/// How long [`TierRead::wait_for`] waits. Below the timeouts of reads between brokers.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The records of one partition that are only in the object store.
pub struct TierRead<'a> {
    pub(super) tiers: &'a Tiers,
    pub(super) key: TopicIdPartition,
    pub(super) root: Extent,
    pub(super) local_start: Offset,
    pub(super) reader: Option<&'a Principal>,
    /// The watermarks, with the log start offset that clients see.
    pub offsets: Offsets,
}

/// The sequential readers, by the offset at which they are expected to continue.
#[derive(Default)]
pub(super) struct Streams(Lock<BTreeMap<(TopicIdPartition, Offset), Stream>>);

/// Lengths are those of compressed blocks.
#[derive(Clone, Copy, Default)]
struct Stream {
    read_len: usize,
    /// Where the read-ahead ends, and its length.
    ahead: Offset,
    ahead_len: usize,
    used_at: Duration,
}

impl Streams {
    pub(super) fn release_idle(&self, now: Duration) {
        self.0
            .lock()
            .retain(|_, stream| now < stream.used_at + STREAM_LIFETIME.get());
    }
}

impl TierRead<'_> {
    /// The seed with which the batches are parsed.
    #[must_use]
    pub fn seed(&self) -> CrcSeed {
        CrcSeed::new(self.key.topic, self.key.partition)
    }

    /// Returns up to `max_bytes` of batches, but at least the one with `from`, and the aborted
    /// transactions that overlap them. `from` is below the local start.
    ///
    /// # Errors
    /// [`Miss`].
    pub fn read(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> Result<(Bytes, Vec<AbortedTransaction>), Miss> {
        let max_bytes = max_bytes.min(READ_BYTES_MAX);
        let (chunk, table) = self.chunk_at(from)?;
        let blocks = blocks_from(&table, from, max_bytes, |block| block.plain_len);
        let unpacked = self.unpacked(chunk, blocks)?;
        let (mut parts, mut len, mut end) = (Vec::new(), 0, from);
        let batches = unpacked.iter().flat_map(|block| self.batches(block));
        for batch in batches.skip_while(|batch| batch.head.end_offset() <= from) {
            if len > 0 && (len + batch.bytes.len() > max_bytes || end >= self.local_start) {
                break;
            }
            parts.push(batch.bytes);
            (len, end) = (len + batch.bytes.len(), batch.head.end_offset());
        }
        let passed = blocks
            .iter()
            .filter(|block| block.end <= end)
            .map(|block| block.section.len as usize);
        self.read_ahead(from, end, passed.sum(), Some(max_bytes));
        self.tiers.ctx.runtime.mark("tier.read");
        let aborted = table.aborted(from..end);
        plant!("tier-aborts-from-local-log" => let aborted = self.aborted_in_local_log(from..end));
        let bytes = match &unpacked[..] {
            [block] if block.len() == len => block.clone(),
            _ => parts.concat().into(),
        };
        Ok((bytes, aborted))
    }

    /// Like [`TierRead::read`], but copies v2 batches from encoded blocks. Returns `None` if the caller must
    /// use [`TierRead::read`] instead.
    ///
    /// # Errors
    /// [`Miss`].
    pub fn read_encoded(
        &self,
        from: Offset,
        limits: EncodedLimits,
    ) -> Result<Option<Readable>, Miss> {
        let limits = EncodedLimits {
            max_bytes: limits.max_bytes.min(READ_BYTES_MAX),
            // A fetch that has tiered records does not wait.
            min_bytes: 0,
            ..limits
        };
        let (chunk, table) = self.chunk_at(from)?;
        let cached = |part| match self.tiers.loads.get(ObjectId(self.key, chunk.object), part) {
            Ok(Some(Value::Bytes(bytes))) => Some(bytes),
            _ => None,
        };
        // The form of a block is unknown until it is downloaded, so this loads what either read needs.
        let first = blocks_from(&table, from, limits.max_bytes, |block| block.plain_len);
        let at = first[0].section.at;
        let stored = match cached(Part::Stored(at)) {
            Some(stored) => stored,
            None if cached(Part::Plain(at)).is_some() => return Ok(None),
            None => (self.download(chunk, first.iter().map(|block| block.section))?).swap_remove(0),
        };
        if !is_encoded(&stored) {
            return Ok(None);
        }
        let len_max = limits.max_bytes + stored.len();
        let blocks = blocks_from(&table, from, len_max, |block| block.section.len);
        let rest = blocks[1..].iter();
        let rest = rest.map_while(|block| cached(Part::Stored(block.section.at)));
        let stored: Vec<_> = [stored].into_iter().chain(rest).collect();
        let len = stored.iter().map(Bytes::len).sum();
        let mut selector = BatchSelector::new(self.seed(), from..self.local_start, limits, len);
        for (block, bytes) in blocks.iter().zip(&stored) {
            if !selector.add_block(bytes, block.plain_len_max()) {
                break;
            }
        }
        let Some(batches) = selector.finish() else {
            return Ok(None);
        };
        let mut aborted = Vec::new();
        if let Some(end) = batches.last().map(|batch| batch.end_offset) {
            let passed = blocks.iter().filter(|block| block.end <= end);
            self.read_ahead(
                from,
                end,
                passed.map(|block| block.section.len as usize).sum(),
                None,
            );
            self.tiers.ctx.runtime.mark("tier.read-encoded");
            aborted = table.aborted(from..end);
        }
        Ok(Some(Readable::Encoded {
            batches,
            offsets: self.offsets,
            aborted,
        }))
    }

    /// Repeats `attempt` until nothing is loading. Fails if a load does, or after a few seconds.
    pub(crate) async fn wait_for<T>(
        &self,
        attempt: impl Fn(&Self) -> Result<T, Miss>,
    ) -> Result<T, OffsetError> {
        let repeat = async {
            loop {
                match attempt(self) {
                    Err(Miss::Loading(loading)) => loading.await,
                    done => return done.ok(),
                }
            }
        };
        let found = timeout(&self.tiers.ctx.runtime, WAIT_MAX, repeat)
            .await
            .flatten();
        found.ok_or_else(|| OffsetError::Offline("its tiered records cannot be read".to_owned()))
    }

    /// Reads ahead for a reader that continued at `from`. The distance grows with what it has read,
    /// and all such readers share half of the cache, so that nothing is evicted before its use. Also
    /// unpacks the blocks of a next read of `unpack_bytes`.
    fn read_ahead(
        &self,
        from: Offset,
        end: Offset,
        passed_len: usize,
        unpack_bytes: Option<usize>,
    ) {
        let streams = &self.tiers.streams.0;
        let (known, count) = {
            let mut streams = streams.lock();
            (streams.remove(&(self.key, from)), streams.len() + 1)
        };
        if end >= self.local_start || count > STREAMS_MAX {
            return;
        }
        let mut stream = known.unwrap_or_default();
        let window = (2 * stream.read_len).min(self.tiers.loads.stored_bytes_max / 2 / count);
        let range_len = (window / 2).clamp(1, RANGE_BYTES_MAX.get());
        stream.read_len += passed_len;
        stream.ahead = stream.ahead.max(end);
        stream.ahead_len = stream.ahead_len.saturating_sub(passed_len);
        while stream.ahead_len + range_len <= window
            && stream.ahead < self.local_start
            && let Ok((chunk, table)) = self.chunk_at(stream.ahead)
        {
            let blocks = blocks_from(&table, stream.ahead, range_len, |block| block.section.len);
            let _ = self.download(chunk, blocks.iter().map(|block| block.section));
            stream.ahead = blocks[blocks.len() - 1].end;
            stream.ahead_len += blocks
                .iter()
                .map(|block| block.section.len as usize)
                .sum::<usize>();
        }
        if let Some(max_bytes) = unpack_bytes
            && window > 0
            && count <= UNPACKING_STREAMS_MAX
            && let Ok((chunk, table)) = self.chunk_at(end)
            && let blocks = blocks_from(&table, end, max_bytes, |block| block.plain_len)
            && blocks[0].plain_len as usize <= LARGE_BLOCK_BYTES
        {
            let _ = self.unpacked(chunk, blocks);
        }
        stream.used_at = self.tiers.ctx.runtime.mono();
        streams.lock().insert((self.key, end), stream);
    }

    pub(super) fn chunk_at(&self, offset: Offset) -> Result<(Extent, Arc<ChunkTable>), Miss> {
        let mut extent = self.root;
        while extent.object.kind == ObjectKind::Manifest {
            let extents = &self.manifest(extent)?.extents;
            // The tier may end before the local start, until the uploader has filled the gap.
            extent = *extents
                .get(extents.partition_point(|child| child.end <= offset))
                .ok_or(Miss::Failed)?;
        }
        Ok((extent, self.table(extent)?))
    }

    pub(super) fn manifest(&self, extent: Extent) -> Result<Arc<Manifest>, Miss> {
        let (loads, id) = (&self.tiers.loads, ObjectId(self.key, extent.object));
        match loads.get(id, Part::Table)? {
            Some(Value::Manifest(manifest)) => Ok(manifest),
            _ => Err(
                loads.start((id, vec![Part::Table]), self.reader, async move |store| {
                    Ok(vec![Some(Value::Manifest(
                        store.manifest(id.0, extent).await?.into(),
                    ))])
                }),
            ),
        }
    }

    pub(super) fn table(&self, chunk: Extent) -> Result<Arc<ChunkTable>, Miss> {
        let (loads, id) = (&self.tiers.loads, ObjectId(self.key, chunk.object));
        match loads.get(id, Part::Table)? {
            Some(Value::Table(table)) => Ok(table),
            _ => Err(
                loads.start((id, vec![Part::Table]), self.reader, async move |store| {
                    Ok(vec![Some(Value::Table(
                        store.table(id.0, chunk).await?.into(),
                    ))])
                }),
            ),
        }
    }

    /// Returns the verified bytes of the consecutive `sections`, up to the first that has failed. Those
    /// that are not cached or loading are downloaded with one request.
    pub(super) fn download(
        &self,
        chunk: Extent,
        sections: impl Iterator<Item = Section>,
    ) -> Result<Vec<Bytes>, Miss> {
        let (loads, id) = (&self.tiers.loads, ObjectId(self.key, chunk.object));
        let (mut found, mut absent, mut loading) = (Vec::new(), Vec::new(), None);
        for (at, section) in sections.enumerate() {
            match loads.get(id, Part::Stored(section.at)) {
                Ok(Some(Value::Bytes(bytes))) => found.push(bytes),
                Ok(_) => absent.push(section),
                Err(Miss::Failed) if at == 0 => return Err(Miss::Failed),
                Err(Miss::Failed) => break,
                Err(miss) => loading = Some(miss),
            }
        }
        let (Some(&first), Some(&last)) = (absent.first(), absent.last()) else {
            return loading.map_or(Ok(found), Err);
        };
        let (runtime, parts) = (
            self.tiers.ctx.runtime.clone(),
            absent
                .iter()
                .map(|section| Part::Stored(section.at))
                .collect(),
        );
        let (this, reader) = (Arc::clone(loads), self.reader.cloned());
        Err(loads.start((id, parts), self.reader, async move |store| {
            let range = first.range().start..last.range().end;
            let _turn = this
                .admit_download(reader.as_ref(), first.len as usize)
                .await;
            let bytes = store.read_range(id, range).await?;
            let copy = move |section: &Section| {
                let own = section.verified(&bytes, first.at)?;
                // A slice would keep the whole response in memory.
                Some(Value::Bytes(if own.len() == bytes.len() {
                    bytes.clone()
                } else {
                    own.to_vec().into()
                }))
            };
            Ok(runtime
                .compute(move || absent.iter().map(copy).collect())
                .await)
        }))
    }

    /// Returns the batches of the consecutive `blocks`, up to the first that has failed.
    pub(super) fn unpacked(&self, chunk: Extent, blocks: &[Block]) -> Result<Vec<Bytes>, Miss> {
        let mut found = Vec::new();
        for (at, block) in blocks.iter().enumerate() {
            let miss = match self.tiers.loads.get(
                ObjectId(self.key, chunk.object),
                Part::Plain(block.section.at),
            ) {
                Ok(Some(Value::Bytes(bytes))) => {
                    found.push(bytes);
                    continue;
                }
                Ok(_) => self.start_unpacking(chunk, &blocks[at..]),
                Err(miss) => miss,
            };
            if at == 0 || matches!(miss, Miss::Loading(_)) {
                return Err(miss);
            }
            break;
        }
        Ok(found)
    }

    fn start_unpacking(&self, chunk: Extent, blocks: &[Block]) -> Miss {
        let stored = match self.download(chunk, blocks.iter().map(|block| block.section)) {
            Ok(stored) => Vec::from_iter(blocks.iter().copied().zip(stored)),
            Err(miss) => return miss,
        };
        let (runtime, parts) = (
            self.tiers.ctx.runtime.clone(),
            stored
                .iter()
                .map(|entry| Part::Plain(entry.0.section.at))
                .collect(),
        );
        let (memory, reader) = (self.tiers.loads.memory.clone(), self.reader.cloned());
        let largest = stored.iter().map(|entry| entry.0.plain_len_max()).max();
        self.tiers.loads.start(
            (ObjectId(self.key, chunk.object), parts),
            self.reader,
            async move |_| {
                let len = largest.unwrap_or(0);
                let _permit =
                    (memory.admit_batch(&runtime, reader.as_ref(), len, BLOCK_COPIES)).await;
                let unpack = |(block, bytes): &(Block, Bytes)| {
                    Some(Value::Bytes(block.unpack(bytes)?.into()))
                };
                Ok(runtime
                    .compute(move || stored.iter().map(unpack).collect())
                    .await)
            },
        )
    }

    pub(super) fn batches<'b>(
        &self,
        mut block: &'b [u8],
    ) -> impl Iterator<Item = StoredBatch<'b>> + use<'b> {
        let seed = self.seed();
        std::iter::from_fn(move || {
            let batch = StoredBatch::parse(block, Position(0), seed).ok()??;
            block = &block[batch.bytes.len()..];
            Some(batch)
        })
    }
}

/// The block with `offset`, and those after it while their total length is at most `len_max`.
fn blocks_from(
    table: &ChunkTable,
    offset: Offset,
    len_max: usize,
    len_of: fn(&Block) -> u32,
) -> &[Block] {
    let (blocks, mut len) = (
        &table.blocks[table.blocks.partition_point(|block| block.end <= offset)..],
        0,
    );
    let count = blocks
        .iter()
        .take_while(|block| {
            len += len_of(block) as usize;
            len <= len_max
        })
        .count();
    &blocks[..count.max(1)]
}

#[cfg(debug_assertions)]
impl TierRead<'_> {
    /// Planted bug: looks for the aborted transactions in the local log, which lacks tiered offsets.
    fn aborted_in_local_log(&self, offsets: std::ops::Range<Offset>) -> Vec<AbortedTransaction> {
        let catalog = self.tiers.ctx.catalog();
        let partition = catalog.with_key(self.key);
        partition
            .and_then(|partition| partition.aborted_transactions(offsets).ok())
            .unwrap_or_default()
    }
}
