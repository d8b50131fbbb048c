//! What the entries of a truststore mean, for every TLS connection and for both TLS libraries.
//!
//! A peer is trusted if its certificate is an entry, or has a chain to an entry that is a CA. The
//! library finds the chain and verifies its signatures, and [`Truststore::check_chain`] decides.
//! The table in `real-runtime/src/tls/tests/` tests this on each kind of connection.

mod certificate;
mod chain;
mod server_verifier;
mod truststore;
mod version_1;

pub use certificate::Certificate;
pub use chain::{ChainError, Purpose};
pub use server_verifier::ServerRules;
pub use truststore::{InvalidEntry, Truststore};
pub use version_1::client_identity;
