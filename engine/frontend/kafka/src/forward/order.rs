//! Keeps each producer's batches in order while this broker forwards some to other leaders: no
//! batch overtakes an earlier one that the producer must retry.
//!
//! The leader cannot always detect such reordering: if it has no state for a producer, it accepts
//! any sequence number (KAFKA-15591).

use std::collections::BTreeMap;

use highwater_log::RejectedBatch;
use highwater_record::Producer;
use highwater_types::{BrokerId, LimitExceeded, Principal, ProducerId, Resource};

use crate::eviction::largest_holders;

const STREAMS: Resource = Resource {
    name: "forwarded_producers",
    limit: "memory.limit",
};

/// Identifies one producer's batches for one partition: topic name, topic id, partition, producer
/// id and principal. With the principal, a forged producer id cannot block another user.
pub(super) type StreamKey = (String, uuid::Uuid, i32, ProducerId, Principal);

/// A leader, and the id of the connection to it.
pub(super) type Route = (BrokerId, u64);

/// Tracks in-flight forwarded batches, and rejected batches that must be retried.
#[derive(Default)]
pub(super) struct ForwardOrder {
    streams: BTreeMap<StreamKey, Stream>,
    /// The number of streams that the last eviction kept.
    kept: usize,
}

struct Stream {
    route: Route,
    in_flight: usize,
    /// The first rejected batch, which the producer must retry.
    rejected: Option<RejectedBatch>,
}

impl ForwardOrder {
    /// Records that the given batches are sent over the given route.
    ///
    /// Returns false if one of them would overtake an earlier batch. Then none may be sent, and all
    /// must be rejected with [`ForwardOrder::reject`].
    pub(super) fn try_send(&mut self, producers: &[(StreamKey, Producer)], way: Route) -> bool {
        let may_go = |(key, producer): &(StreamKey, Producer)| {
            self.streams.get(key).is_none_or(|line| {
                let waits = line.rejected.is_some_and(|first| first.blocks(producer));
                (line.in_flight == 0 || line.route == way) && !waits
            })
        };
        if !producers.iter().all(may_go) {
            return false;
        }
        for (key, producer) in producers {
            let line = self.stream(key, way);
            line.route = way;
            line.in_flight += 1;
            line.rejected = line.rejected.filter(|first| first.comes_after(producer));
        }
        true
    }

    /// Records that a batch has its response, or will never get one. `is_written` is false if it
    /// was rejected or its outcome is unknown.
    pub(super) fn complete(&mut self, producer: &(StreamKey, Producer), is_written: bool) {
        if let Some(line) = self.streams.get_mut(&producer.0) {
            line.in_flight = line.in_flight.saturating_sub(1);
            if line.in_flight == 0 && line.rejected.is_none() && is_written {
                self.streams.remove(&producer.0);
            }
        }
        if !is_written {
            self.reject(std::slice::from_ref(producer));
        }
    }

    /// Records that the producers must retry the given batches.
    pub(super) fn reject(&mut self, producers: &[(StreamKey, Producer)]) {
        for (key, producer) in producers {
            // The route of a new stream is not read while nothing is in flight.
            let line = self.stream(key, (BrokerId(0), 0));
            let first = line.rejected.get_or_insert(RejectedBatch::new(producer));
            if !first.record_rejection(producer) {
                line.rejected = None;
            }
        }
    }

    /// If the table is full, evicts the largest holders' streams without in-flight batches: their
    /// producers have not retried. Returns those principals.
    pub(super) fn evict(&mut self, limit: usize) -> Vec<LimitExceeded> {
        if self.streams.len() < limit.max(2 * self.kept) {
            return Vec::new();
        }
        let idle = self.streams.iter().filter(|(_, it)| it.in_flight == 0);
        let evicted = largest_holders(STREAMS, limit, idle.map(|(key, _)| &key.4));
        self.streams
            .retain(|key, it| it.in_flight > 0 || !evicted.contains_key(&key.4));
        self.kept = self.streams.len();
        evicted.into_values().collect()
    }

    fn stream(&mut self, key: &StreamKey, way: Route) -> &mut Stream {
        let new = || Stream {
            route: way,
            in_flight: 0,
            rejected: None,
        };
        self.streams.entry(key.clone()).or_insert_with(new)
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::ProducerEpoch;

    use super::*;

    fn producer(sequence: i32) -> Vec<(StreamKey, Producer)> {
        let producer = Producer {
            id: ProducerId(7),
            epoch: ProducerEpoch(0),
            base_sequence: sequence,
        };
        vec![(
            (
                "t".to_owned(),
                uuid::Uuid::nil(),
                0,
                producer.id,
                Principal::user("ann"),
            ),
            producer,
        )]
    }

    #[test]
    fn no_batch_overtakes_one_that_must_be_retried() {
        let (one, two) = ((BrokerId(1), 1), (BrokerId(1), 2));
        let mut lines = ForwardOrder::default();
        assert!(lines.try_send(&producer(0), one) && lines.try_send(&producer(1), one));
        // The connection fails, and the failure has not been noticed yet.
        assert!(!lines.try_send(&producer(2), two));
        lines.reject(&producer(2));
        lines.complete(&producer(0)[0], false);
        lines.complete(&producer(1)[0], false);
        for late in [2, 1, 3] {
            assert!(!lines.try_send(&producer(late), two), "{late}");
        }
        for again in 0..4 {
            assert!(lines.try_send(&producer(again), two), "{again}");
        }
        (0..4).for_each(|sequence| lines.complete(&producer(sequence)[0], true));
        assert!(lines.streams.is_empty());
    }

    #[test]
    fn a_batch_rejected_for_lack_of_space_blocks_later_batches() {
        let way = (BrokerId(1), 1);
        let mut lines = ForwardOrder::default();
        lines.reject(&producer(5));
        assert!(!lines.try_send(&producer(6), way));
        assert!(lines.try_send(&producer(5), way) && lines.try_send(&producer(6), way));
    }

    #[test]
    fn a_flood_of_another_user_does_not_evict_a_rejected_batch() {
        let (mut lines, mut flood) = (ForwardOrder::default(), producer(0));
        lines.reject(&producer(5));
        flood[0].0.4 = Principal::user("greedy");
        for partition in 0..100 {
            flood[0].0.2 = partition;
            lines.reject(&flood);
        }
        assert_eq!((lines.evict(100).len(), lines.streams.len()), (1, 1));
        assert!(!lines.try_send(&producer(6), (BrokerId(1), 1)));
    }

    #[test]
    fn a_batch_that_is_never_retried_does_not_block_forever() {
        let way = (BrokerId(1), 1);
        let mut lines = ForwardOrder::default();
        lines.reject(&producer(5));
        // The batch was written over another route, and the producer has moved on.
        let rejected = (900..).take_while(|sequence| {
            let goes = lines.try_send(&producer(*sequence), way);
            if !goes {
                lines.reject(&producer(*sequence));
            }
            !goes
        });
        assert_eq!(rejected.count(), 5);
    }
}
