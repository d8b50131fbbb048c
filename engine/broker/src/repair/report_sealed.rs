//! Leaders report the checksums of sealed segments to the controller, so that every replica can be
//! verified against them.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::SealedReport as Told;
use highwater_partition::{Partition, Unrecorded};
use highwater_protocol_peer::{Call, PeerRefusal, Reply, SealedReport, SealedSegment};
use highwater_runtime::Runtime;
use highwater_types::SegmentNo;

use crate::Broker;
use crate::controller::refused;
use crate::peer::Caller;
use crate::peer::dispatch::refusal;

/// How often the partitions are checked for new sealed segments, and how long reports are collected
/// for one commit.
const INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for the request to the controller.
const LIMIT: Duration = Duration::from_secs(5);

/// The maximum number of partitions in one request.
const REPORTS_MAX: usize = 2_000;

impl<R: Runtime> Broker<R> {
    /// Reports sealed and deleted segments until the broker stops. A lost report is repeated,
    /// because the metadata still lacks it.
    pub(crate) async fn tell_sealed(self: Arc<Self>) {
        while !self.is_stopping() {
            self.runtime.sleep(INTERVAL).await;
            let (mut reports, mut begun) = (Vec::new(), self.runtime.mono());
            for (partition, news) in self.unrecorded() {
                reports.extend(self.report(&partition, &news).await);
                let now = self.runtime.mono();
                if reports.len() == REPORTS_MAX || now >= begun + INTERVAL {
                    self.tell(std::mem::take(&mut reports)).await;
                    begun = now;
                }
                if self.is_stopping() {
                    return;
                }
            }
            self.tell(reports).await;
        }
    }

    fn unrecorded(&self) -> Vec<(Arc<Partition<R>>, Unrecorded)> {
        let (state, catalog) = (self.metadata.state(), self.catalog());
        let news = |partition: &Arc<Partition<R>>| {
            let (topic, number) = partition.key();
            let news = partition.unrecorded(state.sealed(topic, number))?;
            Some((Arc::clone(partition), news))
        };
        catalog.partitions().filter_map(news).collect()
    }

    /// Sends `reports` to the controller, which accepts each only if its leader epoch is still
    /// current.
    pub(crate) async fn tell(self: &Arc<Self>, reports: Vec<SealedReport>) {
        if !reports.is_empty() {
            // A lost report is repeated later.
            let _ = self.ask_controller(Call::Sealed(reports), LIMIT).await;
        }
    }

    /// Builds the report for a partition's unreported segments. Corrupt segments are omitted and
    /// queued for repair. Returns `None` if that leaves no new segment to report.
    async fn report(&self, partition: &Partition<R>, news: &Unrecorded) -> Option<SealedReport> {
        let mut segments = Vec::with_capacity(news.segments.len());
        for no in &news.segments {
            segments.extend(self.sealed_segment(partition, *no).await);
        }
        if segments.is_empty() && !news.segments.is_empty() {
            return None;
        }
        let (topic, number) = partition.key();
        Some(SealedReport {
            topic,
            partition: number,
            leader_epoch: news.epoch,
            start: news.start,
            segments,
        })
    }

    async fn sealed_segment(
        &self,
        partition: &Partition<R>,
        no: SegmentNo,
    ) -> Option<SealedSegment> {
        if self.is_given_up(partition.key(), no) {
            return None;
        }
        // Every frame is verified, even those that this process wrote: they may have been corrupted
        // on disk since, and a wrong checksum in the metadata would make healthy replicas look
        // corrupt.
        let Ok(content) = self.examine(partition, no, Duration::ZERO).await? else {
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
    pub(crate) async fn take_sealed(&self, from: &Caller, reports: Vec<SealedReport>) -> Reply {
        if !self.is_registered(from) {
            return Reply::Refused(PeerRefusal::StaleIncarnation);
        }
        let told = |report: SealedReport| Told {
            topic: report.topic,
            partition: report.partition,
            leader_epoch: report.leader_epoch,
            start: report.start,
            segments: report.segments,
        };
        let reports: Vec<Told> = reports.into_iter().map(told).collect();
        match self.metadata.note_sealed(from.node, &reports).await {
            Ok(answers) => {
                let answers = answers.into_iter();
                Reply::Altered(answers.map(|answer| answer.map_err(refusal)).collect())
            }
            Err(error) => refused(error),
        }
    }
}
