//! Resolves `console.mode=auto` for one request.

use axum::http::HeaderMap;
use highwater_metadata::settings::ConsoleMode;
use highwater_server::logins::Accepted;

use crate::{HttpConfig, origin};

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
    let is_local =
        client.peer.ip().to_canonical().is_loopback() && origin::is_for_loopback(headers);
    match config.settings.console_mode {
        ConsoleMode::Auto if is_authenticated || (is_local && !config.has_logins) => {
            ConsoleMode::Admin
        }
        ConsoleMode::Auto => ConsoleMode::Write,
        mode => mode,
    }
}
