//! The syntax of quota entities and values.

use highwater_metadata::quotas::{EntityType, QuotaEntity, QuotaKey};

use crate::units::ByteRate;

/// The name that stands for the default entity.
const DEFAULT: &str = "*";

/// Parses `user:NAME`, `client:ID`, both of these, or `ip:ADDRESS`. The name `*` is the default, and
/// `\*` the name that is an asterisk.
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
        // The default has no backslash to remove.
        let name = if is_asterisk(name) {
            name.strip_prefix('\\')
        } else {
            Some(name)
        };
        components.push((entity_type.name(), name));
    }
    QuotaEntity::parse(components).map_err(|error| error.to_string())
}

/// The components of `entity`, as [`parse_entity`] reads them.
pub fn entity_texts(entity: &QuotaEntity) -> Vec<String> {
    let components = entity.components().map(|(entity_type, name)| {
        let escape = if name.as_option().is_some_and(is_asterisk) {
            "\\"
        } else {
            ""
        };
        format!(
            "{}:{escape}{}",
            prefix(entity_type),
            name.as_option().unwrap_or(DEFAULT)
        )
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

/// Whether `name` is an asterisk after any number of backslashes.
fn is_asterisk(name: &str) -> bool {
    name.trim_start_matches('\\') == DEFAULT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entity_that_is_named_like_the_default_is_told_from_it() {
        for (name, text) in [
            (None, "user:*"),
            (Some("*"), r"user:\*"),
            (Some(r"\*"), r"user:\\*"),
            (Some(r"\a*"), r"user:\a*"),
        ] {
            let entity = QuotaEntity::parse([("user", name)]).unwrap();
            assert_eq!(entity_texts(&entity), [text]);
            assert_eq!(parse_entity(&[text.to_owned()]), Ok(entity));
        }
    }
}
