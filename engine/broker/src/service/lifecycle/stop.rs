//! Clean shutdown: makes all data durable, checkpoints every log, and writes the clean marker last.

use std::sync::Arc;

use highwater_runtime::DiskError;
use highwater_runtime::task::LocalBoxFuture;

use crate::Broker;

impl Broker {
    /// Stops serving, makes all data durable and marks the data directory clean, so that the next
    /// startup scans nothing. Connections that are still open get no more responses.
    ///
    /// # Errors
    /// The marker was not written. No acknowledged data is lost, but the next startup runs
    /// recovery.
    pub fn stop(self: &Arc<Self>) -> LocalBoxFuture<'_, Result<(), DiskError>> {
        Box::pin(async move {
            self.membership.controlled_shutdown().await;
            let ctx = &self.ctx;
            ctx.begin_stop();
            self.scheduler.await_idle().await;
            ctx.frontends.notify(|frontend| frontend.close());
            let _turn = ctx.metadata.changes().await;
            let checkpoints = self.logs.close().await;
            ctx.metadata.quorum().stop().await;
            ctx.data_dir.close(checkpoints).await
        })
    }
}
