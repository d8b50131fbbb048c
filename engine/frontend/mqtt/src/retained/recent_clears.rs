//! The retained messages that records of mirrored topics have cleared most recently.

use std::collections::BTreeMap;

use highwater_types::TopicIdPartition;

/// The memory for one of the two generations. It holds about 10,000 names.
const GENERATION_BYTES_MAX: usize = 1 << 20;
/// What a name takes besides its bytes.
const ENTRY_BYTES: usize = 64;

/// The partition and the timestamp of a record.
type Clear = (TopicIdPartition, i64);

/// Keeps an older message from a partition that is copied later from being set again. When the current
/// generation is full, the previous one is forgotten.
#[derive(Debug, Default)]
pub(super) struct RecentClears {
    current: BTreeMap<Box<str>, Clear>,
    current_len: usize,
    previous: BTreeMap<Box<str>, Clear>,
}

impl RecentClears {
    pub(super) fn insert(&mut self, name: &str, partition: TopicIdPartition, timestamp: i64) {
        if self.current_len >= GENERATION_BYTES_MAX {
            (self.previous, self.current_len) = (std::mem::take(&mut self.current), 0);
        }
        if self
            .current
            .insert(name.into(), (partition, timestamp))
            .is_none()
        {
            self.current_len += name.len() + ENTRY_BYTES;
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<Clear> {
        self.current
            .get(name)
            .or_else(|| self.previous.get(name))
            .copied()
    }
}
