//! Whether this broker may still act as the leader that its metadata shows: its lease, and the
//! leaderships from which it has resigned.

mod lease;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_types::{IsrChange, LeaderEpoch, TopicId, TopicIdPartition};

use crate::base::context::BrokerContext;
use crate::replicas::leadership::lease::Lease;

/// New leaders are elected at most this long after a lease expires, if a majority of the cluster is
/// up.
const FAILOVER_WINDOW: Duration = Duration::from_secs(5);

/// The lease and the resignations of one broker.
pub(crate) struct Leadership {
    ctx: Arc<BrokerContext>,
    lease: Lock<Lease>,
    /// The leader epochs in which this broker asked the controller to elect another leader, and the
    /// controller accepted. The local metadata may still name this broker as their leader.
    resigned_epochs: Lock<BTreeMap<TopicIdPartition, LeaderEpoch>>,
}

impl Leadership {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            lease: Lock::default(),
            resigned_epochs: Lock::default(),
        })
    }

    /// Renews the lease after the controller acknowledged a heartbeat or registration that was sent
    /// at or after `sent_at`.
    pub(crate) fn renew_lease(&self, sent_at: Duration) {
        let session = self.ctx.session_timeout();
        self.lease.lock().renew(sent_at, session);
    }

    /// Replaces the lease that an earlier controller granted with this controller's own.
    pub(crate) fn renew_lease_as_controller(&self, sent_at: Duration) {
        let (session, contact) = (self.ctx.session_timeout(), self.majority_contact(sent_at));
        self.lease
            .lock()
            .renew_as_controller(sent_at, contact, session);
    }

    /// Shortens the lease. Called before this broker requests a controlled shutdown.
    pub(crate) fn leave(&self) {
        self.lease.lock().leave(self.ctx.runtime.mono());
    }

    /// Whether a controlled shutdown has begun.
    pub(crate) fn is_leaving(&self) -> bool {
        self.lease.lock().is_leaving()
    }

    /// Always false for a single-node broker.
    pub(crate) fn lease_expired(&self) -> bool {
        let now = self.ctx.runtime.mono();
        !self.ctx.is_single_node() && now >= self.lease_deadline(now)
    }

    /// Whether the lease expired less than [`FAILOVER_WINDOW`] ago.
    pub(crate) fn in_failover_window(&self) -> bool {
        let now = self.ctx.runtime.mono();
        let deadline = self.lease_deadline(now);
        !self.ctx.is_single_node() && (deadline..deadline + FAILOVER_WINDOW).contains(&now)
    }

    /// When the lease expires, as known at `now`.
    fn lease_deadline(&self, now: Duration) -> Duration {
        if !self.ctx.metadata.is_controller() {
            return self.lease.lock().deadline();
        }
        let (session, contact) = (self.ctx.session_timeout(), self.majority_contact(now));
        self.lease.lock().controller_deadline(contact, session)
    }

    fn majority_contact(&self, now: Duration) -> Option<Duration> {
        let metadata = &self.ctx.metadata;
        metadata
            .quorum()
            .status()
            .majority_contact(metadata.broker(), now)
    }

    /// Whether this broker resigned as leader in `epoch` and the controller accepted. The local
    /// metadata shows that only once the disk accepts writes again.
    pub(crate) fn has_resigned(&self, topic: TopicId, partition: u32, epoch: LeaderEpoch) -> bool {
        let epochs = self.resigned_epochs.lock();
        epochs.get(&TopicIdPartition::new(topic, partition)) == Some(&epoch)
    }

    /// Records resignations that the controller accepted. From now on this broker serves no reads
    /// from these partitions and coordinates no groups on them.
    pub(crate) fn record_resignations<'a>(&self, changes: impl Iterator<Item = &'a IsrChange>) {
        let ctx = &self.ctx;
        let changes: Vec<&IsrChange> = changes.collect();
        if changes.is_empty() {
            return;
        }
        let (state, catalog) = (ctx.metadata.state(), ctx.catalog());
        for change in &changes {
            if let Some(partition) =
                catalog.with_key(TopicIdPartition::new(change.topic, change.partition))
            {
                partition.resign_from(change.leader_epoch);
            }
        }
        let mut epochs = self.resigned_epochs.lock();
        epochs.extend(changes.iter().map(|change| {
            let partition = TopicIdPartition::new(change.topic, change.partition);
            (partition, change.leader_epoch)
        }));
        epochs.retain(|TopicIdPartition { topic, partition }, epoch| {
            let topic = state.topic_by_id(*topic);
            let current = topic.and_then(|topic| topic.partitions.get(*partition as usize));
            current.is_some_and(|current| current.leader_epoch == *epoch)
        });
        drop(epochs);
        ctx.frontends
            .notify(|frontend| frontend.leadership_changed());
    }

    /// Fails delayed acks=all produces while this broker's lease is expired, so that their
    /// producers look up the leader on another broker. Internal topics are skipped, because groups
    /// continue from the contents of their log.
    pub(crate) fn fail_all_delayed_produces(&self) {
        let catalog = self.ctx.catalog();
        let topics = catalog.topics().filter(|topic| !topic.internal);
        topics
            .flat_map(|topic| topic.online_partitions())
            .for_each(|partition| partition.fail_delayed_produces());
    }
}
