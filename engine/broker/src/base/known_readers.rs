//! The positions of the readers that default limits yield to. Retention and compaction both ask here.
//!
//! The metadata has the position of each push link, so every replica knows it, also after a failover.
//! The readers of a front end mostly wait for a few records of a large log. So the front end copies
//! those, and tells the leader how far it has come.

use highwater_metadata::TopicSettings;
use highwater_types::{LeaderEpoch, LinkDefinition, LinkProgress, Offset, TopicIdPartition, plant};

use crate::base::context::BrokerContext;

/// What the readers of a partition keep from each of its limits. `Offset::MAX` keeps nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Awaited {
    /// Whether the retention budget is a default limit that loses records.
    pub(crate) is_budget_default: bool,
    /// Whether `retention.ms` is a default limit.
    pub(crate) is_age_default: bool,
    /// Default limits keep the records from this offset on for a push link.
    pub(crate) first_unsent: Offset,
    /// They keep those from this offset on until a front end has copied the unread ones.
    pub(crate) first_uncopied: Offset,
    /// A set `retention.ms` or `retention.bytes` keeps the records from this offset on until a front
    /// end has counted the unread ones.
    pub(crate) first_uncounted: Offset,
}

impl Default for Awaited {
    fn default() -> Self {
        Self {
            is_budget_default: false,
            is_age_default: false,
            first_unsent: Offset::MAX,
            first_uncopied: Offset::MAX,
            first_uncounted: Offset::MAX,
        }
    }
}

impl Awaited {
    /// For the replica of `key` in the leader epoch `epoch`, of a topic with `settings`.
    pub(crate) fn of(
        ctx: &BrokerContext,
        key: TopicIdPartition,
        epoch: LeaderEpoch,
        settings: &TopicSettings,
    ) -> Self {
        let mut awaited = Self {
            // On a tiered topic the budget limits only the local bytes, and the readers use the tier.
            is_budget_default: settings.is_in_budget
                && ctx.tier_settings(key).is_none()
                && !is_budget_set(ctx),
            is_age_default: settings.has_default_retention_ms,
            first_unsent: first_unsent(ctx, key),
            ..Self::default()
        };
        let unread = ctx.frontends.unread_records(key.topic);
        let cleared = ctx
            .pending_deletions
            .cleared(key, epoch, ctx.runtime.mono());
        if unread.are_copied {
            awaited.first_uncopied = cleared.for_default_limits;
        }
        if unread.are_counted && !ctx.disk_space.is_short() {
            awaited.first_uncounted = cleared.for_set_limits;
        }
        awaited
    }

    /// The offset from which the default limits delete nothing now.
    pub(crate) fn despite_defaults(&self) -> Offset {
        self.first_unsent.min(self.first_uncopied)
    }

    /// The same for the retention budget. It has its own wait for the count, which is shorter.
    pub(crate) fn despite_budget(&self) -> Offset {
        if self.is_budget_default {
            self.despite_defaults()
        } else {
            Offset::MAX
        }
    }

    /// The same for `retention.ms`.
    pub(crate) fn despite_age(&self) -> Offset {
        if self.is_age_default {
            self.despite_defaults()
        } else {
            self.first_uncounted
        }
    }
}

/// Whether the operator has told the retention budget to delete.
pub(crate) fn is_budget_set(ctx: &BrokerContext) -> bool {
    let budget = ctx.settings().retention_budget_bytes;
    budget.is_some_and(|bytes| bytes < u64::MAX)
}

/// The offset from which the local log of `key` grows without a limit in bytes while its links and
/// bridges are down. `for_bridge` is the offset from which it is kept for a bridge.
pub(crate) fn unlimited_from(
    ctx: &BrokerContext,
    key: TopicIdPartition,
    settings: &TopicSettings,
    for_bridge: Option<Offset>,
) -> Offset {
    let is_limited = settings.retention_bytes.is_some()
        || settings.is_in_budget && is_budget_set(ctx)
        || ctx.tier_settings(key).is_some();
    if is_limited {
        Offset::MAX
    } else {
        first_unsent(ctx, key).min(for_bridge.unwrap_or(Offset::MAX))
    }
}

/// The offset of `key` from which compaction keeps tombstones. A link that drops its oldest records
/// counts too, because it could not count a tombstone as missed.
pub(crate) fn tombstones_kept_from(ctx: &BrokerContext, key: TopicIdPartition) -> Offset {
    lowest_position(ctx, key, |_| true)
}

/// The offset of `key` from which the default limits keep records for links.
fn first_unsent(ctx: &BrokerContext, key: TopicIdPartition) -> Offset {
    lowest_position(ctx, key, |link| !link.drops_oldest())
}

/// The first offset of `key` that a push link for which `counts` holds has not sent; `Offset::MAX`
/// without such a link.
fn lowest_position(
    ctx: &BrokerContext,
    key: TopicIdPartition,
    counts: fn(&LinkDefinition) -> bool,
) -> Offset {
    plant!("retention-ignores-links" => return Offset::MAX);
    let state = ctx.metadata.state();
    let Some(topic) = state.topic_by_id(key.topic) else {
        return Offset::MAX;
    };
    let links = state.links().iter();
    let pushing = links.filter(|link| {
        link.definition.is_push() && counts(&link.definition) && state.is_linked(link, topic)
    });
    let positions = pushing.map(|link| {
        let stored = state.links().progress(link.id, key);
        match stored.map(|stored| &stored.progress) {
            Some(LinkProgress::Push(progress)) => progress.position,
            Some(LinkProgress::Pull(_)) | None => Offset::ZERO,
        }
    });
    positions.min().unwrap_or(Offset::MAX)
}
