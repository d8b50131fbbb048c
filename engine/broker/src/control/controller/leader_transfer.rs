//! Planned changes of partition leaders: shutdowns, drains, elections and reassignments.
//!
//! The controller deposes a healthy leader only after that leader has stopped accepting acks=1
//! batches, the ISR has the earlier ones, and its push links have stored their progress. After a
//! timeout, an operator's request fails. A shutdown then leaves the partition to the most complete
//! follower. Any other change is an ordinary failover. Both may lose acks=1 records.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use highwater_metadata::{CATCH_UP_TIMEOUT, LeaderPreparer, LeaderTransfers};
use highwater_protocol_peer::{Handlers, PrepareTransfer};
use highwater_runtime::task::{LocalBoxFuture, join_all, timeout};
use highwater_runtime::{Backoff, interval, warn};
use highwater_types::{BrokerId, LeaderEpoch, TopicIdPartition, plant};

use crate::base::context::BrokerContext;

/// How long a stopping leader waits for the ISR to shrink to its most complete followers.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(3);

/// A service outside the core that has state to store before this broker gives up a partition.
pub trait TransferParticipant: Send + Sync + 'static {
    /// Announces that other brokers will lead `partitions` in the given epochs. Returns whether the
    /// service is ready; if not, it is called again. It may be called on any core, and must not block.
    fn prepare_transfer(&self, partitions: &[(TopicIdPartition, LeaderEpoch)]) -> bool;
}

/// Both sides of [`PrepareTransfer`].
pub(crate) struct TransferPreparer {
    ctx: Arc<BrokerContext>,
    participant: OnceLock<Weak<dyn TransferParticipant>>,
}

impl TransferPreparer {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            participant: OnceLock::new(),
        })
    }

    pub(crate) fn set_participant(&self, participant: Weak<dyn TransferParticipant>) {
        let result = self.participant.set(participant);
        assert!(result.is_ok(), "the transfer participant is set twice");
    }

    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, PrepareTransfer(partitions)| {
            let catalog = this.ctx.catalog();
            let participant = this.participant.get().and_then(Weak::upgrade);
            let mut is_ready =
                participant.is_none_or(|participant| participant.prepare_transfer(&partitions));
            for (key, next) in partitions {
                if let Some(partition) = catalog.with_key(key) {
                    is_ready &= partition.prepare_transfer(next, this.ctx.session_timeout());
                }
            }
            plant!("transfer-ignores-followers" => is_ready = true);
            Ok(is_ready)
        });
    }

    /// Prepares the partitions that this broker leads, before it requests a controlled shutdown.
    /// The controller cannot delay its response to that heartbeat for long.
    pub(crate) async fn prepare_shutdown(&self) {
        let metadata = &self.ctx.metadata;
        let me = metadata.broker();
        let led_partitions = metadata
            .state()
            .all_partitions()
            .filter(|(_, partition)| partition.leader == Some(me) && partition.in_sync.len() > 1)
            .map(|(key, partition)| (key, partition.leader_epoch.next()))
            .collect();
        let (runtime, transfers) = (
            &self.ctx.runtime,
            LeaderTransfers::from([(me, led_partitions)]),
        );
        let deadline = runtime.mono() + CATCH_UP_TIMEOUT;
        if self.wait_for_leaders(&transfers, deadline).await {
            return;
        }
        let deadline = runtime.mono() + SHRINK_TIMEOUT;
        while !self.keep_most_complete(&transfers[&me]) && runtime.mono() < deadline {
            runtime.mark("transfer.isr-shrunk");
            runtime.sleep(interval::RETRY).await;
        }
    }

    /// Returns whether the ISR of each of `partitions` has only its most complete followers.
    fn keep_most_complete(&self, partitions: &[(TopicIdPartition, LeaderEpoch)]) -> bool {
        let (catalog, mut is_done) = (self.ctx.catalog(), true);
        for (key, next) in partitions {
            if let Some(partition) = catalog.with_key(*key) {
                // It goes on rejecting acks=1 batches.
                partition.prepare_transfer(*next, self.ctx.session_timeout());
                is_done &= partition.keep_most_complete();
            }
        }
        is_done
    }

    /// Returns whether the followers of all `transfers` caught up before `deadline`.
    async fn wait_for_leaders(&self, transfers: &LeaderTransfers, deadline: Duration) -> bool {
        let runtime = &self.ctx.runtime;
        // A leader that is ready is asked again too, so that it keeps rejecting acks=1 batches.
        let calls = || {
            let calls = transfers
                .iter()
                .map(|(id, partitions)| self.is_ready(*id, PrepareTransfer(partitions.clone())));
            join_all(calls.collect())
        };
        let ready = async {
            let mut backoff = Backoff::FAILOVER;
            while calls().await.contains(&false) {
                runtime.mark("transfer.followers-behind");
                backoff.wait(runtime).await;
            }
        };
        let left = deadline.saturating_sub(runtime.mono());
        let is_ready = !left.is_zero() && timeout(runtime, left, ready).await.is_some();
        if !is_ready {
            runtime.mark("transfer.overdue");
            let leaders = Vec::from_iter(transfers.keys().map(|id| id.0));
            warn!(
                runtime,
                "the followers and links of brokers {leaders:?} are not ready for new leaders. An operator's \
                 request fails; any other change may lose the latest acks=1 records, and make push links \
                 repeat records"
            );
        }
        is_ready
    }

    /// A leader that is unreachable is not waited for.
    fn is_ready(&self, leader: BrokerId, request: PrepareTransfer) -> LocalBoxFuture<'_, bool> {
        Box::pin(async move {
            self.ctx
                .call(leader, request, self.ctx.session_timeout())
                .await
                .unwrap_or(true)
        })
    }
}

impl LeaderPreparer for TransferPreparer {
    fn prepare<'a>(
        &'a self,
        transfers: &'a LeaderTransfers,
        deadline: Duration,
    ) -> LocalBoxFuture<'a, bool> {
        Box::pin(self.wait_for_leaders(transfers, deadline))
    }
}
