//! Resolves `console.mode=auto` for one request.

use axum::http::HeaderMap;
use highwater_metadata::settings::{ConsoleMode, is_loopback_host};
use highwater_server::logins::Accepted;

use crate::HttpConfig;
use crate::headers::text;

/// The mode that applies to a request; never [`ConsoleMode::Auto`].
///
/// A port without a login is often opened only for metrics and probes. So by default an anonymous
/// client administers only where it could also run the command line without a login.
pub(crate) fn effective(
    config: &HttpConfig,
    client: &Accepted,
    headers: &HeaderMap,
) -> ConsoleMode {
    let is_authenticated = client.listener.security.has_sasl() || client.certificate_user.is_some();
    let is_local = client.peer.ip().to_canonical().is_loopback() && is_for_loopback(headers);
    match config.settings.console_mode {
        ConsoleMode::Auto if is_authenticated || (is_local && !config.has_logins) => {
            ConsoleMode::Admin
        }
        ConsoleMode::Auto => ConsoleMode::Write,
        mode => mode,
    }
}

/// Whether the client has addressed loopback itself, and not a reverse proxy or a rebound host name.
fn is_for_loopback(headers: &HeaderMap) -> bool {
    let is_proxied = ["forwarded", "x-forwarded-for", "x-real-ip"]
        .iter()
        .any(|it| headers.contains_key(*it));
    !is_proxied && text(headers, "host").is_some_and(is_loopback_host)
}
