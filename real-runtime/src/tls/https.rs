//! HTTPS for `ureq`, whose own TLS connector would treat every entry of a truststore as a CA.

use std::io::{Read, Write};
use std::sync::Arc;

use highwater_truststore::Truststore;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error};

use crate::lookup::{STARTUP_LIMIT, lookup_blocking};

/// The capacity of [`ResolvedSocketAddrs`].
const ADDRESSES_MAX: usize = 16;

/// An HTTP client that verifies servers against `truststore`.
#[must_use]
pub fn https_agent(config: Config, truststore: Truststore) -> Agent {
    let tls = Arc::new(truststore).client_config(super::provider());
    let connector = ConnectProxyConnector::default()
        .chain(TcpConnector::default())
        .chain(TlsConnector(Arc::new(tls.with_no_client_auth())));
    Agent::with_parts(config, connector, CachedResolver)
}

/// An HTTP client without TLS and without a proxy.
#[must_use]
pub fn http_agent(config: Config) -> Agent {
    Agent::with_parts(config, TcpConnector::default(), CachedResolver)
}

/// The failure of TLS in `error`, if it is one.
#[must_use]
pub fn tls_failure(error: &Error) -> Option<&rustls::Error> {
    match error {
        Error::Rustls(tls) => Some(tls),
        Error::Io(io) => io.get_ref()?.downcast_ref(),
        _ => None,
    }
}

/// Resolves names like the other connections of the process.
#[derive(Debug)]
struct CachedResolver;

impl Resolver for CachedResolver {
    fn resolve(
        &self,
        uri: &Uri,
        _: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        let host = uri.host().ok_or(Error::HostNotFound)?;
        let port = uri.port_u16().unwrap_or(match uri.scheme_str() {
            Some("https") => 443,
            _ => 80,
        });
        let limit = STARTUP_LIMIT.min(*timeout.after);
        let found =
            lookup_blocking(&format!("{host}:{port}"), limit).map_err(std::io::Error::other)?;
        let mut addresses = self.empty();
        for address in found.addresses.into_iter().take(ADDRESSES_MAX) {
            addresses.push(address);
        }
        Ok(addresses)
    }
}

#[derive(Debug)]
struct TlsConnector(Arc<ClientConfig>);

struct TlsTransport {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    plaintext: LazyBuffers,
}

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        opened: Option<In>,
    ) -> Result<Option<Self::Out>, Error> {
        let opened = match opened {
            Some(opened) if details.needs_tls() && !opened.is_tls() => opened,
            other => return Ok(other.map(Either::A)),
        };
        let host = details.uri.host().unwrap_or_default();
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|_| Error::Tls("the host is neither a DNS name nor an IP address"))?;
        let mut stream = StreamOwned::new(
            ClientConnection::new(Arc::clone(&self.0), name)?,
            TransportAdapter::new(opened.boxed(), Arc::clone(&details.current_time)),
        );
        stream.sock.set_timeout(details.timeout);
        stream.conn.complete_io(&mut stream.sock)?;
        let config = details.config;
        let plaintext = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { stream, plaintext })))
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.plaintext
    }

    fn transmit_output(&mut self, len: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        self.stream.write_all(&self.plaintext.output()[..len])?;
        Ok(self.stream.flush()?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let len = self.stream.read(self.plaintext.input_append_buf())?;
        self.plaintext.input_appended(len);
        Ok(len > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl std::fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}
