//! The SASL exchange of a connection. Kafka: `SaslServerAuthenticator`.
//!
//! ```text
//!  [ApiVersions] -> SaslHandshake v1 -> SaslAuthenticate ... -> authenticated
//!                   SaslHandshake v0 -> frames without a header ... ----^
//! ```
//! Nothing else is decoded before the login has succeeded: any other request closes the connection.
//! A client whose session has a lifetime repeats the exchange on its connection before that ends.
//!
//! Source: KIP-43, KIP-152, KIP-368.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::{Authenticated, ClientConnection, Login, Step};
use highwater_metadata::settings::Listener;
use highwater_protocol_kafka::message::messages::{
    ApiVersionsResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use highwater_protocol_kafka::message::{
    ApiKey, FRAME_LEN_BYTES, Request, RequestHeader, StrBytes, decode_request, frame_len,
};
use highwater_runtime::task::timeout;
use highwater_runtime::{ReadBuffer, Reader, Writer};
use highwater_sasl::Mechanism;
use highwater_types::plant;

use crate::KafkaFrontend;
use crate::api::Response;
use crate::client::{Caller, listed_client_id};
use crate::dispatch::{Reply, dispatch, encoded};
use crate::error_code::ResponseError;
use crate::unsupported::{is_mqtt_connect, is_tls_handshake};

/// How long a failed connection stays open, unless the client closes it or sends more. kafka-python
/// discards a response that arrives together with the end of the stream, and reports a disconnect.
const LINGER: Duration = Duration::from_millis(500);

/// A connection during its login.
pub(crate) struct Exchange<'a> {
    pub(crate) frontend: &'a Arc<KafkaFrontend>,
    pub(crate) listener: &'a Arc<Listener>,
    pub(crate) entry: &'a Arc<ClientConnection>,
    pub(crate) caller: &'a mut Caller,
    pub(crate) reader: &'a mut Reader,
    pub(crate) writer: &'a mut Writer,
    /// Received bytes that are not consumed yet.
    pub(crate) input: &'a mut ReadBuffer,
}

/// Whether `frame` is a request with `key`.
pub(crate) fn has_key(frame: &[u8], key: ApiKey) -> bool {
    frame.starts_with(&(key as i16).to_be_bytes())
}

impl Exchange<'_> {
    /// Runs a login, sets the caller's identity and returns the mechanism. `renewal` has the earlier
    /// mechanism and the SaslHandshake frame of a re-authentication. After `None`, close the connection.
    pub(crate) async fn run(mut self, renewal: Option<(Mechanism, Bytes)>) -> Option<Mechanism> {
        let broker = &self.frontend.broker;
        let limit_ms = broker.settings().authentication_timeout_ms;
        let login = self.log_in(renewal);
        let mechanism = timeout(broker.runtime(), Duration::from_millis(limit_ms), login).await;
        mechanism.unwrap_or_else(|| {
            self.fail(format_args!(
                "it took longer than connection.authentication.timeout.ms ({limit_ms})"
            ))
        })
    }

    async fn log_in(&mut self, renewal: Option<(Mechanism, Bytes)>) -> Option<Mechanism> {
        let (previous, frame) = match renewal {
            Some((mechanism, frame)) => (Some(mechanism), frame),
            None => (None, self.frame_after_api_versions().await?),
        };
        let (mechanism, has_headers) = self.handshake(&frame, previous).await?;
        let client_id = listed_client_id(&frame);
        let mut login = Login::new(self.listener.as_ref().into(), mechanism, self.caller.peer)
            .with_client_id(&client_id);
        self.entry.set_client_id(client_id);
        loop {
            let frame = self.next_frame().await?;
            let (header, message) = if has_headers {
                self.authenticate_request(&frame)
                    .await
                    .map(|(header, it)| (Some(header), it))?
            } else {
                (None, frame)
            };
            let step = self.frontend.security.step(login, &message).await;
            let user = self.caller.identity.user();
            let is_bound = previous.is_some();
            plant!("login-changes-user" => let is_bound = false);
            let is_other = |it: &Authenticated| is_bound && it.identity.user() != user;
            let why = match step {
                Ok(Step::Challenge(next, challenge)) => {
                    self.send_token(header, challenge, None).await?;
                    login = next;
                    continue;
                }
                Ok(Step::Done(client, _)) if is_other(&client) => {
                    let why = "re-authentication cannot change the user";
                    self.fail::<()>(format_args!("{why}"));
                    why.to_owned()
                }
                Ok(Step::Done(client, response)) => {
                    // Without an error code: clients do not retry a failed login.
                    let connections = self.frontend.broker.connections();
                    connections
                        .log_in(self.entry, self.listener, &client.identity)
                        .then_some(())?;
                    let now = self.frontend.broker.runtime().mono();
                    self.send_token(header, response, client.lifetime).await?;
                    self.caller.identity = client.identity;
                    self.caller.login_end = client.lifetime.map(|it| now.saturating_add(it));
                    return Some(mechanism);
                }
                // Clients retry after a disconnect, but after no error code of SaslAuthenticate.
                Err(failed) if failed.is_retriable() => return None,
                Err(failed) => failed.to_string(),
            };
            let response = authenticate_error(ResponseError::SaslAuthenticationFailed, why);
            self.send(&header?, &response).await?;
            let runtime = self.frontend.broker.runtime();
            timeout(runtime, LINGER, self.reader.readable()).await;
            return None;
        }
    }

    /// Responds to one ApiVersions request, if the client starts with it, and returns the next frame.
    async fn frame_after_api_versions(&mut self) -> Option<Bytes> {
        // The first may have a version that is too new; the client then sends a second.
        let mut may_follow = 2;
        loop {
            let frame = self.next_frame().await?;
            if !has_key(&frame, ApiKey::ApiVersions) || may_follow == 0 {
                return Some(frame);
            }
            may_follow = match RequestHeader::decode(&frame) {
                Ok(_) => 0,
                Err(_) => may_follow - 1,
            };
            let reply = dispatch(self.frontend, self.caller, frame).await;
            self.write(reply).await?;
        }
    }

    /// Handles SaslHandshake. Returns the mechanism, and whether its messages come in requests.
    async fn handshake(
        &mut self,
        frame: &Bytes,
        previous: Option<Mechanism>,
    ) -> Option<(Mechanism, bool)> {
        let request = has_key(frame, ApiKey::SaslHandshake).then(|| decode_request(frame));
        let Some(Ok((header, Request::SaslHandshake(request)))) = request else {
            let (name, security) = (&self.listener.name, self.listener.security);
            return self.fail(format_args!(
                "the client sent a request before SaslHandshake, but listener {name} requires a \
                 login; set security.protocol={security} and sasl.mechanism in the client"
            ));
        };
        let enabled = &self.listener.mechanisms;
        let is_usable = |it: &Mechanism| {
            enabled.iter().any(|name| name == it.name())
                && previous.is_none_or(|previous| previous == *it)
        };
        let mechanism = Mechanism::from_name(&request.mechanism).filter(is_usable);
        let names = enabled.iter().cloned().map(StrBytes::from_string);
        let mut response = SaslHandshakeResponse::default().with_mechanisms(names.collect());
        if mechanism.is_none() {
            let (asked, enabled) = (
                crate::client::truncated(&request.mechanism, 32),
                enabled.join(", "),
            );
            self.fail::<()>(format_args!(
                "mechanism {asked:?} is not one of sasl.enabled.mechanisms ({enabled}), or differs \
                 from that of the connection's first login"
            ));
            self.frontend.security.delay_failure().await;
            response.error_code = ResponseError::UnsupportedSaslMechanism.code();
        }
        self.send(&header, &response).await?;
        Some((mechanism?, header.version >= 1))
    }

    /// Returns the header and the SASL message of `frame`, which must be SaslAuthenticate.
    async fn authenticate_request(&mut self, frame: &Bytes) -> Option<(RequestHeader, Bytes)> {
        let of_login = [
            ApiKey::SaslAuthenticate,
            ApiKey::SaslHandshake,
            ApiKey::ApiVersions,
        ];
        let is_known = of_login.into_iter().any(|key| has_key(frame, key));
        let code = ResponseError::IllegalSaslState.code();
        match is_known.then(|| decode_request(frame)) {
            Some(Ok((header, Request::SaslAuthenticate(it)))) => {
                return Some((header, it.auth_bytes));
            }
            Some(Ok((header, Request::SaslHandshake(_)))) => {
                self.send(&header, &handshake_error()).await
            }
            Some(Ok((header, _))) => {
                let response = ApiVersionsResponse::default().with_error_code(code);
                self.send(&header, &response).await
            }
            Some(Err(_)) | None => None,
        };
        self.fail(format_args!(
            "the request after SaslHandshake is not SaslAuthenticate"
        ))
    }

    async fn send_token(
        &mut self,
        header: Option<RequestHeader>,
        token: Vec<u8>,
        lifetime: Option<Duration>,
    ) -> Option<()> {
        let Some(header) = header else {
            let len = u32::try_from(token.len()).expect("a SASL message is short");
            let frame = [&len.to_be_bytes()[..], &token].concat();
            return self.write(Reply::Now(vec![frame.into()], 0)).await;
        };
        // Clients convert the lifetime to nanoseconds, and some to a 32-bit timer.
        let lifetime_ms = lifetime.map_or(0, |it| it.as_millis().min(i32::MAX as u128) as i64);
        let response = SaslAuthenticateResponse::default()
            .with_auth_bytes(token.into())
            .with_session_lifetime_ms(if header.version >= 1 { lifetime_ms } else { 0 });
        self.send(&header, &response).await
    }

    async fn send(&mut self, header: &RequestHeader, response: &dyn Response) -> Option<()> {
        self.write(encoded(&self.frontend.broker, header, response))
            .await
    }

    async fn write(&mut self, reply: Reply) -> Option<()> {
        let Reply::Now(mut parts, _) = reply else {
            return None;
        };
        self.writer.write_all(&mut parts).await.ok()
    }

    /// Reads a frame of at most `sasl.server.max.receive.size`, and little beyond it.
    async fn next_frame(&mut self) -> Option<Bytes> {
        let bytes_max = self.frontend.security.settings().login_bytes_max;
        loop {
            if let Some(prefix) = self.input.first_chunk::<FRAME_LEN_BYTES>() {
                let Ok(len) = frame_len(*prefix, bytes_max) else {
                    // The connection logs these two.
                    if is_tls_handshake(self.input) || is_mqtt_connect(self.input) {
                        return None;
                    }
                    return self.fail(format_args!(
                        "a request is empty or exceeds sasl.server.max.receive.size ({bytes_max})"
                    ));
                };
                if self.input.len() >= FRAME_LEN_BYTES + len {
                    let frame = self.input.take_frame(FRAME_LEN_BYTES + len, 0);
                    return Some(frame.slice(FRAME_LEN_BYTES..));
                }
            }
            self.reader.readable().await.ok()?;
            self.reader
                .read(self.input.room_within(FRAME_LEN_BYTES + bytes_max))
                .await
                .ok()
                .filter(|count| *count > 0)?;
        }
    }

    /// Logs why the login failed.
    fn fail<T>(&self, why: std::fmt::Arguments<'_>) -> Option<T> {
        self.frontend
            .security
            .log_failure(self.listener.as_ref().into(), self.caller.peer, why);
        None
    }
}

/// The response to SaslHandshake outside a login. The connection stays open.
pub(crate) fn handshake_error() -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ResponseError::IllegalSaslState.code())
}

/// The response to SaslAuthenticate outside a login.
pub(crate) fn unexpected_authenticate() -> SaslAuthenticateResponse {
    let why = "No login is in progress: it is complete, or this listener does not use SASL.";
    authenticate_error(ResponseError::IllegalSaslState, why.to_owned())
}

fn authenticate_error(error: ResponseError, why: String) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse::default()
        .with_error_code(error.code())
        .with_error_message(Some(StrBytes::from_string(why)))
}
