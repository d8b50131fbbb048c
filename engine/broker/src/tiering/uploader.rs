//! Uploads the records of tiered partitions, and applies their retention.
//!
//! The order is chunk, manifest, quorum, local deletion. A crash before the commit leaves only objects
//! that nothing refers to.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_log::ReadError;
use highwater_metadata::TopicSettings;
use highwater_partition::{Isolation, OffsetError, Partition};
use highwater_record::{CrcSeed, write_placeholder};
use highwater_remote::{ChunkBuilder, LogEditor, NewChunk, ObjectId};
use highwater_runtime::error;
use highwater_runtime::task::{Semaphore, yield_now};
use highwater_types::{LeaderEpoch, ObjectWriter, Offset, Tier, TopicIdPartition, plant};

use super::Tiers;
use super::plan::{Expiry, LocalLog};
use crate::context::BrokerContext;
use crate::remote::{Activity, ChunkSource, RemoteError};

const TICK: Duration = Duration::from_millis(500);
/// Ages are checked, and unused cache entries released, at least this often.
const AGE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A chunk has the state of at most this many producers, in up to 1 MB.
const PRODUCERS_MAX: usize = 5_000;
/// The pause of a partition after a failure.
const RETRY_BACKOFF: Duration = Duration::from_secs(2);
/// The part of that pause for which it keeps its permit, so that an outage costs little CPU time.
const PERMIT_BACKOFF: Duration = Duration::from_millis(200);

/// Runs one task for each partition that has something to upload or expire.
pub(super) struct Uploader {
    ctx: Arc<BrokerContext>,
    tiers: Arc<Tiers>,
    permits: Semaphore,
    busy: RefCell<BTreeSet<TopicIdPartition>>,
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

impl Uploader {
    pub(super) fn new(tiers: &Arc<Tiers>) -> Rc<Self> {
        Rc::new(Self {
            ctx: Arc::clone(&tiers.ctx),
            tiers: Arc::clone(tiers),
            permits: Semaphore::new(tiers.ctx.settings().remote.uploads_max),
            busy: RefCell::default(),
        })
    }

    /// Runs until the broker stops.
    pub(super) async fn run(self: Rc<Self>) {
        let (ctx, runtime) = (&self.ctx, &self.ctx.runtime);
        let (mut checked_at, mut released_at) = (runtime.mono(), runtime.mono());
        while !ctx.is_stopping() {
            let (now, mut lag) = (runtime.mono(), 0);
            let interval = Duration::from_millis(ctx.settings().retention_check_interval_ms);
            let checks_age = now - checked_at >= interval.min(AGE_CHECK_INTERVAL);
            if checks_age {
                checked_at = now;
            }
            if now - released_at >= AGE_CHECK_INTERVAL {
                released_at = now;
                self.tiers.loads.release_idle();
                self.tiers.streams.release_idle(now);
            }
            for topic in ctx
                .catalog()
                .topics()
                .filter(|it| it.settings.tiering.is_some())
            {
                for partition in topic.online_partitions() {
                    if self.tiers.awaiting_producers(partition).is_some()
                        && self.busy.borrow_mut().insert(partition.key())
                    {
                        runtime.spawn(
                            "tier-upload",
                            Rc::clone(&self).run_partition(Arc::clone(partition)),
                        );
                    }
                    if checks_age {
                        self.apply_local_age(partition, &topic.settings, interval)
                            .await;
                    }
                    if let Some(work) = self.apply_local_size(partition) {
                        if work.upload.is_some() {
                            lag += work.local.size_of(work.tier.log.end..work.local.stable_end);
                        }
                        if work.is_due() && self.busy.borrow_mut().insert(partition.key()) {
                            runtime.spawn(
                                "tier-upload",
                                Rc::clone(&self).run_partition(Arc::clone(partition)),
                            );
                        }
                    }
                    yield_now().await;
                }
            }
            self.tiers.store.counters.upload_lag_bytes.set(lag);
            runtime.sleep(TICK).await;
        }
    }

    async fn run_partition(self: Rc<Self>, partition: Arc<Partition>) {
        let runtime = &self.ctx.runtime;
        self.tiers.load_producers(&partition).await;
        loop {
            let permit = self.permits.acquire().await;
            let Some(work) = self.apply_local_size(&partition).filter(Work::is_due) else {
                break;
            };
            match self.change_tier(&partition, &work).await {
                Ok(true) => self.ctx.budget.wake(),
                // A deletion or another leader came first.
                Ok(false)
                | Err(RemoteError::Partition(OffsetError::Log(ReadError::OutOfRange { .. }))) => {
                    break;
                }
                Err(_) if partition.check_epoch(Some(work.epoch)).is_err() => break,
                Err(error) => {
                    self.tiers
                        .store
                        .report_for(Activity::Upload, partition.key(), error);
                    runtime.sleep(PERMIT_BACKOFF).await;
                    drop(permit);
                    runtime.sleep(RETRY_BACKOFF).await;
                }
            }
        }
        self.busy.borrow_mut().remove(&partition.key());
    }

    /// Applies `local.retention.bytes`. Returns what else is to do, if this broker is the leader.
    fn apply_local_size(&self, partition: &Arc<Partition>) -> Option<Work> {
        let (ctx, key, catalog) = (&self.ctx, partition.key(), self.ctx.catalog());
        let settings = &catalog.with_id(key.topic)?.settings;
        let tiering = settings.tiering.filter(|_| !ctx.is_stopping())?;
        partition.free_deleted_segments();
        let (offsets, epoch) = partition.watermarks(None).ok()?;
        let local = partition.with_log(|log| LocalLog {
            start: log.start(),
            stable_end: offsets.last_stable.min(log.synced()),
            segments: log.segments().collect(),
        });
        let tier = ctx.metadata.state().tier(key).cloned().unwrap_or_default();
        let by_size = tiering
            .local_retention_bytes
            .map(|it| local.start_keeping(it));
        self.delete_local(
            partition,
            by_size.unwrap_or_default().max(tier.log.start),
            epoch,
        );
        let untiered = local.size_from(tier.log.end);
        plant!("tier-bytes-counted-twice" => let untiered = local.size_from(local.start));
        let delay_ms = ctx.settings().initial_task_delay_ms.unwrap_or(0);
        let may_expire = ctx.runtime.mono() >= Duration::from_millis(delay_ms);
        Some(Work {
            upload: local.next_upload(&tier.log).filter(|_| tiering.uploads),
            expiry: Expiry {
                before_ms: settings
                    .retention_ms
                    .filter(|_| may_expire)
                    .map(|ms| ctx.runtime.wall_ms().saturating_sub_unsigned(ms)),
                size_max: settings
                    .retention_bytes
                    .filter(|_| may_expire)
                    .map(|it| it.saturating_sub(untiered)),
            },
            epoch,
            tier,
            local,
        })
    }

    /// Applies `local.retention.ms`. An active segment of that age is rolled, so that it is uploaded,
    /// but at most once in `roll_interval`.
    async fn apply_local_age(
        &self,
        partition: &Arc<Partition>,
        settings: &TopicSettings,
        roll_interval: Duration,
    ) -> Option<()> {
        let (ctx, (_, epoch)) = (&self.ctx, partition.watermarks(None).ok()?);
        let local_ms = settings.tiering?.local_retention_ms;
        let ago = |ms| ctx.runtime.wall_ms().saturating_sub_unsigned(ms);
        let roll_ms = local_ms
            .into_iter()
            .chain(settings.retention_ms)
            .min()?
            .max(roll_interval.as_millis() as u64);
        let (active, start) = partition.with_log(|log| (log.active_segment(), log.start()));
        if active.created_ms < ago(roll_ms) && ctx.disk_space.allows_idle_rolls() {
            partition.roll_at_size(0);
        }
        let kept_from = ago(local_ms.filter(|_| start < active.start)?).max(0);
        partition.prefetch_time(Some(kept_from)).await;
        let kept = partition
            .find_time(kept_from, Isolation::ReadUncommitted, Some(epoch), false)
            .ok()?;
        self.delete_local(partition, kept.map_or(active.start, |it| it.offset), epoch);
        Some(())
    }

    /// Deletes the uploaded segments before `to`.
    fn delete_local(&self, partition: &Arc<Partition>, to: Offset, epoch: LeaderEpoch) {
        let (ctx, key) = (&self.ctx, partition.key());
        if to <= partition.offsets().start {
            return;
        }
        let (uploaded, needed) = (
            ctx.metadata
                .state()
                .tier(key)
                .map_or(Offset::ZERO, |it| it.log.end),
            ctx.frontends.retention_limit(key),
        );
        if needed < to {
            ctx.budget.limit_awaited.notify(key);
        }
        if partition
            .delete_segments_before(to.min(uploaded).min(needed), epoch)
            .is_some()
        {
            ctx.runtime.mark("tier.deleted-locally");
            partition.free_deleted_segments();
        }
    }

    /// Expires chunks, or else uploads one: a full store must not stop retention.
    /// Returns whether that was committed.
    async fn change_tier(&self, partition: &Partition, work: &Work) -> Result<bool, RemoteError> {
        let (tiers, key, mut log) = (&self.tiers, partition.key(), work.tier.log.clone());
        if log.is_empty() {
            log.advance_start(work.local.start);
        }
        plant!("tier-starts-confused" => if work.tier.extended_in != work.epoch {
            log.advance_start(work.local.start);
        });
        let expires = work.expiry.affects(&log);
        let store = if expires {
            tiers.store.open()?
        } else {
            tiers.store.writable().await?
        };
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
        if !tiers.store.open()?.is_same_client(&store) {
            return Ok(false);
        }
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
            .is_some_and(|it| it < offsets.end);
        let Some(mut chunk) = source.build(offsets, is_indexed).await? else {
            return Ok(None);
        };
        let aborted = partition.aborted_transactions(from..chunk.next_offset())?;
        chunk.push_producers(
            partition.with_log(|log| log.recent_producers(chunk.next_offset(), PRODUCERS_MAX)),
        );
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
        let (mut batch, mut chunk) = (BytesMut::new(), ChunkBuilder::new(seed, from));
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
