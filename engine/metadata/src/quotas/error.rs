//! The errors with which a change of quotas, or a filter, is rejected.

use thiserror::Error;

use super::{ENTITIES_MAX, ENTITY_NAME_BYTES_MAX};

/// Why an entity, a quota or a filter is invalid. The client must correct its request. A name from
/// the request is quoted up to its 100th character.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QuotaError {
    /// The entity does not have the quotas that the sender has read.
    #[error("another change of these quotas came first. Read them again")]
    Changed,
    /// An entity without components.
    #[error("a quota entity needs a user, a client-id or an ip")]
    EmptyEntity,
    /// An entity type that does not exist.
    #[error("unknown entity type \"{0:.100}\": the types are user, client-id and ip")]
    UnknownEntityType(String),
    /// Two components of one type.
    #[error("the entity type {0} appears more than once")]
    DuplicateEntityType(&'static str),
    /// An address together with a user or a client id.
    #[error("the entity type ip cannot be combined with user or client-id")]
    IpWithOtherType,
    /// A name of this entity type is empty or too long.
    #[error("the name of a {0} entity must have 1 to {ENTITY_NAME_BYTES_MAX} bytes")]
    NameLength(&'static str),
    /// A name would look like another.
    #[error("the name of an entity must not start or end with a space")]
    PaddedName,
    /// The name of an `ip` entity is not an address.
    #[error("\"{0:.100}\" is not an IPv4 or IPv6 address")]
    InvalidIp(String),
    /// A key that does not exist.
    #[error("unknown quota \"{0:.100}\"")]
    UnknownKey(String),
    /// One key twice in an alteration.
    #[error("the quota \"{0:.100}\" appears more than once")]
    DuplicateKey(String),
    /// A key for addresses on a user or client id, or the reverse.
    #[error(
        "this entity cannot have the quota {0}: connection_creation_rate is for an ip, and all \
         others are for a user or client-id"
    )]
    KeyOfOtherEntity(&'static str),
    /// Zero, a negative value, infinity or NaN.
    #[error("the quota {0} must be a number greater than 0")]
    NotPositive(&'static str),
    /// A fraction or too large a value for a key that takes integers.
    #[error("the quota {key} must be a whole number of at most {max}")]
    NotWhole {
        /// The key.
        key: &'static str,
        /// The largest value.
        max: i64,
    },
    /// The limit on the number of entities is reached.
    #[error("{ENTITIES_MAX} entities already have quotas: delete some, or use a default entity")]
    TooManyEntities,
}
