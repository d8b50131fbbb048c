//! SASL authentication and re-authentication of a Kafka connection (KIP-152, KIP-368).

use highwater_kafka_client::session::{
    AUTHENTICATE_VERSIONS, HANDSHAKE_VERSIONS, Login, LoginStep,
};
use highwater_sasl::Mechanism;
use kafka_protocol::messages::SaslHandshakeResponse;

use super::Connection;
use crate::kafka::ClientError;
use crate::login::{LoginError, random_bytes};

impl Connection {
    /// Authenticates if the connection is new or its session is about to expire. No response may be
    /// outstanding. An idle connection may also re-authenticate after the expiry.
    ///
    /// # Errors
    /// [`ClientError::Login`] if the login fails. Others: see [`ClientError`].
    pub fn authenticate_if_due(&mut self) -> Result<(), ClientError> {
        let Some(sasl) = self
            .login
            .sasl
            .as_ref()
            .filter(|_| self.is_login_due())
            .cloned()
        else {
            return Ok(());
        };
        let began = self.opened.elapsed();
        let response = self.handshake(sasl.mechanism())?;
        let mut step = sasl
            .with_credentials(|credentials| Login::start(&response, credentials, random_bytes()))?;
        loop {
            match step.map_err(|error| self.failed(error))? {
                LoginStep::Send(login, request) => {
                    step = login.on_response(&self.round_trip(&request, AUTHENTICATE_VERSIONS)?);
                }
                LoginStep::Done(lifetime) => {
                    self.session
                        .on_login(began, self.opened.elapsed(), lifetime);
                    return Ok(());
                }
            }
        }
    }

    pub(super) fn is_login_due(&self) -> bool {
        self.login.sasl.is_some() && self.session.is_login_due(self.opened.elapsed())
    }

    fn handshake(&mut self, mechanism: Mechanism) -> Result<SaslHandshakeResponse, ClientError> {
        self.round_trip(&Login::handshake(mechanism), HANDSHAKE_VERSIONS)
    }

    /// Replaces `error` if the broker closed the connection because it requires a login.
    pub(super) fn explain_close(&self, error: ClientError) -> ClientError {
        let is_closed = matches!(error, ClientError::Broken { .. });
        if !is_closed || self.has_served || self.login.sasl.is_some() {
            return error;
        }
        let probe = Self::open(&self.addr, &self.login);
        let response = probe.and_then(|mut probe| probe.handshake(Mechanism::Plain));
        if !response.is_ok_and(|response| Login::is_required(&response)) {
            return error;
        }
        let addr = self.addr.clone();
        LoginError::LoginRequired { addr }.into()
    }
}
