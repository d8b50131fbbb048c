//! Identifiers of topics, partitions, segments, brokers and producers, and their epochs.

use std::fmt;
use std::sync::Arc;

use serde::Serialize;

/// Counts the changes of the routing of MQTT topic names to partitions, for the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct RoutingEpoch(pub u32);

impl RoutingEpoch {
    /// The epoch after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// Counts how often the controller has fenced a broker, for the whole cluster. A broker's fence
/// epoch is the number of its last fencing. Compare Kafka's broker epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct FenceEpoch(pub u64);

/// A partition's leader epoch. Only the metadata quorum assigns it, and it never decreases.
///
/// Kafka encodes it as a signed 32-bit integer; "no epoch" (-1) is `Option::None` here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LeaderEpoch(pub u32);

impl LeaderEpoch {
    /// The largest epoch that Kafka's protocol can carry.
    pub const MAX: Self = Self(i32::MAX as u32);

    /// Returns the next epoch, or [`LeaderEpoch::MAX`] again. Only a partition that was imported
    /// with a huge epoch gets there, and it is limited to one replica, which cannot diverge.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1)).min(Self::MAX)
    }

    /// Whether so few epochs are left that the partition must not get more replicas.
    #[must_use]
    pub fn is_nearly_exhausted(self) -> bool {
        self.0 > Self::MAX.0 - (1 << 24)
    }

    /// Returns the epoch in Kafka's wire representation.
    #[must_use]
    pub fn wire(self) -> i32 {
        i32::try_from(self.0).expect("an epoch stays below 2^31")
    }

    /// Converts an epoch from the wire; returns `None` for -1 and any other negative value.
    #[must_use]
    pub fn from_wire(wire: i32) -> Option<Self> {
        u32::try_from(wire).ok().map(Self)
    }
}

impl fmt::Display for LeaderEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A broker's id within its cluster, from 0 to `i32::MAX`, as in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct BrokerId(pub u32);

impl fmt::Display for BrokerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A segment's sequence number within its partition, starting at 0; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SegmentNo(pub u64);

impl fmt::Display for SegmentNo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An idempotent producer's epoch. Kafka accepts -1 together with a producer id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerEpoch(pub i16);

/// A topic's unique id. A topic that is recreated under the same name gets a new id.
///
/// All zeros means "no id" on the wire and is never assigned to a topic. Source: KIP-516.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicId(pub [u8; 16]);

impl TopicId {
    /// The all-zero id, meaning "no id". Kafka: `Uuid.ZERO_UUID`.
    pub const NONE: Self = Self([0; 16]);

    /// Converts the id to the `Uuid` type used in message structs.
    #[must_use]
    pub fn uuid(self) -> uuid::Uuid {
        uuid::Uuid::from_bytes(self.0)
    }

    /// Formats the id as Kafka's tools do: 22 characters of URL-safe base64.
    ///
    /// Source: Kafka, `Uuid.toString`; RFC 4648, section 5, without padding.
    #[must_use]
    pub fn kafka_text(self) -> String {
        const ALPHABET: &[u8; 64] =
            b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let bits = u128::from_be_bytes(self.0);
        // 21 digits of 6 bits each, then 2 bits and 4 of padding.
        let digit = |nth: u32| match nth {
            21 => (bits << 4) & 63,
            nth => (bits >> (122 - 6 * nth)) & 63,
        };
        (0..22)
            .map(|nth| char::from(ALPHABET[digit(nth) as usize]))
            .collect()
    }

    /// Converts from the `Uuid` type used in message structs.
    #[must_use]
    pub fn from_uuid(id: uuid::Uuid) -> Self {
        Self(*id.as_bytes())
    }
}

impl fmt::Display for TopicId {
    /// Formats the id as 32 hexadecimal digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TopicId({self})")
    }
}

/// A topic name and a partition index. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic name: at most 249 characters from `[a-zA-Z0-9._-]`.
    pub topic: Arc<str>,
    /// The partition index, starting at 0.
    pub partition: u32,
}

impl fmt::Display for TopicPartition {
    /// Formats as the partition's directory name, such as `orders-3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected strings are the output of Kafka's `Uuid.toString`.
    #[test]
    fn a_topic_id_is_formatted_as_in_kafka() {
        assert_eq!(TopicId::NONE.kafka_text(), "AAAAAAAAAAAAAAAAAAAAAA");
        assert_eq!(TopicId([0xFF; 16]).kafka_text(), "_____________________w");
        let mut one = [0; 16];
        one[15] = 1;
        assert_eq!(TopicId(one).kafka_text(), "AAAAAAAAAAAAAAAAAAAAAQ");
    }
}
