//! Remembers the timestamp of the first record from a committed offset, so that the lag of a group
//! that has not moved costs no read.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{LeaderEpoch, Offset, TopicIdPartition};

/// The limit of entries in each of the two generations; about 5 MiB.
const ENTRIES_MAX: usize = 50_000;

/// An entry that is not used for one to two of these intervals is dropped.
const GENERATION_TIME: Duration = Duration::from_secs(150);

/// A partition, and the offset at which a search starts.
type Key = (TopicIdPartition, Offset);

/// Changes whenever records that were committed may have been replaced or removed, other than by
/// advancing the log start offset.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct LogVersion {
    pub epoch: LeaderEpoch,
    /// The offset up to which the log is compacted.
    pub clean: Offset,
}

/// The state of a search for the first record.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Search {
    /// The record's timestamp.
    Found(i64),
    /// There are only transaction markers, aborted records and gaps up to this offset.
    NoneBefore(Offset),
}

/// An approximate LRU cache: a hit moves its entry to the current generation.
#[derive(Default)]
pub(super) struct TimestampCache {
    current: BTreeMap<Key, (LogVersion, Search)>,
    previous: BTreeMap<Key, (LogVersion, Search)>,
    expired_at: Duration,
}

impl TimestampCache {
    /// How far the search from `key` has come in this `version` of the log.
    pub fn get(&mut self, key: Key, version: LogVersion) -> Search {
        let entry = self.current.get(&key).copied().or_else(|| {
            let (version, search) = self.previous.remove(&key)?;
            self.put(key, version, search);
            Some((version, search))
        });
        match entry {
            Some((cached, search)) if cached == version => search,
            _ => Search::NoneBefore(key.1),
        }
    }

    pub fn put(&mut self, key: Key, version: LogVersion, search: Search) {
        if self.current.len() >= ENTRIES_MAX {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(key, (version, search));
    }

    /// Drops the entries that are no longer used. `now` is monotonic.
    pub fn expire(&mut self, now: Duration) {
        if now >= self.expired_at + GENERATION_TIME {
            self.previous = std::mem::take(&mut self.current);
            self.expired_at = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    #[test]
    fn a_full_cache_drops_only_entries_that_are_not_used() {
        let key = |offset| (TopicIdPartition::new(TopicId::NONE, 0), Offset(offset));
        let (epoch, clean) = (LeaderEpoch(0), Offset::ZERO);
        let (mut cache, version) = (TimestampCache::default(), LogVersion { epoch, clean });
        for offset in 0..2 * ENTRIES_MAX as u64 + 10 {
            cache.put(key(offset), version, Search::Found(7));
            assert_eq!(cache.get(key(0), version), Search::Found(7));
        }
        assert_eq!(cache.get(key(1), version), Search::NoneBefore(Offset(1)));
    }
}
