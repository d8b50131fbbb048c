//! Packs a partition's sealed segments: compresses with spare CPU time, and takes the partition lock
//! only to choose a segment and to swap its file (ADR 29).

use std::sync::Arc;

use highwater_log::{CleanError, PackStep, ReadError, SegmentPacker};
use highwater_runtime::Pool;
use highwater_types::plant;

use crate::Partition;

impl Partition {
    /// Whether [`Partition::pack_segment`] has work.
    #[must_use]
    pub fn has_segment_to_pack(&self) -> bool {
        let state = self.lock();
        let (committed, now_ms) = (state.offsets.high_watermark, self.runtime.wall_ms());
        state.check_writable().is_ok() && state.log.has_segment_to_pack(committed, now_ms)
    }

    /// Packs the oldest segment that is due. Returns the lengths of its plain and its packed file,
    /// or `None` if there is none or it stays plain. At most one call per partition may be running.
    ///
    /// # Errors
    /// See [`CleanError`]. A corrupt segment has been queued for repair.
    pub async fn pack_segment(self: &Arc<Self>) -> Result<Option<(u64, u64)>, CleanError> {
        let packer = {
            let state = self.lock();
            state.check_writable()?;
            let (committed, now_ms) = (state.offsets.high_watermark, self.runtime.wall_ms());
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
            (step, packer) = self.runtime.compute_on(Pool::Idle, job).await;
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
                state.log.create_packed_file(&mut packer)?;
            }
            packer.write(&self.runtime).await?;
            if step == PackStep::Done {
                return Ok(Some(packer));
            }
        }
    }
}
