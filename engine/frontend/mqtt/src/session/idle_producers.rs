//! The QoS 2 producers of connections that have ended, which later ones take over.
//!
//! A producer's state stays in its partition for `producer.id.expiration.ms`, and is never evicted.
//! With a new id for each session, devices that start a clean session whenever they wake up would
//! fill the memory. With these, one id serves 256 connections in turn.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{OwnerTag, ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicIdPartition};

use super::ledger::EPOCH_RANGE;

/// Producers that no stored session refers to, and all of whose batches are committed.
#[derive(Debug, Default)]
pub(crate) struct IdleProducers {
    /// Each with its last epoch, and the monotonic time until which it is kept.
    producers: BTreeMap<(TopicIdPartition, OwnerTag, ProducerId), (ProducerEpoch, Duration)>,
    /// The expired ones are removed when there are more than this.
    len_max: usize,
}

impl IdleProducers {
    /// Adds a producer whose session was durably saved without it. Its state expires `expiry` after `now`.
    pub(crate) fn add(
        &mut self,
        (partition, producer): (TopicIdPartition, ProducerIdAndEpoch),
        now: Duration,
        expiry: Duration,
    ) {
        let key = (partition, producer.id.owner_tag(), producer.id);
        self.producers
            .insert(key, (producer.epoch, now.saturating_add(expiry)));
        if self.producers.len() > self.len_max {
            self.producers.retain(|_, (_, until)| now < *until);
            self.len_max = 2 * self.producers.len();
        }
    }

    /// Takes a producer of `partition` and `owner` with its next range of epochs, whose first batch fences any
    /// delayed one of the previous session.
    pub(crate) fn take(
        &mut self,
        partition: TopicIdPartition,
        owner: OwnerTag,
    ) -> Option<ProducerIdAndEpoch> {
        let ids = (partition, owner, ProducerId(0))..=(partition, owner, ProducerId(i64::MAX));
        let mut own = self.producers.extract_if(ids, |_, _| true);
        own.find_map(|((_, _, id), (epoch, _))| {
            let epoch = ProducerEpoch((epoch.0 - epoch.0 % EPOCH_RANGE).checked_add(EPOCH_RANGE)?);
            Some(ProducerIdAndEpoch { id, epoch })
        })
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    #[test]
    fn a_producer_is_taken_once_with_a_new_epoch_and_only_for_its_owner() {
        let (mut idle, partition) = (
            IdleProducers::default(),
            TopicIdPartition::new(TopicId::NONE, 0),
        );
        let producer = |id, epoch| ProducerIdAndEpoch {
            id: ProducerId(id).reserved(),
            epoch: ProducerEpoch(epoch),
        };
        for added in [producer(1, i16::MAX), producer(2, 4), producer(3, 128)] {
            idle.add((partition, added), Duration::ZERO, Duration::MAX);
        }
        assert_eq!(idle.take(partition, OwnerTag(1)), None);
        let taken = [(); 3].map(|()| idle.take(partition, OwnerTag::NONE));
        assert_eq!(
            taken,
            [Some(producer(2, 128)), Some(producer(3, 256)), None]
        );
    }
}
