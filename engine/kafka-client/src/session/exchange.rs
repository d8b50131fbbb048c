//! The client's side of a SASL exchange, in any protocol that carries its messages.

use std::mem;

use highwater_sasl::{
    Mechanism, SaslError, ScramClient, ServerSignature, extended_bearer_message, plain_message,
};
use highwater_types::Secret;

use super::SessionError;

/// What a client logs in with.
#[derive(Clone, Copy, Debug)]
pub struct Credentials<'a> {
    /// The mechanism.
    pub mechanism: Mechanism,
    /// The user name, which OAUTHBEARER ignores.
    pub user: &'a str,
    /// The password, or the token of OAUTHBEARER.
    pub secret: &'a Secret,
    /// The extensions of OAUTHBEARER.
    pub extensions: &'a [(String, String)],
}

/// One authentication exchange.
#[derive(Debug)]
pub struct Exchange(Step);

/// The message that the client waits for.
#[derive(Debug)]
enum Step {
    /// SCRAM's server-first message. Holds the password.
    Challenge(ScramClient, Secret),
    /// SCRAM's server-final message.
    Signature(ServerSignature),
    /// An empty message, or else the reason for rejecting a token (RFC 7628, 3.2.2).
    Outcome,
}

impl Exchange {
    /// Starts an exchange and returns the first message to send. `nonce` must be unpredictable.
    #[must_use]
    pub fn start(credentials: Credentials<'_>, nonce: [u8; 24]) -> (Self, Vec<u8>) {
        let Credentials {
            mechanism,
            user,
            secret,
            extensions,
        } = credentials;
        let (step, message) = match mechanism {
            Mechanism::Scram(hash) => {
                let (client, message) = ScramClient::start(hash, user, nonce);
                (Step::Challenge(client, secret.clone()), message)
            }
            Mechanism::Plain => (
                Step::Outcome,
                plain_message(user, secret.expose().as_bytes()),
            ),
            Mechanism::OAuthBearer => (
                Step::Outcome,
                extended_bearer_message(secret.expose().trim(), extensions),
            ),
        };
        (Self(step), message)
    }

    /// Returns the response to the broker's `message`, or `None` if the exchange is complete. Takes
    /// milliseconds for SCRAM, whose iteration count is limited to what Kafka allows.
    ///
    /// # Errors
    /// [`SessionError::Rejected`] or [`SessionError::Unverified`]: close the connection.
    pub fn respond(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, SessionError> {
        let unverified = |error: SaslError| SessionError::Unverified(error.to_string());
        match mem::replace(&mut self.0, Step::Outcome) {
            Step::Challenge(client, password) => {
                let response = client.respond(message, password.expose().as_bytes());
                let (signature, proof) = response.map_err(unverified)?;
                self.0 = Step::Signature(signature);
                Ok(Some(proof))
            }
            Step::Signature(signature) => {
                signature.verify(message).map(|()| None).map_err(unverified)
            }
            Step::Outcome if message.is_empty() => Ok(None),
            Step::Outcome => Err(SessionError::rejected(Some(&String::from_utf8_lossy(
                message,
            )))),
        }
    }
}
