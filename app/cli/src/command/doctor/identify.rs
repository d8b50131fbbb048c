//! Finds out which protocol a port serves, from its responses to harmless requests.

use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use highwater_client::login::{Stream, Tls, connect_socket, is_tls_alert, provider};
use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// ApiVersions v0 with the correlation id `hwdr` and no client id.
const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0hwdr\xff\xff";

/// A CONNECT with protocol level 99. A broker rejects it in a CONNACK, and opens no session.
///
/// Source: MQTT 3.1.1, 3.1.2.2.
pub const UNSUPPORTED_CONNECT: &[u8] = b"\x10\x0d\0\x04MQTT\x63\x02\0\0\0\x01d";

const HTTP_HEAD: &[u8] = b"HEAD / HTTP/1.0\r\n\r\n";

/// The first byte of a CONNACK.
const CONNACK: u8 = 0x20;

/// What a port serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Kafka,
    Mqtt,
    Http,
    /// TLS, with any protocol inside.
    Tls,
}

impl Protocol {
    /// The protocol's usual name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka => "Kafka",
            Self::Mqtt => "MQTT",
            Self::Http => "HTTP",
            Self::Tls => "TLS",
        }
    }

    /// Recognises the start of a response to one of this module's requests.
    pub fn of_response(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [_, _, _, _, b'h', b'w', b'd', b'r', ..] => Some(Self::Kafka),
            [CONNACK, 2 | 3, 0, ..] => Some(Self::Mqtt),
            _ if bytes.starts_with(b"HTTP/") => Some(Self::Http),
            // An alert or a ServerHello.
            _ if is_tls_alert(bytes) || bytes.starts_with(&[0x16, 0x03]) => Some(Self::Tls),
            _ => None,
        }
    }
}

/// Tries all protocols in parallel, inside `tls` if it is given. `addr` resolves to `peer`.
pub fn identify(
    addr: &str,
    peer: SocketAddr,
    tls: Option<&Tls>,
    timeout: Duration,
) -> Option<Protocol> {
    let attempt = |request: &[u8]| {
        let tcp = connect_socket(&peer, timeout).ok()?;
        let mut stream = Stream::over(tcp, addr, tls).ok()?;
        stream.send(request).ok()?;
        let mut response = Vec::new();
        // A response that is shorter, or followed by a reset, still counts.
        let _ = stream.take(8).read_to_end(&mut response);
        Protocol::of_response(&response)
    };
    let hello = client_hello(peer);
    thread::scope(|scope| {
        let requests = [API_VERSIONS, UNSUPPORTED_CONNECT, &hello, HTTP_HEAD];
        let attempts = requests.map(|request| scope.spawn(|| attempt(request)));
        // TLS takes precedence, because an HTTPS server may reject plaintext with an HTTP response.
        let found = attempts.map(|attempt| attempt.join().expect("a panic aborts"));
        let is_tls = found.contains(&Some(Protocol::Tls));
        let first = found.into_iter().flatten().next();
        if is_tls { Some(Protocol::Tls) } else { first }
    })
}

fn client_hello(peer: SocketAddr) -> Vec<u8> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports the default versions")
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let mut session = ClientConnection::new(Arc::new(config), peer.ip().into())
        .expect("the default configuration is valid");
    let mut hello = Vec::new();
    session.write_tls(&mut hello).expect("a vector has room");
    hello
}
