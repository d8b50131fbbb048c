//! The mapping between MQTT and the log: rules, routes, and a PUBLISH to a record and back.

pub(crate) mod key_patterns;
mod message;
pub(crate) mod offsets;
pub(crate) mod routes;
pub(crate) mod rules;
pub(crate) mod source;
pub(crate) mod topics;
pub(crate) mod unmappable;

pub(crate) use message::{
    LEVELS_MAX, Message, OwnedPublish, REPLAY_PROPERTY_PREFIX, as_topic_name, check_name,
    check_properties, checksum, encode_properties, has_expired, remaining_seconds, to_record,
};
