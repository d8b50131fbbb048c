//! What is known about a client connection before its first request, and the TLS handshake that
//! establishes it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::settings::{Interface, Listener};
use highwater_runtime::task::timeout;
use highwater_runtime::{ChainIds, LogLimiter, NetError, PeerCertificate, Reader, Runtime, warn};

/// A client connection that is ready for its first request.
#[derive(Clone, Debug)]
pub struct Accepted {
    /// The client's address; behind a trusted proxy, the one in the PROXY protocol header.
    pub peer: SocketAddr,
    /// The listener that accepted the connection.
    pub listener: Arc<Listener>,
    /// The user that the client's certificate names, after `ssl.principal.mapping.rules` and
    /// without `User:`. `None` without a certificate, and on a SASL listener, where the login
    /// decides.
    pub certificate_user: Option<String>,
    /// The chain of that certificate, also on a SASL listener.
    pub certificate: Option<Arc<ChainIds>>,
}

impl Accepted {
    /// The protocol and the name of the listener.
    #[must_use]
    pub fn interface(&self) -> Interface {
        Interface::from(&*self.listener)
    }

    /// Completes the TLS handshake, if the listener has TLS, within `limit`. Returns `None` if the
    /// connection must be closed; the reason is logged as far as `log` allows.
    pub async fn establish(
        runtime: &Runtime,
        limit: Duration,
        reader: &mut Reader,
        (peer, listener): (SocketAddr, Arc<Listener>),
        log: &LogLimiter,
    ) -> Option<Self> {
        let presented = handshake(runtime, limit, reader, &listener).await;
        match presented.and_then(|certificate| {
            Ok((
                certificate_user(&listener, certificate.as_ref())?,
                certificate,
            ))
        }) {
            Ok((certificate_user, certificate)) => Some(Self {
                peer,
                listener,
                certificate_user,
                certificate: certificate.map(|certificate| Arc::new(certificate.chain)),
            }),
            // Health checks connect and disconnect without a handshake.
            Err(NetError::Closed) => None,
            Err(why) => {
                let suppressed = log.try_log(runtime.mono(), LogLimiter::CONNECTION_INTERVAL)?;
                let name = &*listener.name;
                warn!(
                    runtime,
                    client_address = %peer,
                    listener = name,
                    suppressed = suppressed,
                    "TLS handshake with {peer} on listener {name} failed: {why}"
                );
                None
            }
        }
    }
}

async fn handshake(
    runtime: &Runtime,
    limit: Duration,
    reader: &mut Reader,
    listener: &Listener,
) -> Result<Option<PeerCertificate>, NetError> {
    if listener.tls.is_none() {
        return Ok(None);
    }
    let limit_ms = limit.as_millis();
    let presented = timeout(runtime, limit, reader.handshake()).await;
    presented.unwrap_or_else(|| {
        Err(NetError::Failed(format!(
            "it took more than {limit_ms} ms (connection.authentication.timeout.ms)"
        )))
    })
}

fn certificate_user(
    listener: &Listener,
    certificate: Option<&PeerCertificate>,
) -> Result<Option<String>, NetError> {
    let certificate = certificate.filter(|_| !listener.security.has_sasl());
    let (Some(tls), Some(PeerCertificate { subject, .. })) = (&listener.tls, certificate) else {
        return Ok(None);
    };
    match tls.principal_mapping.user_of(subject) {
        Some(user) => Ok(Some(user)),
        None => Err(NetError::Failed(format!(
            "ssl.principal.mapping.rules gives no user name for the certificate subject {subject:?}"
        ))),
    }
}
