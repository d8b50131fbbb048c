//! Tiered storage (KIP-405, ADR 43).
//!
//! ```text
//!  log start        local start      tier end       last stable offset
//!      |------- in the object store ----|                 |
//!                       |------------- on disk -----------------|
//! ```
//! Logs and replication know only the local start. [`Tiers`] extends a leader's log downwards for its
//! clients. Only the leader is certain to know the latest tier, because only it changes that.

mod loads;
mod lookup;
mod plan;
mod producers;
mod reader;
mod uploader;

use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{EpochFence, OffsetError, Offsets, Partition, Watermarks};
use highwater_protocol_peer::{CommitTier, Handlers};
use highwater_runtime::interval;
use highwater_runtime::task::timeout;
use highwater_types::{
    EpochEnd, LeaderEpoch, Offset, Principal, RemoteLog, Tier, TopicIdPartition,
};

use self::loads::Loads;
pub use self::loads::{Loading, Miss};
use self::producers::ProducerLoader;
use self::reader::Streams;
pub use self::reader::TierRead;
use self::uploader::Uploader;
use crate::background::remote::RemoteStore;
use crate::base::context::BrokerContext;
use crate::control::controller::requests::commit_rejection;
use crate::control::controller_client::{CALL_LIMIT, ControllerClient};
use crate::replicas::jobs::runner::JobRunner;

/// The tiered records of one broker's partitions. All methods also apply to partitions without any.
pub struct Tiers {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    store: Arc<RemoteStore>,
    loads: Arc<Loads>,
    streams: Streams,
}

impl Tiers {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        store: &Arc<RemoteStore>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            store: Arc::clone(store),
            loads: Loads::new(ctx, store),
            streams: Streams::default(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>) {
        JobRunner::spawn(&self.ctx, Uploader::new(self));
        JobRunner::spawn(&self.ctx, ProducerLoader(Arc::clone(self)));
    }

    pub(crate) fn add_handlers(&self, handlers: &mut Handlers) {
        self.store.add_handlers(handlers);
        handlers.add(&self.ctx, async |ctx, _, request: CommitTier| {
            ctx.metadata
                .commit_tier(request.partition, request.leader_epoch, request.tier)
                .await
                .map_err(commit_rejection)
        });
    }

    /// The object store.
    pub fn store(&self) -> &RemoteStore {
        &self.store
    }

    /// The tier of a partition, if it has records.
    pub fn tier(&self, key: TopicIdPartition) -> Option<Arc<Tier>> {
        self.ctx.tier_settings(key)?;
        self.ctx
            .metadata
            .state()
            .tier(key)
            .filter(|tier| !tier.log.is_empty())
            .cloned()
    }

    /// The log start offset that clients see.
    pub fn log_start(&self, key: TopicIdPartition, local_start: Offset) -> Offset {
        self.tier(key)
            .map_or(local_start, |tier| tier.log.start.min(local_start))
    }

    /// Like [`Tiers::log_start`], for any replica of a tiered topic.
    ///
    /// Returns `None` on a follower whose log starts after an empty tier. The records in between
    /// were either deleted while the topic was not tiered, or uploaded in a commit that the
    /// follower's metadata does not show yet.
    pub fn replica_log_start(&self, partition: &Partition, local_start: Offset) -> Option<Offset> {
        if partition.leader_reader(None).check_epoch().is_ok() {
            return Some(self.log_start(partition.key(), local_start));
        }
        let state = self.ctx.metadata.state();
        let log = state.tier(partition.key()).map(|tier| &tier.log);
        let start = log.map_or(Offset::ZERO, |log| log.start.min(local_start));
        (start == local_start || log.is_some_and(|log| !log.is_empty())).then_some(start)
    }

    /// Like [`highwater_log::LeaderEpochCache::epoch_at`], also for tiered records.
    pub fn epoch_at(&self, partition: &Partition, offset: Offset) -> Option<LeaderEpoch> {
        let tier = self
            .tier(partition.key())
            .filter(|tier| offset < tier.log.end);
        tier.and_then(|tier| tier.log.epoch_at(offset))
            .or_else(|| partition.with_log(|log| log.epochs().epoch_at(offset)))
    }

    /// Like [`highwater_partition::Reader::epoch_end`], also for the epochs of tiered records.
    ///
    /// # Errors
    /// As [`highwater_partition::Reader::epoch_end`].
    pub fn epoch_end(
        &self,
        partition: &Partition,
        asked: LeaderEpoch,
        fence: EpochFence,
    ) -> Result<Option<EpochEnd>, OffsetError> {
        Ok(partition
            .leader_reader(fence)
            .epoch_end(asked)?
            .map(|local| match self.tier(partition.key()) {
                Some(tier) if local.end_offset <= partition.offsets().start => {
                    tier.log.end_offset_for(asked, local.end_offset)
                }
                _ => local,
            }))
    }

    /// Turns a local read at `from`, which has failed with `error`, into a read from the tier. Its
    /// downloads are charged to `reader`; `None` is the broker itself.
    ///
    /// # Errors
    /// The error to report, if the tier does not have `from`.
    pub fn redirect<'a>(
        &'a self,
        partition: &Partition,
        from: Offset,
        error: OffsetError,
        reader: Option<&'a Principal>,
    ) -> Result<TierRead<'a>, OffsetError> {
        let is_below_start = match error {
            OffsetError::OutOfRange { start, .. } => from < start,
            OffsetError::DeletedOnLeaderOnly(_) => true,
            _ => false,
        };
        if !is_below_start {
            return Err(error);
        }
        // A follower may learn of a local deletion before its metadata has the upload.
        if self.ctx.settings().remote.store.is_some()
            || self.ctx.tier_settings(partition.key()).is_some()
        {
            partition.leader_reader(None).check_epoch()?;
        }
        match (self.begin_read(partition, reader), error) {
            (Some(read), _) if from >= read.offsets.start => Ok(read),
            (Some(read), OffsetError::OutOfRange { asked, end, .. }) => {
                Err(OffsetError::OutOfRange {
                    asked,
                    start: read.offsets.start,
                    end,
                })
            }
            (_, error) => Err(error),
        }
    }

    /// Returns `None` unless some records of `partition` are only in its tier.
    pub(crate) fn begin_read<'a>(
        &'a self,
        partition: &Partition,
        reader: Option<&'a Principal>,
    ) -> Option<TierRead<'a>> {
        // The local start never passes the end of a tier that is read after it.
        let (key, local) = (partition.key(), partition.offsets());
        let tier = self.tier(key).filter(|tier| tier.log.start < local.start)?;
        Some(TierRead {
            tiers: self,
            key,
            root: tier.log.root?,
            local_start: local.start,
            offsets: Offsets {
                start: tier.log.start,
                ..local
            },
            reader,
        })
    }

    /// The first step of DeleteRecords: raises the start of the tier to `to`, or to the high watermark.
    /// Returns the offset for the local deletion. It needs the quorum, but not the store.
    ///
    /// # Errors
    /// As [`Partition::delete_records`].
    pub async fn delete_records(
        &self,
        partition: &Partition,
        to: Option<Offset>,
        deadline: Duration,
    ) -> Result<Option<Offset>, OffsetError> {
        let (ctx, key, mut to) = (&self.ctx, partition.key(), to);
        while ctx.tier_settings(key).is_some() {
            let Watermarks { offsets, epoch } = partition.leader_reader(None).watermarks()?;
            let asked = *to.get_or_insert(offsets.high_watermark);
            if asked > offsets.high_watermark {
                return Err(OffsetError::OutOfRange {
                    asked,
                    start: self.log_start(key, offsets.start),
                    end: offsets.high_watermark,
                });
            }
            let tier = ctx.metadata.state().tier(key).cloned().unwrap_or_default();
            if asked <= tier.log.start {
                break;
            }
            let mut log = tier.log.clone();
            log.advance_start(asked);
            let left = deadline
                .checked_sub(ctx.runtime.mono())
                .ok_or(OffsetError::DeleteNotReplicated)?;
            if timeout(&ctx.runtime, left, self.commit(key, epoch, &tier, log)).await != Some(true)
            {
                ctx.runtime.sleep(interval::RETRY).await;
            }
        }
        Ok(to)
    }

    /// Proposes `log` in place of `old`, until the local metadata shows that it is committed or never
    /// will be. Returns whether it is.
    async fn commit(
        &self,
        partition: TopicIdPartition,
        leader_epoch: LeaderEpoch,
        old: &Tier,
        log: RemoteLog,
    ) -> bool {
        let (ctx, sequence) = (&self.ctx, old.sequence + 1);
        let extended_in = if log.end > old.log.end {
            leader_epoch
        } else {
            old.extended_in
        };
        let request = CommitTier {
            partition,
            leader_epoch,
            tier: Tier {
                sequence,
                extended_in,
                log,
            },
        };
        let mut send_at = Duration::ZERO;
        while ctx
            .metadata
            .state()
            .accepts_tier(partition, leader_epoch, sequence)
            && !ctx.is_stopping()
        {
            if ctx.runtime.mono() < send_at {
                timeout(&ctx.runtime, interval::RETRY, ctx.metadata.next_event()).await;
                continue;
            }
            ctx.runtime.mark("tier.committing");
            let _ = self.client.call(request.clone(), CALL_LIMIT).await;
            // The commit is sent again unless the local metadata shows it by then.
            send_at = ctx.runtime.mono() + interval::OBJECT_STORE;
        }
        ctx.metadata
            .state()
            .tier(partition)
            .is_some_and(|tier| **tier == request.tier)
    }
}
