//! What differs when the peer is another broker, to which this side has connected as a bridge.

use std::ops::Range;

use bytes::BytesMut;
use highwater_metadata::bridges::BridgeTopic;
use highwater_protocol_mqtt::{Packet, Properties, Publish, QoS, ReasonCode, topic};
use highwater_types::{Offset, TopicIdPartition};

use super::held::Held;
use super::loop_guard::LoopGuard;
use super::responses::Response;
use super::resync::{Action, Comparison, Resync};
use super::{Effect, Session};
use crate::mapping::as_topic_name;

/// The start of the message for a SUBACK with an error.
pub(crate) const SUBSCRIPTION_REJECTED: &str = "the remote broker rejected a subscription";

/// The topic names of the two brokers differ by their prefixes.
#[derive(Debug, Default)]
pub(crate) struct Remote {
    pub(crate) outbound: Vec<BridgeTopic>,
    /// The bridge's subscriptions there. Its remote session may have older ones too.
    pub(crate) inbound: Vec<BridgeTopic>,
    /// Set when the remote broker confirms them.
    pub(crate) is_newly_subscribed: bool,
    /// Source: MQTT 5, 3.2.2.3.5.
    pub(crate) is_retain_available: bool,
    /// The messages that were received and accepted, and those that were sent for the first time.
    pub(crate) received_count: u64,
    pub(crate) sent_count: u64,
    /// Whether the CONNECT had a will, which a DISCONNECT would discard.
    pub(crate) has_will: bool,
    /// The numbers of PINGREQs and of their responses.
    pub(crate) ping_count: u64,
    pub(crate) ping_response_count: u64,
    pub(crate) resync: Resync,
    /// The options `drop.rejected` and `max.packet.bytes`.
    pub(crate) drops_rejected: bool,
    pub(crate) dropped_above_bytes: usize,
    /// Whether the remote broker keeps unacknowledged messages for the next connection.
    pub(crate) has_session: bool,
    pub(crate) held: Held,
    /// `None` before MQTT 5.
    pub(crate) loop_guard: Option<LoopGuard>,
}

impl Session {
    /// The state of a connected bridge.
    pub(crate) fn remote(&mut self) -> &mut Remote {
        self.remote.as_mut().expect("the bridge is connected")
    }

    /// Whether this is a connected bridge.
    pub(crate) fn is_bridge(&self) -> bool {
        self.remote.is_some()
    }

    /// The protocol version of the connection.
    pub(crate) fn version(&self) -> highwater_protocol_mqtt::Version {
        self.options.version
    }

    /// Tells a connected bridge that `offsets` were deleted before it read them.
    pub(crate) fn on_deleted(&mut self, partition: TopicIdPartition, offsets: Range<Offset>) {
        if let Some(remote) = &mut self.remote {
            remote.resync.add_deleted(partition, offsets);
        }
    }

    /// Queues the PINGREQ of a bridge, and returns its number.
    pub(crate) fn ping(&mut self) -> u64 {
        self.responses.push(Response::PingReq);
        self.remote().ping_count += 1;
        self.remote().ping_count
    }

    /// Queues a packet of a bridge behind the responses that are owed.
    pub(crate) fn request(&mut self, packet: Packet<'_>) {
        let mut out = BytesMut::new();
        packet.encode(self.options.version, &mut out);
        self.respond(out.freeze());
    }

    /// `publish` with the topic name that it has at the peer; `None` if it has none.
    #[inline]
    pub(crate) fn for_peer<'a>(
        &self,
        mut publish: Publish<'a>,
        name: &'a mut String,
    ) -> Option<Publish<'a>> {
        if let Some(remote) = &self.remote {
            publish.topic = remote.to_remote(publish.topic, name)?;
            publish.retain &= remote.is_retain_available;
        }
        Some(publish)
    }

    /// Decides on a PUBLISH with the RETAIN flag, and acknowledges it if it is skipped.
    pub(crate) fn receive_retained(&mut self, publish: &Publish<'_>) -> Action {
        let Some(remote) = &mut self.remote else {
            return Action::Store;
        };
        if remote.resync.is_compared()
            && let Some(guard) = &mut remote.loop_guard
        {
            guard.on_copy();
        }
        let action = remote.resync.receive(publish);
        if action == Action::Skip {
            self.respond_to(publish, ReasonCode::SUCCESS);
        }
        action
    }

    /// The last received `publish` as it is stored, with its properties in `buffer` if they change. Returns
    /// `None`, and acknowledges it, if it has gone round in a loop.
    #[inline]
    pub(crate) fn with_path<'a>(
        &mut self,
        publish: &Publish<'a>,
        buffer: &'a mut Option<BytesMut>,
    ) -> Option<Publish<'a>> {
        let Some(guard) = self.remote.as_ref().and_then(|it| it.loop_guard.as_ref()) else {
            return Some(*publish);
        };
        let Some(properties) = guard.received_properties(publish) else {
            if publish.retain {
                self.remote().resync.forget_received(publish.topic);
            }
            self.effects.push(Effect::Looped);
            self.respond_to(publish, ReasonCode::SUCCESS);
            return None;
        };
        Some(Publish {
            properties: Properties::from_encoded(buffer.insert(properties)),
            ..*publish
        })
    }

    pub(crate) fn is_all_committed(&self) -> bool {
        self.responses.is_all_committed()
    }

    /// Completes [`Action::Compare`]. For [`Comparison::Cleared`], all appends must be committed:
    /// otherwise a later value could overtake the message that clears `name`.
    pub(crate) fn compared(&mut self, name: &str, result: Comparison) {
        let clear = Publish {
            dup: false,
            // If it is lost, the next connection sends it again.
            qos: QoS::AtMostOnce,
            retain: true,
            topic: name,
            packet_id: 0,
            properties: Properties::EMPTY,
            payload: b"",
        };
        if self.remote().resync.compared(name, result)
            && let Some(clear) = self.for_peer(clear, &mut String::new())
        {
            self.request(Packet::Publish(clear));
        }
    }
}

impl Remote {
    /// The inbound filters with their local prefixes.
    pub(crate) fn local_filters(&self) -> Vec<String> {
        self.inbound
            .iter()
            .map(BridgeTopic::target_filter)
            .collect()
    }

    /// Whether an outbound filter matches the local `name`.
    pub(super) fn forwards(&self, name: &str) -> bool {
        first_match(&self.outbound, name).is_some()
    }

    /// The local name of the remote `name`; `None` if the bridge does not take it.
    pub(super) fn to_local<'b>(&self, name: &str, buffer: &'b mut String) -> Option<&'b str> {
        replace_prefix(name, first_match(&self.inbound, name)?, buffer)
    }

    /// The remote name of the local `name`; `None` if it has none.
    fn to_remote<'b>(&self, name: &str, buffer: &'b mut String) -> Option<&'b str> {
        // A message that was in flight when its filter was removed is still sent.
        let has_prefix = |topic: &&BridgeTopic| name.starts_with(&topic.source_prefix);
        let topic =
            first_match(&self.outbound, name).or_else(|| self.outbound.iter().find(has_prefix))?;
        replace_prefix(name, topic, buffer)
    }
}

fn first_match<'a>(topics: &'a [BridgeTopic], name: &str) -> Option<&'a BridgeTopic> {
    topics
        .iter()
        .find(|bridged| topic::matches(&bridged.filter, name))
}

fn replace_prefix<'b>(name: &str, topic: &BridgeTopic, buffer: &'b mut String) -> Option<&'b str> {
    buffer.clear();
    buffer.extend([
        &topic.target_prefix,
        name.strip_prefix(&topic.source_prefix)?,
    ]);
    as_topic_name(buffer.as_bytes())
}
