//! Changes that depose a healthy partition leader, which must be prepared first.
//!
//! A command that makes such a change is rolled back, waits until the followers of those leaders have
//! caught up, and runs again. It has proposed nothing until then, so other commands do not wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_runtime::task::LocalBoxFuture;
use highwater_types::{BrokerId, LeaderEpoch, TopicIdPartition};

/// How long the followers may take to catch up. A third of the time limit of a metadata change.
pub const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// For each healthy leader, the partitions that it loses and the leader epochs of its successors.
pub type LeaderTransfers = BTreeMap<BrokerId, Vec<(TopicIdPartition, LeaderEpoch)>>;

/// Makes leaders ready to be deposed without a loss of records.
pub trait LeaderPreparer: Send + Sync + 'static {
    /// Completes when the leaders are ready, or at `deadline` on the monotonic clock. Returns whether they are.
    fn prepare<'a>(
        &'a self,
        transfers: &'a LeaderTransfers,
        deadline: Duration,
    ) -> LocalBoxFuture<'a, bool>;
}

/// Whether `prepared` includes all of `wanted`.
pub(crate) fn includes(prepared: &LeaderTransfers, wanted: &LeaderTransfers) -> bool {
    wanted.iter().all(|(leader, partitions)| {
        let ready = BTreeSet::from_iter(prepared.get(leader).into_iter().flatten());
        partitions.iter().all(|partition| ready.contains(partition))
    })
}
