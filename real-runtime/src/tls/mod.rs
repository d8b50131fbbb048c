//! TLS 1.2 and 1.3 on rustls, for client listeners and between brokers.
//!
//! A [`TlsContext`] holds the certificates of one listener. Each connection gets a `Session`, which
//! encrypts and decrypts without I/O, inside a `TlsStream`, which both halves of the connection
//! share.

mod broker_verifier;
mod certificate;
mod client;
mod context;
mod crl;
mod explain;
#[cfg(debug_assertions)]
pub mod fuzz;
mod pem;
mod revocation;
mod session;
mod stream;
mod subject;

pub use client::TlsClient;
pub use context::{Reload, TlsContext};
pub use pem::TlsFileError;
pub use pem::read_certificates;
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
