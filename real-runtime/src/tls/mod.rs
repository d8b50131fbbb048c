//! TLS for listeners, for bridges and links, and between brokers: on rustls, or if configured on OpenSSL.
//!
//! A [`TlsContext`] holds the certificates of one listener. Each connection gets a `Session`, which
//! encrypts and decrypts without I/O, inside a `TlsStream`, which both halves of the connection
//! share.

mod client;
mod client_verifier;
mod context;
mod crl;
mod explain;
#[cfg(debug_assertions)]
pub mod fuzz;
mod https;
mod link;
#[cfg(feature = "openssl")]
mod openssl_connection;
#[cfg_attr(not(feature = "openssl"), path = "without_openssl.rs")]
mod openssl_context;
mod pem;
mod records;
mod revocation;
mod rustls_connection;
mod session;
mod stored_name;
mod stream;
mod subject;
#[cfg(all(test, feature = "openssl"))]
mod tests;

pub use client::TlsClient;
pub use context::{Reload, TlsContext};
pub use https::{http_agent, https_agent, tls_failure};
pub use pem::{TlsFileError, parse_truststore, read_truststore};
pub(crate) use stream::TlsStream;

use std::sync::Arc;

use rustls::CipherSuite;
use rustls::crypto::{CryptoProvider, ring};

/// The algorithms, with AES-128-GCM first: it is the fastest where the CPU has AES instructions.
#[allow(deprecated, reason = "ring has no post-quantum key exchange")]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| {
        !matches!(
            suite.suite(),
            CipherSuite::TLS13_AES_128_GCM_SHA256
                | CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
                | CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
        )
    });
    Arc::new(provider)
}
