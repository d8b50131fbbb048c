//! How the engine connects to systems outside its cluster.

use std::time::Duration;

use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Net, NetError, NetFuture, Reader, Writer};
use highwater_types::{LinkSasl, LinkTls, Secret};

const NO_TLS: &str = "this runtime has no TLS";

/// Why there is no OAuth token. The text has no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// Try again later.
    #[error("{0}")]
    Unavailable(String),
    /// An operator must correct the link or the issuer's settings.
    #[error("{0}")]
    Refused(String),
}

/// Opens connections to other systems. The program supplies TLS and HTTP.
pub trait Dialer: Send + Sync + 'static {
    /// Connects to `address` (`host:port`). `limit` applies separately to the DNS lookup, to the TCP
    /// handshake and to the TLS handshake.
    ///
    /// # Errors
    /// See [`NetError`].
    fn dial<'a>(
        &'a self,
        address: &'a str,
        tls: Option<&'a LinkTls>,
        limit: Duration,
    ) -> NetFuture<'a, (Reader, Writer)>;

    /// The cause and its remedy, if `error` is a failure of TLS that a retry cannot end. `error` is
    /// from [`Dialer::dial`] or from the first read, where TLS 1.3 rejects a client certificate.
    fn explain_tls(&self, _error: &NetError) -> Option<String> {
        None
    }

    /// A token from the [`LinkSasl::oauth`] of `sasl`, for a login that begins now. It takes at most a few
    /// seconds.
    ///
    /// # Errors
    /// See [`TokenError`].
    fn token<'a>(&'a self, _sasl: &'a LinkSasl) -> LocalBoxFuture<'a, Result<Secret, TokenError>> {
        let why = "this runtime cannot get OAuth tokens".to_owned();
        Box::pin(std::future::ready(Err(TokenError::Refused(why))))
    }
}

/// The default, which the simulator uses.
impl Dialer for Net {
    fn dial<'a>(
        &'a self,
        address: &'a str,
        tls: Option<&'a LinkTls>,
        limit: Duration,
    ) -> NetFuture<'a, (Reader, Writer)> {
        match tls {
            Some(_) => Box::pin(std::future::ready(Err(NetError::Failed(NO_TLS.into())))),
            None => self.connect(address, limit),
        }
    }

    fn explain_tls(&self, error: &NetError) -> Option<String> {
        matches!(error, NetError::Failed(why) if why == NO_TLS).then(|| NO_TLS.to_owned())
    }
}
