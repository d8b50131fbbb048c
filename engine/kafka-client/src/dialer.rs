//! How the engine connects to systems outside its cluster.

use std::time::Duration;

use highwater_runtime::{Net, NetError, NetFuture, Reader, Writer};
use highwater_types::LinkTls;

const NO_TLS: &str = "this runtime has no TLS";

/// Opens connections to other systems. The program supplies TLS.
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
