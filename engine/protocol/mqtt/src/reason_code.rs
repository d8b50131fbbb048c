//! The reason codes of MQTT 5, and the packets in which each may appear.

use std::fmt;

use crate::{PacketType, Sender};

/// The outcome of an operation. Source: section 2.4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReasonCode(pub u8);

macro_rules! reason_codes {
    ($($value:literal $constant:ident $name:literal,)*) => {
        impl ReasonCode {
            $(
                #[doc = concat!(stringify!($value), ": ", $name, ".")]
                pub const $constant: Self = Self($value);
            )*

            /// The name in the specification, such as `not authorized`.
            pub fn name(self) -> &'static str {
                match self.0 {
                    $($value => $name,)*
                    _ => "unknown reason code",
                }
            }
        }
    };
}

reason_codes! {
    0x00 SUCCESS "success",
    0x01 GRANTED_QOS_1 "granted QoS 1",
    0x02 GRANTED_QOS_2 "granted QoS 2",
    0x04 DISCONNECT_WITH_WILL_MESSAGE "disconnect with will message",
    0x10 NO_MATCHING_SUBSCRIBERS "no matching subscribers",
    0x11 NO_SUBSCRIPTION_EXISTED "no subscription existed",
    0x18 CONTINUE_AUTHENTICATION "continue authentication",
    0x19 RE_AUTHENTICATE "re-authenticate",
    0x80 UNSPECIFIED_ERROR "unspecified error",
    0x81 MALFORMED_PACKET "malformed packet",
    0x82 PROTOCOL_ERROR "protocol error",
    0x83 IMPLEMENTATION_SPECIFIC_ERROR "implementation specific error",
    0x84 UNSUPPORTED_PROTOCOL_VERSION "unsupported protocol version",
    0x85 CLIENT_IDENTIFIER_NOT_VALID "client identifier not valid",
    0x86 BAD_USER_NAME_OR_PASSWORD "bad user name or password",
    0x87 NOT_AUTHORIZED "not authorized",
    0x88 SERVER_UNAVAILABLE "server unavailable",
    0x89 SERVER_BUSY "server busy",
    0x8A BANNED "banned",
    0x8B SERVER_SHUTTING_DOWN "server shutting down",
    0x8C BAD_AUTHENTICATION_METHOD "bad authentication method",
    0x8D KEEP_ALIVE_TIMEOUT "keep alive timeout",
    0x8E SESSION_TAKEN_OVER "session taken over",
    0x8F TOPIC_FILTER_INVALID "topic filter invalid",
    0x90 TOPIC_NAME_INVALID "topic name invalid",
    0x91 PACKET_IDENTIFIER_IN_USE "packet identifier in use",
    0x92 PACKET_IDENTIFIER_NOT_FOUND "packet identifier not found",
    0x93 RECEIVE_MAXIMUM_EXCEEDED "receive maximum exceeded",
    0x94 TOPIC_ALIAS_INVALID "topic alias invalid",
    0x95 PACKET_TOO_LARGE "packet too large",
    0x96 MESSAGE_RATE_TOO_HIGH "message rate too high",
    0x97 QUOTA_EXCEEDED "quota exceeded",
    0x98 ADMINISTRATIVE_ACTION "administrative action",
    0x99 PAYLOAD_FORMAT_INVALID "payload format invalid",
    0x9A RETAIN_NOT_SUPPORTED "retain not supported",
    0x9B QOS_NOT_SUPPORTED "QoS not supported",
    0x9C USE_ANOTHER_SERVER "use another server",
    0x9D SERVER_MOVED "server moved",
    0x9E SHARED_SUBSCRIPTIONS_NOT_SUPPORTED "shared subscriptions not supported",
    0x9F CONNECTION_RATE_EXCEEDED "connection rate exceeded",
    0xA0 MAXIMUM_CONNECT_TIME "maximum connect time",
    0xA1 SUBSCRIPTION_IDENTIFIERS_NOT_SUPPORTED "subscription identifiers not supported",
    0xA2 WILDCARD_SUBSCRIPTIONS_NOT_SUPPORTED "wildcard subscriptions not supported",
}

impl ReasonCode {
    /// The name of 0x00 in DISCONNECT.
    pub const NORMAL_DISCONNECTION: Self = Self::SUCCESS;
    /// The name of 0x00 in SUBACK.
    pub const GRANTED_QOS_0: Self = Self::SUCCESS;

    /// Whether the code reports a failure: 0x80 and above.
    #[inline]
    pub const fn is_error(self) -> bool {
        self.0 >= 0x80
    }

    /// Whether `sender` may use the code in an MQTT 5 packet of `packet_type`.
    pub fn is_allowed(self, packet_type: PacketType, sender: Sender) -> bool {
        use PacketType::*;
        let code = self.0;
        match (packet_type, sender) {
            (ConnAck, _) => {
                matches!(code, 0 | 0x80..=0x8A | 0x8C | 0x90 | 0x95 | 0x97 | 0x99..=0x9D | 0x9F)
            }
            // 0x10 is meant for servers, but a bridge is a server that connects as a client.
            (PubAck | PubRec, _) => {
                matches!(
                    code,
                    0 | 0x10 | 0x80 | 0x83 | 0x87 | 0x90 | 0x91 | 0x97 | 0x99
                )
            }
            (PubRel | PubComp, _) => matches!(code, 0 | 0x92),
            (SubAck, _) => {
                matches!(
                    code,
                    0..=2 | 0x80 | 0x83 | 0x87 | 0x8F | 0x91 | 0x97 | 0x9E | 0xA1 | 0xA2
                )
            }
            (UnsubAck, _) => matches!(code, 0 | 0x11 | 0x80 | 0x83 | 0x87 | 0x8F | 0x91),
            (Disconnect, Sender::Client) => {
                matches!(code, 0 | 0x04 | 0x80..=0x83 | 0x90 | 0x93..=0x99)
            }
            (Disconnect, Sender::Server) => {
                matches!(code, 0 | 0x80..=0x83 | 0x87 | 0x89 | 0x8B..=0x90 | 0x93..=0xA2)
            }
            (Auth, Sender::Client) => matches!(code, 0x18 | 0x19),
            (Auth, Sender::Server) => matches!(code, 0 | 0x18),
            (Connect | Publish | Subscribe | Unsubscribe | PingReq | PingResp, _) => false,
        }
    }
}

impl fmt::Display for ReasonCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{:02X} ({})", self.0, self.name())
    }
}
