//! The encoding of an entity's quotas.

use bytes::{Buf, BufMut};

use super::{put_text, text};
use crate::quotas::{EntityName, EntityType, QuotaEntity, QuotaKey, QuotaValues};

const ABSENT: u8 = 0;
const DEFAULT: u8 = 1;
const EXACT: u8 = 2;

pub(super) fn put_quotas(entity: &QuotaEntity, values: &QuotaValues, out: &mut Vec<u8>) {
    for entity_type in EntityType::ALL {
        match entity.get(entity_type) {
            None => out.put_u8(ABSENT),
            Some(EntityName::Default) => out.put_u8(DEFAULT),
            Some(EntityName::Exact(name)) => {
                out.put_u8(EXACT);
                put_text(name, out);
            }
        }
    }
    out.put_u8(values.iter().len() as u8);
    for (key, value) in values.iter() {
        out.put_u8(key as u8);
        out.put_f64(value.as_f64());
    }
}

/// Accepts only the bytes that [`put_quotas`] writes: valid values, sorted keys, and an address in
/// canonical form.
pub(super) fn quotas(input: &mut &[u8]) -> Option<(QuotaEntity, QuotaValues)> {
    let (before, mut encoded) = (*input, Vec::new());
    let entity = entity(input)?;
    let values = (0..input.try_get_u8().ok()?).map(|_| {
        let number = input.try_get_u8().ok()?;
        let key = QuotaKey::ALL.into_iter().find(|key| *key as u8 == number)?;
        Some((key, key.check(&entity, input.try_get_f64().ok()?).ok()?))
    });
    let values: QuotaValues = values.collect::<Option<_>>()?;
    put_quotas(&entity, &values, &mut encoded);
    (encoded == before[..before.len() - input.len()]).then_some((entity, values))
}

fn entity(input: &mut &[u8]) -> Option<QuotaEntity> {
    let mut components = Vec::new();
    for entity_type in EntityType::ALL {
        match input.try_get_u8().ok()? {
            ABSENT => {}
            DEFAULT => components.push((entity_type.name(), None)),
            EXACT => components.push((entity_type.name(), Some(text(input)?))),
            _ => return None,
        }
    }
    let components = components.iter();
    QuotaEntity::parse(components.map(|(entity_type, name)| (*entity_type, name.as_deref()))).ok()
}
