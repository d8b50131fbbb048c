//! AlterIsr on the leader: sends ISR changes and resignations to the controller. Kafka:
//! AlterPartitionManager.

use std::sync::Arc;
use std::time::Duration;

use highwater_partition::{AlterIsrOutcome, Partition, ReadySet, Status};
use highwater_protocol_peer::{AlterIsr, AlterIsrErrorCode};
use highwater_runtime::task::{Either, oneshot, select_biased, timeout};
use highwater_runtime::{AlterIsrStep, Observation, interval};
use highwater_types::{BrokerId, IsrChange, Knob, TopicIdPartition, plant};

use crate::background::data_loss::report_loss::LossReporter;
use crate::background::disk_monitor::DiskMonitor;
use crate::base::catalog::{HostedPartition, TopicEntry};
use crate::base::context::BrokerContext;
use crate::control::controller_client::ControllerClient;
use crate::replicas::leadership::Leadership;

/// Timeout for the request to the controller.
const LIMIT: Duration = Duration::from_secs(3);

/// How long a broker with a full disk keeps the leaderships that it gets back after it resigned.
const FULL_PAUSE: Duration = Duration::from_secs(10);

/// The maximum number of ISR changes in one request.
const CHANGES_MAX: Knob<usize> = Knob::new("replication.alter.isr.changes", 10_000);

/// Requests ISR changes for the partitions that this broker leads.
pub(crate) struct IsrUpdater {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    leadership: Arc<Leadership>,
    loss_reporter: Arc<LossReporter>,
    pub(crate) disk_monitor: Arc<DiskMonitor>,
    /// Partitions whose ISR may have to change now.
    isr_changes: Arc<ReadySet>,
}

impl IsrUpdater {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        leadership: &Arc<Leadership>,
        loss_reporter: &Arc<LossReporter>,
        isr_changes: &Arc<ReadySet>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            leadership: Arc::clone(leadership),
            loss_reporter: Arc::clone(loss_reporter),
            disk_monitor: DiskMonitor::new(ctx, client),
            isr_changes: Arc::clone(isr_changes),
        })
    }

    /// Sends proposed ISR changes to the controller until the broker stops: immediately when a
    /// follower has caught up, otherwise every [`interval::TICK`], because a lagging follower
    /// triggers no notification.
    pub(crate) async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        let mut swept = ctx.runtime.mono();
        let mut full_at = None;
        let mut slow_request: Option<oneshot::Receiver<()>> = None;
        while !ctx.is_stopping() {
            let left = (swept + interval::TICK).saturating_sub(ctx.runtime.mono());
            timeout(&ctx.runtime, left, self.isr_changes.notified()).await;
            let notified = self.isr_changes.take();
            let catalog = ctx.catalog();
            let mut proposals = Vec::new();
            let state = ctx.metadata.state();
            // The controller rejects the whole change if it includes a fenced or leaving broker.
            let may_join = |id| {
                let broker = state.broker(id);
                broker.is_some_and(|broker| !broker.leaving && !broker.fenced)
            };
            let proposal_of = |partition: &Arc<Partition>| {
                let mut degraded = state.degraded_replicas(partition.key());
                degraded.extend(ctx.budget.followers_without_room(partition.key()));
                degraded.sort();
                degraded.dedup();
                let change = partition.next_isr_change(&degraded, may_join)?;
                Some((Arc::clone(partition), change))
            };
            let is_sweep = ctx.runtime.mono() >= swept + interval::TICK;
            if is_sweep {
                swept = ctx.runtime.mono();
                proposals.extend(
                    catalog
                        .partitions()
                        .filter_map(proposal_of)
                        .take(CHANGES_MAX.get()),
                );
            } else {
                let partitions = notified.iter().filter_map(|key| catalog.with_key(*key));
                proposals.extend(partitions.filter_map(proposal_of).take(CHANGES_MAX.get()));
            }
            drop(catalog);
            if is_sweep {
                self.disk_monitor.check();
                // Other brokers may be full too and hand the leaderships back. The pause keeps them
                // from bouncing between brokers.
                let is_due = full_at.is_none_or(|at| swept >= at + FULL_PAUSE);
                let is_full = ctx.disk_space.is_low() && is_due;
                let lacks_budget_room = ctx.budget.exceeds_volume() && is_due;
                if is_full || lacks_budget_room {
                    full_at = Some(swept);
                }
                self.resign_from_unwritable(&|entry| {
                    is_full || lacks_budget_room && entry.settings.is_in_budget
                })
                .await;
                self.loss_reporter.report_incomplete_replicas().await;
            }
            if proposals.len() == CHANGES_MAX.get() {
                // More may be due, and producers wait for each follower that stays in an ISR.
                swept = swept.saturating_sub(interval::TICK);
            }
            if !proposals.is_empty() {
                let this = Arc::clone(&self);
                let (sender, mut completed) = oneshot::channel::<()>();
                ctx.runtime.spawn("alter-isr", async move {
                    this.submit_isr_changes(proposals).await;
                    drop(sender);
                });
                // Changes that arise meanwhile share the next request. But a request that deposes this
                // broker waits for its followers, and the other partitions must not wait with it.
                if timeout(&ctx.runtime, interval::TICK, &mut completed)
                    .await
                    .is_none()
                {
                    // If two requests are slow, the controller probably is, and more would not help.
                    slow_request = match slow_request.take() {
                        None => Some(completed),
                        Some(mut earlier) => {
                            match select_biased(&mut earlier, &mut completed).await {
                                Either::First(_) => Some(completed),
                                Either::Second(_) => Some(earlier),
                            }
                        }
                    };
                }
            }
        }
    }

    /// Raises leader epochs until every log accepts its leadership, and skips the producer ids that
    /// the logs contain. After a restore, a single-node broker's metadata can be older than its
    /// logs.
    pub(crate) async fn advance_metadata_past_logs(&self) {
        let ctx = &self.ctx;
        let catalog = ctx.catalog();
        let end = ctx.metadata.producer_ids_end();
        let newest =
            |partition: &Arc<Partition>| partition.with_log(|log| log.producers().newest(end));
        if let Some(newest) = catalog.partitions().filter_map(newest).max() {
            // If this commit fails, the disk accepts no records either.
            let _ = ctx.metadata.skip_producer_ids(newest).await;
        }
        drop(catalog);
        loop {
            let catalog = ctx.catalog();
            // A replica whose log has a newer epoch than the metadata has resigned, and each
            // resignation bumps the leader epoch.
            let resigned: Vec<_> = catalog
                .partitions()
                .filter_map(|partition| {
                    Some((
                        Arc::clone(partition),
                        partition.next_isr_change(&[], |_| true)?,
                    ))
                })
                .collect();
            let changes: Vec<_> = resigned
                .iter()
                .map(|(_, change)| IsrChange::clone(change))
                .collect();
            let altered = ctx.metadata.alter_isr(ctx.metadata.broker(), &changes);
            if resigned.is_empty() || altered.await.is_err() {
                return;
            }
            let state = ctx.metadata.state();
            for (partition, _) in resigned {
                if let Some(committed) = state.partition(partition.name()) {
                    partition.apply_partition_state(committed, state.tier(partition.key()));
                }
            }
        }
    }

    /// Resigns from partitions that this broker leads but cannot write to.
    async fn resign_from_unwritable(&self, is_full: &dyn Fn(&TopicEntry) -> bool) {
        let changes = self.unwritable_resignations(is_full);
        if !changes.is_empty() {
            self.ctx.runtime.mark("partition.unwritable-resigned");
            // The metadata shows the result. If nothing changed, the next periodic check retries.
            let _ = self.send_alter_isr(changes).await;
        }
    }

    /// Returns resignations for partitions that another live replica can lead: those that could not
    /// be opened, and all of a topic for which the disk `is_full`.
    fn unwritable_resignations(&self, is_full: &dyn Fn(&TopicEntry) -> bool) -> Vec<IsrChange> {
        let (state, me) = (self.ctx.metadata.state(), self.ctx.metadata.broker());
        let is_other_unfenced =
            |id: &BrokerId| *id != me && state.broker(*id).is_some_and(|broker| !broker.fenced);
        let catalog = self.ctx.catalog();
        let has_offline_replica =
            |entry: &&Arc<TopicEntry>| entry.partitions.iter().any(HostedPartition::is_offline);
        // A partition that resigned on its own may have lost records with its disk.
        let has_complete_log = |hosted: &HostedPartition| {
            let replica = hosted.online();
            replica.is_some_and(|partition| {
                partition.is_leader() && partition.status() == Status::Online
            })
        };
        let mut changes = Vec::new();
        for entry in catalog
            .topics()
            .filter(|entry| is_full(entry) || has_offline_replica(entry))
        {
            let known = state.topic_by_id(entry.id);
            let known = known.iter().flat_map(|topic| &topic.partitions);
            for ((hosted, known), partition) in entry.partitions.iter().zip(known).zip(0..) {
                let is_offline = hosted.is_offline();
                let mut eligible = known.eligible.iter().filter(|_| is_offline);
                let has_successor =
                    known.in_sync.iter().any(is_other_unfenced) || eligible.any(is_other_unfenced);
                let others = known.in_sync.iter().filter(|id| **id != me);
                if known.leader == Some(me) && (is_full(entry) || is_offline) && has_successor {
                    changes.push(IsrChange {
                        topic: entry.id,
                        partition,
                        leader_epoch: known.leader_epoch,
                        partition_epoch: known.partition_epoch,
                        // An empty ISR tells the controller that this log may lack records.
                        in_sync: if has_complete_log(hosted) {
                            others.map(|id| (*id, IsrChange::ALREADY_IN_ISR)).collect()
                        } else {
                            Vec::new()
                        },
                    });
                }
            }
        }
        changes.truncate(CHANGES_MAX.get());
        changes
    }

    /// Confirms with the controller that this broker still leads the partition. Sends a no-op ISR
    /// change, which the controller accepts only from the current leader.
    pub(crate) async fn confirm_leadership(&self, key: TopicIdPartition) -> bool {
        // No other broker can lead it. The controller would reject the change for good if a disk
        // error has kept this incarnation out of the metadata.
        if self.ctx.is_single_node() {
            return true;
        }
        let state = self.ctx.metadata.state();
        let topic = state.topic_by_id(key.topic);
        let Some(known) = topic.and_then(|topic| topic.partitions.get(key.partition as usize))
        else {
            return false;
        };
        let no_op = IsrChange {
            topic: key.topic,
            partition: key.partition,
            leader_epoch: known.leader_epoch,
            partition_epoch: known.partition_epoch,
            in_sync: known
                .in_sync
                .iter()
                .map(|id| (*id, IsrChange::ALREADY_IN_ISR))
                .collect(),
        };
        let responses = self.send_alter_isr(vec![no_op]).await;
        responses.is_some_and(|responses| responses == [Ok(())])
    }

    /// Sends `changes` to the controller and returns the result of each, or `None` if no response
    /// arrived in time.
    async fn send_alter_isr(
        &self,
        changes: Vec<IsrChange>,
    ) -> Option<Vec<Result<(), AlterIsrErrorCode>>> {
        let runtime = &self.ctx.runtime;
        for change in &changes {
            runtime.observe(|| Observation::AlterIsr(change, AlterIsrStep::Sent));
        }
        let requested = self.client.call(AlterIsr(changes.clone()), LIMIT);
        let responses = match requested.await {
            Ok(Ok(responses)) if responses.len() == changes.len() => Some(responses),
            _ => None,
        };
        for (index, change) in changes.iter().enumerate() {
            let step = AlterIsrStep::Completed(responses.as_ref().map(|all| all[index].is_ok()));
            runtime.observe(|| Observation::AlterIsr(change, step));
        }
        let responses = responses?;
        let results = changes.iter().zip(&responses);
        // `Fenced`: the leadership has already ended, but that response was lost.
        let has_leadership_ended =
            |response| matches!(response, &Ok(()) | &Err(AlterIsrErrorCode::Fenced));
        let me = self.ctx.metadata.broker();
        let resignations = results
            .filter(|(change, response)| change.resigns(me) && has_leadership_ended(response));
        self.leadership
            .record_resignations(resignations.map(|(change, _)| change));
        Some(responses)
    }

    async fn submit_isr_changes(&self, proposals: Vec<(Arc<Partition>, IsrChange)>) {
        let ctx = &self.ctx;
        let changes: Vec<IsrChange> = proposals.iter().map(|(_, change)| change.clone()).collect();
        plant!("incarnation-read-late" => let changes = with_current_incarnations(changes, ctx));
        let Some(responses) = self.send_alter_isr(changes).await else {
            ctx.runtime.mark("isr.no-response");
            for (partition, change) in proposals {
                partition.on_alter_isr_outcome(&change, AlterIsrOutcome::NoResponse);
            }
            return;
        };
        if ctx.runtime.buggify("isr.response-delayed") {
            // Rare case: the metadata changes again before the response is processed.
            ctx.runtime.sleep(2 * interval::TICK).await;
        }
        for ((partition, change), response) in proposals.into_iter().zip(responses) {
            let response = match response {
                Ok(()) => AlterIsrOutcome::AwaitMetadata,
                Err(AlterIsrErrorCode::Ineligible) => AlterIsrOutcome::Rejected,
                // Newer metadata is on its way. Until it arrives, both the old and the proposed ISR
                // count.
                Err(
                    AlterIsrErrorCode::Unknown
                    | AlterIsrErrorCode::Fenced
                    | AlterIsrErrorCode::Outdated,
                ) => AlterIsrOutcome::AwaitMetadata,
            };
            if response == AlterIsrOutcome::Rejected {
                ctx.runtime.mark("isr.rejected");
            }
            partition.on_alter_isr_outcome(&change, response);
        }
    }
}

/// Planted bug: reads the incarnations when the request is sent, not when the replicas caught up.
#[cfg(debug_assertions)]
fn with_current_incarnations(mut changes: Vec<IsrChange>, ctx: &BrokerContext) -> Vec<IsrChange> {
    let state = ctx.metadata.state();
    for (id, incarnation) in changes.iter_mut().flat_map(|change| &mut change.in_sync) {
        *incarnation = state
            .broker(*id)
            .map_or(*incarnation, |broker| broker.incarnation);
    }
    changes
}
