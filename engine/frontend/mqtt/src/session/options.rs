//! What the two sides of a connection have agreed on.

use highwater_protocol_mqtt::{Connect, Properties, Property, Version};
use highwater_sasl::Mechanism;

use super::TOPIC_ALIAS_MAXIMUM;

/// What a client announced in its CONNECT.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientOptions {
    pub(crate) version: Version,
    pub(crate) is_bridge: bool,
    /// The method of enhanced authentication.
    pub(crate) mechanism: Option<Mechanism>,
    /// 0 disables the keep alive.
    pub(crate) keep_alive_s: u16,
    /// The Receive Maximum, if the peer has announced one.
    pub(crate) receive_maximum: Option<u16>,
    pub(crate) topic_alias_maximum: u16,
    pub(crate) packet_bytes_max: usize,
    /// For how many seconds the session outlives the connection; `u32::MAX` is forever.
    pub(crate) expiry_s: u32,
}

/// The window of a peer that announces none. It counts as a part of the connection's memory.
pub(crate) const DEFAULT_WINDOW: u16 = 128;

/// The broker's own limits, from the settings of the same names.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) receive_maximum: u16,
    pub(crate) in_flight_max: Option<u16>,
    pub(crate) topic_bytes_max: usize,
    pub(crate) expiry_s_max: u32,
    pub(crate) queues_qos0: bool,
}

impl ClientOptions {
    pub(crate) fn of(connect: &Connect<'_>) -> Self {
        let mut options = Self {
            version: connect.version,
            is_bridge: connect.is_bridge,
            mechanism: None,
            keep_alive_s: connect.keep_alive_s,
            receive_maximum: None,
            topic_alias_maximum: 0,
            packet_bytes_max: highwater_protocol_mqtt::PACKET_BYTES_MAX,
            // Before MQTT 5 a session without the clean session flag never expires.
            expiry_s: if connect.version == Version::V5 || connect.clean_start {
                0
            } else {
                u32::MAX
            },
        };
        options.apply(connect.properties);
        options
    }

    /// How many unacknowledged messages the peer may have. Source: MQTT 5, 4.9.
    pub(crate) fn window(&self, in_flight_max: Option<u16>) -> u16 {
        let window = self.receive_maximum.or(in_flight_max);
        window
            .unwrap_or(DEFAULT_WINDOW)
            .min(in_flight_max.unwrap_or(u16::MAX))
    }

    /// Applies the properties of the peer's CONNECT or CONNACK.
    pub(crate) fn apply(&mut self, properties: Properties<'_>) {
        for property in properties {
            match property {
                Property::ReceiveMaximum(count) => self.receive_maximum = Some(count),
                Property::TopicAliasMaximum(count) => {
                    self.topic_alias_maximum = count.min(TOPIC_ALIAS_MAXIMUM)
                }
                Property::MaximumPacketSize(len) => {
                    self.packet_bytes_max = self.packet_bytes_max.min(len as usize)
                }
                Property::SessionExpiryInterval(seconds) => self.expiry_s = seconds,
                Property::ServerKeepAlive(seconds) => self.keep_alive_s = seconds,
                _ => {}
            }
        }
    }

    /// Lowers the session expiry to `max_s`. Returns the Session Expiry Interval to announce.
    /// Source: MQTT 5, 3.2.2.3.2.
    pub(crate) fn limit_expiry(&mut self, max_s: u32) -> Option<u32> {
        (self.expiry_s > max_s).then(|| {
            self.expiry_s = max_s;
            max_s
        })
    }

    /// Lowers the keep alive to `max_s`, unless that is 0. Returns the Server Keep Alive to announce.
    /// Source: MQTT 5, 3.2.2.3.14.
    pub(crate) fn limit_keep_alive(&mut self, max_s: u16) -> Option<u16> {
        let is_lowered =
            self.version == Version::V5 && max_s > 0 && !(1..=max_s).contains(&self.keep_alive_s);
        is_lowered.then(|| {
            self.keep_alive_s = max_s;
            max_s
        })
    }
}
