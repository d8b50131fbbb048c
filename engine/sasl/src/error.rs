//! Why an authentication exchange failed.

use crate::TokenError;

/// Why an exchange failed. End it. The text never contains a secret, but a server shows it in its
/// log only: a client must not learn whether a user exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SaslError {
    /// The message, named by the string, does not have the syntax of the mechanism.
    #[error("malformed {0}")]
    Malformed(&'static str),
    /// The client asked to act as another user.
    #[error("the authorization id differs from the user name")]
    AuthorizationId,
    /// The client requires a SCRAM feature, named by the string, that is not supported.
    #[error("{0} are not supported")]
    Unsupported(&'static str),
    /// The user does not exist, or has no credential for the mechanism.
    #[error("the user does not exist, or has no credential for this mechanism")]
    UnknownUser,
    /// The password, or the proof of it, is wrong.
    #[error("wrong password")]
    WrongPassword,
    /// The message belongs to another exchange.
    #[error("the nonce is not that of this exchange")]
    Nonce,
    /// The server did not prove that it has the user's credential.
    #[error("the server's signature is wrong")]
    ServerSignature,
    /// The token is not valid.
    #[error(transparent)]
    Token(#[from] TokenError),
}
