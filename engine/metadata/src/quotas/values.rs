//! The keys and values of an entity's quotas.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{EntityType, QuotaEntity, QuotaError};

/// What a quota limits. The discriminant is stored: see `docs/format/metadata.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKey {
    /// Bytes per second that a client may write to one broker.
    ProducerByteRate = 1,
    /// Bytes per second that a client may read from one broker.
    ConsumerByteRate = 2,
    /// A share of one thread's time, in percent (KIP-124).
    RequestPercentage = 3,
    /// Partitions created or deleted per second. Stored, but not enforced.
    ControllerMutationRate = 4,
    /// New connections per second from one address to one broker.
    ConnectionCreationRate = 5,
}

impl QuotaKey {
    /// All keys.
    pub const ALL: [Self; 5] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
        Self::ConnectionCreationRate,
    ];

    /// The key's name in Kafka.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
            Self::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    /// Whether brokers enforce quotas with this key.
    #[must_use]
    pub fn is_enforced(self) -> bool {
        self != Self::ControllerMutationRate
    }

    /// Validates `value` for this key of `entity`.
    ///
    /// # Errors
    /// [`QuotaError`] if the entity cannot have the key, or the key cannot have the value.
    pub fn check(self, entity: &QuotaEntity, value: f64) -> Result<QuotaValue, QuotaError> {
        let key = self.name();
        if (self == Self::ConnectionCreationRate) != entity.get(EntityType::Ip).is_some() {
            return Err(QuotaError::KeyOfOtherEntity(key));
        }
        if !(value.is_finite() && value > 0.0) {
            return Err(QuotaError::NotPositive(key));
        }
        let max = match self {
            Self::ProducerByteRate | Self::ConsumerByteRate => i64::MAX,
            Self::ConnectionCreationRate => i32::MAX.into(),
            Self::RequestPercentage | Self::ControllerMutationRate => {
                return Ok(QuotaValue(value.to_bits()));
            }
        };
        if value.fract() != 0.0 || value > max as f64 {
            return Err(QuotaError::NotWhole { key, max });
        }
        Ok(QuotaValue(value.to_bits()))
    }
}

/// A positive, finite limit. Holds the bits of the double that Kafka's protocol carries, so that it
/// is described exactly as it was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaValue(pub(crate) u64);

impl QuotaValue {
    /// The value as it was set.
    #[must_use]
    pub fn as_f64(self) -> f64 {
        f64::from_bits(self.0)
    }

    /// The value, rounded down. Exact and at least 1 for byte and connection rates.
    #[must_use]
    pub fn as_u64(self) -> u64 {
        self.as_f64() as u64
    }
}

/// The quotas of one entity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaValues(BTreeMap<QuotaKey, QuotaValue>);

impl QuotaValues {
    /// Whether no key has a value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value of `key`.
    #[must_use]
    pub fn get(&self, key: QuotaKey) -> Option<QuotaValue> {
        self.0.get(&key).copied()
    }

    /// The keys that have a value, in the order of [`QuotaKey::ALL`].
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (QuotaKey, QuotaValue)> {
        self.0.iter().map(|(key, value)| (*key, *value))
    }

    /// These values after `ops`. As in Kafka, removing a key that is not set succeeds, even if no
    /// such key exists.
    pub(super) fn altered(
        &self,
        entity: &QuotaEntity,
        ops: &[(String, Option<f64>)],
    ) -> Result<Self, QuotaError> {
        let (mut values, mut seen) = (self.0.clone(), BTreeSet::new());
        for (name, value) in ops {
            if !seen.insert(name) {
                return Err(QuotaError::DuplicateKey(name.clone()));
            }
            let key = QuotaKey::ALL.into_iter().find(|key| key.name() == name);
            match (key, value) {
                (Some(key), Some(value)) => values.insert(key, key.check(entity, *value)?),
                (Some(key), None) => values.remove(&key),
                (None, Some(_)) => return Err(QuotaError::UnknownKey(name.clone())),
                (None, None) => None,
            };
        }
        Ok(Self(values))
    }
}

impl FromIterator<(QuotaKey, QuotaValue)> for QuotaValues {
    fn from_iter<I: IntoIterator<Item = (QuotaKey, QuotaValue)>>(values: I) -> Self {
        Self(values.into_iter().collect())
    }
}

/// For example `producer_byte_rate=1000, request_percentage=12.5`, or `none`.
impl fmt::Display for QuotaValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("none");
        }
        for (index, (key, value)) in self.iter().enumerate() {
            let comma = if index == 0 { "" } else { ", " };
            write!(f, "{comma}{}={}", key.name(), value.as_f64())?;
        }
        Ok(())
    }
}
