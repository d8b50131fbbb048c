//! Retries offline partitions: those that could not be created or opened because of a full disk or
//! a read error.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_metadata::state::Topic;
use highwater_runtime::{info, warn};

use crate::Broker;
use crate::catalog::{HostedPartition, TopicEntry};
use crate::lifecycle::start::StartReport;
use crate::publisher::topics::partition_name;

impl Broker {
    /// Tries to open every assigned replica that is offline.
    pub(crate) async fn retry_offline_partitions(self: &Arc<Self>) {
        let result =
            |entry: &Arc<TopicEntry>| entry.partitions.iter().any(HostedPartition::is_offline);
        if self.disk_is_full() || !self.catalog().topics().any(result) {
            return;
        }
        // Blocks topic creation and deletion in the meantime.
        let _turn = self.metadata.changes().await;
        if self.stopping.load(Ordering::Acquire) {
            return;
        }
        let (state, catalog) = (self.metadata.state(), self.catalog());
        for entry in catalog.topics().filter(|entry| result(entry)) {
            let Some(topic) = state.topic_by_id(entry.id) else {
                continue;
            };
            let mut filled = TopicEntry::clone(entry);
            for index in 0..filled.partitions.len() {
                if !filled.partitions[index].is_offline() {
                    continue;
                }
                // One report for each partition: a read error of one must not count for another one
                // that only lacks space.
                let mut report = StartReport::default();
                let mut opened = self.open_partition(topic, entry, index, &mut report).await;
                if !report.unreadable.is_empty() && self.may_discard_replica(topic, index) {
                    let name = partition_name(&topic.name, index);
                    warn!(
                        self.runtime,
                        topic = %name.topic,
                        partition = name.partition,
                        "partition {name} cannot be read: replicating it again from another broker"
                    );
                    self.runtime.mark("replica.unreadable-replaced");
                    // Moves the old files out of the way. They stay on disk until deleted
                    // partitions are removed.
                    let dir = (name, topic.id);
                    self.data_dir.delete_partitions(&[dir]).await;
                    // Otherwise, after a crash, recovery would expect the old log's records in the
                    // new one.
                    self.write_checkpoint().await;
                    opened = self.open_partition(topic, entry, index, &mut report).await;
                }
                if let Some(partition) = opened {
                    partition.sync_now().await;
                    info!(
                        self.runtime,
                        topic = %topic.name,
                        partition = partition.name().partition,
                        "partition {} is now online",
                        partition.name()
                    );
                    self.runtime.mark("partition.reopened");
                    filled.partitions[index] = HostedPartition::Online(partition);
                }
            }
            self.change_catalog(|catalog| catalog.put(filled));
        }
        self.start_fetchers();
        // Followers may have reported their positions before the partition was open.
        self.reapply_positions(|_| true);
        self.frontends
            .notify(|frontend| frontend.leadership_changed());
    }

    /// Whether the unreadable local replica may be discarded and replicated again.
    ///
    /// Another broker must be the leader, and this replica must be in neither the ISR nor the ELR:
    /// the controller removed it when the read error was reported. The rest of the disk must work.
    fn may_discard_replica(&self, topic: &Topic, index: usize) -> bool {
        let (state, me) = (&topic.partitions[index], self.metadata.broker());
        let mut counted = state.in_sync.iter().chain(&state.eligible);
        let is_led = state.leader.is_some_and(|leader| leader != me);
        is_led && counted.all(|one| *one != me) && self.data_dir.is_readable()
    }
}
