//! The client's side of TLS: to other brokers of the cluster, and to servers outside it.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::bridges::BridgeTls;
use highwater_metadata::settings::TlsSettings;
use highwater_runtime::{NetError, Reader, Writer};
use highwater_truststore::Truststore;
use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;
use tokio::net::TcpStream;

use super::context::{certified_key, failed};
use super::openssl_context::OpenSslContext;
use super::pem::{Identity, PemFile};
use super::rustls_connection::RustlsConnection;
use super::session::Session;
use super::{TlsStream, provider};

/// Connects to MQTT brokers outside the cluster.
pub struct TlsClient(Config);

enum Config {
    Rustls(Arc<ClientConfig>),
    OpenSsl(OpenSslContext, BridgeTls),
}

impl TlsClient {
    /// A client that trusts `truststore`. `own` has the paths of its certificate and its key, which
    /// `setting` names. It offers the protocol `alpn`, of at most 255 bytes. Blocks on the disk.
    ///
    /// # Errors
    /// [`NetError::Failed`] if a file cannot be used.
    pub fn new(
        truststore: Truststore,
        setting: &'static str,
        own: Option<(&str, &str)>,
        options: BridgeTls,
        alpn: Option<&str>,
    ) -> Result<Self, NetError> {
        let read = |path| PemFile::read(setting, path).map_err(failed);
        let files = match own {
            Some((chain, key)) => Some((read(chain)?, read(key)?)),
            None => None,
        };
        let own = files.as_ref().map(|(chain, key)| Identity { chain, key });
        let truststore = Arc::new(truststore);
        if options.uses_openssl {
            let context = OpenSslContext::client(&truststore, own, alpn)?;
            return Ok(Self(Config::OpenSsl(context, options)));
        }
        let builder = truststore.client_config(provider());
        let mut config = match own.map(certified_key).transpose().map_err(failed)? {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols.extend(alpn.map(Vec::from));
        Ok(Self(Config::Rustls(Arc::new(config))))
    }

    /// Connects to `addr` (`host:port`) within `limit`.
    ///
    /// # Errors
    /// [`NetError`].
    pub async fn connect(&self, addr: &str, limit: Duration) -> Result<(Reader, Writer), NetError> {
        let opened = async |socket| {
            let session = self.session(host_of(addr))?;
            handshake(session, socket).await.map(crate::net::tls_halves)
        };
        crate::net::open(addr, limit, opened).await
    }

    fn session(&self, host: &str) -> Result<Session, NetError> {
        let record_len = Some(TlsSettings::MQTT_RECORD_BYTES);
        match &self.0 {
            Config::Rustls(config) => Session::new(
                RustlsConnection::client(Arc::clone(config), host)?,
                record_len,
            ),
            Config::OpenSsl(context, options) => {
                Session::new(context.connect(host, options.accepts_any_host)?, record_len)
            }
        }
    }
}

/// The host name or IP address in `host:port`.
pub(super) fn host_of(addr: &str) -> &str {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

pub(super) async fn handshake(session: Session, socket: TcpStream) -> Result<TlsStream, NetError> {
    let stream = TlsStream::new(socket, session, None);
    stream.handshake(&mut drop).await.map(|_| stream)
}
