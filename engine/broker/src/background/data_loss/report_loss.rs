//! Reports logs that lost fsynced records while this broker was down: the head is missing, the log
//! was truncated at corruption or without a checkpoint, or it cannot be read at all.
//!
//! The replica fetches the missing records from other replicas. Until then it must not be eligible
//! for leadership, or the others would truncate their logs to match it. So this broker reports the
//! loss to the controller before it is unfenced.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_protocol_peer::{ReportLost, ReportUnreadable, Request};
use highwater_runtime::{LogLimiter, error, interval};
use highwater_types::{TopicIdPartition, plant};

use crate::background::repair::Repairer;
use crate::base::context::BrokerContext;
use crate::control::controller_client::{CALL_LIMIT, ControllerClient};
use crate::control::publisher::MetadataPublisher;
use crate::replicas::logs::start_report::StartReport;

/// Reports replicas that lack committed records to the controller.
pub(crate) struct LossReporter {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    publisher: Arc<MetadataPublisher>,
    repairer: Arc<Repairer>,
}

impl LossReporter {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        publisher: &Arc<MetadataPublisher>,
        repairer: &Arc<Repairer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            publisher: Arc::clone(publisher),
            repairer: Arc::clone(repairer),
        })
    }

    /// Reports logs that lost their head, may have lost other records, or cannot be read. Returns
    /// once the controller has committed the report, or the broker is stopping.
    pub(crate) async fn report_data_loss(&self, report: &StartReport) {
        let ctx = &self.ctx;
        let has_peers = !ctx.is_single_node();
        plant!("lost-head-unreported" => let has_peers = false);
        if !has_peers {
            // If the file cannot be removed, the next startup removes it.
            let _ = ctx.data_dir.clear_possible_losses().await;
            return;
        }
        if report
            .unreadable
            .iter()
            .any(|partition| ctx.has_other_eligible_replica(partition))
        {
            // The I/O error may have been transient.
            ctx.runtime.sleep(interval::BLOCKED_RETRY).await;
            self.publisher.retry_offline_partitions().await;
        }
        let catalog = ctx.catalog();
        let incomplete = catalog.partitions().filter(|partition| {
            partition.data_loss().has_lost_head
                || (partition.data_loss().lacks_producers && self.may_leave_isr(&partition.key()))
        });
        let lost: BTreeSet<TopicIdPartition> = incomplete
            .map(|partition| partition.key())
            .chain(ctx.data_dir.possible_losses())
            .collect();
        let lost: Vec<TopicIdPartition> = lost.into_iter().collect();
        let count = lost.len();
        if count == 0 {
            // The journal may be corrupt although this broker has no replica any more.
            let _ = ctx.data_dir.clear_possible_losses().await;
        } else if self.report_until_committed(&ReportLost(lost)).await {
            self.client
                .retry_disk_write(|| ctx.data_dir.clear_possible_losses())
                .await;
            ctx.runtime.mark("replica.lost-head");
            error!(
                ctx.runtime,
                "the disk lost, or may have lost, records of {count} partitions or their producer \
                 state: this broker cannot lead them until it has caught up from another replica"
            );
        }
        let catalog = ctx.catalog();
        let is_missing = |partition: &&TopicIdPartition| catalog.with_key(**partition).is_none();
        let unreadable = report.unreadable.iter().filter(is_missing);
        let (replaceable, last_members): (Vec<TopicIdPartition>, Vec<_>) = unreadable
            .copied()
            .partition(|partition| ctx.has_other_eligible_replica(partition));
        for partition in last_members {
            self.log_unreadable_last_member(partition);
        }
        let count = replaceable.len();
        if count > 0
            && self
                .report_until_committed(&ReportUnreadable(replaceable))
                .await
        {
            ctx.runtime.mark("replica.unreadable");
            error!(
                ctx.runtime,
                "cannot open {count} partitions: other brokers lead them"
            );
        }
    }

    /// Tells the operator how to continue with a replica outside the ISR and ELR, if there is one.
    fn log_unreadable_last_member(&self, TopicIdPartition { topic, partition }: TopicIdPartition) {
        let state = self.ctx.metadata.state();
        let known = state.partition_by_id(TopicIdPartition::new(topic, partition));
        let has_others = known.is_some_and(|known| known.replicas.len() > 1);
        let Some(topic) = state.topic_by_id(topic).filter(|_| has_others) else {
            return;
        };
        let name = &topic.name;
        self.ctx.runtime.mark("replica.last-unreadable");
        error!(
            self.ctx.runtime,
            topic = %name,
            partition = partition,
            "partition {name}-{partition} is offline: its log cannot be read, and no other replica \
             is in the ISR or ELR. If the error persists, stop this broker, run `highwater cluster \
             elect {name}:{partition} --unclean`, which may lose records, and start the broker again"
        );
    }

    /// Reports the replicas that must leave the ISR and ELR while the broker runs. Called
    /// periodically, so a failed report is repeated.
    pub(crate) async fn report_incomplete_replicas(&self) {
        let catalog = self.ctx.catalog();
        let leaving = catalog
            .partitions()
            .filter(|partition| partition.data_loss().must_leave_isr);
        let lost: Vec<_> = leaving
            .map(|partition| partition.key())
            .chain(self.blocked_by_corruption())
            .filter(|key| self.may_leave_isr(key))
            .collect();
        drop(catalog);
        if !lost.is_empty() {
            self.ctx.runtime.mark("replica.leaves-isr");
            let _ = self.client.call(ReportLost(lost), CALL_LIMIT).await;
        }
    }

    /// Partitions that this broker leads, whose followers wait for records that are corrupt here,
    /// and that have another live ISR or ELR member. This disk is the faulty one, so that member has
    /// all committed records. A resignation is not enough: the longest log would be elected again.
    fn blocked_by_corruption(&self) -> BTreeSet<TopicIdPartition> {
        let (state, me, catalog) = (
            self.ctx.metadata.state(),
            self.ctx.metadata.broker(),
            self.ctx.catalog(),
        );
        let is_live = |id| id != me && state.broker(id).is_some_and(|broker| !broker.fenced);
        let mut blocked = self.repairer.unrepaired_partitions();
        blocked.retain(|key| {
            let known = state.partition_by_id(*key);
            known.is_some_and(|known| known.isr_and_elr().any(is_live))
                && catalog
                    .with_key(*key)
                    .is_some_and(|partition| partition.unreplicable_offset().is_some())
        });
        blocked
    }

    /// Whether both this and another replica are in the ISR or ELR.
    fn may_leave_isr(&self, partition: &TopicIdPartition) -> bool {
        let (state, me) = (self.ctx.metadata.state(), self.ctx.metadata.broker());
        let known = state.partition_by_id(*partition);
        known.is_some_and(|known| known.is_in_isr_or_elr(me) && known.isr_and_elr().count() > 1)
    }

    /// Retries `request` until the controller has committed it. Returns false if the broker is stopping.
    ///
    /// It never gives up: this broker would then be unfenced as if its replicas had all committed records.
    async fn report_until_committed(&self, request: &impl Request) -> bool {
        let runtime = &self.ctx.runtime;
        let mut log_at = runtime.mono() + LogLimiter::INTERVAL;
        loop {
            let failure = match self.client.call(request.clone(), CALL_LIMIT).await {
                Ok(Ok(_)) => return true,
                Ok(Err(rejection)) => rejection.to_string(),
                Err(error) => error.to_string(),
            };
            if self.ctx.is_stopping() {
                return false;
            }
            if runtime.mono() >= log_at {
                log_at = runtime.mono() + LogLimiter::INTERVAL;
                error!(
                    runtime,
                    "this broker stays fenced until the controller has recorded its data loss, which \
                     keeps failing: {failure}. Check the controller, and the network to it"
                );
            }
            self.client.back_off().await;
        }
    }
}
