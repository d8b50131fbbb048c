//! Client quotas as stored in the metadata: which entity has which limits, and which entity applies
//! to a client. The broker enforces them.
//!
//! Source: KIP-13 (byte rates), KIP-55 (users), KIP-546 (admin API), KIP-612 (connection rate).

mod entity;
mod error;
mod filter;
#[cfg(test)]
mod tests;
mod values;

use std::collections::BTreeMap;
use std::net::IpAddr;

pub use entity::{ENTITY_NAME_BYTES_MAX, EntityName, EntityType, QuotaEntity};
pub use error::QuotaError;
pub use filter::{NameFilter, QuotaFilter};
pub use values::{QuotaKey, QuotaValue, QuotaValues};

use crate::MetadataRecord;

/// The maximum number of entities with quotas. Every broker keeps them all in memory.
pub const ENTITIES_MAX: usize = 100_000;

/// All client quotas of the cluster. Each broker enforces them separately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas {
    /// No entity has empty values.
    entities: BTreeMap<QuotaEntity, QuotaValues>,
}

/// A request to change the quotas of one entity.
#[derive(Clone, Debug, PartialEq)]
pub struct QuotaAlteration {
    /// Whose quotas change.
    pub entity: QuotaEntity,
    /// The name of each key with its new value; `None` removes the key.
    pub ops: Vec<(String, Option<f64>)>,
    /// If set, the [`comparable`] form that the entity's quotas must have.
    pub expected: Option<Vec<u8>>,
}

/// The quotas of an entity, by the names of their keys, as a compare-and-set states them.
pub fn comparable<'a>(values: impl Iterator<Item = (&'a str, f64)>) -> Vec<u8> {
    let texts = BTreeMap::from_iter(values).into_iter();
    String::from_iter(texts.map(|(key, value)| format!("{key}={value},"))).into_bytes()
}

impl Quotas {
    /// Whether no entity has a quota.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entities.is_empty()
    }

    /// Every entity with its quotas, in a stable order.
    pub fn iter(&self) -> impl Iterator<Item = (&QuotaEntity, &QuotaValues)> {
        self.entities.iter()
    }

    /// The most specific quota for `key` that applies to a client, and the entity that has it. Each
    /// key is resolved separately (KIP-55).
    #[must_use]
    pub fn for_client(
        &self,
        key: QuotaKey,
        user: &str,
        client_id: &str,
    ) -> Option<(&QuotaEntity, QuotaValue)> {
        QuotaEntity::by_precedence(user, client_id).find_map(|entity| self.get(&entity, key))
    }

    /// The `connection_creation_rate` of `ip`, or else that of the default IP entity.
    #[must_use]
    pub fn connection_rate(&self, ip: IpAddr) -> Option<QuotaValue> {
        let rate = |ip| self.get(&QuotaEntity::of_ip(ip), QuotaKey::ConnectionCreationRate);
        let (_, value) = rate(Some(ip)).or_else(|| rate(None))?;
        Some(value)
    }

    /// Returns the record that performs `alteration`, or `None` if it changes nothing.
    ///
    /// # Errors
    /// [`QuotaError`]; none of the operations is applied.
    pub fn alter(
        &self,
        QuotaAlteration {
            entity,
            ops,
            expected,
        }: &QuotaAlteration,
    ) -> Result<Option<MetadataRecord>, QuotaError> {
        let old = self.entities.get(entity).cloned().unwrap_or_default();
        let present = || comparable(old.iter().map(|(key, value)| (key.name(), value.as_f64())));
        if expected
            .as_ref()
            .is_some_and(|expected| *expected != present())
        {
            return Err(QuotaError::Changed);
        }
        let values = old.altered(entity, ops)?;
        if values == old {
            return Ok(None);
        }
        let mut names = entity.components().filter_map(|(_, name)| name.as_option());
        if old.is_empty() && names.any(highwater_types::is_padded) {
            return Err(QuotaError::PaddedName);
        }
        if old.is_empty() && self.entities.len() >= ENTITIES_MAX {
            return Err(QuotaError::TooManyEntities);
        }
        let entity = entity.clone();
        Ok(Some(MetadataRecord::QuotasChanged { entity, values }))
    }

    /// Replaces all quotas of `entity`.
    pub(crate) fn set(&mut self, entity: &QuotaEntity, values: &QuotaValues) {
        if values.is_empty() {
            self.entities.remove(entity)
        } else {
            self.entities.insert(entity.clone(), values.clone())
        };
    }

    /// The records that build these quotas from none.
    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let entities = self.entities.clone().into_iter();
        entities.map(|(entity, values)| MetadataRecord::QuotasChanged { entity, values })
    }

    fn get(&self, entity: &QuotaEntity, key: QuotaKey) -> Option<(&QuotaEntity, QuotaValue)> {
        let (entity, values) = self.entities.get_key_value(entity)?;
        Some((entity, values.get(key)?))
    }
}
