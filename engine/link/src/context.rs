//! What the tasks of one link on one broker share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use highwater_broker::{Broker, Rate, TokenBucket};
use highwater_kafka_client::Dialer;
use highwater_partition::Partition;
use highwater_protocol_admin::links::{BrokerLinkStatus, PAUSED};
use highwater_protocol_peer::Request;
use highwater_runtime::task::{Notify, timeout};
use highwater_runtime::{Gauge, Lock, Runtime};
use highwater_types::{
    LeaderEpoch, Link, LinkId, LinkProgress, MemoryKind, StoredProgress, TopicIdPartition,
};

use crate::peer::StoreLinkProgress;
use crate::status::StatusBoard;
use crate::{Links, mirror, push};

/// How long a commit at the controller may take, including its way back to this broker.
pub(crate) const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long the unused part of a rate limit accumulates.
const RATE_BURST: Duration = Duration::from_secs(1);
/// The most that a link holds in memory on one broker. It fills 1 Gbit/s at a round trip of 250 ms.
const WINDOW_BYTES_MAX: usize = 32 << 20;

/// One link on this broker. Its tasks run on one core, and request handlers on any.
pub(crate) struct LinkContext {
    pub(crate) broker: Arc<Broker>,
    pub(crate) id: LinkId,
    pub(crate) name: String,
    pub(crate) dialer: Arc<dyn Dialer>,
    /// Counts the records that all links hold.
    pub(crate) memory: Gauge,
    pub(crate) status: StatusBoard,
    pub(crate) push: push::Shared,
    pub(crate) mirror: mirror::Shared,
    /// `None` without a rate limit.
    bucket: Lock<Option<TokenBucket>>,
    /// The last [`StoredProgress::sequence`].
    sequence: AtomicU64,
    is_stopping: AtomicBool,
    stopped: Notify,
}

/// A partition of a link that this broker leads.
#[derive(Clone, Debug)]
pub(crate) struct LedPartition {
    pub(crate) replica: Arc<Partition>,
    pub(crate) epoch: LeaderEpoch,
    /// What the metadata had when this was returned, which includes all that earlier leaders stored.
    pub(crate) progress: Option<LinkProgress>,
}

impl LinkContext {
    pub(crate) fn new(links: &Links, link: &Link) -> Arc<Self> {
        Arc::new(Self {
            broker: Arc::clone(&links.broker),
            id: link.id,
            name: link.definition.name.clone(),
            dialer: Arc::clone(&links.dialer.lock()),
            memory: links.memory.clone(),
            status: StatusBoard::new(links.broker.runtime(), &link.definition.name),
            push: push::Shared::default(),
            mirror: mirror::Shared::default(),
            bucket: Lock::default(),
            sequence: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
            stopped: Notify::default(),
        })
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        self.broker.runtime()
    }

    /// The current definition; `None` once the link is removed.
    pub(crate) fn link(&self) -> Option<Arc<Link>> {
        self.broker.metadata().state().links().get(self.id).cloned()
    }

    /// Whether the link must send no request to the other cluster.
    pub(crate) fn is_paused(&self) -> bool {
        self.broker.metadata().state().links().is_paused(self.id)
    }

    /// Tells the tasks to end, because the link was removed or the broker shuts down.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.stopped.notify_all();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Completes once [`LinkContext::stop`] was called.
    pub(crate) async fn stopping(&self) {
        self.stopped.wait_until(|| self.is_stopping()).await;
    }

    pub(crate) fn report(&self) -> BrokerLinkStatus {
        let mut report = self.status.report(self.broker.metadata().broker());
        if self.is_paused() {
            report.failure = Some(PAUSED.to_owned());
        }
        report
    }

    /// The partitions of the link that this broker leads, by topic name and index. None while its
    /// lease has expired. Visits all topics, so call it once a tick. It also applies the rate limit,
    /// which the brokers that lead any partition of the link share equally.
    pub(crate) fn led_partitions(&self) -> Vec<LedPartition> {
        let (state, catalog) = (self.broker.metadata().state(), self.broker.catalog());
        let Some(link) = state.links().get(self.id) else {
            return Vec::new();
        };
        let me = self.broker.metadata().broker();
        let (mut led, mut leaders) = (Vec::new(), BTreeSet::new());
        for topic in state.linked_topics(link) {
            for (index, partition) in (0..).zip(&topic.partitions) {
                leaders.extend(partition.leader);
                let (key, epoch) = (
                    TopicIdPartition::new(topic.id, index),
                    partition.leader_epoch,
                );
                if partition.leader == Some(me)
                    && let Some(replica) = catalog.with_key(key)
                    && replica.is_leader()
                    && replica.epoch() == epoch
                {
                    let stored = state.links().progress(self.id, key);
                    led.push(LedPartition {
                        replica: Arc::clone(replica),
                        epoch,
                        progress: stored.map(|stored| stored.progress.clone()),
                    });
                }
            }
        }
        let share = |total: u64| total / leaders.len().max(1) as u64;
        self.set_rate(link.definition.bytes_per_s_max.map(share));
        if self.broker.lease_expired() {
            led.clear();
        }
        led
    }

    /// Stores the progress of `partitions`, each as its leader in the given epoch, in one commit.
    /// Returns those that the local metadata now shows. The others may still be stored later, but never
    /// after a later call for the same partition.
    pub(crate) async fn store_progress(
        &self,
        partitions: Vec<(TopicIdPartition, LeaderEpoch, LinkProgress)>,
    ) -> BTreeSet<TopicIdPartition> {
        let sequence = self.next_sequence(partitions.iter().map(|(key, ..)| *key));
        let versioned = partitions.into_iter().map(|(key, leader_epoch, progress)| {
            (
                key,
                StoredProgress {
                    leader_epoch,
                    sequence,
                    progress,
                },
            )
        });
        let (link, partitions) = (self.id, Vec::from_iter(versioned));
        self.commit(StoreLinkProgress {
            link,
            partitions: partitions.clone(),
        })
        .await;
        let state = self.broker.metadata().state();
        let stored = partitions
            .iter()
            .filter(|(key, new)| state.links().progress(link, *key) == Some(new));
        stored.map(|(key, _)| *key).collect()
    }

    /// A sequence above those that are stored for `partitions`. They may be from an earlier process in
    /// the same leader epoch, because a single node keeps its epochs if it starts on a full disk.
    fn next_sequence(&self, partitions: impl Iterator<Item = TopicIdPartition>) -> u64 {
        let state = self.broker.metadata().state();
        let stored = partitions.filter_map(|key| state.links().progress(self.id, key));
        let highest = stored.map(|stored| stored.sequence).max().unwrap_or(0);
        self.sequence.fetch_max(highest, Ordering::Relaxed);
        self.sequence.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Sends `request` to the controller, and waits until the local metadata has the index that it
    /// returns. The caller reads the outcome from the metadata.
    pub(crate) async fn commit<R: Request<Response = u64>>(&self, request: R) {
        let metadata = self.broker.metadata();
        let committed = async {
            if let Ok(Ok(index)) = self.broker.call_controller(request, COMMIT_TIMEOUT).await {
                metadata.wait_until(|| metadata.applied() >= index).await;
            }
        };
        timeout(self.runtime(), COMMIT_TIMEOUT, Box::pin(committed)).await;
    }

    /// The bytes that this link may hold in memory now. It may always hold one batch.
    pub(crate) fn window_bytes(&self) -> usize {
        let link_count = self.broker.metadata().state().links().iter().count();
        let limit = self.memory.account().buffer_limit(MemoryKind::Links);
        (limit / link_count.max(1)).min(WINDOW_BYTES_MAX)
    }

    /// Counts `bytes` on the wire against the rate limit.
    pub(crate) fn record_transfer(&self, bytes: usize) {
        if let Some(bucket) = &mut *self.bucket.lock() {
            bucket.take(bytes as u64, self.runtime().mono());
        }
    }

    /// How long the rate limit delays the next request, and how many bytes that should then transfer.
    pub(crate) fn rate_allowance(&self) -> (Duration, usize) {
        let now = self.runtime().mono();
        self.bucket
            .lock()
            .map_or((Duration::ZERO, usize::MAX), |bucket| {
                (bucket.delay(now), bucket.allowance(RATE_BURST / 4, now))
            })
    }

    fn set_rate(&self, bytes_per_s: Option<u64>) {
        let mut bucket = self.bucket.lock();
        match (
            bytes_per_s.map(|rate| Rate::new(rate, RATE_BURST)),
            &mut *bucket,
        ) {
            (Some(rate), Some(bucket)) => bucket.set_rate(rate, self.runtime().mono()),
            (rate, _) => *bucket = rate.map(TokenBucket::new),
        }
    }
}
