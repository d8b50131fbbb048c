//! The client's side of TLS: to other brokers of the cluster, and to servers outside it.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::bridges::BridgeTls;
use highwater_metadata::settings::TlsSettings;
use highwater_runtime::{NetError, Reader, Writer};
use highwater_truststore::{ServerRules, Truststore, client_identity};
use highwater_types::LinkTls;
use rustls::ClientConfig;
use tokio::net::TcpStream;

use super::context::{failed, unusable};
use super::openssl_context::OpenSslContext;
use super::pem::{Identity, PemFile, TlsFileError};
use super::rustls_connection::RustlsConnection;
use super::session::Session;
use super::{TlsStream, link, provider};

/// Connects to brokers outside the cluster, for bridges and links.
pub struct TlsClient(Config);

enum Config {
    Rustls(Arc<ClientConfig>),
    OpenSsl(OpenSslContext, BridgeTls),
    Link(Arc<ClientConfig>),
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
        let mut config = rustls_config(truststore, own, ServerRules::default()).map_err(failed)?;
        config.alpn_protocols.extend(alpn.map(Vec::from));
        Ok(Self(Config::Rustls(Arc::new(config))))
    }

    /// A client with the settings of a link. Blocks on the disk if it needs the system's CAs.
    ///
    /// # Errors
    /// A [`TlsClient::link_failure`] if a certificate or the key cannot be used.
    pub fn for_link(tls: &LinkTls) -> Result<Self, NetError> {
        link::config(tls).map(|config| Self(Config::Link(Arc::new(config))))
    }

    /// The cause and its remedy, if `error` is from a link's connection and a retry cannot end it.
    #[must_use]
    pub fn link_failure(error: &NetError) -> Option<&str> {
        match error {
            NetError::Failed(text) => text.strip_prefix(link::LASTING),
            _ => None,
        }
    }

    /// Connects to `addr` (`host:port`) within `limit`.
    ///
    /// # Errors
    /// [`NetError`].
    pub async fn connect(&self, addr: &str, limit: Duration) -> Result<(Reader, Writer), NetError> {
        let opened = async |socket| {
            let counted = crate::net::count_external(&socket)?;
            let stream = TlsStream::new(socket, self.session(host_of(addr))?, Some(counted));
            stream.handshake(&mut drop).await?;
            Ok(crate::net::tls_halves(stream))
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
            Config::Link(config) => {
                let connection = RustlsConnection::client(Arc::clone(config), host)?;
                Session::new(connection.explained_by(link::explain), None)
            }
        }
    }
}

pub(super) fn rustls_config(
    truststore: Arc<Truststore>,
    own: Option<Identity<'_>>,
    rules: ServerRules,
) -> Result<ClientConfig, TlsFileError> {
    let builder = truststore.client_config_with(provider(), rules);
    let Some(own) = own else {
        return Ok(builder.with_no_client_auth());
    };
    let identity = client_identity(
        own.chain.certificates()?,
        own.key.private_key()?,
        &provider(),
    );
    Ok(builder.with_client_cert_resolver(identity.map_err(|error| unusable(own, error))?))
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
