//! Counts what each link will never copy, from the stored progress.

use std::collections::BTreeMap;

use highwater_metadata::MetadataState;
use highwater_protocol_admin::links::BrokerLinkStatus;
use highwater_types::{Link, LinkProgress, TopicIdPartition};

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
    /// The sums for `link` in `state`. Visits all topics.
    ///
    /// A leader cannot store a loss while earlier records wait for their acknowledgement, which lasts as
    /// long as an outage. So the counts in `local`, the statuses of this broker, apply if they are higher.
    #[must_use]
    pub fn of(state: &MetadataState, link: &Link, local: &[BrokerLinkStatus]) -> Self {
        let local = local
            .iter()
            .filter(|status| status.name == link.definition.name);
        let reported = BTreeMap::from_iter(
            local
                .flat_map(|status| &status.partitions)
                .map(|led| ((led.topic.as_str(), led.partition), led.missed_count)),
        );
        let mut sum = Self::default();
        for topic in state.linked_topics(link) {
            let name: &str = &topic.name;
            for index in 0..topic.partitions.len() as u32 {
                let stored = state
                    .links()
                    .progress(link.id, TopicIdPartition::new(topic.id, index));
                let (missed_count, skipped_count) = match stored.map(|stored| &stored.progress) {
                    Some(LinkProgress::Push(push)) => (push.missed_count, push.skipped_count),
                    Some(LinkProgress::Pull(pull)) => (pull.missed_count, 0),
                    None => (0, 0),
                };
                let missed_count =
                    missed_count.max(reported.get(&(name, index)).map_or(0, |count| *count));
                sum.missed_count = sum.missed_count.saturating_add(missed_count);
                sum.skipped_count = sum.skipped_count.saturating_add(skipped_count);
            }
        }
        sum
    }
}
