//! Selects entities for DescribeClientQuotas. Source: KIP-546.

use super::entity::exact;
use super::{EntityName, EntityType, QuotaEntity, QuotaError};

/// The names that one component of a filter matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameFilter {
    /// Only this name, or only the default.
    Only(EntityName),
    /// Every name, and the default.
    Any,
}

/// Matches the entities that have all of the filter's components.
#[derive(Clone, Debug)]
pub struct QuotaFilter {
    /// Indexed by [`EntityType`].
    names: [Option<NameFilter>; 3],
    /// Whether entities with further components are excluded.
    is_strict: bool,
}

impl QuotaFilter {
    /// Builds a filter from pairs of a type's name and the names to match. With `is_strict`,
    /// entities that have further components do not match.
    ///
    /// # Errors
    /// [`QuotaError`] if a type is unknown or repeated, or the combination is invalid.
    pub fn parse<'a>(
        components: impl IntoIterator<Item = (&'a str, NameFilter)>,
        is_strict: bool,
    ) -> Result<Self, QuotaError> {
        let mut names = [None, None, None];
        for (entity_type, mut filter) in components {
            let entity_type = EntityType::parse(entity_type)?;
            // Addresses are stored in canonical form. An invalid name matches nothing.
            if let NameFilter::Only(EntityName::Exact(name)) = &filter
                && let Ok(canonical) = exact(entity_type, name)
            {
                filter = NameFilter::Only(canonical);
            }
            if names[entity_type as usize].replace(filter).is_some() {
                return Err(QuotaError::DuplicateEntityType(entity_type.name()));
            }
        }
        match names {
            [None, None, _] | [_, _, None] => Ok(Self { names, is_strict }),
            [_, _, Some(_)] => Err(QuotaError::IpWithOtherType),
        }
    }

    /// Whether the filter selects `entity`.
    #[must_use]
    pub fn matches(&self, entity: &QuotaEntity) -> bool {
        EntityType::ALL.into_iter().all(|entity_type| {
            match (&self.names[entity_type as usize], entity.get(entity_type)) {
                (Some(NameFilter::Only(wanted)), name) => name == Some(wanted),
                (Some(NameFilter::Any), name) => name.is_some(),
                (None, name) => name.is_none() || !self.is_strict,
            }
        })
    }
}
