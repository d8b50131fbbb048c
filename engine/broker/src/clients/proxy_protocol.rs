//! Reads the header with which a load balancer passes on the address of its client.
//!
//! No byte after the header is read, so TLS and the front ends need no buffer for it.
//! Source: HAProxy, "The PROXY protocol, versions 1 & 2".

use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use highwater_runtime::task::timeout;
use highwater_runtime::{Reader, Runtime};
use proxy_header::{ParseConfig, ProxyHeader};

/// The length of the shortest header of either version, `PROXY UNKNOWN` with its line end.
const HEADER_BYTES_MIN: usize = 15;

/// Leaves room for the TLVs of version 2, which are skipped.
const HEADER_BYTES_MAX: usize = 4_096;

/// The fixed part of version 2. Its last two bytes are the length of the rest.
const V2_FIXED_BYTES: usize = 16;

/// Why a connection from a trusted proxy must be closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProxyError {
    /// This is how a TCP health check ends.
    #[error("it closed the connection")]
    Closed,
    #[error(
        "it sent no valid PROXY protocol header; enable the protocol in the proxy, or remove its \
         address from proxy.protocol.trusted.addresses"
    )]
    Invalid,
    #[error("its PROXY protocol header exceeds {HEADER_BYTES_MAX} bytes; send fewer TLVs")]
    TooLarge,
    #[error("its PROXY protocol header took longer than connection.authentication.timeout.ms")]
    TimedOut,
}

/// Reads the header within `limit`, and returns the client's address. Returns `None` if the proxy
/// gives none, as in the LOCAL command of its health checks.
pub(crate) async fn read_client_address(
    runtime: &Runtime,
    limit: Duration,
    reader: &mut Reader,
) -> Result<Option<SocketAddr>, ProxyError> {
    let read = timeout(runtime, limit, read_header(reader)).await;
    read.unwrap_or(Err(ProxyError::TimedOut))
}

pub(crate) async fn read_header(reader: &mut Reader) -> Result<Option<SocketAddr>, ProxyError> {
    let mut header = Vec::new();
    loop {
        match ProxyHeader::parse(&header, ParseConfig::default()) {
            Ok((parsed, _)) => return Ok(parsed.proxied_address().map(|address| address.source)),
            Err(proxy_header::Error::BufferTooShort) => {}
            Err(_) => return Err(ProxyError::Invalid),
        }
        let mut more = match len_min(&header) {
            len if len > HEADER_BYTES_MAX => return Err(ProxyError::TooLarge),
            // The length field does not cover the addresses.
            len if len <= header.len() => return Err(ProxyError::Invalid),
            len => BytesMut::with_capacity(len - header.len()),
        };
        match reader.read_before_handshake(&mut more).await {
            Ok(0) | Err(_) => return Err(ProxyError::Closed),
            Ok(_) => header.extend_from_slice(&more),
        }
    }
}

/// A lower bound for the length of a header that starts with the incomplete `prefix`.
fn len_min(prefix: &[u8]) -> usize {
    match (prefix, prefix.first_chunk::<V2_FIXED_BYTES>()) {
        _ if prefix.len() < HEADER_BYTES_MIN => HEADER_BYTES_MIN,
        ([b'P', .., b'\r'], _) => prefix.len() + 1,
        ([b'P', ..], _) => prefix.len() + 2,
        (_, Some(&[.., high, low])) => {
            V2_FIXED_BYTES + usize::from(u16::from_be_bytes([high, low]))
        }
        (_, None) => V2_FIXED_BYTES,
    }
}
