//! Reads from a leader on another broker through the [`crate::base::read_cache::ReadCache`].

use std::time::Duration;

use highwater_record::CrcSeed;
use highwater_runtime::task::timeout;
use highwater_types::{Offset, TopicIdPartition};

use super::{ReadFailure, Records, Router};
use crate::base::read_cache::{Lookup, Source};

/// A reader waits once for a request that starts up to this many offsets before its own, because the
/// response probably includes its records.
const NEARBY_OFFSETS: u64 = 4_096;

impl Router {
    /// Like [`Router::read_from_leader`], but all cores share the requests and their responses.
    pub(super) async fn read_cached(
        &self,
        partition: TopicIdPartition,
        from: Offset,
        bytes_max: u32,
        wait: Duration,
    ) -> Result<Records, ReadFailure> {
        let (ctx, runtime) = (&self.broker.ctx, self.broker.runtime());
        let deadline = runtime.mono() + wait;
        let mut awaits_from = Offset(from.0.saturating_sub(NEARBY_OFFSETS));
        let (pending, wait) = loop {
            let left = deadline.saturating_sub(runtime.mono());
            let Some(source) = self.cache_source(partition) else {
                break (None, left);
            };
            // The other request may be a long poll, so a reader without time left sends its own.
            match ctx.read_cache.look_up(
                source,
                from,
                bytes_max,
                (!left.is_zero()).then_some(awaits_from),
            ) {
                Lookup::Hit(responses) => {
                    let batches = match &responses[..] {
                        [only] => only.clone(),
                        several => several.concat().into(),
                    };
                    runtime.mark("access.read-from-cache");
                    let seed = CrcSeed::new(partition.topic, partition.partition);
                    return Ok(Records::part_of(&batches, seed, from, bytes_max));
                }
                Lookup::Wait(ended) => _ = timeout(runtime, left, ended).await,
                Lookup::Miss(pending) => break (Some(pending), left),
            }
            awaits_from = from;
        };
        let read = self
            .read_from_leader(partition, from, bytes_max, wait)
            .await;
        // The local metadata may not show yet that the partition has lost records.
        if matches!(read, Err(ReadFailure::OutOfRange { end, .. }) if end < from) {
            ctx.read_cache.clear();
        }
        // Checked before the records are cached, so that a hit needs no check.
        let records = self.check_routing_epoch(read?).await?;
        ctx.counters
            .leader_read_bytes
            .add(records.stored_len() as u64);
        if let Some(pending) = pending.filter(|_| records.end() > from) {
            pending.complete(from..records.end(), records.batches());
        }
        Ok(records)
    }

    /// The key of `partition` in the cache; `None` if it has no leader, or if the local metadata may
    /// be stale.
    pub(super) fn cache_source(&self, partition: TopicIdPartition) -> Option<Source> {
        let (_, epoch) = self.leader(partition)?;
        (!self.broker.lease_expired()).then_some((partition, epoch))
    }
}
