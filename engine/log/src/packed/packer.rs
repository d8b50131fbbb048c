//! Writes the packed file of one segment, a block at a time, without the log's lock.

use std::ops::Range;
use std::sync::Arc;

use highwater_record::{
    BatchKind, BatchSizes, Corrupt, CorruptReason, CrcSeed, SegmentHeader, crc,
};
use highwater_runtime::{File, Runtime};
use highwater_types::{Knob, Offset, Position};

use super::format::{BlockEntry, StoredBlock, encode_preamble, read};
use super::partial::PartialFile;
use super::{BatchCodec, BlockCodec, BlockEncoder, EncodedBatch, SegmentFile, is_encoded};
use crate::cleaner::{SegmentReader, UNSYNCED_BYTES_MAX};
use crate::log::TempFile;
use crate::{CleanError, ReadError, SegmentId};

/// The suffix of the packed file until it is swapped in.
pub(crate) const SUFFIX: &str = ".packed";

/// For columns: the level that Kafka's producers use by default. Level 1 is larger than their batches.
pub(crate) const CODEC: BlockCodec = BlockCodec::Zstd { level: 3 };

/// After this many plain bytes, the savings so far decide whether packing goes on.
const SAMPLE_BYTES: Knob<u64> = Knob::new("log.pack.sample.bytes", 4 << 20);

/// How many batches are examined if it is not known how a segment's batches arrived.
pub(crate) const PROBED_BATCHES: usize = 8;

/// How many blocks of earlier passes one step verifies.
const VERIFIED_BLOCKS: usize = 16;

/// How far a pass goes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Goal {
    /// To the end of a sealed segment, whose file it then replaces. With `must_probe`, only if the first
    /// batches show that the producers compress.
    Complete { must_probe: bool },
    /// To the last batch below `committed`.
    Extend { committed: Offset, is_sealed: bool },
}

/// What the caller of [`SegmentPacker::step`] does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PackStep {
    /// Call [`SegmentPacker::write`], then step again.
    Continue,
    /// Call [`SegmentPacker::write`], then [`SegmentPacker::finish`].
    Done,
    /// Call [`SegmentPacker::write`], then [`crate::Log::pause_packing`]. Only a pass from
    /// [`crate::Log::begin_extending`] ends like this, and never with `Done`.
    CaughtUp,
    /// The segment stays plain: its batches arrived uncompressed, packing saves less than a tenth,
    /// or truncated records follow it in the file. Call [`crate::Log::keep_plain`].
    Declined,
}

/// The plain segment that a pass reads.
pub(crate) struct PackInput {
    pub(crate) id: SegmentId,
    /// Identifies the version of the segment, so that a change during the pass is detected.
    pub(crate) version: Arc<()>,
    pub(crate) file: SegmentFile,
    pub(crate) path: String,
    pub(crate) seed: CrcSeed,
}

/// The offsets and the largest timestamp of the batches in one block.
#[derive(Clone, Copy)]
struct BlockExtent {
    base: Offset,
    end: Offset,
    max_timestamp: i64,
}

/// One pass over a segment. Dropping it removes its file.
pub struct SegmentPacker {
    pub(crate) id: SegmentId,
    pub(crate) version: Arc<()>,
    input: SegmentFile,
    path: String,
    seed: CrcSeed,
    reader: SegmentReader,
    block_bytes: usize,
    pub(crate) goal: Goal,
    encoder: BlockEncoder,
    /// The batches of the next block, and their offsets and largest timestamp.
    batches: Vec<u8>,
    extent: Option<BlockExtent>,
    /// The indexes of the blocks of earlier passes that have not been read back yet.
    unverified: Range<usize>,
    /// The segment header of the plain file, once the last step has read it.
    header: Vec<u8>,
    /// Output that is not written yet.
    pending: Vec<u8>,
    pub(crate) output: PartialFile,
}

/// A complete packed file that has not been renamed yet. Dropping it removes the file.
#[must_use = "the plain file is replaced only by `Log::swap_packed`"]
pub struct PackedSegment {
    /// The segment that the file replaces.
    pub id: SegmentId,
    pub(crate) version: Arc<()>,
    pub(crate) temporary: TempFile,
    /// The length of the packed file, in bytes. That of the plain file is in `id`.
    pub packed_len: u64,
}

impl SegmentPacker {
    pub(crate) fn new(
        input: PackInput,
        block_bytes: usize,
        batch_codec: BatchCodec,
        goal: Goal,
        output: PartialFile,
    ) -> Self {
        let PackInput {
            id,
            version,
            file: input,
            path,
            seed,
        } = input;
        let mut reader = SegmentReader::new(input.clone(), path.clone(), id, seed);
        if let Some(end) = output.end() {
            reader.skip_to(end.position, end.offset);
        }
        let unverified_count = match goal {
            Goal::Complete { .. } => output.blocks.table.lock().blocks.len(),
            Goal::Extend { .. } => 0,
        };
        Self {
            reader,
            id,
            version,
            input,
            path,
            seed,
            block_bytes,
            goal,
            encoder: BlockEncoder::new(seed, batch_codec, CODEC),
            batches: Vec::new(),
            extent: None,
            unverified: 0..unverified_count,
            header: Vec::new(),
            pending: Vec::new(),
            output,
        }
    }

    /// The offset of the first batch that is in no block yet.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.output.end().map_or(self.id.start, |end| end.offset)
    }

    /// Whether it extends the partial file of a sealed segment.
    #[must_use]
    pub fn extends_sealed(&self) -> bool {
        matches!(
            self.goal,
            Goal::Extend {
                is_sealed: true,
                ..
            }
        )
    }

    /// The most bytes that the next step reads. It holds them [`super::BLOCK_COPIES`] times.
    #[must_use]
    pub fn next_step_len(&self) -> usize {
        self.reader.next_read_len()
    }

    /// Sets [`BlockEncoder::originals`] for the next step.
    pub fn set_originals(&mut self, originals: Vec<EncodedBatch>) {
        self.encoder.originals = originals;
    }

    /// Like [`SegmentPacker::set_originals`], for the batches from which the frames were made. Their
    /// records must be canonical, and have their own timestamps.
    pub fn set_sources(&mut self, sources: Vec<EncodedBatch>) {
        self.encoder.originals = sources;
        self.encoder.frames_are_from_originals = true;
    }

    /// Reads, verifies and compresses about 1 MiB. Takes about 10 ms and may wait for the disk, so
    /// it belongs on a thread pool.
    ///
    /// # Errors
    /// The segment is corrupt or unreadable. Have it repaired.
    pub fn step(&mut self) -> Result<PackStep, ReadError> {
        if !self.unverified.is_empty() && self.verify_earlier_blocks() {
            return Ok(PackStep::Continue);
        }
        if !self.output.is_created() && self.pending.is_empty() {
            let must_probe = matches!(self.goal, Goal::Complete { must_probe: true });
            if must_probe && !self.arrived_compressed() {
                return Ok(PackStep::Declined);
            }
            // `finish` corrects the preamble.
            self.pending = [encode_preamble(self.id.len, false), self.read_header()?].concat();
        }
        let is_at_goal = self.add_next_blocks()?;
        let is_done = is_at_goal && matches!(self.goal, Goal::Complete { .. });
        if is_done {
            self.header = self.read_header()?;
        }
        let table = self.output.blocks.table.lock();
        let (plain, mut stored) = (table.plain_end(), table.stored_end());
        if is_done {
            let table = table.encode();
            stored += table.len() as u64;
            self.pending.extend_from_slice(&table);
        }
        let saves_too_little = (is_done || plain >= SAMPLE_BYTES.get()) && stored > plain / 10 * 9;
        Ok(match is_done {
            _ if saves_too_little => PackStep::Declined,
            true if plain != self.id.len => PackStep::Declined,
            true => PackStep::Done,
            false if is_at_goal => PackStep::CaughtUp,
            false => PackStep::Continue,
        })
    }

    /// Reads a chunk, and compresses the blocks that it completes. Returns whether the goal is reached.
    fn add_next_blocks(&mut self) -> Result<bool, ReadError> {
        let (limit, is_sealed) = match self.goal {
            Goal::Complete { .. } => (self.id.end, true),
            Goal::Extend {
                committed,
                is_sealed,
            } => (committed, is_sealed),
        };
        let (mut blocks, mut is_at_limit) = (Vec::new(), false);
        let (batches, extent) = (&mut self.batches, &mut self.extent);
        self.reader.read(|batch| {
            let (head, len) = (&batch.head, batch.bytes.len());
            is_at_limit |= head.end_offset() > limit;
            if is_at_limit {
                return Ok(());
            }
            // Startup reads the last batch of a log. In a block of its own, that is cheap.
            let is_last = is_sealed && head.end_offset() == self.id.end;
            if batches.len() + len > self.block_bytes || is_last {
                blocks.extend(
                    extent
                        .take()
                        .map(|extent| (extent, std::mem::take(batches))),
                );
            }
            let current = extent.get_or_insert(BlockExtent {
                base: head.base_offset(),
                end: head.end_offset(),
                max_timestamp: i64::MIN,
            });
            current.end = head.end_offset();
            current.max_timestamp = current.max_timestamp.max(head.facts.max_timestamp);
            batches.extend_from_slice(batch.bytes);
            Ok(())
        })?;
        self.reader.release_large_buffer();
        let is_at_goal = is_at_limit || self.reader.is_done();
        if is_at_goal || batches.len() >= self.block_bytes {
            blocks.extend(
                extent
                    .take()
                    .map(|extent| (extent, std::mem::take(batches))),
            );
        }
        for (extent, batches) in blocks {
            self.add_block(extent, batches)?;
        }
        Ok(is_at_goal)
    }

    /// Reads some blocks of earlier passes back, which may be days old. If one is corrupt or unreadable,
    /// starts a new file and returns false.
    fn verify_earlier_blocks(&mut self) -> bool {
        let is_intact = self.unverified.by_ref().take(VERIFIED_BLOCKS).all(|index| {
            let StoredBlock { at, entry } = self.output.blocks.table.lock().blocks[index];
            let file = self
                .output
                .blocks
                .file
                .get()
                .expect("a file with blocks was created");
            read(&**file, at, entry.len()).is_ok_and(|stored| entry.verified(&stored).is_some())
        });
        if !is_intact {
            (self.output, self.unverified) = (PartialFile::default(), 0..0);
            self.reader = self.new_reader();
        }
        is_intact
    }

    fn new_reader(&self) -> SegmentReader {
        SegmentReader::new(self.input.clone(), self.path.clone(), self.id, self.seed)
    }

    fn file(&self) -> File {
        let file = self.output.blocks.file.get();
        file.expect("the file was created").clone()
    }

    /// Appends the blocks of the last step to the file that [`crate::Log::create_packed_file`]
    /// created, on the compute pool, and fsyncs it now and then.
    ///
    /// # Errors
    /// [`CleanError::Write`].
    pub async fn write(&mut self, rt: &Runtime) -> Result<(), CleanError> {
        let file = self.file();
        let (output, pending) = (file.clone(), std::mem::take(&mut self.pending));
        let appended = rt.compute(move || output.append(&[&pending])).await;
        appended.map_err(CleanError::Write)?;
        if file.len() - self.output.synced_len >= UNSYNCED_BYTES_MAX.get() {
            self.output.synced_len = file.len();
            file.sync().await.map_err(CleanError::Write)?;
        }
        Ok(())
    }

    /// Fsyncs the complete file.
    ///
    /// # Errors
    /// [`CleanError::Write`].
    pub async fn finish(self) -> Result<PackedSegment, CleanError> {
        let (plain_len, has_encoded) = {
            let table = self.output.blocks.table.lock();
            let has_encoded = table.blocks.iter().any(|block| block.entry.is_encoded);
            (table.plain_end(), has_encoded)
        };
        let is_complete = self.pending.is_empty() && plain_len == self.id.len;
        assert!(is_complete, "{} is not packed completely", self.path);
        assert_eq!(self.header.len(), SegmentHeader::LEN, "{}", self.path);
        let file = self.file();
        // Each byte of an earlier pass is either verified or written again.
        let start = [encode_preamble(plain_len, has_encoded), self.header].concat();
        let written = file.write_at(0, &start);
        written.map_err(CleanError::Write)?;
        file.seal().map_err(CleanError::Write)?;
        file.sync().await.map_err(CleanError::Write)?;
        Ok(PackedSegment {
            id: self.id,
            version: self.version,
            temporary: self.output.temporary.expect("the file was created"),
            packed_len: file.len(),
        })
    }

    /// The bytes that are still to be written, extrapolated from the blocks so far.
    #[must_use]
    pub fn remaining_len(&self) -> u64 {
        let written = self.output.blocks.file.get().map_or(0, |file| file.len());
        self.estimated_len().unwrap_or(0).saturating_sub(written)
    }

    /// The length of the packed file, extrapolated from the blocks so far; `None` without any.
    pub(crate) fn estimated_len(&self) -> Option<u64> {
        let table = self.output.blocks.table.lock();
        table.end_offset()?;
        Some(self.id.len.saturating_mul(table.stored_end()) / table.plain_end())
    }

    /// Copies the first batches, because a view is not safe while the file is truncated.
    fn arrived_compressed(&self) -> bool {
        let mut reader = self.new_reader();
        let (mut sizes, mut count) = (BatchSizes::default(), 0);
        while count < PROBED_BATCHES && !reader.is_done() {
            let read = reader.read(|batch| {
                if batch.head.facts.kind == BatchKind::Records && count < PROBED_BATCHES {
                    sizes.add(&batch.head.facts);
                    count += 1;
                }
                Ok(())
            });
            if read.is_err() {
                break;
            }
        }
        sizes.arrived_compressed()
    }

    fn read_header(&self) -> Result<Vec<u8>, ReadError> {
        let bytes = read(&self.input, 0, SegmentHeader::LEN)?;
        match SegmentHeader::decode(&bytes).map_err(|corrupt| self.corrupt(corrupt))? {
            Some(header)
                if (header.segment_no, header.start_offset) == (self.id.no, self.id.start) =>
            {
                Ok(bytes)
            }
            _ => Err(self.corrupt(Corrupt {
                at: Position(0),
                reason: CorruptReason::Facts,
            })),
        }
    }

    fn add_block(&mut self, extent: BlockExtent, batches: Vec<u8>) -> Result<(), ReadError> {
        let at = self.output.blocks.table.lock().plain_end();
        let block = self.encoder.encode(&batches, Position(at));
        let block = block.map_err(|corrupt| self.corrupt(corrupt))?;
        let to_u32 = |number: u64| u32::try_from(number).expect("a segment is below 4 GiB");
        let entry = BlockEntry {
            plain_at: to_u32(at),
            plain_len: to_u32(batches.len() as u64),
            stored_len: to_u32(block.len() as u64),
            stored_crc: crc::crc32c(&block),
            is_encoded: is_encoded(&block),
            base: extent.base,
            end: extent.end,
            max_timestamp: extent.max_timestamp,
        };
        let (start, plain_crc) = (self.pending.len(), crc::crc32c(&batches));
        drop(batches);
        self.pending.extend_from_slice(&entry.encode());
        self.pending.extend(block);
        // The plain file will be removed. The encoder has compared an encoded block.
        let is_same = entry.is_encoded
            || (entry.unpack(&self.pending[start..]))
                .is_some_and(|unpacked| crc::crc32c(&unpacked) == plain_crc);
        assert!(is_same, "{} at {at} unpacks to other bytes", self.path);
        let is_next = self.output.blocks.table.lock().push(entry);
        assert!(is_next, "the reader checks the offsets");
        Ok(())
    }

    fn corrupt(&self, corrupt: Corrupt) -> ReadError {
        ReadError::of_frame(self.id.no, self.path.clone(), corrupt)
    }
}
