//! Batches of idempotent producers that were refused for now, and will be sent again.
//!
//! A broker may refuse one batch because it does not lead yet, and lead when the next one in flight
//! arrives. Kafka calls that one out of order (kafka rule 75). librdkafka then takes a new epoch for
//! all partitions, and in it sends again every batch without an answer: those that a former leader
//! had stored are doubled. So a gap that this broker has made gets the error that made it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use highwater_log::Refused;
use highwater_record::Producer;
use highwater_types::{ProducerId, TopicId};

use crate::error_code::ResponseError;

/// With so many entries all are forgotten: most are old, and a hostile client can invent ids.
const ENTRIES_MAX: usize = 20_000;

/// A partition as a request names it.
type Named = (TopicId, i32);

type Entries = BTreeMap<(Named, ProducerId), (Refused, ResponseError)>;

/// The batch of each producer and partition that was postponed last. Only refusals touch it. An
/// entry stays when its batch is appended: no gap includes it from then on.
#[derive(Default)]
pub(crate) struct Postponed(Mutex<Entries>);

impl Postponed {
    /// Notes the batch at `place`, if `error` has the producer send it again.
    pub(crate) fn note(&self, partition: Named, place: &Producer, error: ResponseError) {
        let is_for_now = matches!(
            error,
            ResponseError::NotLeaderOrFollower
                | ResponseError::NotEnoughReplicas
                | ResponseError::KafkaStorageError
        );
        if is_for_now {
            let mut entries = self.lock();
            if entries.len() >= ENTRIES_MAX {
                entries.clear();
            }
            entries.insert((partition, place.id), (Refused::new(place), error));
        }
    }

    /// The error of a postponed batch in the gap between the sequence number `expected` and the
    /// batch at `place`. A producer that skips the postponed one is told so at its second try.
    pub(crate) fn in_gap(
        &self,
        partition: Named,
        expected: i32,
        place: &Producer,
    ) -> Option<ResponseError> {
        let (postponed, error) = *self.lock().get(&(partition, place.id))?;
        let next = Producer {
            base_sequence: expected,
            ..*place
        };
        (postponed.holds_up(place) && !postponed.holds_up(&next)).then_some(error)
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().expect("no panic holds this lock")
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::ProducerEpoch;

    use super::*;

    const HERE: Named = (TopicId([1; 16]), 0);
    const LATER: ResponseError = ResponseError::NotEnoughReplicas;

    fn at(base_sequence: i32) -> Producer {
        Producer {
            id: ProducerId(7),
            epoch: ProducerEpoch(0),
            base_sequence,
        }
    }

    #[test]
    fn only_a_gap_with_a_postponed_batch_in_it_is_excused() {
        let postponed = Postponed::default();
        postponed.note(HERE, &at(10), LATER);
        let gaps = [(10, 12), (8, 12), (12, 14), (8, 10), (12, 3)];
        let errors = gaps.map(|(expected, got)| postponed.in_gap(HERE, expected, &at(got)));
        assert_eq!(errors, [Some(LATER), Some(LATER), None, None, None]);
        assert_eq!(postponed.in_gap((HERE.0, 1), 10, &at(12)), None);
    }

    #[test]
    fn a_batch_that_is_refused_for_good_excuses_nothing() {
        let postponed = Postponed::default();
        postponed.note(HERE, &at(10), ResponseError::MessageTooLarge);
        assert_eq!(postponed.in_gap(HERE, 10, &at(12)), None);
    }
}
