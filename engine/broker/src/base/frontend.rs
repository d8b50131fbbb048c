//! The interface through which the core calls its front ends, one for each client protocol.

use std::sync::{Arc, OnceLock, Weak};

use highwater_protocol_peer::Handlers;
use highwater_record::StagedBatch;
use highwater_runtime::task::LocalBoxFuture;
use highwater_types::{Offset, TopicId, TopicIdPartition};

/// One client protocol on top of the core. The core may call it from any thread; no method blocks.
pub trait Frontend: Send + Sync + 'static {
    /// This broker may have gained or lost the leadership of partitions.
    fn leadership_changed(&self);

    /// The topic was deleted. Called before its partitions are closed.
    fn topic_deleted(&self, topic: TopicId);

    /// The leadership lease has expired (`is_expired`), or was renewed after it had expired.
    fn lease_changed(&self, is_expired: bool);

    /// Releases cached memory that was not used since the previous call, a few seconds ago.
    fn release_idle(&self);

    /// The broker is shutting down: fails all waiting requests and appends nothing more.
    fn close(&self);

    /// The lowest offset, from `from` on, that this front end may read by key. The core builds a
    /// key index for such offsets only.
    fn next_indexed_offset(&self, _partition: TopicIdPartition, _from: Offset) -> Option<Offset> {
        None
    }

    /// The first record of a producer's `batch` for `mqtt.messages` that must be rejected, by its index,
    /// and the reason. The result holds for the current routing epoch.
    fn find_rejected(&self, _batch: &StagedBatch) -> Option<(u32, String)> {
        None
    }

    /// A producer has appended `batch` at `base` to a topic that stores MQTT messages, or has done so.
    /// Called on the leader, and not for a duplicate.
    fn batch_produced(&self, _partition: TopicIdPartition, _base: Offset, _batch: &StagedBatch) {}

    /// Adds the handlers of the peer requests that this front end declares. Called once, at startup.
    fn add_handlers(self: Arc<Self>, handlers: &mut Handlers);

    /// The offset from which this front end still needs the records of a partition. Retention
    /// and DeleteRecords wait until it has advanced.
    fn retention_limit(&self, _partition: TopicIdPartition) -> Offset {
        Offset::MAX
    }

    /// What this front end does for its stored readers before retention deletes records of `topic`.
    /// It then serves [`crate::PendingDeletions`].
    fn unread_records(&self, _topic: TopicId) -> UnreadRecords {
        UnreadRecords::default()
    }

    /// DeleteRecords has deleted the records of `partition` below `end`: deletes their copies too.
    /// After `false`, the request must fail, so that it is repeated.
    fn delete_copies(
        self: Arc<Self>,
        _partition: TopicIdPartition,
        _end: Offset,
    ) -> LocalBoxFuture<'static, bool> {
        Box::pin(async { true })
    }

    /// This front end's compacted topics. They get a part of the retention budget's size, and a backup
    /// copies them first, because their records refer to offsets in other topics.
    fn compacted_topics(&self) -> &'static [&'static str] {
        &[]
    }

    /// Whether clients cause records in the topic `name` without a right on it. In the retention budget,
    /// such a topic displaces no other.
    fn is_event_topic(&self, _name: &str) -> bool {
        false
    }
}

/// What a front end does with the records that its readers wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnreadRecords {
    /// Whether it copies them before a default limit deletes them.
    pub are_copied: bool,
    /// Whether it counts them before a set limit deletes them.
    pub are_counted: bool,
}

/// The front ends of a broker. They own the core, so the core refers to them weakly.
#[derive(Default)]
pub(crate) struct Frontends(OnceLock<Vec<Weak<dyn Frontend>>>);

impl Frontends {
    /// Called once, before the broker accepts calls from other brokers.
    pub(crate) fn attach(&self, frontends: &[Arc<dyn Frontend>]) {
        let attached = self.0.set(frontends.iter().map(Arc::downgrade).collect());
        assert!(attached.is_ok(), "front ends are attached once");
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Arc<dyn Frontend>> {
        self.0.get().into_iter().flatten().filter_map(Weak::upgrade)
    }

    pub(crate) fn notify(&self, event: impl Fn(&dyn Frontend)) {
        self.iter().for_each(|frontend| event(&*frontend));
    }

    /// The lowest [`Frontend::next_indexed_offset`] of all front ends.
    pub(crate) fn next_indexed_offset(
        &self,
        partition: TopicIdPartition,
        from: Offset,
    ) -> Option<Offset> {
        self.iter()
            .filter_map(|frontend| frontend.next_indexed_offset(partition, from))
            .min()
    }

    /// The [`Frontend::compacted_topics`] of all front ends.
    pub(crate) fn compacted_topics(&self) -> impl Iterator<Item = &'static str> {
        self.iter()
            .flat_map(|frontend| frontend.compacted_topics())
            .copied()
    }

    /// Whether [`Frontend::is_event_topic`] holds for any front end.
    pub(crate) fn is_event_topic(&self, name: &str) -> bool {
        self.iter().any(|frontend| frontend.is_event_topic(name))
    }

    /// The [`Frontend::unread_records`] of the front end that has stored readers in `topic`.
    pub(crate) fn unread_records(&self, topic: TopicId) -> UnreadRecords {
        let mut all = self.iter().map(|frontend| frontend.unread_records(topic));
        all.find(|unread| *unread != UnreadRecords::default())
            .unwrap_or_default()
    }

    /// The lowest [`Frontend::retention_limit`] of all front ends.
    pub(crate) fn retention_limit(&self, partition: TopicIdPartition) -> Offset {
        let limits = self
            .iter()
            .map(|frontend| frontend.retention_limit(partition));
        limits.min().unwrap_or(Offset::MAX)
    }
}
