//! Moves the records of a restore: downloads the local logs, and copies the tiers.

mod space;

use std::cell::Cell;
use std::pin::pin;

use futures_util::future::try_join_all;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use highwater_log::{ReplicaError, compressed_batches};
use highwater_record::{CrcSeed, StoredBatch};
use highwater_remote::{Chunk, ClusterStore, ObjectId};
use highwater_runtime::task::timeout;
use highwater_runtime::{ObjectError, Runtime, interval};
use highwater_types::{Extent, ObjectKind, Offset, Position, TopicIdPartition};

use super::plan::{PlannedLog, RestorePlan};
use super::{RETRY_LIMIT, RestoreError};
use crate::corrections::{LogEnds, markers};
use crate::{BulkLoadError, BulkLoader, BulkLog, Corrections};

/// Each may hold a chunk of about 16 MiB.
const CONCURRENT_REQUESTS: usize = 8;

pub(super) struct Transfer<'a> {
    runtime: &'a Runtime,
    source: &'a ClusterStore,
    plan: &'a RestorePlan,
    progress: &'a dyn Fn(u64, u64) -> bool,
    done_len: Cell<u64>,
    total_len: u64,
}

impl<'a> Transfer<'a> {
    pub(super) fn new(
        runtime: &'a Runtime,
        source: &'a ClusterStore,
        plan: &'a RestorePlan,
        progress: &'a dyn Fn(u64, u64) -> bool,
    ) -> Self {
        let roots = plan.local_roots().chain(plan.tier_roots());
        let total_len = roots
            .map(|(_, it)| it.stored_len)
            .fold(0, u64::saturating_add);
        Self {
            runtime,
            source,
            plan,
            progress,
            done_len: Cell::new(0),
            total_len,
        }
    }

    /// Writes all local logs, and returns their size. Downloads run ahead across partitions.
    pub(super) async fn write_logs(&self, loader: &mut BulkLoader) -> Result<u64, RestoreError> {
        let mut extents = self.extents(self.plan.local_roots()).await?;
        extents.retain(|(key, it)| {
            it.object.kind == ObjectKind::Chunk && it.end > self.plan.logs[key].start
        });
        let downloads = stream::iter(&extents).map(|&(key, it)| self.download(key, it));
        let mut chunks = pin!(downloads.buffered(CONCURRENT_REQUESTS));
        let (mut remaining, mut len) = (extents.iter().peekable(), 0);
        for (key, planned) in &self.plan.logs {
            let mut log = loader.create_log(&planned.name, key.topic, &planned.settings)?;
            while remaining.next_if(|it| it.0 == *key).is_some() {
                let chunk = self
                    .next(&mut chunks)
                    .await?
                    .expect("each extent is downloaded");
                self.append(loader, &mut log, planned.start, chunk).await?;
            }
            self.correct(loader, &mut log, planned).await?;
            len += loader
                .close_log(log, planned.start, Offset::ZERO, None)
                .await?;
        }
        Ok(len)
    }

    /// Verifies the objects of all tiers, and copies them to `target` under the same names.
    pub(super) async fn copy_tiers(&self, target: &ClusterStore) -> Result<(), RestoreError> {
        let source = self.source;
        let copies =
            stream::iter(self.extents(self.plan.tier_roots()).await?).map(async |(key, extent)| {
                let copy = async || source.copy_object(key, extent, target).await;
                source.retry(RETRY_LIMIT, copy).await?;
                if extent.object.kind == ObjectKind::Chunk {
                    self.done_len.update(|it| it + extent.stored_len);
                }
                Ok(())
            });
        let mut copies = pin!(copies.buffer_unordered(CONCURRENT_REQUESTS));
        while self.next(&mut copies).await?.is_some() {}
        Ok(())
    }

    /// Deletes what [`Transfer::copy_tiers`] has copied.
    pub(super) async fn delete_tiers(&self, target: &ClusterStore) -> Result<(), ObjectError> {
        for (key, _) in self.plan.tier_roots() {
            for names in target.names(key).await?.chunks(CONCURRENT_REQUESTS) {
                try_join_all(names.iter().map(|it| target.delete(ObjectId(key, *it)))).await?;
            }
        }
        Ok(())
    }

    /// All manifests and chunks under `roots`, in order, except those before the log start.
    async fn extents(
        &self,
        roots: impl Iterator<Item = (TopicIdPartition, Extent)>,
    ) -> Result<Vec<(TopicIdPartition, Extent)>, RestoreError> {
        let reads = stream::iter(roots).map(async |(key, root)| {
            let start = self
                .plan
                .metadata
                .tier(key)
                .map_or(self.plan.logs[&key].start, |it| it.log.start);
            let read = async || {
                self.source
                    .extents(key, Some(root), |it| it.end > start)
                    .await
            };
            Ok((key, self.source.retry(RETRY_LIMIT, read).await?))
        });
        let (mut reads, mut all) = (pin!(reads.buffered(CONCURRENT_REQUESTS)), Vec::new());
        while let Some((key, extents)) = self.next(&mut reads).await? {
            all.extend(extents.into_iter().map(|it| (key, it)));
        }
        Ok(all)
    }

    async fn download(&self, key: TopicIdPartition, extent: Extent) -> Result<Chunk, ObjectError> {
        let read = async || self.source.read_chunk(key, extent).await;
        let chunk = self.source.retry(RETRY_LIMIT, read).await?;
        self.done_len.update(|it| it + extent.stored_len);
        Ok(chunk)
    }

    /// Reports the progress until `results` has another item.
    async fn next<T>(
        &self,
        results: &mut (impl Stream<Item = Result<T, ObjectError>> + Unpin),
    ) -> Result<Option<T>, RestoreError> {
        while (self.progress)(self.done_len.get(), self.total_len) {
            if let Some(result) = timeout(self.runtime, interval::TICK, results.try_next()).await {
                return Ok(result?);
            }
        }
        Err(RestoreError::Interrupted)
    }

    /// Appends the batches of `chunk` that end after `start` and after the log.
    async fn append(
        &self,
        loader: &BulkLoader,
        bulk: &mut BulkLog,
        start: Offset,
        chunk: Chunk,
    ) -> Result<(), RestoreError> {
        let corrupt = || RestoreError::from(self.source.corrupt(chunk.id));
        for (block, stored) in &chunk.blocks {
            let from = start.max(bulk.log.end());
            if block.end <= from {
                continue;
            }
            let plain = block.unpack(stored).ok_or_else(corrupt)?;
            let (base, batches) =
                batches_from(&plain, from, bulk.log.crc_seed()).ok_or_else(corrupt)?;
            for original in compressed_batches(stored, plain.len()) {
                if original.base_offset >= base {
                    bulk.add_original(original);
                }
            }
            match loader.append(bulk, base, batches, false).await {
                Err(BulkLoadError::Replica(
                    ReplicaError::Corrupt(_)
                    | ReplicaError::Torn { .. }
                    | ReplicaError::UnexpectedOffset { .. }
                    | ReplicaError::OldEpoch { .. },
                )) => return Err(corrupt()),
                Ok(()) if bulk.log.end() != block.end => return Err(corrupt()),
                appended => appended?,
            }
        }
        Ok(())
    }

    /// Aborts the open transactions of a complete log, and corrects an internal topic.
    async fn correct(
        &self,
        loader: &BulkLoader,
        bulk: &mut BulkLog,
        planned: &PlannedLog,
    ) -> Result<(), RestoreError> {
        let (plan, now_ms) = (self.plan, self.runtime.wall_ms());
        loader.adopt_compaction(bulk, planned.compaction).await?;
        let aborts = markers(&bulk.log, |_| false, now_ms);
        loader.append_new(bulk, planned.epoch, aborts).await?;
        let ends = LogEnds {
            metadata: &plan.metadata,
            of: &|key| Some(plan.logs.get(&key)?.end),
            is_from_backup: true,
        };
        let batches = Corrections::default().build(&bulk.log, &ends, now_ms);
        let batches = batches
            .map_err(|error| RestoreError::Unreadable(planned.name.clone(), error.into()))?;
        Ok(loader.append_new(bulk, planned.epoch, batches).await?)
    }
}

/// The base offset of the batch that contains `from`, and `batches` from that one on.
fn batches_from(mut batches: &[u8], from: Offset, seed: CrcSeed) -> Option<(Offset, &[u8])> {
    loop {
        let head = StoredBatch::parse(batches, Position(0), seed).ok()??.head;
        if (head.base_offset()..head.end_offset()).contains(&from) {
            return Some((head.base_offset(), batches));
        }
        batches = &batches[head.len()..];
    }
}
