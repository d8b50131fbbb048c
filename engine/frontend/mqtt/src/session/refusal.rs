//! Why a remote broker refuses a bridge, and which option of the bridge would satisfy it.

use std::fmt;

use highwater_protocol_mqtt::{Properties, Property, ReasonCode};

/// A remote broker may send 64 KiB.
const TEXT_CHARS_MAX: usize = 200;

/// The content of a remote broker's CONNACK or DISCONNECT.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) reason: ReasonCode,
    /// The Reason String or the Server Reference of MQTT 5.
    text: Option<String>,
}

impl Refusal {
    pub(crate) fn new(reason: ReasonCode, properties: Properties<'_>) -> Self {
        let text = properties.into_iter().find_map(|property| match property {
            Property::ReasonString(text) | Property::ServerReference(text) => {
                Some(text.chars().take(TEXT_CHARS_MAX).collect())
            }
            _ => None,
        });
        Self { reason, text }
    }

    fn advice(&self) -> &'static str {
        match self.reason {
            ReasonCode::UNSUPPORTED_PROTOCOL_VERSION => "change or remove the option version",
            ReasonCode::CLIENT_IDENTIFIER_NOT_VALID => {
                "set a client.id that it accepts; some allow only 23 letters and digits"
            }
            ReasonCode::BAD_USER_NAME_OR_PASSWORD => "check the options user and password.file",
            ReasonCode::NOT_AUTHORIZED | ReasonCode::BANNED => {
                "check the options user, password.file, cert.file and client.id, and its ACLs"
            }
            ReasonCode::SESSION_TAKEN_OVER => {
                "another client there has the same id, so set a unique client.id"
            }
            ReasonCode::KEEP_ALIVE_TIMEOUT => "raise keep.alive.seconds",
            ReasonCode::PACKET_TOO_LARGE => "set max.packet.bytes to its limit",
            ReasonCode::RETAIN_NOT_SUPPORTED => {
                "set outgoing.retain=false, and no remote notifications"
            }
            ReasonCode::QOS_NOT_SUPPORTED => "lower the option qos",
            ReasonCode::TOPIC_NAME_INVALID | ReasonCode::TOPIC_FILTER_INVALID => {
                "check the filters, remote.prefix and notification.topic"
            }
            ReasonCode::RECEIVE_MAXIMUM_EXCEEDED | ReasonCode::MESSAGE_RATE_TOO_HIGH => {
                "lower max.inflight.messages"
            }
            ReasonCode::USE_ANOTHER_SERVER | ReasonCode::SERVER_MOVED => {
                "change the address, or add a fallback"
            }
            _ => "check its log",
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.reason)?;
        if let Some(text) = &self.text {
            write!(f, " {text:?}")?;
        }
        write!(f, "; {}", self.advice())
    }
}
