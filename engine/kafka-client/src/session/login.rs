//! SASL authentication and re-authentication of a Kafka connection (KIP-152, KIP-368).

use std::ops::RangeInclusive;
use std::time::Duration;

use highwater_sasl::Mechanism;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::error::printable;
use super::{Credentials, Exchange, SessionError};

/// The versions of SaslHandshake. After version 0, the messages would have no Kafka header.
pub const HANDSHAKE_VERSIONS: RangeInclusive<i16> = 1..=1;

/// The versions of SaslAuthenticate.
pub const AUTHENTICATE_VERSIONS: RangeInclusive<i16> = 0..=2;

/// One login, after its SaslHandshake.
#[derive(Debug)]
pub struct Login(Exchange);

/// What the client does next.
pub enum LoginStep {
    /// Send this, and pass the response to [`Login::on_response`].
    Send(Login, SaslAuthenticateRequest),
    /// The session has this lifetime; `None` if it does not expire.
    Done(Option<Duration>),
}

impl Login {
    /// The request that begins a login.
    #[must_use]
    pub fn handshake(mechanism: Mechanism) -> SaslHandshakeRequest {
        SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism.name()))
    }

    /// Whether the listener that sent `response` uses SASL.
    ///
    /// Such a listener closes the connection of a client that has not logged in, without a response.
    /// A handshake on a second connection tells that from other closes.
    #[must_use]
    pub fn is_required(response: &SaslHandshakeResponse) -> bool {
        let error = ResponseError::try_from_code(response.error_code);
        matches!(error, None | Some(ResponseError::UnsupportedSaslMechanism))
    }

    /// Reads the response to [`Login::handshake`]. `nonce` must be unpredictable.
    ///
    /// # Errors
    /// [`SessionError`]: close the connection.
    pub fn start(
        response: &SaslHandshakeResponse,
        credentials: Credentials<'_>,
        nonce: [u8; 24],
    ) -> Result<LoginStep, SessionError> {
        match ResponseError::try_from_code(response.error_code) {
            Some(ResponseError::IllegalSaslState) => return Err(SessionError::NoSasl),
            Some(ResponseError::UnsupportedSaslMechanism) => {
                let enabled = Vec::from_iter(response.mechanisms.iter().map(StrBytes::as_str));
                let enabled = printable(&enabled.join(", "));
                return Err(SessionError::Mechanism { enabled });
            }
            _ => SessionError::check("log in", response.error_code, None)?,
        }
        let (exchange, message) = Exchange::start(credentials, nonce);
        Ok(Self(exchange).send(message))
    }

    /// Reads the response to [`LoginStep::Send`]. Takes milliseconds for SCRAM.
    ///
    /// # Errors
    /// [`SessionError`]: close the connection.
    pub fn on_response(
        mut self,
        response: &SaslAuthenticateResponse,
    ) -> Result<LoginStep, SessionError> {
        let why = response.error_message.as_ref().map(StrBytes::as_str);
        if response.error_code == ResponseError::SaslAuthenticationFailed.code() {
            return Err(SessionError::rejected(why));
        }
        SessionError::check("log in", response.error_code, why)?;
        if let Some(message) = self.0.respond(&response.auth_bytes)? {
            return Ok(self.send(message));
        }
        let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok();
        Ok(LoginStep::Done(
            lifetime_ms.filter(|ms| *ms > 0).map(Duration::from_millis),
        ))
    }

    fn send(self, message: Vec<u8>) -> LoginStep {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        LoginStep::Send(self, request)
    }
}
