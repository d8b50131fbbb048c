//! The SASL mechanisms PLAIN, SCRAM and OAUTHBEARER, for both client protocols.
//!
//! Nothing here does I/O: the caller supplies credentials, nonces and the time. User names and
//! passwords are compared as UTF-8 bytes, without SASLprep, as in Kafka.

#![forbid(unsafe_code)]

mod credential;
mod credential_id;
mod error;
mod imported;
mod mechanism;
mod mock;
mod oauth;
mod plain;
mod scram;

// It has no code, but selects the features of the dependencies.
use highwater_features as _;

pub use credential::{Credential, CredentialError, ScramHash};
pub use credential_id::{CredentialId, CredentialTag};
pub use error::SaslError;
pub use imported::{ImportError, ImportedHash, ImportedScheme};
pub use mechanism::Mechanism;
pub use mock::{HashProfile, MockKey};
pub use oauth::{
    Jwks, JwksError, Token, TokenError, TokenKey, TokenRules, as_jwt, bearer_message, bearer_token,
    extended_bearer_message,
};
pub use plain::{plain_login, plain_message};
pub use scram::{ClientFirst, ScramClient, ScramServer, ServerSignature};
