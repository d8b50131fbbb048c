//! The syntax of quota entities and values.

use highwater_metadata::quotas::{EntityType, QuotaEntity, QuotaKey};

use crate::units::ByteRate;

/// The name that stands for the default entity.
const DEFAULT: &str = "*";

/// Parses `user:NAME`, `client:ID`, both of these, or `ip:ADDRESS`. The name `*` is the default.
///
/// # Errors
/// A message that describes the accepted syntax.
pub fn parse_entity(texts: &[String]) -> Result<QuotaEntity, String> {
    let mut components = Vec::new();
    for text in texts {
        let user = text.strip_prefix("user:").unwrap_or(text);
        let (given, name) = match user.strip_prefix("User:") {
            Some(name) => ("user", name),
            None => text.split_once(':').unwrap_or_default(),
        };
        let is_given = |it: &EntityType| given == prefix(*it) || given == it.name();
        let Some(entity_type) = EntityType::ALL.into_iter().find(is_given) else {
            let why = format!("{text:?} is not user:NAME, client:ID or ip:ADDRESS");
            return Err(why);
        };
        components.push((entity_type.name(), (name != DEFAULT).then_some(name)));
    }
    QuotaEntity::parse(components).map_err(|error| error.to_string())
}

/// The components of `entity`, as [`parse_entity`] reads them.
pub fn entity_texts(entity: &QuotaEntity) -> Vec<String> {
    let components = entity.components().map(|(entity_type, name)| {
        let name = name.as_option().unwrap_or(DEFAULT);
        format!("{}:{name}", prefix(entity_type))
    });
    components.collect()
}

/// The value of the quota `key` with its unit.
pub fn shown(key: &str, value: f64) -> String {
    match QuotaKey::ALL.into_iter().find(|it| it.name() == key) {
        Some(QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate) => {
            ByteRate(value as u64).to_string()
        }
        Some(QuotaKey::ConnectionCreationRate) => format!("{value}/s"),
        Some(QuotaKey::RequestPercentage) => format!("{value}%"),
        _ => format!("{value} (not enforced)"),
    }
}

fn prefix(entity_type: EntityType) -> &'static str {
    match entity_type {
        EntityType::ClientId => "client",
        EntityType::User | EntityType::Ip => entity_type.name(),
    }
}
