//! The positions of the readers that default limits yield to. Retention and compaction both ask here.
//!
//! The metadata has the position of each push link, so every replica knows it, also after a failover.

use highwater_metadata::TopicSettings;
use highwater_types::{LinkDefinition, LinkProgress, Offset, TopicIdPartition, plant};

use crate::base::context::BrokerContext;

/// The offsets from which each limit of a partition deletes nothing. `Offset::MAX` keeps nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Awaited {
    /// For the retention budget, unless the operator has set its size.
    pub(crate) despite_budget: Offset,
    /// For `retention.ms`, unless the operator has set it.
    pub(crate) despite_age: Offset,
}

impl Default for Awaited {
    fn default() -> Self {
        Self {
            despite_budget: Offset::MAX,
            despite_age: Offset::MAX,
        }
    }
}

impl Awaited {
    /// For the partition `key`, of a topic with `settings`.
    pub(crate) fn of(ctx: &BrokerContext, key: TopicIdPartition, settings: &TopicSettings) -> Self {
        let first = first_unsent(ctx, key);
        if first == Offset::MAX {
            return Self::default();
        }
        let unless_set = |is_default: bool| if is_default { first } else { Offset::MAX };
        // On a tiered topic the budget limits only the local bytes, and a link reads the tier.
        let loses_records = settings.is_in_budget && ctx.tier_settings(key).is_none();
        let is_budget_default = ctx.settings().retention_budget_bytes.is_none();
        Self {
            despite_budget: unless_set(loses_records && is_budget_default),
            despite_age: unless_set(settings.has_default_retention_ms),
        }
    }
}

/// The offset from which the local log of `key` grows without a limit in bytes while its links are down.
pub(crate) fn unlimited_from(
    ctx: &BrokerContext,
    key: TopicIdPartition,
    settings: &TopicSettings,
) -> Offset {
    let set_budget = ctx.settings().retention_budget_bytes;
    let is_limited = settings.retention_bytes.is_some()
        || settings.is_in_budget && set_budget.is_some_and(|bytes| bytes < u64::MAX)
        || ctx.tier_settings(key).is_some();
    if is_limited {
        Offset::MAX
    } else {
        first_unsent(ctx, key)
    }
}

/// The offset of `key` from which compaction keeps tombstones. A link that drops its oldest records
/// counts too, because it could not count a tombstone as missed.
pub(crate) fn first_uncopied(ctx: &BrokerContext, key: TopicIdPartition) -> Offset {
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
