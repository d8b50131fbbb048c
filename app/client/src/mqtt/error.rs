//! Errors of the command line's MQTT client.

use std::fmt;

use highwater_protocol_mqtt::{Properties, Property, ReasonCode};

use crate::login::LoginError;

/// A failed MQTT operation. The connection must not be used after any of these but `TooLarge`.
#[derive(Debug, thiserror::Error)]
pub enum MqttError {
    /// The TCP connection could not be established.
    #[error(
        "cannot connect to {addr}: {why}. Is a broker serving MQTT there? Start one with \
         `highwater start` (with --kafka it needs --mqtt too), or specify another with --mqtt \
         HOST:PORT."
    )]
    Connect {
        /// The broker's address.
        addr: String,
        /// The OS error message.
        why: String,
    },
    /// The peer closed the connection without sending CONNACK.
    #[error(
        "{addr} closed the connection without a CONNACK. Check that this is the broker's MQTT \
         port, not its Kafka port, and that a majority of its cluster's nodes is up. {tls_hint}"
    )]
    Closed {
        /// The broker's address.
        addr: String,
        /// What to check about TLS.
        tls_hint: &'static str,
    },
    /// The TLS handshake or the login failed.
    #[error(transparent)]
    Login(#[from] LoginError),
    /// A publish or a subscription is not authorized.
    #[error("cannot {what}: {}", .cause.for_denial(.grant))]
    Denied {
        /// The attempted operation, such as `subscribe to "a/#"`.
        what: String,
        /// The broker's reason.
        cause: Cause,
        /// The command that allows the operation, in backticks, with any explanation.
        grant: String,
    },
    /// CONNACK has an error reason code.
    #[error("the broker at {addr} rejected the connection: {}", .cause.for_connack())]
    ConnectRejected {
        /// The broker's address.
        addr: String,
        /// The broker's reason.
        cause: Cause,
    },
    /// PUBACK, PUBREC, PUBCOMP or SUBACK has an error reason code.
    #[error("cannot {what}: {cause}")]
    Rejected {
        /// The attempted operation, such as `subscribe to "a/#"`.
        what: String,
        /// The broker's reason.
        cause: Cause,
    },
    /// The broker sent DISCONNECT.
    #[error("disconnected by the broker at {addr}: {cause}")]
    Disconnected {
        /// The broker's address.
        addr: String,
        /// The broker's reason.
        cause: Cause,
    },
    /// The connection was lost without a DISCONNECT.
    #[error(
        "lost the connection to {addr}: {why}. The broker may have stopped. Check its output and \
         retry."
    )]
    Broken {
        /// The broker's address.
        addr: String,
        /// The OS error message.
        why: String,
    },
    /// The broker neither responds nor reads.
    #[error(
        "no response from {addr} within {seconds} seconds. The broker may be overloaded or \
         stopped; try again."
    )]
    TimedOut {
        /// The broker's address.
        addr: String,
        /// The timeout.
        seconds: u64,
    },
    /// The peer does not follow MQTT 5.
    #[error("invalid MQTT 5 packet from {addr}: {why}. Check the port.")]
    Malformed {
        /// The broker's address.
        addr: String,
        /// The protocol violation.
        why: String,
    },
    /// The message was not sent, because the broker would close the connection.
    #[error(
        "the message does not fit in the broker's maximum packet size of {packet_len_max} bytes. \
         Split it, or raise the broker setting mqtt.max.packet.bytes."
    )]
    TooLarge {
        /// The maximum packet size from CONNACK.
        packet_len_max: usize,
    },
}

/// A reason code with the broker's reason string. Displayed with advice for the user.
#[derive(Debug)]
pub struct Cause {
    /// The reason code.
    pub code: ReasonCode,
    reason_string: Option<String>,
}

impl Cause {
    /// Takes the reason string, if there is one, from `properties`.
    #[must_use]
    pub fn new(code: ReasonCode, mut properties: Properties<'_>) -> Self {
        let reason_string = properties.find_map(|property| match property {
            Property::ReasonString(text) => Some(text.trim_end_matches('.').to_owned()),
            _ => None,
        });
        Self {
            code,
            reason_string,
        }
    }

    /// The broker's explanation, if it gave one.
    pub(super) fn reason_string(&self) -> Option<&str> {
        self.reason_string.as_deref()
    }

    /// The description of a rejected CONNECT.
    fn for_connack(&self) -> String {
        self.with_advice(match self.code {
            ReasonCode::NOT_AUTHORIZED => Some(
                "If the listener requires a login, add --user NAME. Otherwise the ACLs deny the \
                 client id; check with `highwater acl can USER connect client-id:ID`.",
            ),
            ReasonCode::BAD_AUTHENTICATION_METHOD => Some(
                "The listener does not offer this SCRAM mechanism. Choose another with \
                 --mechanism, or omit the login if the listener has none.",
            ),
            _ => self.advice(),
        })
    }

    /// The description of a publish or a subscription that is not authorized.
    fn for_denial(&self, grant: &str) -> String {
        self.with_advice(Some(&format!(
            "If no ACL allows it, an administrator can add one with {grant}. No ACL allows \
             publishing to $SYS, $share or an exposed Kafka topic (see `highwater map list`)."
        )))
    }

    fn with_advice(&self, advice: Option<&str>) -> String {
        let text = self.reason_string().map(|text| format!(": {text}"));
        let advice = advice.unwrap_or("Check the broker's output.");
        format!("{}{}. {advice}", self.code, text.unwrap_or_default())
    }

    fn advice(&self) -> Option<&'static str> {
        Some(match self.code {
            ReasonCode::SERVER_UNAVAILABLE | ReasonCode::SERVER_BUSY => {
                "A majority of the cluster's nodes must be up, and this node must not be drained. \
                 Check `highwater cluster status`, then retry or connect to another node."
            }
            ReasonCode::SERVER_SHUTTING_DOWN => {
                "Run the command again once the broker is back, or connect to another node."
            }
            ReasonCode::SESSION_TAKEN_OVER => {
                "Another client connected with the same client id. Use a different --client-id, \
                 or omit it."
            }
            ReasonCode::KEEP_ALIVE_TIMEOUT => {
                "This process sent nothing for too long: it was suspended, or its output was not \
                 read. Run the command again."
            }
            ReasonCode::NOT_AUTHORIZED => {
                "The user's password was changed or deleted, or the operation is not allowed (see \
                 `highwater acl --help`). No ACL allows publishing to $SYS, $share or an exposed \
                 Kafka topic (see `highwater map list`)."
            }
            ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR => {
                "For a publish, a link may mirror the topic, which is then read-only (see `highwater \
                 link status`). For $presence, this means that presence is off. Turn it on with \
                 `highwater config set mqtt.presence.enable=true`."
            }
            ReasonCode::ADMINISTRATIVE_ACTION => {
                "An administrator closed the connection. The broker's audit log has the details."
            }
            ReasonCode::MAXIMUM_CONNECT_TIME => {
                "The token has expired. Run the command again with a new one."
            }
            ReasonCode::TOPIC_NAME_INVALID => {
                "The broker setting mqtt.max.topic.bytes limits the length of a topic name."
            }
            ReasonCode::QUOTA_EXCEEDED => {
                "A limit of the broker, such as mqtt.max.subscriptions, is reached; its log names it."
            }
            _ => return None,
        })
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.with_advice(self.advice()))
    }
}
