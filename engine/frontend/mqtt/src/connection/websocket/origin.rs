//! Decides which web pages may open a WebSocket connection. Source: RFC 6455, 10.2.
//!
//! A browser lets any page connect to any address that it reaches, with the user's client
//! certificate. Only the `Origin` header tells the broker which page that is.

use std::net::IpAddr;

/// The rule of one listener.
#[derive(Clone, Copy, Debug)]
pub(super) struct OriginPolicy<'a> {
    /// A page cannot log in with credentials that it does not know, so every origin is allowed.
    pub(super) has_sasl: bool,
    pub(super) has_tls: bool,
    /// `mqtt.websocket.allowed.origins`.
    pub(super) allowed: &'a [String],
}

impl OriginPolicy<'_> {
    /// Whether a request with these `Origin` and `Host` headers is allowed. `is_browser` says that it
    /// has a `User-Agent`, which a page cannot remove.
    pub(super) fn allows(&self, origin: &str, host: &str, is_browser: bool) -> bool {
        let is_listed =
            |it: &String| it == "*" || it.trim_end_matches('/').eq_ignore_ascii_case(origin);
        if self.has_sasl || self.allowed.iter().any(is_listed) {
            return true;
        }
        // Local files and sandboxed frames have the origin `null`.
        let Some((_, authority)) = origin.split_once("://") else {
            return false;
        };
        let name = host_of(authority);
        let address = name.parse::<IpAddr>().ok();
        if name.eq_ignore_ascii_case("localhost") || address.is_some_and(|it| it.is_loopback()) {
            return true;
        }
        // A page's owner can point its DNS name at the broker (DNS rebinding), but cannot make the
        // broker's certificate match it. Libraries such as Paho send the broker as the origin.
        let is_host_genuine = self.has_tls || address.is_some() || !is_browser;
        is_host_genuine && name.eq_ignore_ascii_case(host_of(host))
    }
}

/// The host of `HOST`, `HOST:PORT` or `[HOST]:PORT`.
fn host_of(authority: &str) -> &str {
    match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(authority, |(host, _)| host),
        None => authority
            .rsplit_once(':')
            .map_or(authority, |(host, _)| host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: OriginPolicy<'_> = OriginPolicy {
        has_sasl: false,
        has_tls: false,
        allowed: &[],
    };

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
            let allowed = [PLAIN, tls].map(|it| it.allows(origin, host, true));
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
            origins.map(|it| policy.allows(it, "b", true)),
            [true, false, false]
        );
        let allowed = &["*".to_owned()];
        assert!(OriginPolicy { allowed, ..PLAIN }.allows("null", "b", true));
    }
}
