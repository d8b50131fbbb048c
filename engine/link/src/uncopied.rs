//! Counts what each link will never copy, from the stored progress.

use highwater_metadata::MetadataState;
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
    #[must_use]
    pub fn of(state: &MetadataState, link: &Link) -> Self {
        let keys = state.linked_topics(link).flat_map(|topic| {
            (0..topic.partitions.len() as u32).map(|index| TopicIdPartition::new(topic.id, index))
        });
        let stored = keys.filter_map(|key| state.links().progress(link.id, key));
        stored.fold(Self::default(), |sum, stored| {
            let (missed_count, skipped_count) = match &stored.progress {
                LinkProgress::Push(push) => (push.missed_count, push.skipped_count),
                LinkProgress::Pull(pull) => (pull.missed_count, 0),
            };
            Self {
                missed_count: sum.missed_count.saturating_add(missed_count),
                skipped_count: sum.skipped_count.saturating_add(skipped_count),
            }
        })
    }
}
