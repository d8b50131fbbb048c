//! Leaders report the checksums of sealed segments to the controller, so that every replica can be
//! verified against them.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{Partition, UnreportedSegments};
use highwater_protocol_peer::ReportSealed;
use highwater_runtime::interval;
use highwater_types::{Knob, SealedReport, SealedSegment, SegmentNo, TopicIdPartition};

use crate::background::repair::Repairer;
use crate::background::repair::scrub::verify_segment;
use crate::base::catalog::TopicEntry;
use crate::base::context::BrokerContext;
use crate::control::controller_client::ControllerClient;
use crate::replicas::jobs::{Attempt, Outcome, PartitionJob};

/// Timeout for the request to the controller.
const LIMIT: Duration = Duration::from_secs(5);

/// The maximum number of partitions in one request.
const REPORTS_MAX: Knob<usize> = Knob::new("repair.sealed.reports", 2_000);

/// Reports the sealed and deleted segments of the partitions that this broker leads. A lost report is
/// repeated, because the metadata still lacks it.
pub(crate) struct SealedReporter {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    repairer: Arc<Repairer>,
    unsent: RefCell<Vec<SealedReport>>,
    send_at: Cell<Duration>,
}

impl PartitionJob for SealedReporter {
    const TASK_NAME: &str = "seal";

    fn priority(&self, _: &TopicEntry, partition: &Partition) -> Option<u32> {
        self.unrecorded(partition).map(|_| 0)
    }

    async fn run(&self, partition: &Arc<Partition>, _: Attempt) -> Outcome {
        let runtime = &self.ctx.runtime;
        if self.unsent.borrow().is_empty() {
            // Reports are collected until then, and share one commit.
            self.send_at.set(runtime.mono() + interval::SLOW_TICK);
        }
        if let Some(update) = self.unrecorded(partition)
            && !self.unsent.borrow().iter().any(|report| {
                TopicIdPartition::new(report.topic, report.partition) == partition.key()
            })
            && let Some(report) = self.build_sealed_report(partition, &update).await
        {
            self.unsent.borrow_mut().push(report);
        }
        if self.unsent.borrow().len() == REPORTS_MAX.get() || runtime.mono() >= self.send_at.get() {
            self.on_drained().await;
        }
        Outcome::Skipped
    }

    async fn on_drained(&self) {
        send_sealed_reports(&self.client, self.unsent.take()).await;
    }
}

impl SealedReporter {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        repairer: &Arc<Repairer>,
    ) -> Self {
        Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            repairer: Arc::clone(repairer),
            unsent: RefCell::default(),
            send_at: Cell::default(),
        }
    }

    fn unrecorded(&self, partition: &Partition) -> Option<UnreportedSegments> {
        let key = partition.key();
        partition.unreported_segments(self.ctx.metadata.state().sealed(key.topic, key.partition))
    }

    /// Builds the report for a partition's unreported segments. Corrupt segments are omitted and
    /// queued for repair. Returns `None` if that leaves no new segment to report.
    async fn build_sealed_report(
        &self,
        partition: &Partition,
        update: &UnreportedSegments,
    ) -> Option<SealedReport> {
        let mut segments = Vec::with_capacity(update.segments.len());
        for no in &update.segments {
            segments.extend(self.sealed_segment(partition, *no).await);
        }
        if segments.is_empty() && !update.segments.is_empty() {
            return None;
        }
        let TopicIdPartition {
            topic,
            partition: number,
        } = partition.key();
        Some(SealedReport {
            topic,
            partition: number,
            leader_epoch: update.epoch,
            start: update.start,
            segments,
        })
    }

    async fn sealed_segment(&self, partition: &Partition, no: SegmentNo) -> Option<SealedSegment> {
        if self.repairer.is_awaiting_repair(partition.key(), no) {
            return None;
        }
        // Every frame is verified, even those that this process wrote: they may have been corrupted
        // on disk since, and a wrong checksum in the metadata would make healthy replicas look
        // corrupt.
        let Ok(content) = verify_segment(&self.ctx, partition, no, Duration::ZERO).await? else {
            partition.segment(no).suspect();
            return None;
        };
        let Range { start, end } = partition.segment(no).sealed_range()?;
        Some(SealedSegment {
            no,
            start,
            end,
            bytes: content.bytes,
            crc: content.crc,
        })
    }
}

/// Sends `reports` to the controller, which accepts each only if its leader epoch is still
/// current.
pub(super) async fn send_sealed_reports(client: &ControllerClient, reports: Vec<SealedReport>) {
    if !reports.is_empty() {
        // A lost report is repeated later.
        let _ = client.call(ReportSealed(reports), LIMIT).await;
    }
}
