//! Rejects requests that a browser sends on behalf of a page from another origin.
//!
//! A browser lets any page send requests to any address that it reaches, including loopback, and
//! adds the user's client certificate. A page cannot set the headers that are checked here.

use std::net::IpAddr;

use axum::http::{HeaderMap, StatusCode};

use crate::ApiError;
use crate::headers::text;

/// Source: Fetch Metadata Request Headers, and RFC 6454 for browsers that do not send them.
///
/// # Errors
/// 403 if a page from another origin caused the request.
pub(crate) fn check_origin(headers: &HeaderMap) -> Result<(), ApiError> {
    let is_allowed = match (text(headers, "sec-fetch-site"), text(headers, "origin")) {
        // `none` is the address bar or a bookmark. `same-site` includes other ports of this host.
        (Some(site), _) => matches!(site, "same-origin" | "none"),
        (None, Some(origin)) => {
            let authority = origin.split_once("://").map(|(_, authority)| authority);
            let both = authority.zip(text(headers, "host"));
            both.is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(host))
        }
        (None, None) => true,
    };
    let message = "Requests from a page of another origin are rejected. A reverse proxy must \
                   forward the Host header unchanged.";
    if is_allowed {
        Ok(())
    } else {
        Err(ApiError::new(StatusCode::FORBIDDEN, message))
    }
}

/// Whether the user followed a link. The linking page cannot read the response.
pub(crate) fn is_navigation(headers: &HeaderMap) -> bool {
    text(headers, "sec-fetch-dest") == Some("document")
}

/// Prevents DNS rebinding: the owner of a page can point its host name at the broker, which then
/// has the page's origin.
///
/// # Errors
/// 403 unless `Host` is an IP address, `localhost` or one of `allowed`.
pub(crate) fn check_host(headers: &HeaderMap, allowed: &[String]) -> Result<(), ApiError> {
    // Browsers always send the header.
    let Some(host) = text(headers, "host").map(host_of) else {
        return Ok(());
    };
    let is_listed = |name: &String| name == "*" || host_of(name).eq_ignore_ascii_case(host);
    if host.parse::<IpAddr>().is_ok()
        || host.eq_ignore_ascii_case("localhost")
        || allowed.iter().any(is_listed)
    {
        return Ok(());
    }
    let message = format!(
        "The host name {host:?} is not allowed, to prevent DNS rebinding. Use the broker's IP \
         address, or add the name to the setting http.allowed.hosts."
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, message))
}

/// Whether the client has addressed loopback itself, and not a reverse proxy or a rebound host name.
pub(crate) fn is_for_loopback(headers: &HeaderMap) -> bool {
    let host = host_of(text(headers, "host").unwrap_or_default());
    let is_proxied = ["forwarded", "x-forwarded-for", "x-real-ip"]
        .iter()
        .any(|it| headers.contains_key(*it));
    !is_proxied
        && (host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()))
}

/// The host of `HOST`, `HOST:PORT` or `[HOST]:PORT`, without a final dot.
fn host_of(authority: &str) -> &str {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']'),
        None => authority.rsplit_once(':'),
    };
    let host = host.map_or(authority, |(host, _)| host);
    host.strip_suffix('.').unwrap_or(host)
}
