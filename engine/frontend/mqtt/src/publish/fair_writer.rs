//! Shares the queue of a partition's writer among principals.

use std::collections::VecDeque;

use highwater_broker::access::{PartitionWriter, Receipt};
use highwater_record::BatchBuilder;
use highwater_runtime::ShareMonitor;
use highwater_types::{Principal, Resource, Shares};

const WRITER_BYTES: Resource = Resource {
    name: "mqtt_writer_bytes",
    limit: "fixed",
};
/// Only the records beyond this many uncommitted bytes are charged, so a writer that keeps up does no
/// accounting. It is half of what causes [`PartitionWriter::backpressure`].
const UNCHARGED_BYTES: usize = 1 << 20;

/// A writer whose backpressure spares the principals that have little in its queue.
pub(super) struct FairWriter {
    pub(super) inner: PartitionWriter,
    shares: Shares,
    /// Oldest first.
    runs: VecDeque<Run>,
}

/// Consecutive records of one principal in one batch.
struct Run {
    batch: Receipt,
    principal: Principal,
    len: usize,
    /// The part of `len` that is in the shares. Only the last run can have more.
    charged_len: usize,
}

impl FairWriter {
    pub(super) fn new(inner: PartitionWriter) -> Self {
        Self {
            inner,
            shares: Shares::new(WRITER_BYTES),
            runs: VecDeque::new(),
        }
    }

    /// Like [`PartitionWriter::push`].
    ///
    /// # Errors
    /// The batch to wait for, because `principal` has its share of the queue.
    #[inline]
    pub(super) fn push(
        &mut self,
        principal: &Principal,
        monitor: &ShareMonitor,
        push: impl FnOnce(&mut BatchBuilder),
    ) -> Result<Receipt, Receipt> {
        if let Some(oldest) = self.inner.backpressure()
            && !self.admits(principal, monitor)
        {
            return Err(oldest);
        }
        let before = self.inner.queued_len();
        let batch = self.inner.push(push);
        let after = self.inner.queued_len();
        if after >= UNCHARGED_BYTES {
            self.charge(&batch, principal, after - before);
        } else if !self.runs.is_empty() {
            self.update();
        }
        Ok(batch)
    }

    fn admits(&mut self, principal: &Principal, monitor: &ShareMonitor) -> bool {
        self.update();
        let Err(exceeded) = self
            .shares
            .admit_after_overshoot(principal, 1, UNCHARGED_BYTES)
        else {
            return true;
        };
        // Backpressure on the only publisher, or on many equal ones, is ordinary flow control.
        if (exceeded.used / 2..exceeded.used).contains(&exceeded.held) {
            monitor.report(&exceeded);
        }
        false
    }

    fn charge(&mut self, batch: &Receipt, principal: &Principal, len: usize) {
        match self.runs.back_mut() {
            Some(last) if last.batch.is_same_batch(batch) && last.principal == *principal => {
                last.len += len
            }
            _ => {
                self.update();
                self.runs.push_back(Run {
                    batch: batch.clone(),
                    principal: principal.clone(),
                    len,
                    charged_len: 0,
                });
            }
        }
    }

    /// Releases the completed runs, and charges all of the last one.
    fn update(&mut self) {
        while let Some(done) = self.runs.pop_front_if(|it| it.batch.result().is_some()) {
            self.shares.sub(&done.principal, done.charged_len);
        }
        match self.runs.back_mut() {
            Some(last) => {
                self.shares
                    .replace(&last.principal, last.charged_len, last.len);
                last.charged_len = last.len;
            }
            None => self.runs = VecDeque::new(),
        }
    }
}
