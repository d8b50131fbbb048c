//! Errors of the TLS handshake and of authentication, for both protocols.

use std::path::PathBuf;

/// A connection could not be secured or authenticated. Retrying does not help: the user must change
/// the options, or an administrator the broker.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LoginError {
    /// A certificate, key, password, token or client configuration file is unusable.
    #[error("cannot use {} as {role}: {why}.", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What the file should hold, such as `the CA certificate`.
        role: &'static str,
        /// What is wrong with it. Never includes a secret.
        why: String,
    },
    /// TLS is on, no CA is given and the system has no root certificates.
    #[error(
        "cannot verify brokers: this system has no root certificates. Pass the certificate of the \
         broker's CA with --ca FILE."
    )]
    NoRoots,
    /// The broker responded to plaintext with a TLS alert.
    #[error(
        "the listener at {addr} uses TLS, and this command does not. Add --ca FILE with the \
         certificate of the broker's CA, or --tls if the system trusts that CA."
    )]
    TlsRequired {
        /// The broker's address.
        addr: String,
    },
    /// One side rejected the other in the TLS handshake.
    #[error("the TLS handshake with {addr} failed: {why}")]
    Tls {
        /// The broker's address.
        addr: String,
        /// The cause and what to do.
        why: String,
    },
    /// The listener uses SASL and the command has no credentials.
    #[error(
        "the listener at {addr} requires a login. Add --user NAME or --token-file FILE, or pass a \
         client configuration with --client-config FILE."
    )]
    LoginRequired {
        /// The broker's address.
        addr: String,
    },
    /// The command has credentials and the listener does not use SASL.
    #[error(
        "cannot log in at {addr}: this listener does not use SASL. Omit --user and --token-file, \
         or connect to a SASL listener."
    )]
    NoSasl {
        /// The broker's address.
        addr: String,
    },
    /// The listener does not offer the mechanism.
    #[error(
        "cannot log in at {addr}: {mechanism} is not enabled on this listener. Choose one of \
         {enabled} with --mechanism."
    )]
    Mechanism {
        /// The broker's address.
        addr: String,
        /// The requested mechanism.
        mechanism: &'static str,
        /// The enabled mechanisms, separated by commas.
        enabled: String,
    },
    /// The broker rejected the credentials.
    #[error("cannot log in at {addr} {identity}: {why}. {advice}")]
    Rejected {
        /// The broker's address.
        addr: String,
        /// The user and the mechanism, such as `as "alice" with PLAIN`.
        identity: String,
        /// The broker's reason.
        why: String,
        /// What to check.
        advice: &'static str,
    },
    /// The peer's SCRAM messages are invalid, or do not prove that it holds the user's credential.
    #[error(
        "cannot authenticate the broker at {addr}: {why}. Another server may be impersonating it; \
         check the address, and use TLS."
    )]
    Unverified {
        /// The broker's address.
        addr: String,
        /// What is wrong with its message.
        why: String,
    },
}
