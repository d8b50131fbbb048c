//! The latest message of each topic name, in bounded memory. It does no I/O.

use std::collections::BTreeMap;
use std::ops::Bound;

use highwater_runtime::Gauge;
use highwater_types::{Offset, TopicIdPartition};

/// The memory of an entry without its name and its preview.
const ENTRY_BYTES: usize = 176;

/// What the topic tree shows of the latest message of a topic name.
#[derive(Clone, Debug)]
pub struct LatestMessage {
    pub(super) partition: TopicIdPartition,
    pub(super) offset: Offset,
    /// When the message expires, in ms since the Unix epoch.
    pub(super) expiry_ms: Option<i64>,
    /// Whether the record is a tombstone. It then hides the name.
    pub(super) is_deletion: bool,
    /// The record's timestamp in ms, or -1. It is no later than the time at which it was read.
    pub timestamp: i64,
    /// The first bytes of the payload.
    pub preview: Box<[u8]>,
    /// The length of the whole payload.
    pub payload_len: usize,
}

impl LatestMessage {
    /// The order of eviction.
    fn recency(&self) -> (i64, Offset) {
        (self.timestamp, self.offset)
    }

    fn supersedes(&self, other: &Self) -> bool {
        if self.partition == other.partition {
            self.offset > other.offset
        } else {
            self.timestamp > other.timestamp
        }
    }
}

/// Messages may be added in any order. When the memory is full, the quarter of the names with the
/// oldest messages is evicted.
pub(super) struct LatestMessages {
    by_name: BTreeMap<Box<str>, LatestMessage>,
    bytes: usize,
    bytes_max: usize,
    gauge: Gauge,
    /// The recency of the newest evicted message. A new name needs a more recent one.
    evicted: Option<(i64, Offset)>,
}

impl LatestMessages {
    pub(super) fn new(bytes_max: usize, gauge: Gauge) -> Self {
        Self {
            by_name: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            gauge,
            evicted: None,
        }
    }

    pub(super) fn has_evicted(&self) -> bool {
        self.evicted.is_some()
    }

    /// The names from `from` on, in order.
    pub(super) fn starting_at<'a>(
        &'a self,
        from: Bound<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a LatestMessage)> + use<'a> {
        let entries = self.by_name.range::<str, _>((from, Bound::Unbounded));
        entries.map(|(name, message)| (&**name, message))
    }

    pub(super) fn add(&mut self, name: &str, message: LatestMessage) {
        if let Some(known) = self.by_name.get_mut(name) {
            if message.supersedes(known) {
                self.bytes = self.bytes + message.preview.len() - known.preview.len();
                *known = message;
            }
        } else if Some(message.recency()) > self.evicted {
            self.bytes += entry_len(name, &message);
            self.by_name.insert(name.into(), message);
        }
        self.gauge.set(self.bytes);
        while self.bytes > self.gauge.cache_size(self.bytes_max) {
            let mut all: Vec<_> = self.by_name.values().map(LatestMessage::recency).collect();
            let (_, &mut newest_evicted, _) = all.select_nth_unstable(self.by_name.len() / 4);
            self.remove_unless(|message| message.recency() > newest_evicted);
            self.evicted = Some(newest_evicted);
        }
    }

    /// Removes the names whose latest message is no longer stored.
    pub(super) fn remove_deleted(&mut self, is_stored: impl Fn(&LatestMessage) -> bool) {
        self.remove_unless(is_stored);
        // The evicted messages were older than the deleted ones.
        if self.bytes < self.bytes_max / 2 {
            self.evicted = None;
        }
    }

    fn remove_unless(&mut self, is_kept: impl Fn(&LatestMessage) -> bool) {
        self.by_name.retain(|_, message| is_kept(message));
        let entries = self.by_name.iter();
        self.bytes = entries
            .map(|(name, message)| entry_len(name, message))
            .sum();
        self.gauge.set(self.bytes);
    }
}

fn entry_len(name: &str, message: &LatestMessage) -> usize {
    ENTRY_BYTES + name.len() + message.preview.len()
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    fn message(partition: u32, offset: u64, timestamp: i64) -> LatestMessage {
        LatestMessage {
            partition: TopicIdPartition::new(TopicId::NONE, partition),
            offset: Offset(offset),
            expiry_ms: None,
            is_deletion: false,
            timestamp,
            preview: Box::default(),
            payload_len: 0,
        }
    }

    #[test]
    fn the_offset_orders_the_messages_of_a_partition_and_the_time_orders_the_others() {
        let mut latest = LatestMessages::new(1 << 20, Gauge::default());
        let mut offset_after = |message| {
            latest.add("a", message);
            let first = latest.starting_at(Bound::Unbounded).next();
            first.expect("it was added").1.offset.0
        };
        assert_eq!(offset_after(message(0, 5, 100)), 5);
        assert_eq!(offset_after(message(0, 4, 200)), 5);
        assert_eq!(offset_after(message(1, 9, 50)), 5);
        assert_eq!(offset_after(message(1, 2, 150)), 2);
    }

    #[test]
    fn of_many_names_the_most_recent_are_kept_within_the_limit() {
        let mut latest = LatestMessages::new(100 * (ENTRY_BYTES + 5), Gauge::default());
        for offset in (5_000..10_000).chain(0..5_000) {
            latest.add(&format!("{offset:05}"), message(0, offset, 1));
        }
        let kept = latest.starting_at(Bound::Unbounded);
        let kept: Vec<_> = kept.map(|(_, message)| message.offset.0).collect();
        assert!((75..=100).contains(&kept.len()), "{kept:?}");
        assert_eq!(kept, Vec::from_iter(10_000 - kept.len() as u64..10_000));
        assert!(latest.has_evicted());
    }
}
