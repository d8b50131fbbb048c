//! The task of one share partition: loads its state, writes its changes and expires its locks.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_broker::coordinator::CALL_TIMEOUT;
use highwater_metadata::settings::ShareOffsetReset;
use highwater_partition::{DelayedFetch, Isolation, OffsetError, Partition};
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_runtime::{Backoff, Charge, LogLimiter, Runtime, warn};
use highwater_types::{
    Knob, Offset, Principal, ShareLoadId, ShareState, ShareStateRequest, ShareStateResponse, plant,
};

use super::cached_partition::CachedPartition;
use super::dead_letters::DeadLetterWriter;
use super::partition::SharePartition;
use super::{AcknowledgeError, ShareManager};
use crate::KafkaFrontend;
use crate::client::truncated;
use crate::peer::AccessShareState;

/// How long a call is retried: longer than a coordinator failover, and shorter than the default
/// request timeout of clients.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// An unused share partition is unloaded after this time.
const IDLE_TIMEOUT: Knob<Duration> = Knob::new("share.partition.idle.ms", Duration::from_secs(60));
const DELIVERY_LIMIT_LOG_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const LOGGED_GROUP_BYTES_MAX: usize = 256;

/// The memory of a share partition and its task, with a few spans.
const BASE_BYTES: usize = 4 << 10;

/// Why a share partition is unloaded. The next ShareFetch request loads it again.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("its state was loaded again, reset or deleted")]
    Fenced,
    #[error("the group does not exist, or does not subscribe to the topic")]
    Unknown,
    #[error("the memory for the state of share partitions is exhausted")]
    Limited,
    #[error("the group coordinator was not available for {RETRY_TIMEOUT:?}")]
    TimedOut,
    #[error("the group coordinator sent an invalid response")]
    InvalidResponse,
    #[error(transparent)]
    Log(#[from] OffsetError),
}

/// Has at most one call to the group coordinator in flight.
pub(super) struct Persister {
    frontend: Arc<KafkaFrontend>,
    cached: Arc<CachedPartition>,
    charge: Charge,
}

impl Persister {
    /// `None` if `principal` has reached its share of the memory.
    pub(super) fn new(
        frontend: &Arc<KafkaFrontend>,
        cached: &Arc<CachedPartition>,
        principal: &Principal,
    ) -> Option<Self> {
        let mut this = Self {
            frontend: Arc::clone(frontend),
            cached: Arc::clone(cached),
            charge: frontend.share.memory.charge(principal, 0),
        };
        this.charge(0).ok().map(|()| this)
    }

    /// Runs until the share partition is unloaded.
    pub(super) async fn run(mut self) {
        self.runtime().set_task_owner(self.charge.principal());
        let cached = Arc::clone(&self.cached);
        let writer = DeadLetterWriter {
            frontend: Arc::clone(&self.frontend),
            cached: Arc::clone(&cached),
            principal: self.charge.principal().clone(),
        };
        let served = async {
            match Box::pin(self.load()).await {
                Ok(load) => match select_biased(self.serve(load), writer.run()).await {
                    Either::First(result) => result,
                    Either::Second(()) => Ok(()),
                },
                Err(failure) => {
                    // The waiting requests start the next load as soon as this one is gone.
                    self.runtime().sleep(Backoff::FAILOVER.max()).await;
                    Err(failure)
                }
            }
        };
        let error = match select_biased(cached.unloaded.wait(), served).await {
            Either::Second(Err(failure)) => self.report(&failure),
            Either::First(_) | Either::Second(Ok(())) => AcknowledgeError::Fenced,
        };
        cached.unload(error);
        self.frontend.share.remove(&cached);
    }

    async fn load(&self) -> Result<ShareLoadId, Failure> {
        let (cached, leader_epoch) = (&self.cached, self.cached.epoch);
        let sent_at = self.frontend.share.tick();
        let response = self.call(ShareStateRequest::Load { leader_epoch }).await?;
        let ShareStateResponse::Loaded { load, state } = response else {
            return Err(Failure::InvalidResponse);
        };
        let config = ShareManager::config(&self.frontend.broker, &cached.group);
        let mut machine = match &state {
            Some(stored) if !stored.is_valid() => return Err(Failure::InvalidResponse),
            Some(stored) => {
                SharePartition::load(config, leader_epoch, stored, self.surviving_end(stored)?)
            }
            None => SharePartition::new(
                config,
                leader_epoch,
                self.first_start(config.offset_reset).await?,
            ),
        };
        plant!("share-group-start-unwritten" => machine.begin_write());
        // Without this write, the next leader would evaluate `latest` again, and skip records.
        if let Some(write) = machine.begin_write() {
            self.runtime().mark(match state {
                Some(_) => "share-group.truncated",
                None => "share-group.initialized",
            });
            self.write_or_verify(load, Some(write)).await?;
        }
        self.runtime().mark("share-group.loaded");
        machine.restart_backoffs(self.runtime().mono());
        cached.install(machine, (sent_at, self.runtime().mono()));
        Ok(load)
    }

    /// The offset up to which the log has the records that `stored` refers to. After an unclean
    /// election, the offsets after it belong to other records.
    fn surviving_end(&self, stored: &ShareState) -> Result<Offset, OffsetError> {
        if stored.leader_epoch == self.cached.epoch {
            return Ok(Offset::MAX);
        }
        let (partition, tiers) = (self.partition()?, self.frontend.broker.tiers());
        let log_end = partition.offsets().end;
        let end = tiers.epoch_end(&partition, stored.leader_epoch, Some(self.cached.epoch))?;
        Ok(end.map_or(log_end, |it| it.end_offset))
    }

    /// Evaluates `share.auto.offset.reset`. As in Kafka, the isolation level does not affect it.
    async fn first_start(&self, reset: ShareOffsetReset) -> Result<Offset, OffsetError> {
        let (partition, tiers) = (self.partition()?, self.frontend.broker.tiers());
        let fence = Some(self.cached.epoch);
        let offsets = partition.leader_reader(fence).watermarks()?.offsets;
        let time = match reset {
            ShareOffsetReset::Earliest => {
                return Ok(tiers.log_start(self.cached.key, offsets.start));
            }
            ShareOffsetReset::Latest => return Ok(offsets.high_watermark),
            ShareOffsetReset::ByDuration { ms } => {
                self.runtime().wall_ms().saturating_sub_unsigned(ms).max(0)
            }
        };
        partition
            .replica_reader(None)
            .prefetch_time(Some(time))
            .await;
        let local = partition
            .leader_reader(fence)
            .find_time(time, Isolation::ReadUncommitted)?;
        let found = tiers
            .find_time(&partition, Some(time), local, Some(self.charge.principal()))
            .await?;
        Ok(found.map_or(offsets.high_watermark, |it| it.offset))
    }

    async fn serve(&mut self, load: ShareLoadId) -> Result<(), Failure> {
        let (cached, runtime) = (Arc::clone(&self.cached), self.runtime().clone());
        loop {
            let (signal, now) = (DelayedFetch::new(0), runtime.mono());
            let needs_confirmation = cached.watch(&signal);
            // Otherwise the records are part of a later line.
            let may_log = || {
                self.frontend
                    .share
                    .delivery_limit_log
                    .try_log(now, DELIVERY_LIMIT_LOG_INTERVAL)
                    .is_some()
            };
            let config = ShareManager::config(&self.frontend.broker, &cached.group);
            let Some((write, archived, len, pause)) = cached.update(|it| {
                it.config = config;
                it.end_backoffs(now);
                if it.expire_locks(now) {
                    runtime.mark("share-group.lock-timeout");
                }
                // A lock that is acquired during the pause times out after it.
                let pause = it
                    .next_deadline()
                    .map_or(IDLE_TIMEOUT.get(), |deadline| deadline - now)
                    .min(it.lock_duration());
                (
                    it.begin_write(),
                    it.at_delivery_limit.take_if(|_| may_log()),
                    it.memory_len(),
                    pause,
                )
            }) else {
                return Ok(());
            };
            if let Some((count, offsets)) = archived {
                self.log_delivery_limit(count, offsets);
                runtime.mark("share-group.delivery-limit");
            }
            if write.is_some() || needs_confirmation {
                let sent_at = self.frontend.share.tick();
                self.write_or_verify(load, write).await?;
                cached.confirm((sent_at, runtime.mono()));
            } else if cached.unload_if_idle_since(now.saturating_sub(IDLE_TIMEOUT.get())) {
                runtime.mark("share-group.idle");
                return Ok(());
            } else {
                timeout(&runtime, pause, signal.woken()).await;
            }
            self.charge(len)?;
        }
    }

    async fn write_or_verify(
        &self,
        load: ShareLoadId,
        write: Option<(u64, ShareState)>,
    ) -> Result<(), Failure> {
        let (request, fenced) = match write {
            Some((sequence, state)) => (
                ShareStateRequest::Write {
                    load,
                    sequence,
                    state,
                },
                "share-group.write-fenced",
            ),
            None => (ShareStateRequest::Verify { load }, "share-group.stale-copy"),
        };
        match self.call(request).await {
            Ok(ShareStateResponse::Current) => Ok(()),
            Ok(_) => Err(Failure::InvalidResponse),
            Err(Failure::Fenced) => {
                self.runtime().mark(fenced);
                Err(Failure::Fenced)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Sends `request` until the coordinator responds.
    async fn call(&self, request: ShareStateRequest) -> Result<ShareStateResponse, Failure> {
        let (frontend, cached) = (&self.frontend, &self.cached);
        let coordinator = frontend
            .group_partition(&cached.group)
            .ok_or(Failure::Unknown)?;
        let router = Router::shared(Arc::clone(&frontend.broker));
        let retried = Box::pin(async {
            let mut backoff = Backoff::FAILOVER;
            loop {
                let permit = frontend
                    .share
                    .calls
                    .acquire_for(self.charge.principal())
                    .await;
                let call = AccessShareState {
                    group: cached.group.to_string(),
                    partition: cached.key,
                    request: request.clone(),
                };
                if let Ok(response) = router.call_leader(coordinator, call, CALL_TIMEOUT).await {
                    return response;
                }
                drop(permit);
                self.runtime().mark("share-group.call-retried");
                backoff.wait(self.runtime()).await;
            }
        });
        match timeout(self.runtime(), RETRY_TIMEOUT, retried)
            .await
            .ok_or(Failure::TimedOut)?
        {
            ShareStateResponse::Fenced => Err(Failure::Fenced),
            ShareStateResponse::Unknown => Err(Failure::Unknown),
            ShareStateResponse::Limited => Err(Failure::Limited),
            response => Ok(response),
        }
    }

    /// Charges the memory of a state machine with `len` bytes. A small one always fits once loaded.
    fn charge(&mut self, len: usize) -> Result<(), Failure> {
        let len = (1 + len / BASE_BYTES) * BASE_BYTES + self.cached.group.len();
        self.charge
            .try_resize(len, highwater_types::Growth::Existing)
            .map_err(|_| Failure::Limited)
    }

    /// Logs `failure` unless it is routine, and returns the error for waiting acknowledgements.
    fn report(&self, failure: &Failure) -> AcknowledgeError {
        if let Failure::Fenced
        | Failure::Unknown
        | Failure::Log(OffsetError::HighWatermarkUnknown(_)) = failure
        {
            return AcknowledgeError::Fenced;
        }
        let runtime = self.runtime();
        runtime.mark("share-group.failed");
        if let Ok(partition) = self.partition()
            && let Some(suppressed) = self
                .frontend
                .share
                .failure_log
                .try_log(runtime.mono(), LogLimiter::CONNECTION_INTERVAL)
        {
            let (group, name) = (
                truncated(&self.cached.group, LOGGED_GROUP_BYTES_MAX),
                partition.name(),
            );
            warn!(
                runtime,
                group = group,
                suppressed = suppressed,
                "share group {group:?} must load its state of {name} again: {failure}"
            );
        }
        AcknowledgeError::NotStored
    }

    fn log_delivery_limit(&self, count: u64, offsets: Range<Offset>) {
        let runtime = self.runtime();
        if let Ok(partition) = self.partition() {
            let (group, name) = (
                truncated(&self.cached.group, LOGGED_GROUP_BYTES_MAX),
                partition.name(),
            );
            let (first, last) = (offsets.start, offsets.end.0 - 1);
            warn!(
                runtime,
                group = group,
                "share group {group:?} archives {count} of the offsets {first} to {last} of {name}: \
                 they reached share.delivery.count.limit"
            );
        }
    }

    fn partition(&self) -> Result<Arc<Partition>, OffsetError> {
        let catalog = self.frontend.broker.catalog();
        catalog
            .with_key(self.cached.key)
            .cloned()
            .ok_or(OffsetError::NotLeader)
    }

    fn runtime(&self) -> &Runtime {
        self.frontend.broker.runtime()
    }
}
