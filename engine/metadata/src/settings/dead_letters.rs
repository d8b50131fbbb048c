//! The settings for the dead-letter topics of share groups. Source: KIP-1191.

use super::error::BadValue;
use super::key::{Key, bool};
use super::kind::Kind;
use super::layers::Layers;
use super::share_keys::dynamic_key;
use super::statics::Configs;
use crate::state::{ConfigChange, check_topic_name};
use crate::{NewTopic, Topic};

/// The group setting that names the dead-letter topic.
pub const DEAD_LETTER_TOPIC_KEY: &str = "errors.deadletterqueue.topic.name";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
const COPY_RECORD: &str = "errors.deadletterqueue.copy.record.enable";
const ENABLE: &str = "errors.deadletterqueue.group.enable";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

#[rustfmt::skip]
pub(super) static GROUP: &[Key] = &[
    dynamic_key(COPY_RECORD, bool(), "false",
        "Whether a dead letter has the key and value of the failed record, besides the headers that locate it."),
    dynamic_key(DEAD_LETTER_TOPIC_KEY, Kind::TopicName, "",
        "The topic for the records that a share group rejects or that reach its delivery count limit; empty for none. The ACLs and quotas of the user who sets it apply."),
];

#[rustfmt::skip]
pub(super) static TOPIC: &[Key] = &[
    dynamic_key(ENABLE, bool(), "false",
        "Whether share groups may write dead letters to this topic. The user who configured the group also needs WRITE on it."),
];

#[rustfmt::skip]
pub(super) static BROKER: &[Key] = &[
    dynamic_key(AUTO_CREATE, bool(), "false",
        "Whether a missing dead-letter topic is created for its first record, if the user who configured the group may create it."),
    dynamic_key(PREFIX, Kind::TopicName, "dlq.",
        "The name of every dead-letter topic must start with this."),
];

/// The broker's settings for dead-letter topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterSettings {
    /// `errors.deadletterqueue.auto.create.topics.enable`.
    pub creates_topics: bool,
    /// `errors.deadletterqueue.topic.name.prefix`.
    pub topic_prefix: String,
}

/// The settings of a group that has a dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterConfig {
    /// `errors.deadletterqueue.topic.name`.
    pub topic: String,
    /// `errors.deadletterqueue.copy.record.enable`.
    pub copies_records: bool,
}

impl DeadLetterConfig {
    /// `None` if a group with `overrides` has no dead-letter topic.
    #[must_use]
    pub fn of_group(overrides: &Configs) -> Option<Self> {
        let topic = overrides
            .get(DEAD_LETTER_TOPIC_KEY)
            .filter(|topic| !topic.is_empty())?;
        Some(Self {
            topic: topic.clone(),
            copies_records: overrides
                .get(COPY_RECORD)
                .is_some_and(|value| value == "true"),
        })
    }

    /// Whether the user who makes `change` becomes the author of the dead letters. A user who only
    /// turns copying off does not lend its rights to a topic that someone else chose.
    pub(crate) fn changes_author(change: &ConfigChange) -> bool {
        change.key == DEAD_LETTER_TOPIC_KEY
            || change.key == COPY_RECORD
                && change
                    .value
                    .as_ref()
                    .is_some_and(|value| value.expose() == "true")
    }

    /// The topic to create if it is missing.
    #[must_use]
    pub fn new_topic(&self) -> NewTopic {
        let configs = [(ENABLE, "true"), ("message.timestamp.type", "CreateTime")];
        NewTopic {
            configs: configs
                .map(|(key, value)| (key.to_owned(), Some(value.to_owned())))
                .into(),
            ..NewTopic::named(&self.topic)
        }
    }
}

impl Topic {
    /// `errors.deadletterqueue.group.enable`.
    #[must_use]
    pub fn accepts_dead_letters(&self) -> bool {
        self.configs
            .get(ENABLE)
            .is_some_and(|value| value == "true")
    }
}

impl Layers<'_> {
    pub(super) fn dead_letter_settings(&self) -> DeadLetterSettings {
        let text = |name| self.broker_value(name).expect("it has a default").value;
        DeadLetterSettings {
            creates_topics: text(AUTO_CREATE) == "true",
            topic_prefix: text(PREFIX),
        }
    }
}

/// Validates a value of [`Kind::TopicName`].
pub(super) fn check_name(value: &str) -> Result<String, BadValue> {
    if value.is_empty() || check_topic_name(value).is_ok() && !value.starts_with("__") {
        return Ok(value.to_owned());
    }
    Err(BadValue::Unsupported {
        why: "it must be a valid topic name that does not start with `__`, or empty",
    })
}
