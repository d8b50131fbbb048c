//! Estimates what the readers wait for in the part of the logs that is not copied yet.

use std::ops::Range;

use highwater_runtime::task::yield_now;
use highwater_types::{Offset, TopicIdPartition};

use super::Round;
use crate::unread::queue::format::Summary;
use crate::unread::queue::holdings::Holdings;
use crate::unread::queue::readers::Readers;
use crate::unread::queue::selection::Selection;

/// Retention waits meanwhile, so the logs are sampled with this many reads in all, or for each partition.
const SAMPLES: u64 = 512;
const PARTITION_SAMPLES_MIN: u64 = 4;

impl Round<'_> {
    /// Covers the partitions that have copies. What cannot be read counts as nothing.
    pub(super) async fn estimate_in_log<'r>(&self, readers: &'r Readers) -> Holdings<'r> {
        let starts = Vec::from_iter(
            (self.leader.index.lock().partitions())
                .filter(|(_, copies)| !copies.blocks.is_empty())
                .map(|(partition, copies)| (partition, copies.copied.end)),
        );
        let count = (SAMPLES / starts.len().max(1) as u64).max(PARTITION_SAMPLES_MIN);
        let mut holdings = Holdings::new(readers);
        for (partition, start) in starts {
            let end = self
                .router()
                .committed_end(partition)
                .await
                .unwrap_or(start);
            let step = end.0.saturating_sub(start.0).div_ceil(count).max(1);
            let mut samples = Vec::new();
            for from in (start.0..end.0).step_by(step as usize).map(Offset) {
                let offsets = from..end.min(from.plus(step));
                samples.extend(self.sample(readers, partition, offsets).await);
                yield_now().await;
            }
            holdings.add(
                partition,
                samples.iter().map(|(last, summary)| (*last, summary)),
            );
        }
        holdings
    }

    /// Reads the start of `offsets`, and returns a block as if the rest were alike.
    async fn sample(
        &self,
        readers: &Readers,
        partition: TopicIdPartition,
        offsets: Range<Offset>,
    ) -> Option<(Offset, Summary)> {
        let records = self.read(readers, partition, offsets.clone()).await.ok()?;
        let read = offsets.start..records.end().min(offsets.end);
        let mut selection = Selection::new(readers, partition, usize::MAX, u64::MAX);
        (self.select(&mut selection, partition, &records, read.clone())).await;
        let (last, block) = selection.take_blocks().pop()?;
        let mut summary = block.summary;
        let (all, part) = (offsets.end.since(offsets.start), read.end.since(read.start));
        for (_, len) in &mut summary.filters {
            *len = u32::try_from(u64::from(*len).saturating_mul(all) / part).unwrap_or(u32::MAX);
        }
        Some((last, summary))
    }
}
