//! Leaders report the checksums of sealed segments to the controller, so that every replica can be
//! verified against them.

use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{Partition, UnreportedSegments};
use highwater_protocol_peer::ReportSealed;
use highwater_types::{SealedReport, SealedSegment, SegmentNo, TopicIdPartition};

use crate::context::BrokerContext;
use crate::controller_client::ControllerClient;
use crate::repair::Repairer;
use crate::repair::scrub::verify_segment;

/// How often the partitions are checked for new sealed segments, and how long reports are collected
/// for one commit.
const INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for the request to the controller.
const LIMIT: Duration = Duration::from_secs(5);

/// The maximum number of partitions in one request.
const REPORTS_MAX: usize = 2_000;

/// The task that reports the sealed segments of the partitions that this broker leads.
pub(crate) struct SealedReporter {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    repairer: Arc<Repairer>,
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
        }
    }

    /// Reports sealed and deleted segments until the broker stops. A lost report is repeated,
    /// because the metadata still lacks it.
    pub(crate) async fn run(self) {
        let ctx = &self.ctx;
        while !ctx.is_stopping() {
            ctx.runtime.sleep(INTERVAL).await;
            let (mut reports, mut begun) = (Vec::new(), ctx.runtime.mono());
            for (partition, update) in self.unrecorded() {
                reports.extend(self.build_sealed_report(&partition, &update).await);
                let now = ctx.runtime.mono();
                if reports.len() == REPORTS_MAX || now >= begun + INTERVAL {
                    send_sealed_reports(&self.client, std::mem::take(&mut reports)).await;
                    begun = now;
                }
                if ctx.is_stopping() {
                    return;
                }
            }
            send_sealed_reports(&self.client, reports).await;
        }
    }

    fn unrecorded(&self) -> Vec<(Arc<Partition>, UnreportedSegments)> {
        let (state, catalog) = (self.ctx.metadata.state(), self.ctx.catalog());
        let update = |partition: &Arc<Partition>| {
            let TopicIdPartition {
                topic,
                partition: number,
            } = partition.key();
            let update = partition.unreported_segments(state.sealed(topic, number))?;
            Some((Arc::clone(partition), update))
        };
        catalog.partitions().filter_map(update).collect()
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
            partition.suspect_segment(no);
            return None;
        };
        let (start, end) = partition.sealed_range(no)?;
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
