//! Leaders report the checksums of sealed segments to the controller, so that every replica can be
//! verified against them.

use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{Partition, UnreportedSegments};
use highwater_protocol_peer::{Call, PeerRejection, Reply, SealedSegment};
use highwater_types::{SealedReport, SegmentNo};

use crate::Broker;
use crate::controller::commit_rejection;
use crate::peer::Caller;
use crate::peer::dispatch::alter_isr_error_code;

/// How often the partitions are checked for new sealed segments, and how long reports are collected
/// for one commit.
const INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for the request to the controller.
const LIMIT: Duration = Duration::from_secs(5);

/// The maximum number of partitions in one request.
const REPORTS_MAX: usize = 2_000;

impl Broker {
    /// Reports sealed and deleted segments until the broker stops. A lost report is repeated,
    /// because the metadata still lacks it.
    pub(crate) async fn report_sealed_segments(self: Arc<Self>) {
        while !self.is_stopping() {
            self.runtime.sleep(INTERVAL).await;
            let (mut reports, mut begun) = (Vec::new(), self.runtime.mono());
            for (partition, update) in self.unrecorded() {
                reports.extend(self.build_sealed_report(&partition, &update).await);
                let now = self.runtime.mono();
                if reports.len() == REPORTS_MAX || now >= begun + INTERVAL {
                    self.send_sealed_reports(std::mem::take(&mut reports)).await;
                    begun = now;
                }
                if self.is_stopping() {
                    return;
                }
            }
            self.send_sealed_reports(reports).await;
        }
    }

    fn unrecorded(&self) -> Vec<(Arc<Partition>, UnreportedSegments)> {
        let (state, catalog) = (self.metadata.state(), self.catalog());
        let update = |partition: &Arc<Partition>| {
            let (topic, number) = partition.key();
            let update = partition.unreported_segments(state.sealed(topic, number))?;
            Some((Arc::clone(partition), update))
        };
        catalog.partitions().filter_map(update).collect()
    }

    /// Sends `reports` to the controller, which accepts each only if its leader epoch is still
    /// current.
    pub(crate) async fn send_sealed_reports(self: &Arc<Self>, reports: Vec<SealedReport>) {
        if !reports.is_empty() {
            // A lost report is repeated later.
            let _ = self.call_controller(Call::Sealed(reports), LIMIT).await;
        }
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
        let (topic, number) = partition.key();
        Some(SealedReport {
            topic,
            partition: number,
            leader_epoch: update.epoch,
            start: update.start,
            segments,
        })
    }

    async fn sealed_segment(&self, partition: &Partition, no: SegmentNo) -> Option<SealedSegment> {
        if self.is_awaiting_repair(partition.key(), no) {
            return None;
        }
        // Every frame is verified, even those that this process wrote: they may have been corrupted
        // on disk since, and a wrong checksum in the metadata would make healthy replicas look
        // corrupt.
        let Ok(content) = self.verify_segment(partition, no, Duration::ZERO).await? else {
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

    /// Handles [`Call::Sealed`] on the controller: commits a leader's reports together.
    pub(crate) async fn handle_sealed_reports(
        &self,
        from: &Caller,
        reports: Vec<SealedReport>,
    ) -> Reply {
        if !self.is_registered(from) {
            return Reply::Rejected(PeerRejection::StaleIncarnation);
        }
        match self.metadata.record_sealed(from.node, &reports).await {
            Ok(responses) => {
                let responses = responses.into_iter();
                Reply::Altered(
                    responses
                        .map(|response| response.map_err(alter_isr_error_code))
                        .collect(),
                )
            }
            Err(error) => commit_rejection(error),
        }
    }
}
