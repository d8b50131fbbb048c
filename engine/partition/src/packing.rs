//! Packs and measures a partition's segments: reads them on a thread pool, and takes the partition lock
//! only to choose a segment and to swap its file (ADR 29).

use highwater_batch::Codec;
use highwater_log::{
    BLOCK_COPIES, BatchCodec, CleanError, EncodedBatch, EncodedLimits, PackStep, ReadError,
    SegmentCompression, SegmentPacker,
};
use highwater_metadata::settings::{Compression, TopicSettings};
use highwater_runtime::Pool;
use highwater_types::{Offset, plant};

use crate::cleaner::has_space_for_rewrite;
use crate::replica_state::ReplicaState;
use crate::{Partition, Pressure};

/// How many bytes of the tail cache are offered to one step of the packer, which reads 1 MiB of frames.
const ORIGINALS_BYTES_MAX: usize = 2 << 20;

/// Which segments of a topic with `settings` are packed.
#[must_use]
pub fn segment_compression(settings: &TopicSettings) -> SegmentCompression {
    match (settings.segment_compression, settings.compression) {
        (Compression::Uncompressed, _) => SegmentCompression::None,
        (Compression::Producer, Compression::Producer | Compression::Uncompressed) => {
            SegmentCompression::Producer
        }
        // With a codec in `compression.type`, Kafka stores all records compressed.
        _ => SegmentCompression::Zstd,
    }
}

/// How the blocks of a topic with `settings` hold large batches.
#[must_use]
pub fn batch_codec(settings: &TopicSettings) -> BatchCodec {
    match settings.segment_compression {
        Compression::Zstd { .. } => BatchCodec::None,
        _ => batch_codec_of(settings.compression),
    }
}

/// The codec that a topic's `compression.type` gives to the batches for consumers.
#[must_use]
pub fn batch_codec_of(compression: Compression) -> BatchCodec {
    match compression {
        Compression::Uncompressed => BatchCodec::None,
        Compression::Producer => BatchCodec::Producer,
        Compression::Gzip { level } => BatchCodec::Topic(Codec::Gzip, Some(level)),
        Compression::Snappy => BatchCodec::Topic(Codec::Snappy, None),
        Compression::Lz4 => BatchCodec::Topic(Codec::Lz4, None),
        Compression::Zstd { level } => BatchCodec::Topic(Codec::Zstd, Some(level)),
    }
}

/// The size of a segment's file before and after packing, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackedSizes {
    /// The length of the plain file.
    pub plain_len: u64,
    /// The length of the packed file.
    pub packed_len: u64,
}

/// Packing: compression of stored segments.
impl Partition {
    /// Whether [`Partition::measure_segment`] has work.
    #[must_use]
    pub fn has_segment_to_measure(&self) -> bool {
        let state = self.lock();
        state.lifecycle.is_writable() && state.log.local().has_segment_to_measure(state.can_pack())
    }

    /// Finds the size of one segment for retention. Returns false if there is none to measure. Batches
    /// that cannot be read count as nothing. At most one call per partition may be running.
    pub async fn measure_segment(&self) -> bool {
        let scan = {
            let state = self.lock();
            state
                .check_writable()
                .ok()
                .and_then(|()| state.log.local().begin_measuring(state.can_pack()))
        };
        let Some(mut scan) = scan else { return false };
        let mut step = Ok(false);
        while step == Ok(false) {
            if self.lock().check_writable().is_err() {
                return false;
            }
            let job = move || (scan.step(), scan);
            (step, scan) = self.runtime.compute_on(Pool::Packing, job).await;
        }
        self.lock().log.local_mut().finish_measuring(&scan);
        self.runtime.mark("retention.measured");
        true
    }

    /// Whether [`Partition::pack_segment`] has work.
    #[must_use]
    pub fn has_segment_to_pack(&self) -> bool {
        let state = self.lock();
        let (committed, now_ms) = (state.offsets.high_watermark, state.packing_time());
        state.check_may_rewrite().is_ok() && state.log.has_segment_to_pack(committed, now_ms)
    }

    /// Returns up to `max_bytes` of the committed batches at `from` that are compressed already, for
    /// [`highwater_log::BlockEncoder::originals`]. Call it after a read of their frames, which has loaded
    /// a packed segment's blocks.
    #[must_use]
    pub fn encoded_batches(&self, from: Offset, max_bytes: usize) -> Vec<EncodedBatch> {
        let limits = EncodedLimits {
            max_bytes,
            at_least_one: true,
            min_bytes: 0,
            allows_zstd: true,
        };
        let state = self.lock();
        let (offsets, seed) = (from..state.offsets.high_watermark, state.log.crc_seed());
        let Some(blocks) = state.log.local().find_encoded(offsets, limits) else {
            return state.tail.peek(from, max_bytes);
        };
        drop(state);
        blocks.read(seed, limits).unwrap_or_default()
    }

    /// Whether [`Partition::extend_partial_file`] has work.
    #[must_use]
    pub fn has_partial_file_to_extend(&self) -> bool {
        let state = self.lock();
        may_extend(&state) && (state.log).has_partial_file_to_extend(state.offsets.high_watermark)
    }

    /// Adds the committed batches of a segment to its partial packed file, from which consumers then get them
    /// compressed. It must not run together with another call, or with [`Partition::pack_segment`]. Returns whether
    /// the segment was sealed, so that the next one may be waiting.
    ///
    /// # Errors
    /// See [`CleanError`]. The segment is served from its frames until it is due for packing.
    pub async fn extend_partial_file(&self) -> Result<bool, CleanError> {
        let packer = {
            let mut state = self.lock();
            if !may_extend(&state) {
                return Ok(false);
            }
            let committed = state.offsets.high_watermark;
            state.log.begin_extending(committed)?
        };
        let is_sealed = packer.as_ref().is_some_and(SegmentPacker::extends_sealed);
        if let Some(packer) = packer
            && let Some(packer) = self.write_blocks(packer).await?
        {
            let mut state = self.lock();
            state.check_may_rewrite()?;
            state.log.pause_packing(packer);
            self.runtime.mark("packed.extended");
        }
        Ok(is_sealed)
    }

    /// Packs a segment that is due. Returns `None` if there is none or it stays plain.
    /// At most one call per partition may be running.
    ///
    /// # Errors
    /// See [`CleanError`]. A corrupt segment has been queued for repair.
    pub async fn pack_segment(&self) -> Result<Option<PackedSizes>, CleanError> {
        let packed = self.try_pack_segment().await;
        self.lock()
            .finish_packing(!matches!(packed, Ok(_) | Err(CleanError::Changed)));
        packed
    }

    async fn try_pack_segment(&self) -> Result<Option<PackedSizes>, CleanError> {
        let packer = {
            let mut state = self.lock();
            state.check_may_rewrite()?;
            let (committed, now_ms) = (state.offsets.high_watermark, state.packing_time());
            state.log.begin_packing(committed, now_ms)?
        };
        let Some(packer) = packer else {
            return Ok(None);
        };
        let Some(packer) = self.write_blocks(packer).await? else {
            return Ok(None);
        };
        let new = packer.finish().await?;
        let (plain_len, packed_len) = (new.id.len, new.packed_len);
        let mut state = self.lock();
        state.check_writable()?;
        plant!("unlinks-before-rename" => {
            let _ = self.runtime.disk().remove(&format!("{}/{}.msg", self.name(), new.id.no));
        });
        self.runtime.mark("packed.written");
        let swapped = state.log.swap_packed(new);
        match state.log.failure().cloned() {
            Some(failure) => state.on_disk_failure(failure),
            None => state.start_sync(),
        }
        swapped?;
        self.runtime.mark("packed.swapped");
        Ok(Some(PackedSizes {
            plain_len,
            packed_len,
        }))
    }

    /// Runs `packer` to the end of its pass. Returns `None` if the segment stays plain.
    async fn write_blocks(
        &self,
        mut packer: SegmentPacker,
    ) -> Result<Option<SegmentPacker>, CleanError> {
        let memory = self.lock().config.log.packing.blocks.account().clone();
        loop {
            let (runtime, len) = (&self.runtime, packer.next_step_len());
            let _permit = memory.admit_batch(runtime, None, len, BLOCK_COPIES).await;
            let originals = (self.lock().tail).peek(packer.next_offset(), ORIGINALS_BYTES_MAX);
            packer.set_originals(originals);
            let step;
            let job = move || (packer.step(), packer);
            (step, packer) = self.runtime.compute_on(Pool::Packing, job).await;
            if step.is_err() {
                // A truncation may have shortened the file during the read.
                self.lock().log.check_packer(&packer)?;
            }
            let step = step.inspect_err(|error| {
                // An I/O error may be transient. Corruption stays until a repair.
                if !matches!(error, ReadError::Disk(_)) {
                    self.lock().log.keep_plain(&packer);
                }
                self.lock().on_read_error(error.clone());
            })?;
            {
                // Under the lock, because the directory of a deleted partition may get a new owner.
                let mut state = self.lock();
                state.check_may_rewrite()?;
                if step == PackStep::Declined {
                    state.log.keep_plain(&packer);
                    self.runtime.mark("packed.declined");
                    return Ok(None);
                }
                if !has_space_for_rewrite(&self.runtime, packer.remaining_len()) {
                    self.runtime.mark("packed.lacks-space");
                    return Err(state.no_space());
                }
                state.log.create_packed_file(&mut packer)?;
            }
            packer.write(&self.runtime).await?;
            if step != PackStep::Continue {
                return Ok(Some(packer));
            }
        }
    }
}

/// A partial file takes space and frees none, so it does not grow while disk space is short. A retention limit
/// does not stop it, because a partition normally stays at that limit.
fn may_extend(state: &ReplicaState) -> bool {
    state.config.packer.disk_pressure() == Pressure::Low && state.check_may_rewrite().is_ok()
}
