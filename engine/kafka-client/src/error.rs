//! The errors of [`crate::Client`], in terms of the file that `--client-config` names.

use highwater_runtime::NetError;

use crate::TokenError;
use crate::session::SessionError;

/// A failed connection or request. No text contains a secret.
#[derive(Clone, Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ClientError {
    #[error("cannot connect to {address}: {error}")]
    Connect { address: String, error: NetError },
    #[error(
        "cannot connect to broker {broker} at {address}: {error}. If that broker is up, check that \
         its advertised.listeners names an address that is reachable from here"
    )]
    Advertised {
        broker: i32,
        address: String,
        error: NetError,
    },
    #[error("the other cluster does not list broker {0}, which may be down")]
    UnknownBroker(i32),
    #[error("no address of the other cluster is configured")]
    NoAddress,
    #[error("the broker at {address} now belongs to another cluster")]
    OtherCluster { address: String },
    #[error(
        "{address} closed the connection before its first response. Check that this is a Kafka \
         port and that the broker is ready. {}",
        tls_advice(*.has_tls)
    )]
    ClosedAtOnce { address: String, has_tls: bool },
    #[error("lost the connection to {address}: {error}")]
    Lost { address: String, error: NetError },
    #[error("no response from {address} within {seconds} s")]
    TimedOut { address: String, seconds: u64 },
    #[error("cannot use TLS with {address}: {why}")]
    Tls { address: String, why: String },
    #[error(
        "the listener at {address} uses TLS. Set security.protocol to SSL or SASL_SSL in \
         --client-config"
    )]
    TlsRequired { address: String },
    #[error("{address} does not speak Kafka's protocol: it sent {why}. Check the port")]
    NotKafka { address: String, why: String },
    #[error(
        "the listener at {address} requires a login. Set security.protocol to SASL_PLAINTEXT or \
         SASL_SSL in --client-config, with sasl.mechanism, sasl.username and sasl.password"
    )]
    LoginRequired { address: String },
    #[error(
        "the listener at {address} does not use SASL. Set security.protocol to PLAINTEXT or SSL in \
         --client-config, or connect to a SASL listener"
    )]
    NoSasl { address: String },
    #[error(
        "the SASL mechanism is not enabled at {address}. Set sasl.mechanism in --client-config to \
         one of {enabled}"
    )]
    Mechanism { address: String, enabled: String },
    #[error(
        "{address} rejected the login: {why}. Check the credentials and \
         sasl.mechanism in --client-config"
    )]
    Rejected { address: String, why: String },
    #[error("cannot get an OAuth token: {0}")]
    Token(#[from] TokenError),
    #[error(
        "cannot authenticate the broker at {address}: {why}. Another server may be impersonating \
         it; check the address, and use TLS"
    )]
    Unverified { address: String, why: String },
    #[error("the broker at {address} supports no usable version of {api}. Kafka 2.4 or later does")]
    Unsupported { address: String, api: String },
    #[error(
        "a response of {len} bytes from {address} does not fit in the {max} bytes that buffers may \
         take. If this persists, raise memory.limit"
    )]
    TooLarge {
        address: String,
        len: usize,
        max: usize,
    },
    #[error("closed the connection to {address}: {error}")]
    Protocol {
        address: String,
        error: SessionError,
    },
}

impl ClientError {
    /// False if only an operator can help: a rejected login or certificate, a missing API, a peer
    /// that is not Kafka.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Connect { .. }
            | Self::Advertised { .. }
            | Self::UnknownBroker(_)
            | Self::OtherCluster { .. }
            | Self::ClosedAtOnce { .. }
            | Self::Lost { .. }
            | Self::TimedOut { .. }
            | Self::TooLarge { .. }
            | Self::Token(TokenError::Unavailable(_))
            | Self::Protocol { .. } => true,
            Self::NoAddress
            | Self::Tls { .. }
            | Self::TlsRequired { .. }
            | Self::NotKafka { .. }
            | Self::LoginRequired { .. }
            | Self::NoSasl { .. }
            | Self::Mechanism { .. }
            | Self::Rejected { .. }
            | Self::Token(TokenError::Refused(_))
            | Self::Unverified { .. }
            | Self::Unsupported { .. } => false,
        }
    }

    /// The error for `error` on the connection to `address`.
    pub(crate) fn of(address: &str, error: SessionError) -> Self {
        let address = address.to_owned();
        match error {
            SessionError::Tls => Self::TlsRequired { address },
            SessionError::NoSasl => Self::NoSasl { address },
            SessionError::Mechanism { enabled } => Self::Mechanism { address, enabled },
            SessionError::Rejected { why } => Self::Rejected { address, why },
            SessionError::Unverified(why) => Self::Unverified { address, why },
            SessionError::Unsupported { api } => Self::Unsupported { address, api },
            error => Self::Protocol { address, error },
        }
    }
}

fn tls_advice(has_tls: bool) -> &'static str {
    if has_tls {
        "If the listener does not use TLS, set security.protocol to PLAINTEXT or SASL_PLAINTEXT in \
         --client-config; if it requires a client certificate, add one"
    } else {
        "If the listener uses TLS, set security.protocol to SSL or SASL_SSL in --client-config"
    }
}
