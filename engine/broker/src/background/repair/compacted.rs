//! Repairs a segment of a compacted log (ADR 23).
//!
//! Replicas compact alone, so there is no checksum to compare with, and the other replica may hold
//! more or fewer records than the corrupt segment did. Its batches are accepted if both logs'
//! compaction states allow it. Otherwise the repair is retried: the replica that is behind cleans up
//! to the other's offset soon. If that is the corrupt replica, it fetches its whole log again.

use std::ops::Range;

use std::sync::Arc;

use highwater_log::CleanError;
use highwater_partition::Partition;
use highwater_protocol_peer::{CompactedRecords, FetchCompactedRecords, PeerRejection};
use highwater_types::SegmentNo;

use super::{CHUNK_TIMEOUT, CopyError};
use crate::base::peer::Link;

/// Replaces segment `no` with the batches that the replica at `link` has at its offsets.
pub(super) async fn copy_segment(
    link: &Link,
    partition: &Arc<Partition>,
    no: SegmentNo,
) -> Result<(), CopyError> {
    let Range { start, end } = partition
        .segment(no)
        .sealed_range()
        .ok_or(CleanError::Changed)?;
    if end > partition.offsets().high_watermark {
        return Err(CopyError::Uncommitted);
    }
    let (log_start, resolve_below) = partition.with_log(|log| {
        let log_start = log.start().min(log.durable_start());
        (log_start, log.pending_compaction().end())
    });
    let mut writer = partition.segment(no).begin_compacted_repair()?;
    let mut sources = Vec::new();
    while writer.next() < end {
        let next = writer.next();
        let call = FetchCompactedRecords {
            partition: partition.key(),
            // The other replica may have deleted the records below the log start offset.
            from: next.max(log_start),
            resolve_below,
        };
        let (bytes, compaction) = match link.call(call, CHUNK_TIMEOUT).await? {
            Ok(CompactedRecords { bytes, compaction }) => (bytes, compaction),
            Err(PeerRejection::Unavailable(why)) => {
                return Err(CopyError::Rejected(why));
            }
            _ => return Err(CopyError::Absent),
        };
        writer.add_copied(&bytes, log_start.max(start))?;
        writer.sync_if_due().await?;
        if writer.next() == next {
            return Err(CopyError::Absent);
        }
        if sources.last() != Some(&compaction) {
            sources.push(compaction);
        }
    }
    let new = writer.finish().await?;
    if partition
        .segment(no)
        .finish_compacted_repair(new, &sources)
        .await?
    {
        Ok(())
    } else {
        Err(CopyError::OtherCompaction)
    }
}
