//! Retries offline partitions: those that could not be created or opened because of a full disk or
//! a read error.

use std::sync::Arc;

use highwater_metadata::state::Topic;
use highwater_partition::Partition;
use highwater_runtime::{info, warn};

use crate::base::catalog::{HostedPartition, TopicEntry};
use crate::control::publisher::MetadataPublisher;
use crate::replicas::logs::partition_name;
use crate::replicas::logs::start_report::StartReport;

impl MetadataPublisher {
    /// Tries to open every assigned replica that is offline.
    pub(crate) async fn retry_offline_partitions(&self) {
        let ctx = &self.ctx;
        let has_offline =
            |entry: &Arc<TopicEntry>| entry.partitions.iter().any(HostedPartition::is_offline);
        if ctx.disk_space.is_low() || !ctx.catalog().topics().any(has_offline) {
            return;
        }
        // Blocks topic creation and deletion in the meantime.
        let _guard = ctx.metadata.changes().await;
        if ctx.is_stopping() {
            return;
        }
        let (state, catalog) = (ctx.metadata.state(), ctx.catalog());
        for entry in catalog.topics().filter(|entry| has_offline(entry)) {
            let Some(topic) = state.topic_by_id(entry.id) else {
                continue;
            };
            let mut updated = TopicEntry::clone(entry);
            for index in 0..updated.partitions.len() {
                if !updated.partitions[index].is_offline() {
                    continue;
                }
                if let Some(partition) = self.reopen_partition(topic, entry, index).await {
                    partition.sync_now().await;
                    info!(
                        ctx.runtime,
                        topic = %topic.name,
                        partition = partition.name().partition,
                        "partition {} is now online",
                        partition.name()
                    );
                    ctx.runtime.mark("partition.reopened");
                    updated.partitions[index] = HostedPartition::Online(partition);
                }
            }
            ctx.change_catalog(|catalog| catalog.put(updated));
        }
        self.fetchers.add_partitions();
        // Followers may have reported their positions before the partition was open.
        self.follower_sessions.reapply_positions(|_| true);
        ctx.frontends
            .notify(|frontend| frontend.leadership_changed());
    }

    /// Opens an offline replica, or replaces it with an empty one if it is unreadable and may be
    /// discarded. Returns `None` if it stays offline.
    async fn reopen_partition(
        &self,
        topic: &Topic,
        entry: &TopicEntry,
        index: usize,
    ) -> Option<Arc<Partition>> {
        let ctx = &self.ctx;
        // One report for each partition: a read error of one must not count for another one
        // that only lacks space.
        let mut report = StartReport::default();
        let mut opened = self
            .logs
            .open_partition(topic, entry, index, &mut report)
            .await;
        if !report.unreadable.is_empty()
            && !report.has_unknown_format
            && self.may_discard_replica(topic, index)
        {
            let name = partition_name(&topic.name, index);
            warn!(
                ctx.runtime,
                topic = %name.topic,
                partition = name.partition,
                "partition {name} cannot be read: replicating it again from another broker"
            );
            ctx.runtime.mark("replica.unreadable-replaced");
            // Moves the old files out of the way. They stay on disk until deleted
            // partitions are removed.
            let dir = (name, topic.id);
            ctx.data_dir.delete_partitions(&[dir]).await;
            // Otherwise, after a crash, recovery would expect the old log's records in the
            // new one.
            self.logs.write_checkpoint().await;
            opened = self
                .logs
                .open_partition(topic, entry, index, &mut report)
                .await;
        }
        opened
    }

    /// Whether the unreadable local replica may be discarded and replicated again.
    ///
    /// Another broker must be the leader, and this replica must be in neither the ISR nor the ELR:
    /// the controller removed it when the read error was reported. The rest of the disk must work.
    fn may_discard_replica(&self, topic: &Topic, index: usize) -> bool {
        let (state, me) = (&topic.partitions[index], self.ctx.metadata.broker());
        let mut candidates = state.in_sync.iter().chain(&state.eligible);
        let has_other_leader = state.leader.is_some_and(|leader| leader != me);
        has_other_leader
            && candidates.all(|replica| *replica != me)
            && self.ctx.data_dir.is_readable()
    }
}
