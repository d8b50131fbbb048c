//! Validates a WebSocket upgrade request and builds its response. Source: RFC 6455, 4.2.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_metadata::settings::OriginPolicy;
use sha1::{Digest, Sha1};

/// Limit on the request line and the headers. Browsers add cookies.
pub(super) const REQUEST_BYTES_MAX: usize = 16 << 10;

const HEADERS_MAX: usize = 100;

/// Appended to the client's key before it is hashed. Source: RFC 6455, 1.3.
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The subprotocols that mean MQTT. Clients of MQTT 3.1 offer the second.
const SUBPROTOCOLS: [&str; 2] = ["mqtt", "mqttv3.1"];

/// Why a connection is not upgraded. The client must correct its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    TimedOut,
    TooLarge,
    Tls,
    PlainMqtt,
    NotHttp,
    Method,
    NoUpgrade,
    Version,
    Key,
    Subprotocol,
    /// The start of the `Origin` header.
    Origin(String),
}

impl Rejection {
    /// The reason, for the body of the response and for the log.
    pub(super) fn text(&self) -> &'static str {
        match self {
            Self::TimedOut => "no complete WebSocket upgrade request arrived in time",
            Self::TooLarge => {
                "the WebSocket upgrade request exceeds 100 headers, 16 KiB or, on a SASL listener, \
                 sasl.server.max.receive.size"
            }
            Self::Tls => "this WebSocket listener has no TLS; use ws:// instead of wss://",
            Self::PlainMqtt => {
                "this port serves MQTT over WebSocket; for MQTT over TCP use the port of --mqtt"
            }
            Self::NotHttp => {
                "this port serves MQTT over WebSocket, and the request is not HTTP/1.1"
            }
            Self::Method => "a WebSocket upgrade request must use the method GET",
            Self::NoUpgrade => {
                "this port serves MQTT over WebSocket; the request needs the headers \
                 `Upgrade: websocket` and `Connection: Upgrade`"
            }
            Self::Version => "Sec-WebSocket-Version must be 13",
            Self::Key => "Sec-WebSocket-Key must be 16 bytes in base64",
            Self::Subprotocol => "Sec-WebSocket-Protocol must include mqtt or mqttv3.1",
            Self::Origin(_) => {
                "the origin of the web page is not in mqtt.websocket.allowed.origins"
            }
        }
    }

    /// The HTTP response.
    pub(super) fn response(&self) -> String {
        let (status, headers) = match self {
            Self::TimedOut => ("408 Request Timeout", ""),
            Self::TooLarge => ("431 Request Header Fields Too Large", ""),
            Self::Origin(_) => ("403 Forbidden", ""),
            Self::Method => ("405 Method Not Allowed", "Allow: GET\r\n"),
            Self::NoUpgrade | Self::Version => (
                "426 Upgrade Required",
                "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n",
            ),
            Self::Tls | Self::PlainMqtt | Self::NotHttp | Self::Key | Self::Subprotocol => {
                ("400 Bad Request", "")
            }
        };
        let text = self.text();
        format!(
            "HTTP/1.1 {status}\r\n{headers}Connection: close\r\nContent-Type: text/plain\r\n\
             Content-Length: {}\r\n\r\n{text}\n",
            text.len() + 1
        )
    }
}

/// Returns the response to the request at the start of `input`, and the length of that request;
/// `None` if it is incomplete and shorter than `len_max`. Any path is accepted, and no extension.
///
/// # Errors
/// [`Rejection`]; send its response and close the connection.
pub(super) fn accept(
    input: &[u8],
    len_max: usize,
    origins: OriginPolicy<'_>,
) -> Result<Option<(String, usize)>, Rejection> {
    match input.first() {
        Some(0x16) => return Err(Rejection::Tls),
        Some(0x10) => return Err(Rejection::PlainMqtt),
        _ => {}
    }
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    let len = match request.parse(&input[..input.len().min(len_max)]) {
        Ok(httparse::Status::Complete(len)) => len,
        Ok(httparse::Status::Partial) if input.len() < len_max => return Ok(None),
        Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
            return Err(Rejection::TooLarge);
        }
        Err(_) => return Err(Rejection::NotHttp),
    };
    let values = |name| header_values(request.headers, name);
    let has = |name, value| values(name).any(|it| it.eq_ignore_ascii_case(value));
    let checks = [
        (request.version == Some(1), Rejection::NotHttp),
        (request.method == Some("GET"), Rejection::Method),
        (has("Upgrade", "websocket"), Rejection::NoUpgrade),
        (has("Connection", "Upgrade"), Rejection::NoUpgrade),
        (has("Sec-WebSocket-Version", "13"), Rejection::Version),
    ];
    if let Some((_, rejection)) = checks.into_iter().find(|(holds, _)| !holds) {
        return Err(rejection);
    }
    let (host, is_browser) = (values("Host").next(), values("User-Agent").next().is_some());
    let is_allowed = |origin: &&str| origins.allows(origin, host.unwrap_or_default(), is_browser);
    if let Some(origin) = values("Origin").find(|it| !is_allowed(it)) {
        return Err(Rejection::Origin(
            origin[..origin.floor_char_boundary(256)].to_owned(),
        ));
    }
    let key = values("Sec-WebSocket-Key").next();
    let key = key.filter(|key| STANDARD.decode(key).is_ok_and(|nonce| nonce.len() == 16));
    let hash = Sha1::new_with_prefix(key.ok_or(Rejection::Key)?).chain_update(KEY_SUFFIX);
    let subprotocol = values("Sec-WebSocket-Protocol").find(|it| SUBPROTOCOLS.contains(it));
    let response = format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {}\r\nSec-WebSocket-Protocol: {}\r\n\r\n",
        STANDARD.encode(hash.finalize()),
        subprotocol.ok_or(Rejection::Subprotocol)?
    );
    Ok(Some((response, len)))
}

/// The comma-separated values of all headers called `name`.
fn header_values<'a>(
    headers: &'a [httparse::Header<'a>],
    name: &'static str,
) -> impl Iterator<Item = &'a str> {
    let named = headers
        .iter()
        .filter(|it| it.name.eq_ignore_ascii_case(name));
    let lists = named.filter_map(|it| str::from_utf8(it.value).ok());
    lists.flat_map(|list| list.split(',').map(str::trim))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key is the example of RFC 6455, 1.3.
    const REQUEST: &str = "GET /any?path HTTP/1.1\r\nHost: h\r\nupgrade: WebSocket\r\n\
        Connection: keep-alive, upgrade\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
        Sec-WebSocket-Protocol: chat\r\nSec-WebSocket-Protocol: mqttv3.1, mqtt\r\n\
        Sec-WebSocket-Extensions: permessage-deflate\r\nSec-WebSocket-Version: 13\r\n\r\n";

    fn accept(input: &[u8]) -> Result<Option<(String, usize)>, Rejection> {
        let origins = OriginPolicy::DEFAULT;
        super::accept(input, REQUEST_BYTES_MAX, origins)
    }

    #[test]
    fn a_request_is_accepted_once_it_is_complete() {
        for cut in 0..REQUEST.len() {
            assert_eq!(accept(&REQUEST.as_bytes()[..cut]), Ok(None), "cut {cut}");
        }
        let response = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\
            Connection: Upgrade\r\nSec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\
            Sec-WebSocket-Protocol: mqttv3.1\r\n\r\n";
        let accepted = accept(format!("{REQUEST}frames").as_bytes());
        assert_eq!(accepted, Ok(Some((response.to_owned(), REQUEST.len()))));
    }

    #[test]
    fn each_defect_has_its_rejection() {
        let (long, many) = ("h".repeat(REQUEST_BYTES_MAX), "A: b\r\n".repeat(100));
        for (from, to, rejection) in [
            ("GET", "\x16\x03", Rejection::Tls),
            ("GET", "\x10\x0c", Rejection::PlainMqtt),
            ("Host:", "Host", Rejection::NotHttp),
            ("HTTP/1.1", "HTTP/1.0", Rejection::NotHttp),
            ("GET", "POST", Rejection::Method),
            (": WebSocket", ": h2c", Rejection::NoUpgrade),
            (", upgrade", "", Rejection::NoUpgrade),
            (": 13", ": 8", Rejection::Version),
            ("ZQ==", "", Rejection::Key),
            ("-Key", "-Other", Rejection::Key),
            ("mqttv3.1, mqtt", "stomp", Rejection::Subprotocol),
            ("Host: h", "Origin: null", Rejection::Origin("null".into())),
            ("any", &long, Rejection::TooLarge),
            ("Host: h\r\n", &many, Rejection::TooLarge),
        ] {
            let request = REQUEST.replace(from, to);
            assert_eq!(accept(request.as_bytes()), Err(rejection), "{from}");
        }
    }
}
