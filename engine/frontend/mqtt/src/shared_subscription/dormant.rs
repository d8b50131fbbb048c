//! Charges the stored groups that have no connected member.
//!
//! A group outlives the sessions of its members until the sweep visits it, so the limits on sessions
//! do not bound the groups. A new coordinator learns the amounts from that sweep.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::{Charge, Lock, ShareMonitor, Table};
use highwater_types::{Principal, Resource, ShareExceeded};

use super::Coordinator;

const DORMANT_BYTES: Resource = Resource {
    name: "mqtt_dormant_group_bytes",
    limit: "mqtt.max.shared.groups",
};
/// The limit is this many bytes for each of `mqtt.max.shared.groups`.
const LIMIT_BYTES_PER_GROUP: usize = 8 << 10;
/// The memory of a stored group, without its filter and its snapshot.
const GROUP_BYTES: usize = 512;

/// The groups that were left stored when their dispatchers on this broker ended.
pub(super) struct DormantGroups {
    pool: Table,
    bytes_max: usize,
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
    pub(super) fn new(groups_max: usize, monitor: &ShareMonitor) -> Self {
        Self {
            pool: Table::new(DORMANT_BYTES, monitor),
            bytes_max: groups_max * LIMIT_BYTES_PER_GROUP,
            groups: Lock::default(),
        }
    }

    /// Decides whether `principal` may start the group of `filter`. A stored one can always resume.
    pub(super) fn admit(&self, principal: &Principal, filter: &str) -> Result<(), ShareExceeded> {
        if self.groups.lock().contains_key(filter) {
            return Ok(());
        }
        self.pool
            .with(|it| it.admit_after_overshoot(principal, GROUP_BYTES, self.bytes_max))
    }

    /// Records what is stored for `filter`; `None` if its group has ended.
    pub(super) fn set(&self, filter: &str, group: Option<DormantGroup>) {
        let mut groups = self.groups.lock();
        groups.remove(filter);
        if let Some(it) = group {
            let charge = self
                .pool
                .charge(&it.owner, GROUP_BYTES + 2 * filter.len() + it.snapshot_len);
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
