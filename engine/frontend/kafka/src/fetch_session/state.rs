//! One fetch session: its partitions in the order in which they are served.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_types::TopicId;

/// Identifies a partition in a session: by topic id since Fetch version 13, by name before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    /// The topic id; [`TopicId::NONE`] if the client used the name.
    pub(crate) id: TopicId,
    /// The topic name; `None` if the client used the id.
    pub(crate) name: Option<Arc<str>>,
    /// The partition index, as sent by the client.
    pub(crate) partition: i32,
}

impl Key {
    /// The topic name as a response has it: empty if the client used the id.
    pub(crate) fn wire_name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }
}

/// A client's fetch parameters for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchParams {
    pub(crate) fetch_offset: i64,
    pub(crate) max_bytes: i32,
    pub(crate) current_epoch: i32,
    pub(crate) last_fetched_epoch: i32,
}

/// The offsets last sent to the client for a partition. A session stores `None` if they must be
/// sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SentOffsets {
    pub(crate) high_watermark: i64,
    pub(crate) last_stable: i64,
    pub(crate) log_start: i64,
}

/// A fetch session: the partitions that one client fetches. Kafka: FetchSession.
#[derive(Debug, Default)]
pub(crate) struct Session {
    queue: BTreeMap<u64, (Key, FetchParams, Option<SentOffsets>)>,
    positions: BTreeMap<Key, u64>,
    next_position: u64,
}

impl Session {
    /// Adds a partition at the end of the queue, or updates its fetch parameters.
    pub(crate) fn upsert(&mut self, key: Key, requested: FetchParams) {
        if let Some(turn) = self.positions.get(&key) {
            let entry = self
                .queue
                .get_mut(turn)
                .expect("an indexed partition is queued");
            entry.1 = requested;
            return;
        }
        let turn = self.allocate_position();
        self.positions.insert(key.clone(), turn);
        self.queue.insert(turn, (key, requested, None));
        self.check();
    }

    /// Removes a partition, if it is there.
    pub(crate) fn forget(&mut self, key: &Key) {
        if let Some(turn) = self.positions.remove(key) {
            self.queue.remove(&turn);
        }
        self.check();
    }

    /// The partitions in the order in which they are to be served.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = (&Key, &FetchParams)> {
        self.queue
            .values()
            .map(|(key, requested, _)| (key, requested))
    }

    /// Whether the offsets `now` differ from those last sent. If so, the response includes the
    /// partition even without records (KIP-227).
    pub(crate) fn has_changed(&self, key: &Key, now: SentOffsets) -> bool {
        let turn = self
            .positions
            .get(key)
            .and_then(|turn| self.queue.get(turn));
        turn.is_none_or(|(_, _, sent)| *sent != Some(now))
    }

    /// Records the offsets sent for a partition. `sent` is `None` after an error, so that the next
    /// response reports that the error has cleared. A partition that returned data moves to the end
    /// of the queue, for fairness.
    pub(crate) fn record_sent(&mut self, key: &Key, sent: Option<SentOffsets>, had_data: bool) {
        let Some(turn) = self.positions.get(key).copied() else {
            return;
        };
        if had_data {
            let mut entry = self
                .queue
                .remove(&turn)
                .expect("an indexed partition is queued");
            entry.2 = sent;
            let turn = self.allocate_position();
            self.positions.insert(key.clone(), turn);
            self.queue.insert(turn, entry);
        } else {
            self.queue
                .get_mut(&turn)
                .expect("an indexed partition is queued")
                .2 = sent;
        }
        self.check();
    }

    /// Returns the number of partitions in the session.
    pub(crate) fn len(&self) -> usize {
        self.positions.len()
    }

    /// Whether no partition is left.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Whether the client identifies topics by id; `None` if the session is empty.
    pub(crate) fn by_id(&self) -> Option<bool> {
        self.queue
            .values()
            .next()
            .map(|(key, _, _)| key.name.is_none())
    }

    fn allocate_position(&mut self) -> u64 {
        self.next_position += 1;
        self.next_position
    }

    fn check(&self) {
        assert_eq!(
            self.queue.len(),
            self.positions.len(),
            "every partition is queued exactly once"
        );
    }
}
