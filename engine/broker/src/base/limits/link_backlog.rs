//! What the retention task has found out about the records that wait for push links (ADR 48).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_types::TopicIdPartition;

/// The local records that no limit deletes until a push link has sent them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkBacklog {
    /// Their size on this broker's volume.
    pub bytes: u64,
    /// The partitions whose link has needed more than a minute for a record.
    pub lagging: BTreeSet<TopicIdPartition>,
    /// The time until writers are held back; `None` unless the lagging partitions grow.
    pub time_left: Option<Duration>,
    /// The partitions whose writers are held back.
    pub held_back: BTreeSet<TopicIdPartition>,
}

/// The latest [`LinkBacklog`], for the append path and for health.
#[derive(Default)]
pub(crate) struct SharedLinkBacklog {
    latest: Lock<LinkBacklog>,
    /// Spares appends the lock.
    holds_any: AtomicBool,
}

impl SharedLinkBacklog {
    pub(crate) fn get(&self) -> LinkBacklog {
        self.latest.lock().clone()
    }

    /// Returns whether writers were held back before.
    pub(crate) fn set(&self, backlog: LinkBacklog) -> bool {
        let holds_any = !backlog.held_back.is_empty();
        *self.latest.lock() = backlog;
        self.holds_any.swap(holds_any, Ordering::Relaxed)
    }

    /// Whether writers to `partition` must wait until a link has sent more.
    #[inline]
    pub(crate) fn holds_back(&self, partition: TopicIdPartition) -> bool {
        self.holds_any.load(Ordering::Relaxed) && self.latest.lock().held_back.contains(&partition)
    }
}
