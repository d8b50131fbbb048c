//! The topic aliases of both directions. Source: MQTT 5, 3.3.2.3.4.

use std::collections::BTreeMap;

use bytes::BytesMut;
use highwater_protocol_mqtt::{Property, Publish, ReasonCode};

use super::Rejection;

/// The number of topic aliases in each direction.
pub(crate) const TOPIC_ALIAS_MAXIMUM: u16 = 64;
/// Longer topic names get no alias, which bounds the memory of the aliases.
const ALIASED_TOPIC_BYTES_MAX: usize = 256;
/// The memory of one filter level.
const LEVEL_BYTES: usize = 300;

#[derive(Debug, Default)]
pub(crate) struct TopicAliases {
    received: BTreeMap<u16, Box<str>>,
    /// Whether the connection must charge [`TopicAliases::text_len`] again.
    pub(crate) has_grown: bool,
    /// The first topic names keep their aliases: replacing them costs bytes when there are more names
    /// than aliases, because devices publish in turn.
    sent: BTreeMap<Box<str>, u16>,
}

impl TopicAliases {
    /// The bytes of the client's names.
    pub(crate) fn text_len(&self) -> usize {
        self.received.values().map(|name| name.len()).sum()
    }

    /// Records or looks up the topic alias of `publish`. Returns the topic name if the packet has none.
    #[inline]
    pub(super) fn resolve(
        &mut self,
        publish: &Publish<'_>,
        topic_bytes_max: usize,
    ) -> Result<Option<&str>, Rejection> {
        let alias = publish
            .properties
            .into_iter()
            .find_map(|property| match property {
                Property::TopicAlias(alias) => Some(alias),
                _ => None,
            });
        match (alias, publish.topic) {
            (None, _) => Ok(None),
            (Some(alias), _) if alias > TOPIC_ALIAS_MAXIMUM => Err(Rejection::new(
                ReasonCode::TOPIC_ALIAS_INVALID,
                "a topic alias exceeds the maximum",
            )),
            (Some(alias), "") => match self.received.get(&alias) {
                Some(topic) => Ok(Some(topic)),
                None => Err(Rejection::new(
                    ReasonCode::PROTOCOL_ERROR,
                    "a topic alias was not set",
                )),
            },
            (Some(alias), topic) => {
                if self
                    .received
                    .get(&alias)
                    .is_none_or(|known| **known != *topic)
                {
                    // One byte above the limit is enough to reject the name again.
                    let len = topic.ceil_char_boundary(topic_bytes_max + 1);
                    self.received.insert(alias, topic[..len].into());
                    self.has_grown |= len >= LEVEL_BYTES;
                }
                Ok(None)
            }
        }
    }

    /// Adds a topic alias to `extra`, if one is available and the packet still `fits`, and empties
    /// the topic name of `publish` if the client knows the alias.
    pub(super) fn apply(
        &mut self,
        maximum: u16,
        publish: &mut Publish<'_>,
        extra: &mut BytesMut,
        fits: impl Fn(&Publish<'_>, &[u8]) -> bool,
    ) {
        let (known, next) = (
            self.sent.get(publish.topic).copied(),
            self.sent.len() as u16 + 1,
        );
        if known.is_none() && (next > maximum || publish.topic.len() > ALIASED_TOPIC_BYTES_MAX) {
            return;
        }
        let len = extra.len();
        Property::TopicAlias(known.unwrap_or(next)).encode(extra);
        if !fits(publish, extra) {
            extra.truncate(len);
        } else if known.is_some() {
            publish.topic = "";
        } else {
            self.sent.insert(publish.topic.into(), next);
        }
    }
}
