//! Topic name validation.

use super::error::NameError;

/// Kafka's limit, which leaves room for the partition index in a directory name.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Validates the name of a new topic as Kafka's `Topic.validate` does.
///
/// # Errors
/// [`NameError`], whose text says what is wrong.
pub fn check_topic_name(name: &str) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.len() > TOPIC_NAME_BYTES_MAX {
        return Err(NameError::TooLong {
            len: name.len(),
            max: TOPIC_NAME_BYTES_MAX,
        });
    }
    if name == "." || name == ".." {
        return Err(NameError::Dots {
            name: name.to_owned(),
        });
    }
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    if !name.bytes().all(allowed) {
        return Err(NameError::Characters {
            name: name.to_owned(),
        });
    }
    Ok(())
}

/// The form in which colliding names are equal; `None` when `name` cannot collide with another.
pub(super) fn folded(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}
