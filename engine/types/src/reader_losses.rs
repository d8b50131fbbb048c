//! What known readers have lost, until an operator acknowledges it (ADR 48).

use std::collections::BTreeMap;

use crate::{LinkId, TopicIdPartition};

/// The offsets that each link has missed in each partition. No count is 0.
pub type MissedOffsets = BTreeMap<(LinkId, TopicIdPartition), u64>;

/// The losses that health reports. The metadata stores them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReaderLosses {
    /// What MQTT's readers have lost since the last acknowledgement.
    pub mqtt: MqttLosses,
    /// Links count their own losses. These are their counts at the last acknowledgement.
    pub acknowledged: MissedOffsets,
}

/// The losses of stored sessions, shared subscriptions and bridges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MqttLosses {
    /// The unread messages that a limit has deleted. The count is a lower bound.
    pub deleted: LossTally,
    /// The sessions that were ended, because they held too much.
    pub ended: LossTally,
}

/// A count, with the first readers that it affects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LossTally {
    /// The number of messages or sessions.
    pub count: u64,
    /// Distinct names, for an operator.
    pub readers: Vec<String>,
}

impl ReaderLosses {
    /// By link, the part of `missed` that is not acknowledged. No count is 0.
    #[must_use]
    pub fn unacknowledged(&self, missed: &MissedOffsets) -> BTreeMap<LinkId, u64> {
        let mut by_link = BTreeMap::<LinkId, u64>::new();
        for (key, count) in missed {
            let acknowledged = self.acknowledged.get(key).copied().unwrap_or(0);
            if *count > acknowledged {
                let sum = by_link.entry(key.0).or_default();
                *sum = sum.saturating_add(count - acknowledged);
            }
        }
        by_link
    }
}

impl MqttLosses {
    /// Adds the `later` losses.
    pub fn add(&mut self, later: &Self) {
        for (own, later) in [
            (&mut self.deleted, &later.deleted),
            (&mut self.ended, &later.ended),
        ] {
            own.count = own.count.saturating_add(later.count);
            later.readers.iter().for_each(|reader| own.name(reader));
        }
    }
}

impl LossTally {
    /// The metadata must stay small, however many readers there are.
    const READERS_MAX: usize = 16;
    const NAME_BYTES_MAX: usize = 256;

    /// Names `reader`, if there is room.
    pub fn name(&mut self, reader: &str) {
        let reader = &reader[..reader.floor_char_boundary(Self::NAME_BYTES_MAX)];
        if self.readers.len() < Self::READERS_MAX && self.readers.iter().all(|it| it != reader) {
            self.readers.push(reader.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TopicId;

    #[test]
    fn a_partition_that_is_gone_hides_no_loss_in_another() {
        let key = |partition| {
            (
                LinkId(1),
                TopicIdPartition::new(TopicId([1; 16]), partition),
            )
        };
        let losses = ReaderLosses {
            acknowledged: MissedOffsets::from([(key(0), 100), (key(1), 5)]),
            ..ReaderLosses::default()
        };
        let unacknowledged = |count| losses.unacknowledged(&[(key(1), count)].into());
        assert_eq!(unacknowledged(5), BTreeMap::new());
        assert_eq!(unacknowledged(7), BTreeMap::from([(LinkId(1), 2)]));
    }

    #[test]
    fn a_tally_counts_everything_and_names_each_of_the_first_readers_once() {
        let mut all = MqttLosses::default();
        for number in 0..100 {
            let deleted = LossTally {
                count: 3,
                readers: vec![format!("{}{}", number / 2, "é".repeat(200))],
            };
            all.add(&MqttLosses {
                deleted,
                ..MqttLosses::default()
            });
        }
        assert_eq!((all.deleted.count, all.deleted.readers.len()), (300, 16));
        assert!(all.deleted.readers[1].starts_with("1é"));
        assert_eq!(all.deleted.readers[1].len(), 255);
    }
}
