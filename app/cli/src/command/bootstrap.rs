//! Parsing of the `--bootstrap` address list and the `--mqtt` address.

use highwater_client::login::{ClientConfig, Login};

use super::failure::Failure;

/// The default ports, for an address without one.
const KAFKA_PORT: u16 = 9092;
const MQTT_PORT: u16 = 1883;
const MQTT_TLS_PORT: u16 = 8883;

/// The prefixes that an address may have, and whether each stands for TLS.
const KAFKA_SCHEMES: &[(&str, bool)] = &[
    ("PLAINTEXT", false),
    ("SSL", true),
    ("SASL_PLAINTEXT", false),
    ("SASL_SSL", true),
];
const MQTT_SCHEMES: &[(&str, bool)] = &[("mqtt", false), ("mqtts", true)];

/// One or more addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Addresses(Vec<Address>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Address {
    /// Whether the address has a prefix that stands for TLS.
    needs_tls: bool,
    /// An IPv6 address is in brackets.
    host: String,
    port: Option<u16>,
}

impl Addresses {
    /// The `bootstrap.servers` of `config`, or the loopback address.
    pub(super) fn configured(config: &ClientConfig) -> Result<Self, Failure> {
        parse(config.bootstrap.as_deref().unwrap_or("127.0.0.1")).map_err(|why| {
            Failure::usage(format!(
                "invalid bootstrap.servers in the client configuration: {why}"
            ))
        })
    }

    /// The addresses of Kafka listeners, each as `host:port`.
    pub(super) fn list(&self) -> Vec<String> {
        self.0.iter().map(|it| it.text(KAFKA_PORT)).collect()
    }

    /// The first address, of an MQTT listener, as `host:port`.
    pub(super) fn mqtt(&self, login: &Login) -> String {
        self.0[0].text(match login.tls {
            Some(_) => MQTT_TLS_PORT,
            None => MQTT_PORT,
        })
    }

    /// The same hosts, with `port` or else the default port.
    pub(super) fn with_port(mut self, port: Option<u16>) -> Self {
        self.0.iter_mut().for_each(|address| address.port = port);
        self
    }

    /// Whether an address has a prefix that stands for TLS.
    pub(super) fn needs_tls(&self) -> bool {
        self.0.iter().any(|address| address.needs_tls)
    }

    /// Rejects a TLS prefix without TLS, before any credentials are sent in plaintext.
    pub(super) fn check_protocol(&self, login: &Login) -> Result<(), Failure> {
        if login.tls.is_none() && self.needs_tls() {
            return Err(Failure::usage(
                "the prefix of the address stands for TLS. Add --tls or --ca FILE.",
            ));
        }
        Ok(())
    }
}

impl Address {
    fn text(&self, default_port: u16) -> String {
        format!("{}:{}", self.host, self.port.unwrap_or(default_port))
    }
}

/// Parses a comma-separated address list. As in Kafka's `bootstrap.servers`, an address may have a
/// security protocol as a prefix and may omit the port.
///
/// # Errors
/// A message that describes the first invalid address.
pub(super) fn parse(text: &str) -> Result<Addresses, String> {
    let parts = text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty());
    let addresses = parts.map(|part| parse_one(part, KAFKA_SCHEMES));
    let addresses: Vec<Address> = addresses.collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err("expected HOST:PORT".to_owned());
    }
    Ok(Addresses(addresses))
}

/// Parses one address, which may have an `mqtt://` or `mqtts://` prefix and may omit the port.
///
/// # Errors
/// A message that describes why the address is invalid.
pub(super) fn parse_mqtt(text: &str) -> Result<Addresses, String> {
    if text.contains(',') {
        return Err("expected one HOST:PORT; any node of a cluster serves all topics".to_owned());
    }
    Ok(Addresses(vec![parse_one(text.trim(), MQTT_SCHEMES)?]))
}

fn parse_one(part: &str, schemes: &[(&str, bool)]) -> Result<Address, String> {
    let (protocol, addr) = part.split_once("://").unwrap_or((schemes[0].0, part));
    let mut known = schemes.iter();
    let Some(&(_, needs_tls)) = known.find(|(name, _)| name.eq_ignore_ascii_case(protocol)) else {
        return Err(format!(
            "protocol {protocol:?} is not supported; omit the protocol"
        ));
    };
    let colons = addr.matches(':').count();
    let (host, port) = match addr.rsplit_once("]:") {
        Some((host, port)) => (format!("{host}]"), Some(port)),
        None if addr.ends_with(']') => (addr.to_owned(), None),
        None if colons > 1 => {
            return Err(format!("write an IPv6 address in brackets: [{addr}]:PORT"));
        }
        None => match addr.split_once(':') {
            Some((host, port)) => (host.to_owned(), Some(port)),
            None => (addr.to_owned(), None),
        },
    };
    if host.is_empty() {
        return Err(format!("{part:?} has no host; expected HOST:PORT"));
    }
    let port = port.map(|port| {
        let number = port.parse().ok().filter(|port| *port > 0);
        number.ok_or_else(|| format!("invalid port {port:?}; expected 1 to 65535"))
    });
    Ok(Address {
        needs_tls,
        host,
        port: port.transpose()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_address_forms_are_parsed() {
        for (text, read) in [
            ("127.0.0.1:9093", &["127.0.0.1:9093"][..]),
            ("127.0.0.1", &["127.0.0.1:9092"]),
            ("PLAINTEXT://h1:1, h2", &["h1:1", "h2:9092"]),
            ("[::1]:9093,[::1]", &["[::1]:9093", "[::1]:9092"]),
        ] {
            let addresses = parse(text).expect(text);
            assert_eq!(addresses.list(), read, "{text}");
        }
    }

    #[test]
    fn an_mqtt_address_has_its_own_scheme_and_default_port() {
        let address = parse_mqtt("mqtt://h").expect("it is valid");
        assert_eq!(address.mqtt(&Login::default()), "h:1883");
        assert!(parse_mqtt("ws://h").is_err());
        assert!(parse_mqtt("h1,h2").is_err());
    }

    #[test]
    fn a_tls_prefix_is_rejected_without_tls() {
        for address in [parse("h,SASL_SSL://h"), parse_mqtt("mqtts://h")] {
            let address = address.expect("it is valid");
            assert!(address.check_protocol(&Login::default()).is_err());
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in [
            "",
            ",",
            "http://h:1",
            "::1:9092",
            ":9092",
            "h:",
            "h:0",
            "h:x",
            "h:70000",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
