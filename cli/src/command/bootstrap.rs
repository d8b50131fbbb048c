//! Parsing of the `--bootstrap` address list.

/// The default port, for an address without one.
const PORT: u16 = 9092;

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
    let addresses: Vec<String> = parts.map(parse_one).collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err("expected HOST:PORT".to_owned());
    }
    Ok(Addresses(addresses))
}

fn parse_one(part: &str) -> Result<String, String> {
    let addr = match part.split_once("://") {
        Some((protocol, addr)) if protocol.eq_ignore_ascii_case("PLAINTEXT") => addr,
        Some((protocol, _)) => {
            return Err(format!(
                "protocol {protocol:?} is not supported; use PLAINTEXT or omit the protocol"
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
                "write an IPv6 address in brackets: [{addr}]:{PORT}"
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
        None => PORT,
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
