//! Counts what each link will never copy, from the stored progress.

use std::collections::BTreeMap;

use highwater_metadata::MetadataState;
use highwater_protocol_admin::links::BrokerLinkStatus;
use highwater_types::{Link, LinkProgress, MissedOffsets, TopicIdPartition};

/// The sums over all partitions of a link. They survive restarts and leader changes, and fall when a
/// topic is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Uncopied {
    /// The offsets that were deleted before they were copied.
    pub missed_count: u64,
    /// The rejected records that the operator has skipped.
    pub skipped_count: u64,
}

impl Uncopied {
    /// The sums for `link` in `state`, given the statuses of this broker. Visits all topics.
    #[must_use]
    pub fn of(state: &MetadataState, link: &Link, local: &[BrokerLinkStatus]) -> Self {
        let mut sum = Self::default();
        for_each_partition(state, link, local, |_, own| {
            sum.missed_count = sum.missed_count.saturating_add(own.missed_count);
            sum.skipped_count = sum.skipped_count.saturating_add(own.skipped_count);
        });
        sum
    }
}

/// What all links in `state` have missed, given the statuses of this broker.
#[must_use]
pub fn missed_offsets(state: &MetadataState, local: &[BrokerLinkStatus]) -> MissedOffsets {
    let mut missed = MissedOffsets::new();
    for link in state.links().iter() {
        for_each_partition(state, link, local, |key, own| {
            missed.extend((own.missed_count > 0).then_some(((link.id, key), own.missed_count)));
        });
    }
    missed
}

/// A leader cannot store a loss while earlier records wait for their acknowledgement, which lasts as
/// long as an outage. So the counts in `local` apply if they are higher.
fn for_each_partition(
    state: &MetadataState,
    link: &Link,
    local: &[BrokerLinkStatus],
    mut visit: impl FnMut(TopicIdPartition, Uncopied),
) {
    let local = local
        .iter()
        .filter(|status| status.name == link.definition.name);
    let reported = BTreeMap::from_iter(
        local
            .flat_map(|status| &status.partitions)
            .map(|led| ((led.topic.as_str(), led.partition), led.missed_count)),
    );
    for topic in state.linked_topics(link) {
        let name: &str = &topic.name;
        for index in 0..topic.partitions.len() as u32 {
            let key = TopicIdPartition::new(topic.id, index);
            let stored = state.links().progress(link.id, key);
            let (missed_count, skipped_count) = match stored.map(|stored| &stored.progress) {
                Some(LinkProgress::Push(push)) => (push.missed_count, push.skipped_count),
                Some(LinkProgress::Pull(pull)) => (pull.missed_count, 0),
                None => (0, 0),
            };
            let missed_count =
                missed_count.max(reported.get(&(name, index)).map_or(0, |count| *count));
            visit(
                key,
                Uncopied {
                    missed_count,
                    skipped_count,
                },
            );
        }
    }
}
