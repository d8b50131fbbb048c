//! Which node is the controller, and how far this node has applied its commits.

use highwater_runtime::task::Notified;
use highwater_types::{BrokerId, plant};

use super::Metadata;

impl Metadata {
    /// Whether this node leads the quorum: it is the controller.
    #[must_use]
    pub fn is_controller(&self) -> bool {
        self.controller() == Some(self.broker())
    }

    /// The controller, as far as this node knows.
    #[must_use]
    pub fn controller(&self) -> Option<BrokerId> {
        self.shared.state_machine.lock().leader(self.broker())
    }

    /// The log index of the last commit visible on this node.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.shared.state_machine.lock().applied()
    }

    /// The index of the latest commit published to this broker's partitions, settings and groups;
    /// `None` while newer commits are still being published.
    #[must_use]
    pub fn published(&self) -> Option<u64> {
        self.shared.state_machine.published()
    }

    /// Whether a commit after `index` takes a partition leadership from `broker`. Pending proposals
    /// count, because the other voters may have committed them. So does any commit that this node
    /// has only as part of a snapshot.
    #[must_use]
    pub fn is_deposed_after(&self, broker: BrokerId, index: u64) -> bool {
        let inner = self.shared.state_machine.lock();
        let is_in_snapshot = inner.snapshot_index > index;
        plant!("lease-ignores-snapshot" => let is_in_snapshot = false);
        is_in_snapshot || inner.is_deposed_after(broker, index)
    }

    /// Signals that committed changes have been published on this broker, waking the callers of
    /// [`Metadata::next_event`].
    pub fn notify_published(&self) {
        self.shared.state_machine.lock().wake();
    }

    /// Waits for the next metadata event: a commit, its publication on this broker, a controller
    /// change, or a disk failure or recovery.
    ///
    /// The wait begins with this call, not with the first poll.
    pub fn next_event(&self) -> Notified {
        self.shared.state_machine.lock().wait()
    }

    /// Waits until `condition` holds. It is checked at once, and after each metadata event.
    pub async fn wait_until(&self, mut condition: impl FnMut() -> bool) {
        while !condition() {
            let event = self.next_event();
            // The event may have come since the first check.
            if !condition() {
                event.await;
            }
        }
    }
}
