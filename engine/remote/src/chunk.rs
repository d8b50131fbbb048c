//! A chunk: one object with consecutive batches of a partition.
//!
//! ```text
//! block... | key index, optional | producer snapshot, optional | table, in an envelope
//! ```
//! A block is the result of [`BlockEncoder::encode`], as in a packed segment.

use std::ops::Range;

use bytes::Bytes;
use highwater_codec::encoded;
use highwater_log::{AbortedTransaction, BatchCodec, BlockCodec, BlockEncoder, decompress_batches};
use highwater_record::{BatchSizes, Corrupt, CorruptReason, CrcSeed, Packing, StoredBatch, crc};
use highwater_runtime::ObjectError;
use highwater_types::{Extent, LeaderEpoch, Offset, Position, ProducerId, TopicIdPartition};

use crate::store::{self, ClusterStore, ObjectId};

/// A chunk is full at either length.
const STORED_BYTES_MAX: u64 = 16 << 20;
const PLAIN_BYTES_MAX: u64 = 64 << 20;
/// No batch, and so no block, is longer.
const BLOCK_BYTES_MAX: u32 = 128 << 20;
/// Uploads must keep up with the producers, so this is the fastest regular level.
const CODEC: BlockCodec = BlockCodec::Zstd { level: 1 };

encoded! {
    /// Bytes of a chunk that can be read and verified alone.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Section {
        /// The position in the chunk.
        pub at: u32,
        /// The length.
        pub len: u32,
        /// The CRC-32C.
        pub crc: u32,
    }
}

encoded! {
    /// Complete batches that are compressed together.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Block {
        /// The compressed bytes.
        pub section: Section,
        /// The length of the batches.
        pub plain_len: u32,
        /// The offset after the last batch.
        pub end: Offset,
        /// The largest timestamp; -1 if there is none.
        pub max_timestamp: i64,
    }
}

encoded! {
    /// A key index in the format of `docs/format/key-index.md`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct KeyIndexEntry {
        /// Its bytes.
        pub section: Section,
        /// The first offset that it covers.
        pub start: Offset,
        /// The offset after those that it covers.
        pub end: Offset,
    }
}

encoded! {
    /// What a chunk contains.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct ChunkTable {
        /// In the order of their offsets and positions.
        pub blocks: Vec<Block>,
        /// The producer, first offset and marker offset of the aborted transactions that overlap the
        /// chunk. Empty in the chunks of a backup, which are never served.
        pub aborts: Vec<(ProducerId, (Offset, Offset))>,
        /// Present if MQTT subscribers may read the chunk.
        pub key_index: Option<KeyIndexEntry>,
        /// In a tier, the producer snapshot at the end of the chunk.
        pub producers: Option<Section>,
    }
}

/// A chunk that was downloaded and verified.
pub struct Chunk {
    /// The object.
    pub id: ObjectId,
    /// Each block with the argument for [`Block::unpack`].
    pub blocks: Vec<(Block, Bytes)>,
    pub(crate) bytes: Bytes,
}

impl Section {
    /// The positions in the chunk.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.at.into()..u64::from(self.at) + u64::from(self.len)
    }

    /// This section of `bytes`, which were read at the position `at`; `None` if it is corrupt.
    #[must_use]
    pub fn verified<'a>(&self, bytes: &'a [u8], at: u32) -> Option<&'a [u8]> {
        let own = bytes
            .get(self.at.checked_sub(at)? as usize..)?
            .get(..self.len as usize)?;
        (crc::crc32c(own) == self.crc).then_some(own)
    }
}

impl Block {
    /// The batches in the verified section `stored`; `None` if it is corrupt.
    #[must_use]
    pub fn unpack(&self, stored: &[u8]) -> Option<Vec<u8>> {
        decompress_batches(stored, self.plain_len_max())
    }

    /// The most bytes that unpacking the block may allocate.
    #[must_use]
    pub fn plain_len_max(&self) -> usize {
        self.plain_len.min(BLOCK_BYTES_MAX) as usize
    }
}

impl ChunkTable {
    /// The aborted transactions that overlap `offsets`, ordered by marker offset.
    #[must_use]
    pub fn aborted(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        let all = self
            .aborts
            .iter()
            .map(
                |&(producer, (first_offset, marker_offset))| AbortedTransaction {
                    producer,
                    first_offset,
                    marker_offset,
                    stable_after: Offset::ZERO,
                },
            );
        all.filter(|it| it.first_offset < offsets.end && it.marker_offset >= offsets.start)
            .collect()
    }
}

impl ClusterStore {
    /// Reads the table of `chunk`, which has at least one block.
    pub async fn table(
        &self,
        partition: TopicIdPartition,
        chunk: Extent,
    ) -> Result<ChunkTable, ObjectError> {
        let id = ObjectId(partition, chunk.object);
        let at = chunk.stored_len.saturating_sub(chunk.table_len.into());
        self.decode_table(id, chunk, &self.read_range(id, at..chunk.stored_len).await?)
    }

    /// Reads all of `chunk`, and verifies its length and all checksums.
    pub async fn read_chunk(
        &self,
        partition: TopicIdPartition,
        chunk: Extent,
    ) -> Result<Chunk, ObjectError> {
        let id = ObjectId(partition, chunk.object);
        let bytes = self.read_range(id, 0..chunk.stored_len).await?;
        let at = bytes.len().saturating_sub(chunk.table_len as usize);
        let table = self.decode_table(id, chunk, &bytes.slice(at..))?;
        let verified = self.runtime.compute(move || {
            for section in table
                .key_index
                .map(|it| it.section)
                .into_iter()
                .chain(table.producers)
            {
                section.verified(&bytes, 0)?;
            }
            let blocks = table
                .blocks
                .into_iter()
                .map(|it| Some((it, bytes.slice_ref(it.section.verified(&bytes, 0)?))));
            Some(Chunk {
                id,
                blocks: blocks.collect::<Option<_>>()?,
                bytes,
            })
        });
        verified.await.ok_or_else(|| self.corrupt(id))
    }

    /// The producer snapshot at the end of the manifest `root`, if its last chunk has one.
    pub async fn producers(
        &self,
        partition: TopicIdPartition,
        root: Extent,
    ) -> Result<Option<Bytes>, ObjectError> {
        let chunk = self
            .manifest(partition, root)
            .await?
            .extents
            .pop()
            .expect("a manifest is not empty");
        let Some(section) = self.table(partition, chunk).await?.producers else {
            return Ok(None);
        };
        let id = ObjectId(partition, chunk.object);
        let bytes = self.read_range(id, section.range()).await?;
        section
            .verified(&bytes, section.at)
            .ok_or_else(|| self.corrupt(id))?;
        Ok(Some(bytes))
    }

    fn decode_table(
        &self,
        id: ObjectId,
        chunk: Extent,
        bytes: &Bytes,
    ) -> Result<ChunkTable, ObjectError> {
        let path = id.path();
        let table: ChunkTable =
            store::decode(&path, bytes).map_err(|kind| self.error("read", &path, kind))?;
        let is_valid = table.blocks.last().is_some_and(|it| it.end == chunk.end)
            && table.blocks.is_sorted_by(|one, next| {
                one.end < next.end && one.section.range().end == next.section.range().start
            });
        if is_valid {
            Ok(table)
        } else {
            Err(self.corrupt(id))
        }
    }
}

/// Builds a chunk in memory.
pub struct ChunkBuilder {
    seed: CrcSeed,
    /// The offset that the next block must contain.
    next: Offset,
    table: ChunkTable,
    parts: Vec<Bytes>,
    epochs: Vec<(LeaderEpoch, Offset)>,
    stored_len: u64,
    plain_len: u64,
    size: u64,
    /// How uncompressed batches count for `retention.bytes`.
    pub packing: Packing,
    /// Compresses the blocks.
    pub encoder: BlockEncoder,
}

/// A chunk that is ready for its upload.
pub struct NewChunk {
    /// Its entry in a manifest.
    pub extent: Extent,
    pub(crate) parts: Vec<Bytes>,
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
}

impl ChunkBuilder {
    /// Begins a chunk whose first batch contains `from`.
    #[must_use]
    pub fn new(seed: CrcSeed, from: Offset, batch_codec: BatchCodec) -> Self {
        Self {
            seed,
            next: from,
            table: ChunkTable::default(),
            parts: Vec::new(),
            epochs: Vec::new(),
            stored_len: 0,
            plain_len: 0,
            size: 0,
            packing: Packing::Plain,
            encoder: BlockEncoder::new(seed, batch_codec, CODEC),
        }
    }

    /// The offset at which the chunk continues.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.next
    }

    /// Whether the chunk should take no further block.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.stored_len >= STORED_BYTES_MAX || self.plain_len >= PLAIN_BYTES_MAX
    }

    /// Verifies and compresses `batches`, at least one, as the next block. Takes milliseconds per MiB.
    ///
    /// # Errors
    /// [`Corrupt`] if a batch is corrupt or does not continue the chunk. Discard the builder.
    pub fn push_block(&mut self, batches: &[u8]) -> Result<(), Corrupt> {
        assert!(
            !batches.is_empty(),
            "the block at {} has no batch",
            self.next
        );
        let stored = self.encoder.encode(batches, Position(0))?;
        let mut at = 0;
        let mut max_timestamp = -1;
        let mut sizes = BatchSizes::default();
        while let Some(StoredBatch { head, .. }) =
            StoredBatch::parse(&batches[at..], Position(at as u64), self.seed)?
        {
            let (offsets, epoch) = (
                head.base_offset()..head.end_offset(),
                head.facts.leader_epoch,
            );
            if !offsets.contains(&self.next)
                || offsets.start != self.next && !self.epochs.is_empty()
            {
                return Err(Corrupt {
                    at: Position(at as u64),
                    reason: CorruptReason::Offsets,
                });
            }
            if self.epochs.last().is_none_or(|last| last.0 != epoch) {
                self.epochs.push((epoch, self.next));
            }
            max_timestamp = head.facts.max_timestamp.max(max_timestamp);
            sizes.add(&head.facts);
            (self.next, at) = (offsets.end, at + head.len());
        }
        self.size += sizes.retention_len(self.packing, stored.len() as u64);
        self.plain_len += batches.len() as u64;
        let section = self.push_section(stored);
        self.table.blocks.push(Block {
            section,
            plain_len: batches.len() as u32,
            end: self.next,
            max_timestamp,
        });
        Ok(())
    }

    /// Adds the key index of `offsets`, after the last block.
    pub fn push_key_index(&mut self, index: Vec<u8>, Range { start, end }: Range<Offset>) {
        self.table.key_index = Some(KeyIndexEntry {
            section: self.push_section(index),
            start,
            end,
        });
    }

    /// Adds the producer snapshot, after the last block.
    pub fn push_producers(&mut self, snapshot: Bytes) {
        self.table.producers = Some(self.push_section(snapshot.into()));
    }

    /// Ends the chunk, which must have a block.
    #[must_use]
    pub fn finish(mut self, id: ObjectId, aborted: &[AbortedTransaction], now_ms: i64) -> NewChunk {
        self.table.aborts = aborted
            .iter()
            .map(|it| (it.producer, (it.first_offset, it.marker_offset)))
            .collect();
        let table = store::encode(&id.path(), &self.table);
        let max_timestamp = self.table.blocks.iter().map(|it| it.max_timestamp).max();
        let extent = Extent {
            object: id.1,
            base: self.epochs[0].1,
            end: self.next,
            max_timestamp: max_timestamp.filter(|it| *it >= 0).unwrap_or(now_ms),
            size: self.size,
            stored_len: self.stored_len + table.len() as u64,
            table_len: table.len() as u32,
        };
        self.parts.push(table);
        NewChunk {
            extent,
            parts: self.parts,
            epochs: self.epochs,
        }
    }

    fn push_section(&mut self, bytes: Vec<u8>) -> Section {
        let section = Section {
            at: self.stored_len as u32,
            len: bytes.len() as u32,
            crc: crc::crc32c(&bytes),
        };
        self.stored_len += bytes.len() as u64;
        self.parts.push(bytes.into());
        section
    }
}
