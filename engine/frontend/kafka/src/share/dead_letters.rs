//! Writes the failed records of one share partition to the group's dead-letter topic, at least once.
//!
//! Source: KIP-1191, ADR 46.

mod batch;
mod path;
mod resume;
mod rights;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::access::{Router, create_topics, encode_batch};
use highwater_broker::audit::{Change, Outcome};
use highwater_metadata::MetadataState;
use highwater_metadata::acl::Identity;
use highwater_metadata::quotas::QuotaKey;
use highwater_metadata::settings::DeadLetterConfig;
use highwater_partition::{DelayedFetch, Partition};
use highwater_protocol_peer::{AppendOutcome, PEER_FRAME_BYTES_MAX, PeerRejection};
use highwater_runtime::task::{Semaphore, oneshot};
use highwater_runtime::{Backoff, LogLimiter, warn};
use highwater_types::{DeliveryFailure, Offset, Principal, TopicIdPartition};

use super::cached_partition::CachedPartition;
use super::persister::LOGGED_GROUP_BYTES_MAX;
use crate::KafkaFrontend;
use crate::client::truncated;
use batch::{BATCH_BYTES, DeadLetterBatch};
pub(crate) use resume::{load_share_partitions, resume_dead_letters};
use rights::{AuthorQuotas, Denial};

/// Failures are reported once they have lasted this long, so that a leader change is not.
const REPORT_DELAY: Duration = Duration::from_secs(5);

/// What the writers of a broker share.
pub(super) struct DeadLetterLimits {
    /// A writer has records in memory only while it holds a permit.
    writes: Semaphore,
    blocked_log: LogLimiter,
    too_large_log: LogLimiter,
}

impl DeadLetterLimits {
    /// The writes may take `bytes_max`. A write has up to four copies of its batch.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            writes: Semaphore::new(1 + bytes_max / (4 * BATCH_BYTES.get())),
            blocked_log: LogLimiter::default(),
            too_large_log: LogLimiter::default(),
        }
    }
}

/// Why dead letters were not written. The writer retries until an operator has removed the cause.
#[derive(Debug, thiserror::Error)]
enum WriteError {
    #[error("the dead-letter topic does not start with errors.deadletterqueue.topic.name.prefix")]
    Prefix,
    #[error("the dead-letter topic does not exist")]
    Missing,
    #[error("the dead-letter topic lacks errors.deadletterqueue.group.enable=true")]
    NotEnabled,
    #[error("the dead-letter topic is compacted, and the dead letter of offset {0} has no key")]
    NoKey(Offset),
    #[error("the record at offset {0} cannot be read")]
    Unreadable(Offset),
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error("the user who configured the dead letters has used up its {}", .0.name())]
    Throttled(QuotaKey),
    #[error("{0}")]
    Append(PeerRejection),
}

/// Where and how the dead letters of a share partition are written.
struct Destination {
    partition: TopicIdPartition,
    /// `max.message.bytes`.
    batch_bytes_max: usize,
    /// The limit for a batch of one record.
    record_bytes_max: usize,
    is_compacted: bool,
}

/// Runs in the task of the share partition's persister, and ends with it.
pub(super) struct DeadLetterWriter {
    pub(super) frontend: Arc<KafkaFrontend>,
    pub(super) cached: Arc<CachedPartition>,
    /// To whom the share partition's memory is charged.
    pub(super) principal: Principal,
}

impl DeadLetterWriter {
    /// Returns when the share partition must be unloaded.
    pub(super) async fn run(&self) {
        let mut quotas = AuthorQuotas::default();
        loop {
            let signal = DelayedFetch::new(0);
            self.cached.watch_dead_letters(&signal);
            let is_archiving = self.cached.update(|it| it.is_archiving()) == Some(true);
            if is_archiving && Box::pin(self.write_all(&mut quotas)).await.is_none() {
                return;
            }
            signal.woken().await;
        }
    }

    /// Returns once no dead letter is due; `None` if the state or the replica is gone.
    async fn write_all(&self, quotas: &mut AuthorQuotas) -> Option<()> {
        let broker = &self.frontend.broker;
        let runtime = broker.runtime();
        let mut progress_at = runtime.mono();
        // Until then a quota counts as the problem, although it lets a batch pass now and then.
        let mut throttled_until = Duration::ZERO;
        let mut backoff = Backoff::PEER;
        let mut last_denial = None;
        loop {
            let source = broker.catalog().with_key(self.cached.key).cloned()?;
            let log_start = broker
                .tiers()
                .replica_log_start(&source, source.offsets().start)
                .unwrap_or_default();
            let letters = self.cached.update(|it| {
                it.advance_start(log_start);
                it.dead_letters()
            })?;
            if letters.is_empty() {
                *self.cached.dead_letter_problem.lock() = None;
                return Some(());
            }
            let version = broker.metadata().version();
            let state = broker.metadata().state();
            let config = DeadLetterConfig::of_group(state.group_configs(&self.cached.group));
            // A group that consumes its own dead-letter topic would otherwise never reach its end.
            let Some(config) = config.filter(|it| *it.topic != *source.name().topic) else {
                self.cached.update(|it| it.archive(&letters, Offset::MAX));
                continue;
            };
            let author = match last_denial {
                // The decision would be the same, and would be audited again.
                Some((denied_version, denial)) if denied_version == version => Err(denial),
                _ => self.authorize(&state, &config, &source.name().topic),
            };
            let must_create = self.must_create(&state, &config);
            drop(state);
            last_denial = author.as_ref().err().map(|denial| (version, *denial));
            let written = async {
                let author = author?;
                if must_create {
                    self.create_topic(&config, &author).await;
                }
                self.write(&config, (&author, quotas), &source, &letters)
                    .await
            };
            if let Err(error) = written.await {
                if matches!(error, WriteError::Throttled(_)) {
                    throttled_until = runtime.mono() + REPORT_DELAY;
                }
                runtime.mark("share-group.dead-letter-retried");
                let waited = runtime.mono().saturating_sub(progress_at);
                if waited >= REPORT_DELAY {
                    self.report(&config, &source, &error);
                }
                self.cached.verify_if_old(runtime.mono());
                backoff.wait(runtime).await;
            } else {
                backoff = Backoff::PEER;
                if runtime.mono() >= throttled_until {
                    progress_at = runtime.mono();
                    *self.cached.dead_letter_problem.lock() = None;
                }
                runtime.yield_to_io().await;
            }
        }
    }

    /// Appends one batch with the first of `letters`, and archives its records once it is committed.
    async fn write(
        &self,
        config: &DeadLetterConfig,
        (author, quotas): (&Identity, &mut AuthorQuotas),
        source: &Arc<Partition>,
        letters: &[(Range<Offset>, DeliveryFailure)],
    ) -> Result<(), WriteError> {
        let broker = &self.frontend.broker;
        let runtime = broker.runtime();
        let limits = &self.frontend.share.dead_letters;
        let destination = self.destination(config)?;
        let _permit = limits.writes.acquire_for(&self.principal).await;
        let allowance = quotas.allowance(&self.frontend.quotas, author.user())?;
        let group = &self.cached.group;
        let mut batch =
            DeadLetterBatch::new(group, source, &destination, allowance, runtime.wall_ms());
        let end = batch.fill(broker, config, letters).await?;
        // Before the append, which may store the batch even if it fails or is cancelled.
        quotas.record(&self.frontend.quotas, batch.traffic());
        if batch.count > 0 {
            let bytes = encode_batch(destination.partition, &mut batch.records.finish());
            let router = Router::shared(Arc::clone(broker));
            let outcome = router.append(destination.partition, bytes).await;
            if !matches!(
                outcome.map_err(WriteError::Append)?,
                AppendOutcome::Committed
            ) {
                return Err(WriteError::Append(PeerRejection::unavailable(
                    "the leader rejected the batch",
                )));
            }
            runtime.mark("share-group.dead-letter");
        }
        self.cached.update(|it| {
            it.totals.dead_letters += batch.count;
            it.archive(letters, end);
        });
        if let Some(offset) = batch.too_large
            && let Some(suppressed) = limits
                .too_large_log
                .try_log(runtime.mono(), LogLimiter::CONNECTION_INTERVAL)
        {
            warn!(
                runtime,
                suppressed = suppressed,
                "the dead letter for offset {offset} of {} has no value: it exceeds \
                 max.message.bytes of {}",
                source.name(),
                config.topic
            );
        }
        Ok(())
    }

    /// Whether the dead-letter topic is missing, and the broker's settings say to create it.
    fn must_create(&self, state: &MetadataState, config: &DeadLetterConfig) -> bool {
        let settings = &self.frontend.broker.settings().share_groups.dead_letters;
        settings.creates_topics
            && config.topic.starts_with(&settings.topic_prefix)
            && state.topic(&config.topic).is_none()
    }

    /// Makes one attempt to create the dead-letter topic, whose partitions count against `author`.
    async fn create_topic(&self, config: &DeadLetterConfig, author: &Identity) {
        let mut topic = config.new_topic();
        topic.creator = Some(author.owner().clone());
        // In a task of its own, because an unload must not cancel a write of the metadata.
        let (done, created) = oneshot::channel();
        let (frontend, author) = (Arc::clone(&self.frontend), author.clone());
        self.frontend
            .broker
            .runtime()
            .spawn("dead-letter topic", async move {
                create_topics(&frontend.broker, std::slice::from_ref(&topic)).await;
                // A failure repeats every second, so health and the log report it instead.
                if frontend
                    .broker
                    .metadata()
                    .state()
                    .topic(&topic.name)
                    .is_some()
                {
                    let change = Change {
                        action: "AutoCreateTopics",
                        resource: ("topic", &topic.name),
                        details: "",
                        outcome: Outcome::Success,
                    };
                    frontend.security.audit().change(&author, &change);
                }
                let _ = done.send(());
            });
        let _ = created.await;
    }

    /// Checks the dead-letter topic.
    fn destination(&self, config: &DeadLetterConfig) -> Result<Destination, WriteError> {
        let broker = &self.frontend.broker;
        let settings = &broker.settings().share_groups.dead_letters;
        if !config.topic.starts_with(&settings.topic_prefix) {
            return Err(WriteError::Prefix);
        }
        let state = broker.metadata().state();
        let topic = state.topic(&config.topic).ok_or(WriteError::Missing)?;
        if !topic.accepts_dead_letters() {
            return Err(WriteError::NotEnabled);
        }
        let catalog = broker.catalog();
        let settings = &catalog
            .with_id(topic.id)
            .ok_or(WriteError::Missing)?
            .settings;
        let index = self.cached.key.partition % topic.partitions.len() as u32;
        // A record grows by its headers and by decompression, which must not cost it its value.
        let source = catalog.with_id(self.cached.key.topic);
        let is_stricter =
            source.is_some_and(|it| settings.batch_bytes_max < it.settings.batch_bytes_max);
        let record_bytes_max = if is_stricter {
            settings.batch_bytes_max as usize
        } else {
            (settings.batch_bytes_max as usize).max(PEER_FRAME_BYTES_MAX / 2)
        };
        Ok(Destination {
            record_bytes_max,
            partition: TopicIdPartition::new(topic.id, index),
            batch_bytes_max: settings.batch_bytes_max as usize,
            is_compacted: settings.cleanup_policy.compact,
        })
    }

    fn report(&self, config: &DeadLetterConfig, source: &Partition, error: &WriteError) {
        let runtime = self.frontend.broker.runtime();
        let group = truncated(&self.cached.group, LOGGED_GROUP_BYTES_MAX);
        let source = source.name();
        let log = &self.frontend.share.dead_letters.blocked_log;
        // Health refers to the log for the groups, so only repetitions are suppressed.
        let is_new = self.cached.dead_letter_problem.lock().is_none();
        let suppressed = log.try_log(runtime.mono(), LogLimiter::CONNECTION_INTERVAL);
        if let Some(suppressed) = suppressed.or(is_new.then_some(0)) {
            let state = self.frontend.broker.metadata().state();
            let author = state.dead_letter_author(&self.cached.group);
            warn!(
                runtime,
                group = group,
                user = author.map_or("", |it| &*it.user),
                suppressed = suppressed,
                "share group {group:?} cannot write the dead letters of {source} to {}: {error}",
                config.topic
            );
        }
        *self.cached.dead_letter_problem.lock() =
            Some((source.topic.to_string(), error.to_string()));
    }
}
