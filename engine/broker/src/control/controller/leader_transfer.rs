//! Planned changes of partition leaders: shutdowns, drains, elections and reassignments.
//!
//! The controller deposes a healthy leader only after that leader has stopped accepting acks=1
//! batches and the ISR has the earlier ones. Nothing is stored: after a timeout or a crash, the change
//! is an ordinary failover, which may lose acks=1 records.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::LeaderTransfers;
use highwater_protocol_peer::{Handlers, PrepareTransfer};
use highwater_runtime::task::{LocalBoxFuture, join_all, select_biased};
use highwater_runtime::warn;
use highwater_types::{BrokerId, plant};

use crate::base::context::BrokerContext;

/// How long the followers may take to catch up. A third of the time limit of a metadata change.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Both sides of [`PrepareTransfer`].
pub(crate) struct TransferPreparer {
    ctx: Arc<BrokerContext>,
    /// Has one more reference for each guard of [`TransferPreparer::expedite`].
    urgent_changes: Arc<()>,
}

impl TransferPreparer {
    pub(crate) fn new(ctx: &Arc<BrokerContext>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            urgent_changes: Arc::default(),
        })
    }

    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(self, async |this, _, PrepareTransfer(partitions)| {
            let catalog = this.ctx.catalog();
            let mut is_ready = true;
            for (key, next) in partitions {
                if let Some(partition) = catalog.with_key(key) {
                    is_ready &= partition.prepare_transfer(next, this.ctx.session_timeout());
                }
            }
            plant!("transfer-ignores-followers" => is_ready = true);
            Ok(is_ready)
        });
    }

    /// Prepares the leaders for each change that this node proposes as the controller.
    pub(crate) async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        let prepare = async |transfers| {
            let began = ctx.runtime.mono();
            let is_overdue = || {
                let is_urgent = Arc::strong_count(&self.urgent_changes) > 1;
                !ctx.metadata.is_controller()
                    || (is_urgent && ctx.runtime.mono() >= began + ctx.session_timeout() / 4)
            };
            self.prepare(&transfers, &is_overdue).await;
        };
        ctx.metadata.hold_transfers(prepare).await;
    }

    /// While the guard exists, a transfer delays other metadata changes by at most a quarter of the
    /// session timeout. For changes on which a failover or a broker's lease depends.
    pub(crate) fn expedite(&self) -> Arc<()> {
        Arc::clone(&self.urgent_changes)
    }

    /// Expedites the transfer in progress, if any, for a change that already waits behind it.
    pub(crate) async fn expedite_pending(&self) {
        let _urgent = self.expedite();
        self.ctx.runtime.sleep(self.ctx.session_timeout() / 4).await;
    }

    /// Prepares this broker's own partitions. The heartbeat that requests the shutdown cannot wait long.
    pub(crate) async fn prepare_shutdown(&self) {
        let metadata = &self.ctx.metadata;
        let me = metadata.broker();
        let led = metadata
            .state()
            .all_partitions()
            .filter(|(_, it)| it.leader == Some(me) && it.in_sync.len() > 1)
            .map(|(key, it)| (key, it.leader_epoch.next()))
            .collect();
        self.prepare(&LeaderTransfers::from([(me, led)]), &|| false)
            .await;
    }

    async fn prepare(&self, transfers: &LeaderTransfers, is_overdue: &dyn Fn() -> bool) {
        let runtime = &self.ctx.runtime;
        let deadline = runtime.mono() + CATCH_UP_TIMEOUT;
        // A leader that is ready is asked again too, so that it keeps rejecting.
        let calls = || {
            let calls = transfers
                .iter()
                .map(|(id, it)| self.is_ready(*id, PrepareTransfer(it.clone())));
            join_all(calls.collect())
        };
        let ready = async {
            while calls().await.contains(&false) {
                runtime.mark("transfer.followers-behind");
                runtime.sleep(POLL_INTERVAL).await;
            }
        };
        let overdue = async {
            while runtime.mono() < deadline && !is_overdue() {
                runtime.sleep(POLL_INTERVAL).await;
            }
            runtime.mark("transfer.overdue");
            let leaders = Vec::from_iter(transfers.keys().map(|id| id.0));
            warn!(
                runtime,
                "moving leaderships from brokers {leaders:?} without waiting longer for their \
                 followers: the latest acks=1 records may be lost"
            );
        };
        select_biased(ready, overdue).await;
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
