//! The members that must poll, kept for the [`crate::peer::WatchMembers`] request of their core.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{Lock, Runtime};

/// By watcher id. A notification may be lost: the member's next heartbeat repeats it.
#[derive(Default)]
pub(super) struct Notifications(Lock<BTreeMap<u64, Pending>>);

#[derive(Default)]
struct Pending {
    members: BTreeSet<u64>,
    /// Dropping it wakes the request.
    request: Option<oneshot::Sender<()>>,
    /// Whether this was there at the last [`Notifications::expire`].
    is_old: bool,
}

impl Notifications {
    /// Adds pairs of a watcher id and a member id.
    pub(super) fn add(&self, members: impl Iterator<Item = (u64, u64)>) {
        for (watcher, member) in members {
            let mut all = self.0.lock();
            let pending = all.entry(watcher).or_default();
            pending.members.insert(member);
            pending.request = None;
        }
    }

    /// Removes the members of `watcher`. If there are none, waits up to `wait` for one.
    pub(super) async fn take(&self, runtime: &Runtime, watcher: u64, wait: Duration) -> Vec<u64> {
        let (sender, added) = oneshot::channel();
        {
            let mut all = self.0.lock();
            let pending = all.entry(watcher).or_default();
            pending.request = pending.members.is_empty().then_some(sender);
        }
        timeout(runtime, wait, added).await;
        let pending = self.0.lock().remove(&watcher).unwrap_or_default();
        pending.members.into_iter().collect()
    }

    /// Drops what no watcher has taken since the previous call.
    pub(super) fn expire(&self) {
        self.0
            .lock()
            .retain(|_, it| !std::mem::replace(&mut it.is_old, true));
    }
}
