//! Packs and measures a partition's segments: reads them on a thread pool, and takes the partition lock
//! only to choose a segment and to swap its file (ADR 29).

use std::sync::Arc;

use highwater_log::{CleanError, PackStep, ReadError, SegmentCompression, SegmentPacker};
use highwater_metadata::settings::{Compression, TopicSettings};
use highwater_runtime::Pool;
use highwater_types::plant;

use crate::Partition;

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

impl Partition {
    /// Whether [`Partition::measure_segment`] has work.
    #[must_use]
    pub fn has_segment_to_measure(&self) -> bool {
        let state = self.lock();
        state.lifecycle.is_writable() && state.log.has_segment_to_measure(state.can_pack())
    }

    /// Finds the size of one segment for retention. Returns false if there is none to measure. Batches
    /// that cannot be read count as nothing. At most one call per partition may be running.
    pub async fn measure_segment(&self) -> bool {
        let scan = {
            let state = self.lock();
            state
                .check_online()
                .ok()
                .and_then(|()| state.log.begin_measuring(state.can_pack()))
        };
        let Some(mut scan) = scan else { return false };
        let mut step = Ok(false);
        while step == Ok(false) {
            if self.lock().check_online().is_err() {
                return false;
            }
            let job = move || (scan.step(), scan);
            (step, scan) = self.runtime.compute_on(Pool::Packing, job).await;
        }
        self.lock().log.finish_measuring(&scan);
        self.runtime.mark("retention.measured");
        true
    }

    /// Whether [`Partition::pack_segment`] has work.
    #[must_use]
    pub fn has_segment_to_pack(&self) -> bool {
        let state = self.lock();
        let (committed, now_ms) = (state.offsets.high_watermark, self.packing_time(&state));
        state.check_writable().is_ok() && state.log.has_segment_to_pack(committed, now_ms)
    }

    /// Packs a segment that is due. Returns the lengths of its plain and its packed file,
    /// or `None` if there is none or it stays plain. At most one call per partition may be running.
    ///
    /// # Errors
    /// See [`CleanError`]. A corrupt segment has been queued for repair.
    pub async fn pack_segment(self: &Arc<Self>) -> Result<Option<(u64, u64)>, CleanError> {
        let packed = self.try_pack_segment().await;
        self.lock().packing.has_failed = !matches!(packed, Ok(_) | Err(CleanError::Changed));
        packed
    }

    async fn try_pack_segment(self: &Arc<Self>) -> Result<Option<(u64, u64)>, CleanError> {
        let packer = {
            let state = self.lock();
            state.check_writable()?;
            let (committed, now_ms) = (state.offsets.high_watermark, self.packing_time(&state));
            state.log.begin_packing(committed, now_ms)?
        };
        let Some(packer) = packer else {
            return Ok(None);
        };
        let Some(packer) = self.write_blocks(packer).await? else {
            return Ok(None);
        };
        let new = packer.finish().await?;
        let (bytes, mut state) = (new.bytes, self.lock());
        state.check_online()?;
        plant!("unlinks-before-rename" => {
            let _ = self.runtime.disk().remove(&format!("{}/{}.msg", self.name(), new.id.no));
        });
        self.runtime.mark("packed.written");
        let swapped = state.log.swap_packed(new);
        match state.log.failure().cloned() {
            Some(failure) => self.disk_failed(&mut state, failure),
            None => self.start_sync(&mut state),
        }
        swapped?;
        self.runtime.mark("packed.swapped");
        Ok(Some(bytes))
    }

    /// Runs `packer` to the end of its segment. Returns `None` if the segment stays plain.
    async fn write_blocks(
        &self,
        mut packer: SegmentPacker,
    ) -> Result<Option<SegmentPacker>, CleanError> {
        loop {
            let step;
            let job = move || (packer.step(), packer);
            (step, packer) = self.runtime.compute_on(Pool::Packing, job).await;
            let step = step.inspect_err(|error| {
                // An I/O error may be transient. Corruption stays until a repair.
                if !matches!(error, ReadError::Disk(_)) {
                    self.lock().log.keep_plain(&packer);
                }
                self.on_read_error(error.clone());
            })?;
            {
                // Under the lock, because the directory of a deleted partition may get a new owner.
                let mut state = self.lock();
                state.check_writable()?;
                if step == PackStep::Declined {
                    state.log.keep_plain(&packer);
                    self.runtime.mark("packed.declined");
                    return Ok(None);
                }
                if !self.admits_pass(packer.remaining_len()) {
                    self.runtime.mark("packed.lacks-space");
                    return Err(state.no_space());
                }
                state.log.create_packed_file(&mut packer)?;
            }
            packer.write(&self.runtime).await?;
            if step == PackStep::Done {
                return Ok(Some(packer));
            }
        }
    }
}
