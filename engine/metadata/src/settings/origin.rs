//! Decides which web pages may use the HTTP and WebSocket listeners. Source: RFC 6454; RFC 6455, 10.2.
//!
//! A browser lets any page send requests to any address that it reaches, including loopback, and
//! adds the user's client certificate. A page cannot set the headers that are checked here. But its
//! owner can point the page's DNS name at the broker (DNS rebinding), so that `Origin` and `Host`
//! agree. [`HostNames`] has the names for which that is not possible.

use std::net::IpAddr;

use super::{Listener, StaticSettings};

/// Nobody can register a name below these in the public DNS. Source: RFC 6762, RFC 8375, and
/// ICANN's resolution 2024.07.29.06.
const PRIVATE_SUFFIXES: [&str; 3] = [".local", ".home.arpa", ".internal"];

/// The host names by which a browser may reach this broker.
#[derive(Clone, Debug, Default)]
pub struct HostNames {
    /// Normalized by [`host_of`].
    listed: Vec<String>,
}

impl HostNames {
    /// Adds `http.allowed.hosts`, the name of the `machine`, and the listen and advertised hosts of
    /// `listeners` to the names that every broker has.
    #[must_use]
    pub fn new(settings: &StaticSettings, machine: &str, listeners: &[Listener]) -> Self {
        let addresses = listeners
            .iter()
            .flat_map(|listener| listener.advertised.iter().chain([&listener.address]));
        let own = addresses
            .map(|address| address.addr())
            .chain([machine.to_owned()]);
        let all = own.chain(settings.http_settings().allowed_hosts);
        Self {
            listed: all.map(|name| host_of(&name)).collect(),
        }
    }

    /// Whether the header `Host: {authority}` of a client at `peer` names this broker.
    #[must_use]
    pub fn contains(&self, authority: &str, peer: IpAddr) -> bool {
        let host = host_of(authority);
        // Any machine in the LAN can claim a private name by mDNS. Pointing it at loopback would
        // reach a broker that the LAN cannot. A browser's connection to loopback comes from there.
        let is_private = !peer.to_canonical().is_loopback()
            && PRIVATE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix));
        is_private
            || host == "localhost"
            || host.parse::<IpAddr>().is_ok()
            || self.listed.iter().any(|name| name == "*" || *name == host)
    }
}

/// The rule for one connection to a WebSocket listener, which serves no pages of its own.
#[derive(Clone, Copy, Debug)]
pub struct OriginPolicy<'a> {
    /// A page cannot log in with credentials that it does not know, so every origin is allowed.
    pub has_sasl: bool,
    /// Whether the listener has TLS.
    pub has_tls: bool,
    /// `mqtt.websocket.allowed.origins`.
    pub allowed: &'a [String],
    /// The broker's names.
    pub host_names: &'a HostNames,
    /// The client's address.
    pub peer: IpAddr,
}

impl OriginPolicy<'static> {
    /// For a local client of a listener with the default settings.
    pub const DEFAULT: Self = Self {
        has_sasl: false,
        has_tls: false,
        allowed: &[],
        host_names: &HostNames { listed: Vec::new() },
        peer: IpAddr::V4(std::net::Ipv4Addr::LOCALHOST),
    };
}

impl OriginPolicy<'_> {
    /// Whether a request with these `Origin` and `Host` headers is allowed. `is_browser` says that it
    /// has a `User-Agent`, which a page cannot remove.
    #[must_use]
    pub fn allows(&self, origin: &str, host: &str, is_browser: bool) -> bool {
        let is_listed = |allowed: &String| {
            allowed == "*" || allowed.trim_end_matches('/').eq_ignore_ascii_case(origin)
        };
        if self.has_sasl || self.allowed.iter().any(is_listed) {
            return true;
        }
        // Local files and sandboxed frames have the origin `null`.
        let Some((_, page)) = origin.split_once("://") else {
            return false;
        };
        // A page's owner cannot make the broker's certificate match its name, and a browser offers
        // no exception for a WebSocket. Libraries such as Paho send the broker as the origin.
        let is_host_genuine =
            self.has_tls || !is_browser || self.host_names.contains(host, self.peer);
        is_loopback_host(page) || is_host_genuine && host_of(page) == host_of(host)
    }
}

/// Whether an HTTP request with these `Sec-Fetch-Site`, `Origin` and `Host` headers was not caused by
/// a page from another origin. Source: Fetch Metadata Request Headers.
#[must_use]
pub fn is_same_origin(fetch_site: Option<&str>, origin: Option<&str>, host: Option<&str>) -> bool {
    match (fetch_site, origin) {
        // `none` is the address bar or a bookmark. `same-site` includes other ports of this host.
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            let page = origin.split_once("://").map(|(_, authority)| authority);
            page.zip(host)
                .is_some_and(|(page, host)| page.eq_ignore_ascii_case(host))
        }
        (None, None) => true,
    }
}

/// Whether `authority` is `localhost` or a loopback address, with any port.
#[must_use]
pub fn is_loopback_host(authority: &str) -> bool {
    let host = host_of(authority);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The host of `HOST`, `HOST:PORT` or `[HOST]:PORT`, in lower case and without a final dot.
fn host_of(authority: &str) -> String {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']'),
        None => authority.rsplit_once(':'),
    };
    let host = host.map_or(authority, |(host, _)| host);
    host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::settings::SettingsLimits;

    const PLAIN: OriginPolicy<'_> = OriginPolicy::DEFAULT;

    #[test]
    fn both_kinds_of_listener_know_the_same_names() {
        let pairs = [
            ("http.allowed.hosts", "ops.example:80"),
            ("advertised.listeners", "PLAINTEXT://kafka.example:9092"),
        ];
        let settings = StaticSettings::parse(pairs, SettingsLimits::default()).unwrap();
        let listeners = settings.listener_settings().unwrap().listeners;
        let host_names = &HostNames::new(&settings, "Pi", &listeners);
        for (host, from_lan, on_loopback) in [
            ("pi", true, true),
            ("OPS.example.", true, true),
            ("kafka.example", true, true),
            ("localhost", true, true),
            ("192.0.2.1", true, true),
            ("[2001:db8::1]", true, true),
            ("homeassistant.local", true, false),
            ("NAS.home.arpa.", true, false),
            ("a.b.internal", true, false),
            ("local", false, false),
            ("notlocal", false, false),
            ("myhome.arpa", false, false),
            ("a.local.attacker.example", false, false),
            ("pi.attacker.example", false, false),
            ("x.ops.example", false, false),
        ] {
            for (peer, expected) in [
                ("192.168.1.9", from_lan),
                ("127.0.0.1", on_loopback),
                ("::1", on_loopback),
                ("::ffff:127.0.0.1", on_loopback),
            ] {
                let (peer, authority) = (peer.parse().unwrap(), format!("{host}:8083"));
                assert_eq!(
                    host_names.contains(&authority, peer),
                    expected,
                    "{host} from {peer}"
                );
                let policy = OriginPolicy {
                    host_names,
                    peer,
                    ..PLAIN
                };
                let is_allowed = policy.allows(&format!("http://{host}:8000"), &authority, true);
                assert_eq!(is_allowed, expected, "{host} from {peer}");
                assert!(
                    !policy.allows("http://other.local", &authority, true),
                    "{host}"
                );
            }
        }
    }

    #[test]
    fn a_browser_is_allowed_from_loopback_and_from_a_host_that_cannot_be_rebound() {
        let tls = OriginPolicy {
            has_tls: true,
            ..PLAIN
        };
        for (origin, host, expected) in [
            ("http://localhost:3000", "broker:8083", [true, true]),
            ("http://127.0.0.1", "broker", [true, true]),
            ("http://[::1]:80", "broker", [true, true]),
            ("http://10.0.0.1:80", "10.0.0.1:8083", [true, true]),
            ("https://Broker", "broker:8083", [false, true]),
            ("http://10.0.0.2", "10.0.0.1:8083", [false, false]),
            ("https://example.com", "localhost:8083", [false, false]),
            ("http://localhost.example.com", "broker", [false, false]),
            ("http://127.0.0.1.example.com", "broker", [false, false]),
            ("null", "null", [false, false]),
        ] {
            let allowed = [PLAIN, tls].map(|policy| policy.allows(origin, host, true));
            assert_eq!(allowed, expected, "{origin}");
        }
    }

    #[test]
    fn a_library_may_name_the_broker_as_its_origin() {
        assert!(PLAIN.allows("https://broker:8083", "broker:8083", false));
        assert!(!PLAIN.allows("https://other:8083", "broker:8083", false));
    }

    #[test]
    fn a_listed_origin_must_match_in_scheme_host_and_port() {
        let allowed = &["https://app.example/".to_owned()];
        let policy = OriginPolicy { allowed, ..PLAIN };
        let origins = [
            "https://app.example",
            "http://app.example",
            "https://app.example:8",
        ];
        assert_eq!(
            origins.map(|origin| policy.allows(origin, "b", true)),
            [true, false, false]
        );
        let allowed = &["*".to_owned()];
        assert!(OriginPolicy { allowed, ..PLAIN }.allows("null", "b", true));
    }
}
