//! Divides the queue of a partition's writer among principals.

use std::collections::VecDeque;

use highwater_broker::access::{PartitionWriter, Receipt};
use highwater_record::BatchBuilder;
use highwater_runtime::LimitMonitor;
use highwater_types::{FairUsage, MemoryKind, Principal};

/// Enough to keep all batches of a writer in flight. A longer queue would only add latency.
const PIPELINE_BYTES: usize = 2 << 20;

/// A writer whose backpressure spares the principals that have little in its queue.
pub(super) struct FairWriter {
    pub(super) inner: PartitionWriter,
    /// The size of the queue in bytes, as of the time when it was last empty or full.
    limit: usize,
    /// Only the second half of the queue is charged, so a writer that keeps up does no accounting.
    usage: FairUsage,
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
    pub(super) fn new(inner: PartitionWriter, monitor: &LimitMonitor) -> Self {
        Self {
            inner: inner.with_gauge(monitor.memory().gauge(MemoryKind::MqttPublishes)),
            usage: FairUsage::new(MemoryKind::MqttPublishes.resource()),
            runs: VecDeque::new(),
            limit: 0,
        }
    }

    /// Like [`PartitionWriter::push`], for one of about `writer_count` writers of the broker.
    ///
    /// # Errors
    /// The batch to wait for, because `principal` has its share of the queue.
    #[inline]
    pub(super) fn push(
        &mut self,
        principal: &Principal,
        writer_count: usize,
        monitor: &LimitMonitor,
        push: impl FnOnce(&mut BatchBuilder),
    ) -> Result<Receipt, Receipt> {
        let before = self.inner.queued_len();
        if before == 0 || before >= self.limit {
            // Equal parts, so that an unavailable partition delays no other.
            let all = monitor.memory().buffer_limit(MemoryKind::MqttPublishes);
            self.limit = (all / writer_count).min(PIPELINE_BYTES);
        }
        let limit = self.limit;
        if before >= limit
            && let Some(oldest) = self.inner.oldest()
        {
            self.update();
            if let Err(exceeded) = self.usage.admit(principal, 1, limit / 2) {
                // With a full pipeline, more memory would not help.
                if before < PIPELINE_BYTES {
                    monitor.report(&exceeded);
                }
                return Err(oldest);
            }
        }
        let batch = self.inner.push(push);
        let after = self.inner.queued_len();
        if after >= limit / 2 {
            self.charge(&batch, principal, after - before);
        } else if !self.runs.is_empty() {
            self.update();
        }
        Ok(batch)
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
            self.usage.sub(&done.principal, done.charged_len);
        }
        match self.runs.back_mut() {
            Some(last) => {
                self.usage
                    .replace(&last.principal, last.charged_len, last.len);
                last.charged_len = last.len;
            }
            None => self.runs = VecDeque::new(),
        }
    }
}
