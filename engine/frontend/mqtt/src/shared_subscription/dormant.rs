//! Charges the stored groups that have no connected member.
//!
//! A group outlives the sessions of its members until the sweep visits it, so the limits on sessions
//! do not bound the groups. A new coordinator learns the amounts from that sweep.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::{Charge, Lock, Table};
use highwater_types::Principal;

use super::{Coordinator, weight};

/// The groups that were left stored when their dispatchers on this broker ended.
#[derive(Default)]
pub(super) struct DormantGroups {
    /// By filter, each with the monotonic time of its expiry.
    groups: Lock<BTreeMap<String, (Coordinator, Duration, Charge)>>,
}

/// What a dispatcher leaves stored.
pub(super) struct DormantGroup {
    /// The user of one member.
    pub(super) owner: Principal,
    pub(super) snapshot_len: usize,
    pub(super) coordinator: Coordinator,
    pub(super) expires_at: Duration,
}

impl DormantGroups {
    /// Whether the group of `filter` is stored. It then keeps its charge until the next [`Self::set`].
    pub(super) fn resume(&self, filter: &str) -> bool {
        let mut groups = self.groups.lock();
        let group = groups.get_mut(filter);
        group
            .map(|(_, expires_at, _)| *expires_at = Duration::MAX)
            .is_some()
    }

    /// Records what is stored for `filter`; `None` if its group has ended.
    pub(super) fn set(&self, table: &Table, filter: &str, group: Option<DormantGroup>) {
        let mut groups = self.groups.lock();
        groups.remove(filter);
        if let Some(it) = group {
            let charge = table.charge(&it.owner, weight(filter) + it.snapshot_len);
            groups.insert(filter.to_owned(), (it.coordinator, it.expires_at, charge));
        }
    }

    /// Releases the groups that have expired, or that another coordinator has.
    pub(super) fn expire(&self, now: Duration, is_current: impl Fn(Coordinator) -> bool) {
        let mut known = BTreeMap::new();
        self.groups
            .lock()
            .retain(|_, (coordinator, expires_at, _)| {
                now < *expires_at
                    && *known
                        .entry(*coordinator)
                        .or_insert_with_key(|it| is_current(*it))
            });
    }
}
