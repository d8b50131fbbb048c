//! The server-side assignors: pure functions from subscriptions to a target assignment.

mod balancer;
mod pool;
mod range;
mod simple;
#[cfg(test)]
mod tests;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::TopicId;

/// Partitions by topic. No topic has an empty set.
pub type Assignment = BTreeMap<TopicId, BTreeSet<u32>>;

/// A server-side assignor (`group.remote.assignor`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Balances the number of partitions per member, and moves as few as possible.
    Uniform,
    /// Gives each member a contiguous range of each topic, so that topics with the same partition
    /// count and subscribers are co-partitioned.
    Range,
    /// The assignor of share groups, which may give a partition to several members.
    Simple,
}

/// One member, as an assignor sees it.
#[derive(Clone, Copy, Debug)]
pub struct Subscriber<'a> {
    /// The member id.
    pub id: &'a str,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<&'a str>,
    /// The subscribed topics, all of which have a partition count.
    pub topics: &'a BTreeSet<TopicId>,
    /// The member's previous target assignment. It may contain partitions that no longer exist, and
    /// topics to which the member no longer subscribes.
    pub previous: &'a Assignment,
}

impl Assignor {
    /// The assignors of consumer groups.
    pub const ALL: [Self; 2] = [Self::Uniform, Self::Range];

    /// Returns the name by which clients select the assignor.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
            Self::Simple => "simple",
        }
    }

    /// Returns the assignor called `name`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Returns the target assignment of each of `members`, which are ordered by id, in that order.
    ///
    /// Every partition of a topic that has a subscriber goes to exactly one of its subscribers, or
    /// with [`Self::Simple`] to at least one.
    /// `partition_counts` may contain topics without a subscriber.
    #[must_use]
    pub fn assign(
        self,
        members: &[Subscriber<'_>],
        partition_counts: &BTreeMap<TopicId, u32>,
    ) -> Vec<Assignment> {
        match self {
            Self::Uniform => uniform::assign(members, partition_counts),
            Self::Simple => simple::assign(members, partition_counts),
            Self::Range => range::assign(members, partition_counts),
        }
    }
}
