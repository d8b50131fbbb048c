//! Uploads the records of tiered partitions, and expires their chunks.
//!
//! The order is chunk, manifest, quorum, local deletion. A crash before the commit leaves only objects
//! that nothing refers to.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_log::ReadError;
use highwater_partition::{OffsetError, Partition, Watermarks};
use highwater_record::{CrcSeed, write_placeholder};
use highwater_remote::{ChunkBuilder, LogEditor, NewChunk, ObjectId};
use highwater_runtime::{error, interval};
use highwater_types::{LeaderEpoch, ObjectWriter, Offset, Tier, plant};

use super::Tiers;
use super::plan::LocalLog;
use crate::background::remote::{Activity, ChunkSource, RemoteError, StoreRole};
use crate::background::retention;
use crate::background::retention::plan::{Expiry, plan};
use crate::base::catalog::TopicEntry;
use crate::base::context::BrokerContext;
use crate::replicas::jobs::{Attempt, Outcome, PartitionJob};

/// Unused cache entries are released this often.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);
/// A chunk has the state of at most this many producers, in up to 1 MB.
const PRODUCERS_MAX: usize = 5_000;

/// The job for the partitions that have something to upload or expire.
pub(super) struct Uploader {
    ctx: Arc<BrokerContext>,
    tiers: Arc<Tiers>,
    released_at: Cell<Duration>,
}

/// The next change of a tier.
struct Work {
    epoch: LeaderEpoch,
    tier: Arc<Tier>,
    local: LocalLog,
    upload: Option<Range<Offset>>,
    expiry: Expiry,
}

impl Work {
    /// Whether the leader's disk lost records before their upload, and no replica had them.
    fn has_gap(&self) -> bool {
        !self.tier.log.is_empty() && self.tier.log.end < self.local.start
    }

    fn is_due(&self) -> bool {
        self.upload.is_some() || self.has_gap() || self.expiry.affects(&self.tier.log)
    }
}

impl PartitionJob for Uploader {
    const TASK_NAME: &str = "tier-upload";

    fn tasks_max(&self) -> usize {
        self.ctx.settings().remote.uploads_max
    }

    fn interval(&self) -> Duration {
        interval::OBJECT_STORE
    }

    fn begin_check(&self) {
        let now = self.ctx.runtime.mono();
        if now - self.released_at.get() >= RELEASE_INTERVAL {
            self.released_at.set(now);
            self.tiers.loads.release_idle();
            self.tiers.streams.release_idle(now);
        }
        let catalog = self.ctx.catalog();
        let tiered = catalog
            .topics()
            .filter(|topic| topic.settings.tiering.is_some());
        let work = tiered
            .flat_map(|topic| topic.online_partitions())
            .filter_map(|partition| self.due_work(partition));
        let lags = work
            .filter(|work| work.upload.is_some())
            .map(|work| work.local.size_of(work.tier.log.end..work.local.stable_end));
        self.tiers.store.counters.upload_lag_bytes.set(lags.sum());
    }

    fn priority(&self, topic: &TopicEntry, partition: &Partition) -> Option<u32> {
        topic.settings.tiering?;
        self.due_work(partition).map(|_| 0)
    }

    async fn run(&self, partition: &Arc<Partition>, _: Attempt) -> Outcome {
        let Some(work) = self.due_work(partition) else {
            return Outcome::Skipped;
        };
        match self.change_tier(partition, &work).await {
            Ok(true) => {
                self.ctx.budget.wake();
                Outcome::Progress
            }
            // A deletion or another leader came first.
            Ok(false)
            | Err(RemoteError::Partition(OffsetError::Log(ReadError::OutOfRange { .. }))) => {
                Outcome::Skipped
            }
            Err(_)
                if partition
                    .leader_reader(Some(work.epoch))
                    .check_epoch()
                    .is_err() =>
            {
                Outcome::Skipped
            }
            // The controller reports why the cluster does not own the store.
            Err(RemoteError::OtherOwner | RemoteError::Peer(_)) => {
                self.ctx.runtime.sleep(interval::OBJECT_STORE).await;
                Outcome::Failed
            }
            Err(error) => {
                self.tiers
                    .store
                    .report_for(Activity::Upload, partition.key(), error);
                self.ctx.runtime.sleep(interval::OBJECT_STORE).await;
                Outcome::Failed
            }
        }
    }
}

impl Uploader {
    pub(super) fn new(tiers: &Arc<Tiers>) -> Self {
        Self {
            ctx: Arc::clone(&tiers.ctx),
            tiers: Arc::clone(tiers),
            released_at: Cell::default(),
        }
    }

    /// The next change of the tier, if one is due and this broker is the leader.
    fn due_work(&self, partition: &Partition) -> Option<Work> {
        let ctx = &self.ctx;
        let key = partition.key();
        let catalog = ctx.catalog();
        let settings = &catalog.with_id(key.topic)?.settings;
        let tiering = settings.tiering?;
        let Watermarks { offsets, epoch } = partition.leader_reader(None).watermarks().ok()?;
        let mut input = retention::snapshot(ctx, partition, settings);
        let delay_ms = ctx.settings().initial_task_delay_ms.unwrap_or(0);
        if ctx.runtime.mono() < Duration::from_millis(delay_ms) {
            input.bytes_max = None;
            input.age_limit = None;
        }
        let tier = ctx.metadata.state().tier(key).cloned().unwrap_or_default();
        // Otherwise the records of a commit in between would count twice.
        input.tier.get_or_insert_default().end = tier.log.end;
        let plan = plan(&input);
        retention::await_count(ctx, key, epoch, &plan);
        let expiry = plan.tier;
        let local = LocalLog {
            start: input.start,
            stable_end: offsets
                .last_stable
                .min(partition.with_log(|log| log.synced())),
            segments: input.segments,
        };
        let upload = local.next_upload(&tier.log).filter(|_| tiering.uploads);
        Some(Work {
            epoch,
            tier,
            local,
            upload,
            expiry,
        })
        .filter(Work::is_due)
    }

    /// Expires chunks, or else uploads one: a full store must not stop retention.
    /// Returns whether that was committed.
    async fn change_tier(&self, partition: &Partition, work: &Work) -> Result<bool, RemoteError> {
        let (tiers, key, mut log) = (&self.tiers, partition.key(), work.tier.log.clone());
        if log.is_empty() {
            log.advance_start(work.local.start);
        }
        plant!("tier-starts-confused" =>
            if work.tier.extended_in != work.epoch { log.advance_start(work.local.start); });
        let expires = work.expiry.affects(&log);
        let store = if expires {
            tiers.store.open(StoreRole::Tier)?
        } else {
            tiers.store.writable(StoreRole::Tier).await?
        };
        tiers.store.ensure_owner(&store).await?;
        let writer = ObjectWriter::Tier {
            leader_epoch: work.epoch,
            sequence: work.tier.sequence + 1,
        };
        let mut editor = LogEditor::open(&store, key, writer, log).await?;
        if expires {
            editor
                .drop_oldest(|chunk, rest| work.expiry.is_due(chunk, rest))
                .await?;
            self.ctx.runtime.mark("tier.expired");
        } else {
            let Some(chunk) = self
                .next_chunk(partition, work, editor.new_chunk_id())
                .await?
            else {
                return Ok(false);
            };
            let len = chunk.extent.stored_len;
            editor.append(chunk).await?;
            tiers.store.counters.uploaded_bytes.add(len);
            self.ctx.runtime.mark("tier.uploaded");
        }
        let log = editor.finish().await?;
        // The objects are not in the store that the settings have selected since.
        if !tiers.store.open(StoreRole::Tier)?.is_same_client(&store) {
            return Ok(false);
        }
        // Another owner would delete them.
        tiers.store.ensure_owner(&store).await?;
        Ok(tiers.commit(key, work.epoch, &work.tier, log).await)
    }

    async fn next_chunk(
        &self,
        partition: &Partition,
        work: &Work,
        id: ObjectId,
    ) -> Result<Option<NewChunk>, RemoteError> {
        let runtime = &self.ctx.runtime;
        if work.has_gap() {
            return Ok(Some(self.fill_gap(partition, work)?.finish(
                id,
                &[],
                runtime.wall_ms(),
            )));
        }
        let Some(offsets) = work.upload.clone() else {
            return Ok(None);
        };
        let (from, source) = (
            offsets.start,
            ChunkSource {
                runtime,
                partition,
                epoch: work.epoch,
            },
        );
        let is_indexed = self
            .ctx
            .frontends
            .next_indexed_offset(id.0, from)
            .is_some_and(|indexed| indexed < offsets.end);
        let Some(mut chunk) = source.build(offsets, is_indexed).await? else {
            return Ok(None);
        };
        let aborted = partition.aborted_transactions(from..chunk.next_offset())?;
        chunk.push_producers(partition.with_log(|log| {
            log.producers()
                .snapshot_of_recent(chunk.next_offset(), PRODUCERS_MAX)
        }));
        Ok(Some(chunk.finish(id, &aborted, runtime.wall_ms())))
    }

    /// A chunk with a placeholder for lost records, so that consumers can read past them.
    fn fill_gap(&self, partition: &Partition, work: &Work) -> Result<ChunkBuilder, RemoteError> {
        let (key, name, from) = (partition.key(), partition.name(), work.tier.log.end);
        let (seed, end) = (
            CrcSeed::new(key.topic, key.partition),
            work.local.start.min(from.plus(1 << 30)),
        );
        self.ctx.runtime.mark("tier.gap");
        error!(
            self.ctx.runtime, topic = %name.topic, partition = name.partition,
            "partition {name}: the records from offset {from} to {end} were lost before their upload"
        );
        let (mut batch, mut chunk) = (
            BytesMut::new(),
            ChunkBuilder::new(seed, from, highwater_log::BatchCodec::None),
        );
        write_placeholder(
            seed,
            from..end,
            work.tier.log.last_epoch().unwrap_or_default(),
            None,
            &mut batch,
        );
        chunk.push_block(&batch)?;
        Ok(chunk)
    }
}
