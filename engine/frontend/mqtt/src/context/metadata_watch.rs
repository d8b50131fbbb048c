//! Notifies the hubs and the background tasks of changes to the cluster metadata.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_partition::ReadySet;
use highwater_types::{TopicId, TopicIdPartition};

/// Shared by all cores. A [`ReadySet`] wakes one task, so each task has its own.
#[derive(Debug, Default)]
pub(crate) struct MetadataWatch {
    version: AtomicU64,
    background: Arc<ReadySet>,
    rules: Arc<ReadySet>,
    bridges: Arc<ReadySet>,
}

impl MetadataWatch {
    /// Counts the changes of the catalog, so that hubs need not lock it for every publish.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Wakes the front end's background task.
    pub(crate) fn background(&self) -> &Arc<ReadySet> {
        &self.background
    }

    /// Wakes [`crate::mapping::rules::keep_active`].
    pub(crate) fn rules(&self) -> &Arc<ReadySet> {
        &self.rules
    }

    /// Wakes the task that starts bridges.
    pub(crate) fn bridges(&self) -> &Arc<ReadySet> {
        &self.bridges
    }

    pub(crate) fn on_change(&self) {
        self.version.fetch_add(1, Ordering::AcqRel);
        self.wake_tasks();
    }

    /// Wakes the tasks without a change, so that they notice a shutdown.
    pub(crate) fn wake_tasks(&self) {
        self.background
            .notify(TopicIdPartition::new(TopicId::NONE, 0));
        self.rules.notify(TopicIdPartition::new(TopicId::NONE, 0));
        self.bridges.notify(TopicIdPartition::new(TopicId::NONE, 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_advances_the_version_and_wakes_each_task() {
        let watch = MetadataWatch::default();
        watch.on_change();
        assert_eq!(watch.version(), 1);
        assert!(!watch.background().take().is_empty());
        assert!(!watch.rules().take().is_empty());
    }
}
