//! The topics that a bridge forwards, each with its own prefixes and QoS.

use super::{BridgeError, error, require};
use crate::mapping::filter;

/// One topic filter of a bridge, in one direction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeTopic {
    /// The filter at the broker that sends. It starts with `source_prefix`.
    pub filter: String,
    /// The start of the topic names at that broker.
    pub source_prefix: String,
    /// What replaces it at the broker that receives.
    pub target_prefix: String,
    /// The highest QoS.
    pub qos: u8,
    /// The group, if the remote subscription is a shared one. Only for inbound topics.
    pub share_group: Option<String>,
}

impl BridgeTopic {
    /// The filter with the prefix of the broker that receives.
    #[must_use]
    pub fn target_filter(&self) -> String {
        self.target_prefix.clone() + &self.filter[self.source_prefix.len()..]
    }

    fn check(&self) -> Result<(), BridgeError> {
        let (source, target) = (&self.filter, &self.target_filter());
        require(
            filter::is_valid(source) && filter::is_valid(target),
            "a filter",
            "it must be a topic filter after each of the prefixes",
        )?;
        require(
            !filter::is_reserved(target)
                && (!filter::is_reserved(source) || source.starts_with("$SYS/")),
            "a filter",
            "$share and $replay cannot be bridged, and $SYS needs a prefix on the side that receives it",
        )
    }
}

/// The filters between two words `and` of a definition, with the options that they share.
#[derive(Default)]
pub(super) struct TopicGroup {
    outbound: Vec<String>,
    inbound: Vec<String>,
    local_prefix: String,
    remote_prefix: String,
    qos: Option<u8>,
    share_group: Option<String>,
}

impl TopicGroup {
    /// Applies an option. Returns `false` if it is one of the whole bridge.
    pub(super) fn set(&mut self, key: &str, value: &str) -> Result<bool, BridgeError> {
        match (key, value) {
            ("out" | "in" | "both", _) => {
                let rule = "in a topic filter, + must be a whole level, and # the whole last level";
                require(value.is_empty() || filter::is_valid(value), key, rule)?;
                self.outbound.extend((key != "in").then(|| value.into()));
                self.inbound.extend((key != "out").then(|| value.into()));
            }
            ("qos", "0" | "1" | "2") => self.qos = value.parse().ok(),
            ("qos", _) => return Err(error(key, "it must be 0, 1 or 2")),
            ("local.prefix", _) => self.local_prefix = value.into(),
            ("remote.prefix", _) => self.remote_prefix = value.into(),
            ("share.group", _) => {
                let rule = "it must contain none of /, + and #";
                require(!value.contains(['/', '+', '#']), key, rule)?;
                self.share_group = Some(value.into());
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// The outbound and the inbound topics.
    pub(super) fn finish(self) -> Result<(Vec<BridgeTopic>, Vec<BridgeTopic>), BridgeError> {
        require(
            !self.outbound.is_empty() || !self.inbound.is_empty(),
            "the definition",
            "it needs out=FILTER, in=FILTER or both=FILTER, also after each `and`",
        )?;
        require(
            self.share_group.is_none() || self.outbound.is_empty(),
            "share.group",
            "it applies only to in=FILTER",
        )?;
        let topics = |filters: &[String], source: &String, target: &String| {
            let topics = filters.iter().map(|relative| {
                let topic = BridgeTopic {
                    filter: format!("{source}{relative}"),
                    source_prefix: source.clone(),
                    target_prefix: target.clone(),
                    qos: self.qos.unwrap_or(1),
                    share_group: self.share_group.clone(),
                };
                topic.check().map(|()| topic)
            });
            topics.collect::<Result<Vec<_>, BridgeError>>()
        };
        Ok((
            topics(&self.outbound, &self.local_prefix, &self.remote_prefix)?,
            topics(&self.inbound, &self.remote_prefix, &self.local_prefix)?,
        ))
    }
}
