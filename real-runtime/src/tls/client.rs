//! The client's side of TLS: to other brokers of the cluster, and to servers outside it.

use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::{NetError, Reader, Writer};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;

use super::context::{VERSIONS, failed};
use super::pem::PemFile;
use super::session::{Session, Side};
use super::{TlsFileError, TlsStream, provider};

/// Connects to servers outside the cluster.
pub struct TlsClient(Arc<ClientConfig>);

impl TlsClient {
    /// A client that trusts `roots`. `own` has the paths of its certificate and its key, which
    /// `setting` names. Blocks on the disk.
    ///
    /// # Errors
    /// [`TlsFileError`].
    pub fn new(
        roots: Vec<CertificateDer<'static>>,
        setting: &'static str,
        own: Option<(&str, &str)>,
    ) -> Result<Self, TlsFileError> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots);
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect(VERSIONS)
            .with_root_certificates(store);
        let Some((chain, key)) = own else {
            return Ok(Self(Arc::new(builder.with_no_client_auth())));
        };
        let (chain, key) = (PemFile::read(setting, chain)?, PemFile::read(setting, key)?);
        let config = builder.with_client_auth_cert(chain.certificates()?, key.private_key()?);
        Ok(Self(Arc::new(
            config.map_err(|error| chain.error(error.to_string()))?,
        )))
    }

    /// Connects to `addr` (`host:port`) within `limit`.
    ///
    /// # Errors
    /// [`NetError`].
    pub async fn connect(&self, addr: &str, limit: Duration) -> Result<(Reader, Writer), NetError> {
        let opened = async |socket| {
            handshake(Arc::clone(&self.0), socket, addr)
                .await
                .map(crate::net::tls_halves)
        };
        crate::net::open(addr, limit, opened).await
    }
}

/// Completes a handshake with `addr`, whose certificate must have that host name or IP address.
pub(super) async fn handshake(
    config: Arc<ClientConfig>,
    socket: TcpStream,
    addr: &str,
) -> Result<TlsStream, NetError> {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let side = UnbufferedClientConnection::new(config, name.map_err(failed)?);
    let session = Session::new(Side::Client(side.map_err(failed)?))?;
    let stream = TlsStream::new(socket, session, None);
    stream.handshake(&mut drop).await.map(|_| stream)
}
