//! The metadata publisher: applies committed changes to this broker's partitions, in commit order.

pub(crate) mod change_log;
pub(crate) mod mismatch_log;
pub(crate) mod no_effect_log;
pub(crate) mod topics;

use std::sync::Arc;

use highwater_metadata::Commit;
use highwater_runtime::task::oneshot;

use crate::Broker;

impl Broker {
    /// Applies committed metadata changes. Returns when all that were committed before the call
    /// have taken effect.
    ///
    /// The work runs in its own task, so a client disconnect cannot leave a topic half created.
    pub async fn publish_metadata(self: &Arc<Self>) {
        let (done, acted) = oneshot::channel();
        let broker = Arc::clone(self);
        self.runtime.spawn("metadata-changes", async move {
            let mut changes = broker.metadata.changes().await;
            loop {
                let commits: Vec<Commit> = std::iter::from_fn(|| changes.next_commit()).collect();
                if commits.is_empty() {
                    break;
                }
                broker.apply(&commits).await;
                broker.mismatch_log.check(&broker);
            }
            drop(changes);
            // Wakes the heartbeat task, which reports the progress. The controller responds to
            // admin requests only after all live brokers have applied the change.
            broker.metadata.notify_published();
            // The caller may have been cancelled; the changes have taken effect regardless.
            let _ = done.send(());
        });
        // The sender is dropped only with the whole process.
        let _ = acted.await;
    }
}
