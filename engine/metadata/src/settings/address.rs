//! Addresses in settings: Kafka's `NAME://HOST:PORT` and the short `HOST:PORT`.

use std::fmt;

use super::error::BadValue;

/// Maximum number of addresses in one setting.
pub const ADDRESSES_MAX: usize = 32;

/// Maximum length of a listener name.
const NAME_LEN_MAX: usize = 64;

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

/// An entry of a list of listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedAddress {
    /// The listener's name in upper case; `None` if the entry has only an address.
    pub name: Option<String>,
    /// The address.
    pub address: Address,
}

impl fmt::Display for NamedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.name {
            write!(f, "{name}://")?;
        }
        f.write_str(&self.address.addr())
    }
}

/// Parses a non-empty, comma-separated list of `[NAME://]HOST:PORT`.
///
/// # Errors
/// [`BadValue`] if an entry is malformed, or there are more than [`ADDRESSES_MAX`].
pub fn parse(text: &str) -> Result<Vec<NamedAddress>, BadValue> {
    let parts: Vec<&str> = super::kind::items(text).collect();
    if parts.is_empty() {
        return Err(BadValue::Empty);
    }
    if parts.len() > ADDRESSES_MAX {
        let why = "at most 32 listeners are supported";
        return Err(BadValue::Unsupported { why });
    }
    let named = |part: &str| {
        let (name, address) = match part.split_once("://") {
            Some((name, address)) => (Some(listener_name(name)?), address),
            None => (None, part),
        };
        let address = parse_one(address).map_err(|_| BadValue::Listener {
            part: part.to_owned(),
        })?;
        Ok(NamedAddress { name, address })
    };
    parts.into_iter().map(named).collect()
}

/// Validates a listener name and returns it in upper case.
pub(super) fn listener_name(name: &str) -> Result<String, BadValue> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-';
    if (1..=NAME_LEN_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        Ok(name.to_ascii_uppercase())
    } else {
        Err(BadValue::ListenerName {
            name: name.to_owned(),
        })
    }
}

/// Parses `HOST:PORT`.
pub(super) fn parse_one(part: &str) -> Result<Address, BadValue> {
    let bad = || BadValue::Listener {
        part: part.to_owned(),
    };
    let (host, port) = part.rsplit_once(':').ok_or_else(bad)?;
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
        for (text, host, canonical) in [
            ("SSL://127.0.0.1:9092", "127.0.0.1", "SSL://127.0.0.1:9092"),
            ("external://:0", "", "EXTERNAL://0.0.0.0:0"),
            ("localhost:1", "localhost", "localhost:1"),
            ("[::1]:9092", "::1", "[::1]:9092"),
        ] {
            let read = parse(text).expect(text);
            assert_eq!(read[0].address.host, host, "{text}");
            assert_eq!(read[0].to_string(), canonical, "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        let addresses = ["", ",", "localhost", "a:x", "a:70000", "::1:9092", "a/b:1"];
        let names = ["://a:1", "a.b://a:1", "A://B://a:1"];
        for text in addresses.into_iter().chain(names) {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
