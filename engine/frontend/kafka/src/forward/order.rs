//! Keeps each producer's batches in order while this broker forwards some to other leaders: no
//! batch overtakes an earlier one that the producer must retry.
//!
//! The leader cannot always detect such reordering: if it has no state for a producer, it accepts
//! any sequence number (KAFKA-15591).

use std::collections::BTreeMap;

use highwater_log::RejectedBatch;
use highwater_record::Producer;
use highwater_types::{BrokerId, ProducerId};

/// Approximate limit on the number of tracked (producer, partition) pairs.
const STREAMS_MAX: usize = 10_000;

/// Identifies one producer's batches for one partition: topic name, topic id, partition, producer
/// id.
pub(super) type StreamKey = (String, uuid::Uuid, i32, ProducerId);

/// A leader, and the id of the connection to it.
pub(super) type Route = (BrokerId, u64);

/// Tracks in-flight forwarded batches, and rejected batches that must be retried.
#[derive(Default)]
pub(super) struct ForwardOrder(BTreeMap<StreamKey, Stream>);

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
    pub(super) fn try_send(&mut self, places: &[(StreamKey, Producer)], way: Route) -> bool {
        let may_go = |(key, place): &(StreamKey, Producer)| {
            self.0.get(key).is_none_or(|line| {
                let waits = line.rejected.is_some_and(|first| first.blocks(place));
                (line.in_flight == 0 || line.route == way) && !waits
            })
        };
        if !places.iter().all(may_go) {
            return false;
        }
        for (key, place) in places {
            let line = self.stream(key, way);
            line.route = way;
            line.in_flight += 1;
            line.rejected = line.rejected.filter(|first| first.comes_after(place));
        }
        true
    }

    /// Records that a batch has its response, or will never get one. `is_written` is false if it
    /// was rejected or its outcome is unknown.
    pub(super) fn complete(&mut self, place: &(StreamKey, Producer), is_written: bool) {
        if let Some(line) = self.0.get_mut(&place.0) {
            line.in_flight = line.in_flight.saturating_sub(1);
            if line.in_flight == 0 && line.rejected.is_none() && is_written {
                self.0.remove(&place.0);
            }
        }
        if !is_written {
            self.reject(std::slice::from_ref(place));
        }
    }

    /// Records that the producers must retry the given batches.
    pub(super) fn reject(&mut self, places: &[(StreamKey, Producer)]) {
        for (key, place) in places {
            // The route of a new stream is not read while nothing is in flight.
            let line = self.stream(key, (BrokerId(0), 0));
            let first = line.rejected.get_or_insert(RejectedBatch::new(place));
            if !first.record_rejection(place) {
                line.rejected = None;
            }
        }
    }

    fn stream(&mut self, key: &StreamKey, way: Route) -> &mut Stream {
        if self.0.len() >= STREAMS_MAX && !self.0.contains_key(key) {
            // Evict entries without in-flight batches: their producers have not retried.
            self.0.retain(|_, line| line.in_flight > 0);
        }
        let new = || Stream {
            route: way,
            in_flight: 0,
            rejected: None,
        };
        self.0.entry(key.clone()).or_insert_with(new)
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::ProducerEpoch;

    use super::*;

    fn place(sequence: i32) -> Vec<(StreamKey, Producer)> {
        let producer = Producer {
            id: ProducerId(7),
            epoch: ProducerEpoch(0),
            base_sequence: sequence,
        };
        vec![(
            ("t".to_owned(), uuid::Uuid::nil(), 0, producer.id),
            producer,
        )]
    }

    #[test]
    fn no_batch_overtakes_one_that_must_be_retried() {
        let (one, two) = ((BrokerId(1), 1), (BrokerId(1), 2));
        let mut lines = ForwardOrder::default();
        assert!(lines.try_send(&place(0), one) && lines.try_send(&place(1), one));
        // The connection fails, and the failure has not been noticed yet.
        assert!(!lines.try_send(&place(2), two));
        lines.reject(&place(2));
        lines.complete(&place(0)[0], false);
        lines.complete(&place(1)[0], false);
        for late in [2, 1, 3] {
            assert!(!lines.try_send(&place(late), two), "{late}");
        }
        for again in 0..4 {
            assert!(lines.try_send(&place(again), two), "{again}");
        }
        (0..4).for_each(|sequence| lines.complete(&place(sequence)[0], true));
        assert!(lines.0.is_empty());
    }

    #[test]
    fn a_batch_rejected_for_lack_of_space_blocks_later_batches() {
        let way = (BrokerId(1), 1);
        let mut lines = ForwardOrder::default();
        lines.reject(&place(5));
        assert!(!lines.try_send(&place(6), way));
        assert!(lines.try_send(&place(5), way) && lines.try_send(&place(6), way));
    }

    #[test]
    fn a_batch_that_is_never_retried_does_not_block_forever() {
        let way = (BrokerId(1), 1);
        let mut lines = ForwardOrder::default();
        lines.reject(&place(5));
        // The batch was written over another route, and the producer has moved on.
        let rejected = (900..).take_while(|sequence| {
            let goes = lines.try_send(&place(*sequence), way);
            if !goes {
                lines.reject(&place(*sequence));
            }
            !goes
        });
        assert_eq!(rejected.count(), 5);
    }
}
