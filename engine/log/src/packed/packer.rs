//! Writes the packed file of one sealed segment, a block at a time, without the log's lock.

use std::sync::Arc;

use highwater_record::{BatchKind, BatchSizes, Corrupt, CorruptReason, CrcSeed, SegmentHeader};
use highwater_runtime::{File, Runtime};
use highwater_types::{Knob, Offset, Position};

use super::format::{BlockEntry, encode_preamble, read};
use super::{BlockCodec, SegmentFile, Table, compress_batches};
use crate::cleaner::{SegmentReader, UNSYNCED_BYTES_MAX};
use crate::log::TempFile;
use crate::{CleanError, ReadError, SegmentId};

/// The suffix of the packed file until it is swapped in.
pub(crate) const SUFFIX: &str = ".packed";

/// The level that Kafka's producers use by default. Level 1 is larger than their batches.
pub(crate) const CODEC: BlockCodec = BlockCodec::Zstd { level: 3 };

/// After this many plain bytes, the savings so far decide whether packing goes on.
const SAMPLE_BYTES: Knob<u64> = Knob::new("log.pack.sample.bytes", 4 << 20);

/// How many batches are examined if it is not known how a segment's batches arrived.
const PROBED_BATCHES: usize = 8;

/// What the caller of [`SegmentPacker::step`] does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PackStep {
    /// Call [`SegmentPacker::write`], then step again.
    Continue,
    /// Call [`SegmentPacker::write`], then [`SegmentPacker::finish`].
    Done,
    /// The segment stays plain: its batches arrived uncompressed, packing saves less than a tenth,
    /// or truncated records follow it in the file. Call [`crate::Log::keep_plain`].
    Declined,
}

/// The packing of one segment. Dropping it removes its file.
pub struct SegmentPacker {
    pub(crate) id: SegmentId,
    pub(crate) version: Arc<()>,
    input: SegmentFile,
    path: String,
    seed: CrcSeed,
    reader: SegmentReader,
    block_bytes: usize,
    /// The first batches must show that the producers compress.
    must_probe: bool,
    /// The batches of the next block, and their offsets and largest timestamp.
    batches: Vec<u8>,
    extent: Option<(Offset, Offset, i64)>,
    table: Table,
    /// Output that is not written yet.
    pending: Vec<u8>,
    pub(crate) output: Option<(TempFile, File)>,
    synced_len: u64,
}

/// A complete packed file that has not been renamed yet. Dropping it removes the file.
#[must_use = "the plain file is replaced only by `Log::swap_packed`"]
pub struct PackedSegment {
    /// The segment that the file replaces.
    pub id: SegmentId,
    pub(crate) version: Arc<()>,
    pub(crate) temporary: TempFile,
    /// The lengths of the plain and the packed file, in bytes.
    pub bytes: (u64, u64),
}

impl SegmentPacker {
    pub(crate) fn new(
        (id, version): (SegmentId, Arc<()>),
        (input, path): (SegmentFile, String),
        seed: CrcSeed,
        block_bytes: usize,
        must_probe: bool,
    ) -> Self {
        Self {
            reader: SegmentReader::new(input.clone(), path.clone(), id, seed),
            id,
            version,
            input,
            path,
            seed,
            block_bytes,
            must_probe,
            batches: Vec::new(),
            extent: None,
            table: Table::default(),
            pending: Vec::new(),
            output: None,
            synced_len: 0,
        }
    }

    /// Reads, verifies and compresses about 1 MiB. Takes about 10 ms and may wait for the disk, so
    /// it belongs on a thread pool.
    ///
    /// # Errors
    /// The segment is corrupt or unreadable. Have it repaired.
    pub fn step(&mut self) -> Result<PackStep, ReadError> {
        if self.output.is_none() && self.pending.is_empty() {
            if self.must_probe && !self.arrived_compressed() {
                return Ok(PackStep::Declined);
            }
            self.pending = [encode_preamble(self.id.len), self.read_header()?].concat();
        }
        let mut blocks = Vec::new();
        let (batches, extent) = (&mut self.batches, &mut self.extent);
        self.reader.read(|batch| {
            let (head, len) = (&batch.head, batch.bytes.len());
            // Startup reads the last batch of a log. In a block of its own, that is cheap.
            if batches.len() + len > self.block_bytes || head.end_offset() == self.id.end {
                blocks.extend(extent.take().map(|it| (it, std::mem::take(batches))));
            }
            let (base, _, max) = extent.unwrap_or((head.base_offset(), Offset::ZERO, i64::MIN));
            *extent = Some((base, head.end_offset(), max.max(head.facts.max_timestamp)));
            batches.extend_from_slice(batch.bytes);
            Ok(())
        })?;
        let is_done = self.reader.is_done();
        if is_done {
            blocks.extend(extent.take().map(|it| (it, std::mem::take(batches))));
        }
        for (extent, batches) in blocks {
            self.add_block(extent, &batches)?;
        }
        let (plain, mut stored) = (self.table.plain_end(), self.table.stored_end());
        if is_done {
            let table = self.table.encode();
            stored += table.len() as u64;
            self.pending.extend_from_slice(&table);
        }
        let is_futile = (is_done || plain >= SAMPLE_BYTES.get()) && stored > plain / 10 * 9;
        Ok(match is_done {
            _ if is_futile => PackStep::Declined,
            true if plain != self.id.len => PackStep::Declined,
            true => PackStep::Done,
            false => PackStep::Continue,
        })
    }

    /// Appends the blocks of the last step to the file that [`crate::Log::create_packed_file`]
    /// created, on the compute pool, and fsyncs it now and then.
    ///
    /// # Errors
    /// [`CleanError::Write`].
    pub async fn write(&mut self, rt: &Runtime) -> Result<(), CleanError> {
        let (_, file) = self.output.as_ref().expect("the file was created");
        let (output, pending) = (file.clone(), std::mem::take(&mut self.pending));
        let appended = rt.compute(move || output.append(&[&pending])).await;
        appended.map_err(CleanError::Write)?;
        if file.len() - self.synced_len >= UNSYNCED_BYTES_MAX.get() {
            self.synced_len = file.len();
            file.sync().await.map_err(CleanError::Write)?;
        }
        Ok(())
    }

    /// Fsyncs the complete file.
    ///
    /// # Errors
    /// [`CleanError::Write`].
    pub async fn finish(self) -> Result<PackedSegment, CleanError> {
        let is_complete = self.pending.is_empty() && self.table.plain_end() == self.id.len;
        assert!(is_complete, "{} is not packed completely", self.path);
        let (temporary, file) = self.output.expect("the file was created");
        file.seal().map_err(CleanError::Write)?;
        file.sync().await.map_err(CleanError::Write)?;
        Ok(PackedSegment {
            id: self.id,
            version: self.version,
            temporary,
            bytes: (self.id.len, file.len()),
        })
    }

    /// The bytes that are still to be written, extrapolated from the blocks so far.
    #[must_use]
    pub fn remaining_len(&self) -> u64 {
        let written = self.output.as_ref().map_or(0, |(_, file)| file.len());
        self.estimated_len().unwrap_or(0).saturating_sub(written)
    }

    /// The length of the packed file, extrapolated from the blocks so far; `None` without any.
    pub(crate) fn estimated_len(&self) -> Option<u64> {
        self.table.end_offset()?;
        Some(self.id.len.saturating_mul(self.table.stored_end()) / self.table.plain_end())
    }

    /// Copies the first batches, because a view is not safe while the file is truncated.
    fn arrived_compressed(&self) -> bool {
        let mut reader =
            SegmentReader::new(self.input.clone(), self.path.clone(), self.id, self.seed);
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
            Some(it) if (it.segment_no, it.start_offset) == (self.id.no, self.id.start) => {
                Ok(bytes)
            }
            _ => Err(self.corrupt(Corrupt {
                at: Position(0),
                reason: CorruptReason::Facts,
            })),
        }
    }

    fn add_block(
        &mut self,
        (base, end, max_timestamp): (Offset, Offset, i64),
        batches: &[u8],
    ) -> Result<(), ReadError> {
        let at = self.table.plain_end();
        let block = compress_batches(batches, Position(at), self.seed, CODEC);
        let block = block.map_err(|corrupt| self.corrupt(corrupt))?;
        let narrow = |number: u64| u32::try_from(number).expect("a segment is below 4 GiB");
        let entry = BlockEntry {
            plain_at: narrow(at),
            plain_len: narrow(batches.len() as u64),
            stored_len: narrow(block.len() as u64),
            stored_crc: crc32c::crc32c(&block),
            base,
            end,
            max_timestamp,
        };
        let stored = [entry.encode(), block].concat();
        // The plain file is about to be removed.
        let is_same = entry.unpack(&stored).is_some_and(|it| it == batches);
        assert!(is_same, "{} at {at} unpacks to other bytes", self.path);
        assert!(self.table.push(entry), "the reader checks the offsets");
        self.pending.extend_from_slice(&stored);
        Ok(())
    }

    fn corrupt(&self, corrupt: Corrupt) -> ReadError {
        ReadError::of_frame(self.id.no, self.path.clone(), corrupt)
    }
}
