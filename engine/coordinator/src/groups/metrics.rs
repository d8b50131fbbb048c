//! What the group coordinator reports for metrics.

use std::sync::Arc;

use super::{Coordinator, GroupState, GroupType};

/// Why a rebalance started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceReason {
    /// A new member joined.
    Join,
    /// A known member joined again, or a subscription or a subscribed topic changed.
    Rejoin,
    /// A member left.
    Leave,
    /// A member missed its session timeout or its rebalance timeout.
    Timeout,
    /// The assignment could not be written.
    WriteFailure,
}

impl RebalanceReason {
    /// The label of each reason, in the order of the variants.
    pub const ALL: [&str; 5] = ["join", "rejoin", "leave", "timeout", "write_failure"];
}

/// A snapshot of one group.
#[derive(Clone, Debug)]
pub struct GroupSample {
    /// The group id.
    pub id: Arc<str>,
    /// The group's type.
    pub group_type: GroupType,
    /// The group's state.
    pub state: GroupState,
    /// The number of members.
    pub member_count: usize,
    /// The rebalances since the coordinator was loaded, indexed by [`RebalanceReason`].
    pub rebalances: [u64; RebalanceReason::ALL.len()],
}

impl Coordinator {
    /// A snapshot of each group.
    pub fn samples(&self) -> impl Iterator<Item = GroupSample> {
        self.groups.values().map(|group| GroupSample {
            id: Arc::clone(&group.id),
            group_type: group.group_type(),
            state: group.visible_state(),
            member_count: group.member_count(),
            rebalances: std::array::from_fn(|reason| {
                let consumer = group.consumer.as_ref();
                group.rebalances[reason] + consumer.map_or(0, |it| it.rebalances[reason])
            }),
        })
    }
}
