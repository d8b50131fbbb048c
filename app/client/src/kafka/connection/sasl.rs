//! SASL authentication and re-authentication of a Kafka connection (KIP-152, KIP-368).

use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::Connection;
use crate::kafka::ClientError;
use crate::login::{Exchange, LoginError, Sasl};

const HANDSHAKE_MAX: i16 = 1;
const AUTHENTICATE_MAX: i16 = 2;

/// Kafka rejects a re-authentication within one second of the previous one.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_millis(1_050);

impl Connection {
    /// Authenticates if the connection is new or its session is about to expire. No response may be
    /// outstanding. An idle connection may also re-authenticate after the expiry.
    ///
    /// # Errors
    /// [`ClientError::Login`] if the login fails. Others: see [`ClientError`].
    pub fn authenticate_if_due(&mut self) -> Result<(), ClientError> {
        let is_due = self.login_due.is_some_and(|due| due <= Instant::now());
        let Some(sasl) = self.login.sasl.as_ref().filter(|_| is_due).cloned() else {
            return Ok(());
        };
        let began = Instant::now();
        let lifetime = self.authenticate(&sasl)?;
        self.login_due = lifetime.and_then(|lifetime| {
            // The last quarter is the margin for the next request to reach the broker.
            let due = began.checked_add(lifetime / 4 * 3)?;
            Some(due.max(Instant::now() + REAUTHENTICATION_INTERVAL_MIN))
        });
        Ok(())
    }

    /// Returns the lifetime of the session; `None` if it does not expire.
    fn authenticate(&mut self, sasl: &Sasl) -> Result<Option<Duration>, ClientError> {
        let addr = self.addr.clone();
        let mechanism = sasl.mechanism().name();
        let response = self.handshake(mechanism)?;
        match ResponseError::try_from_code(response.error_code) {
            Some(ResponseError::IllegalSaslState) => return Err(LoginError::NoSasl { addr }.into()),
            Some(ResponseError::UnsupportedSaslMechanism) => {
                let enabled: Vec<_> = response.mechanisms.iter().map(StrBytes::as_str).collect();
                let error = LoginError::Mechanism {
                    addr,
                    mechanism,
                    enabled: enabled.join(", "),
                };
                return Err(error.into());
            }
            _ => ClientError::check("log in", response.error_code, None)?,
        }
        let (mut exchange, mut message) = Exchange::start(sasl, &addr)?;
        loop {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from(message));
            let response = self.round_trip(&request, AUTHENTICATE_MAX)?;
            let why = response.error_message.map(|text| text.to_string());
            if response.error_code == ResponseError::SaslAuthenticationFailed.code() {
                return Err(sasl.rejected(&addr, why.as_deref()).into());
            }
            ClientError::check("log in", response.error_code, why)?;
            let Some(next) = exchange.respond(&response.auth_bytes)? else {
                let ms = u64::try_from(response.session_lifetime_ms).ok();
                return Ok(ms.filter(|ms| *ms > 0).map(Duration::from_millis));
            };
            message = next;
        }
    }

    fn handshake(&mut self, mechanism: &'static str) -> Result<SaslHandshakeResponse, ClientError> {
        let request =
            SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
        self.round_trip(&request, HANDSHAKE_MAX)
    }

    /// Replaces `error` if the broker closed the connection because it requires a login.
    ///
    /// A SASL listener does that at the first request after ApiVersions, without a response. It is
    /// recognised on a second connection: other listeners respond to SaslHandshake with
    /// ILLEGAL_SASL_STATE.
    pub(super) fn explain_close(&self, error: ClientError) -> ClientError {
        let is_closed = matches!(error, ClientError::Broken { .. });
        if !is_closed || self.has_served || self.login.sasl.is_some() {
            return error;
        }
        let probe = Self::open(&self.addr, &self.login);
        let response = probe.and_then(|mut probe| probe.handshake("PLAIN"));
        match response.map(|response| ResponseError::try_from_code(response.error_code)) {
            Ok(None | Some(ResponseError::UnsupportedSaslMechanism)) => {
                let addr = self.addr.clone();
                LoginError::LoginRequired { addr }.into()
            }
            _ => error,
        }
    }
}
