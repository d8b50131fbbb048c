//! Parsing of the `--bootstrap` address list and the `--mqtt` address.

/// The default ports, for an address without one.
const KAFKA_PORT: u16 = 9092;
const MQTT_PORT: u16 = 1883;

/// One or more addresses, each as `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Addresses(Vec<String>);

impl Addresses {
    pub(super) fn list(&self) -> &[String] {
        &self.0
    }
}

/// Parses a comma-separated address list. As in Kafka's `bootstrap.servers`, an address may have a
/// `PLAINTEXT://` prefix and may omit the port.
///
/// # Errors
/// A message that describes the first invalid address.
pub(super) fn parse(text: &str) -> Result<Addresses, String> {
    let parts = text
        .split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty());
    let addresses = parts.map(|part| parse_one(part, "PLAINTEXT", KAFKA_PORT));
    let addresses: Vec<String> = addresses.collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err("expected HOST:PORT".to_owned());
    }
    Ok(Addresses(addresses))
}

/// Parses one address, which may have an `mqtt://` prefix and may omit the port.
///
/// # Errors
/// A message that describes why the address is invalid.
pub(super) fn parse_mqtt(text: &str) -> Result<String, String> {
    if text.contains(',') {
        return Err("expected one HOST:PORT; any node of a cluster serves all topics".to_owned());
    }
    parse_one(text.trim(), "mqtt", MQTT_PORT)
}

fn parse_one(part: &str, scheme: &str, default_port: u16) -> Result<String, String> {
    let addr = match part.split_once("://") {
        Some((protocol, addr)) if protocol.eq_ignore_ascii_case(scheme) => addr,
        Some((protocol, _)) => {
            return Err(format!(
                "protocol {protocol:?} is not supported; use {scheme} or omit the protocol"
            ));
        }
        None => part,
    };
    let colons = addr.matches(':').count();
    let (host, port) = match addr.rsplit_once("]:") {
        Some((host, port)) => (format!("{host}]"), Some(port)),
        None if addr.ends_with(']') => (addr.to_owned(), None),
        None if colons > 1 => {
            return Err(format!(
                "write an IPv6 address in brackets: [{addr}]:{default_port}"
            ));
        }
        None => match addr.split_once(':') {
            Some((host, port)) => (host.to_owned(), Some(port)),
            None => (addr.to_owned(), None),
        },
    };
    if host.is_empty() {
        return Err(format!("{part:?} has no host; expected HOST:PORT"));
    }
    let port = match port {
        None => default_port,
        Some(port) => port
            .parse()
            .ok()
            .filter(|port| *port > 0)
            .ok_or_else(|| format!("invalid port {port:?}; expected 1 to 65535"))?,
    };
    Ok(format!("{host}:{port}"))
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
        assert_eq!(parse_mqtt("mqtt://h").as_deref(), Ok("h:1883"));
        assert!(parse_mqtt("mqtts://h").is_err());
        assert!(parse_mqtt("h1,h2").is_err());
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in [
            "",
            ",",
            "SSL://h:1",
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
