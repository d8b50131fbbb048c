//! What a member does with its partitions, and whether the coordinator must let it.

use highwater_sim_runtime::chance;

use super::member::{Holding, Member};
use crate::history::TopicPartition;
use crate::workloads::groups::clients::group_client::TransactionEnd;
use crate::workloads::groups::committed_offset::Sender;

/// The transactional id of each member, which limits their number.
pub(crate) const TRANSACTIONAL_IDS: [&str; 6] =
    ["job-0", "job-1", "job-2", "job-3", "job-4", "job-5"];

impl Member {
    /// Consumes a partition that the member holds and commits the position, or fetches its offset.
    /// Sometimes uses a revoked partition with the epoch of that time, as a delayed request does.
    pub async fn use_offsets(&mut self) {
        let epoch = self.client.epoch;
        let nth = self.below(self.owned.len().max(1));
        let held = self.owned.iter().nth(nth);
        let held = held.map(|(&partition, &index)| Holding {
            partition,
            index,
            epoch,
        });
        let stale = self.revoked.filter(|it| it.epoch < epoch);
        let Some(holding) = stale.filter(|_| chance(&mut self.rng, 300)).or(held) else {
            return;
        };
        let Some(topic_partition) = self.group.partition(holding.partition) else {
            return;
        };
        if chance(&mut self.rng, 750) {
            if holding.epoch == epoch {
                self.client.poll(topic_partition).await;
            }
            return self.commit(topic_partition, holding).await;
        }
        // Only a consumer group validates the member of an OffsetFetch request.
        let sender = if self.client.is_classic {
            Sender::Standalone
        } else if holding.epoch == epoch {
            Sender::OwnerUntil(self.lease_end)
        } else if self.group.plan.is_consumer_only() && self.has_lease() {
            Sender::FormerOwner
        } else {
            Sender::Unknown
        };
        let _ = self
            .client
            .fetch_offset(topic_partition, holding.epoch, sender)
            .await;
    }

    async fn commit(&mut self, partition: TopicPartition, holding: Holding) {
        let sender = self.committer(holding);
        let client = &mut self.client;
        let may_transact = self.plan.is_transactional && !self.run.plan.keyed_topics.is_empty();
        let result = if may_transact && chance(&mut self.rng, 400) {
            let id = TRANSACTIONAL_IDS[self.number];
            let end = if chance(&mut self.rng, 800) {
                TransactionEnd::Commit
            } else {
                TransactionEnd::Abort
            };
            Box::pin(client.commit_in_transaction(partition, holding.epoch, sender, id, end)).await
        } else {
            client.commit(partition, holding.epoch, sender).await
        };
        if result.is_err_and(|it| client.is_rejection(it)) {
            self.run.marks.add(match sender {
                Sender::FormerOwner => "workload.former-owner-rejected",
                _ => "workload.group-commit-fenced",
            });
        }
    }

    fn committer(&self, holding: Holding) -> Sender {
        let group = &self.group;
        let successor = (group.ownerships.borrow()).successor(holding.partition, holding.index);
        // A downgrade changes the generation of a classic member without a rebalance.
        let knows_epoch = !self.client.is_classic || group.plan.is_basic_classic();
        let loss_count = group.run.coordinator_losses.get();
        if group.generations.borrow().keys().next_back() > Some(&(loss_count, holding.epoch)) {
            Sender::Fenced
        } else if successor.is_some() && loss_count > 0 {
            // A restored group may be in the generation in which this member was the owner.
            Sender::Unknown
        } else if successor.is_some() {
            Sender::FormerOwner
        } else if knows_epoch && holding.epoch == self.client.epoch {
            Sender::OwnerUntil(self.lease_end)
        } else {
            Sender::Unknown
        }
    }
}
