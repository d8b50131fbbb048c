//! Client listeners, and addresses in settings: Kafka's `PLAINTEXT://HOST:PORT` and the short
//! `HOST:PORT`.

use super::error::BadValue;

/// The client protocol that a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Kafka's protocol.
    Kafka,
    /// MQTT 3.1, 3.1.1 and 5 over TCP.
    Mqtt,
    /// MQTT over WebSocket.
    MqttWebSocket,
}

impl Protocol {
    /// Every protocol, with the setting that holds its listen addresses.
    pub const SETTINGS: [(Self, &str); 3] = [
        (Self::Kafka, "listeners"),
        (Self::Mqtt, "mqtt.listeners"),
        (Self::MqttWebSocket, "mqtt.websocket.listeners"),
    ];
}

/// An address on which a broker serves one client protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The name: `PLAINTEXT` for the addresses in `listeners`, `MQTT` for those in
    /// `mqtt.listeners`, `MQTT_WS` for those in `mqtt.websocket.listeners`.
    pub name: String,
    /// The protocol.
    pub protocol: Protocol,
    /// The address to bind.
    pub address: Address,
}

impl Listener {
    /// A listener with the default name of `protocol`.
    #[must_use]
    pub fn new(protocol: Protocol, address: Address) -> Self {
        let name = match protocol {
            Protocol::Kafka => "PLAINTEXT",
            Protocol::Mqtt => "MQTT",
            Protocol::MqttWebSocket => "MQTT_WS",
        };
        Self {
            name: name.to_owned(),
            protocol,
            address,
        }
    }
}

/// An address to bind or advertise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A host name or IP address, without brackets for IPv6. Empty means all interfaces.
    pub host: String,
    /// The port; 0 lets the system pick one.
    pub port: u16,
}

impl Address {
    /// The address as `host:port`, with brackets around an IPv6 address.
    #[must_use]
    pub fn addr(&self) -> String {
        let Self { host, port } = self;
        match host {
            host if host.is_empty() => format!("0.0.0.0:{port}"),
            host if host.contains(':') => format!("[{host}]:{port}"),
            host => format!("{host}:{port}"),
        }
    }
}

/// Parses a non-empty, comma-separated list of addresses.
///
/// # Errors
/// [`BadValue`] if an entry is not an address or its protocol is not supported.
pub fn parse(text: &str) -> Result<Vec<Address>, BadValue> {
    let parts: Vec<&str> = text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .collect();
    if parts.is_empty() {
        return Err(BadValue::Empty);
    }
    parts.into_iter().map(parse_one).collect()
}

/// Parses one address.
///
/// # Errors
/// As [`parse`].
pub(super) fn parse_one(part: &str) -> Result<Address, BadValue> {
    let bad = || BadValue::Listener {
        part: part.to_owned(),
    };
    let addr = match part.split_once("://") {
        Some((protocol, addr)) if protocol.eq_ignore_ascii_case("PLAINTEXT") => addr,
        Some((protocol, _)) => {
            return Err(BadValue::Protocol {
                protocol: protocol.to_owned(),
            });
        }
        None => part,
    };
    let (host, port) = addr.rsplit_once(':').ok_or_else(bad)?;
    let port = port.parse().map_err(|_| bad())?;
    let bracketed = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let host = match bracketed {
        Some(inner) => inner,
        None if host.contains([':', '[', ']', '/']) => return Err(bad()),
        None => host,
    };
    Ok(Address {
        host: host.to_owned(),
        port,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_address_forms_are_parsed() {
        for (text, host, port, addr) in [
            (
                "PLAINTEXT://127.0.0.1:9092",
                "127.0.0.1",
                9092,
                "127.0.0.1:9092",
            ),
            ("plaintext://:0", "", 0, "0.0.0.0:0"),
            ("localhost:1", "localhost", 1, "localhost:1"),
            ("[::1]:9092", "::1", 9092, "[::1]:9092"),
        ] {
            let read = parse(text).expect(text);
            assert_eq!(
                read,
                [Address {
                    host: host.to_owned(),
                    port
                }],
                "{text}"
            );
            assert_eq!(read[0].addr(), addr, "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in [
            "",
            ",",
            "localhost",
            "localhost:x",
            "a:70000",
            "::1:9092",
            "a/b:1",
            "SSL://a:1",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
