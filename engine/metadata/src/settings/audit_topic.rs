//! The settings of `__audit_log`, on which no client has any influence.

use std::borrow::Cow;

use super::{Configs, LONG_MAX, Layers};
use crate::Topic;
use crate::state::AUDIT_TOPIC;

/// With other values, a broker default could reject or delete audit records.
const FIXED: [(&str, &str); 7] = [
    ("cleanup.policy", "delete"),
    ("inflated.batch.bytes.max", "67108864"),
    ("max.message.bytes", "4194304"),
    ("message.timestamp.after.max.ms", LONG_MAX),
    ("message.timestamp.before.max.ms", LONG_MAX),
    ("segment.bytes", "67108864"),
    ("segment.ms", "86400000"),
];

/// The topic keys that take the static value of a broker key, and never the dynamic one.
const STATIC: [(&str, &str); 4] = [
    ("min.insync.replicas", "min.insync.replicas"),
    ("retention.bytes", "audit.topic.retention.bytes"),
    ("retention.ms", "audit.topic.retention.ms"),
    (
        "unclean.leader.election.enable",
        "unclean.leader.election.enable",
    ),
];

impl Layers<'_> {
    /// The settings of `topic` that take precedence over the broker's defaults.
    pub(super) fn overrides_of<'t>(&self, topic: &'t Topic) -> Cow<'t, Configs> {
        if &*topic.name != AUDIT_TOPIC {
            return Cow::Borrowed(&topic.configs);
        }
        let mut overrides = Configs::from(FIXED.map(|(key, value)| (key.into(), value.into())));
        for (key, source) in STATIC {
            let value = self.without_dynamic().broker_value(source);
            overrides.insert(key.into(), value.expect("the key has a default").value);
        }
        Cow::Owned(overrides)
    }
}
