//! Finds out who a client is. Source: MQTT 5, 3.1.3.5 and 4.12.
//!
//! ```text
//!  password:  CONNECT(user name, password) --> CONNACK
//!  JWT:       CONNECT(any or no user name, token as the password) --> CONNACK
//!  SCRAM:     CONNECT(client-first) --> AUTH(server-first) --> AUTH(client-final) --> CONNACK(server-final)
//!  again:     AUTH(client-first) --> AUTH(server-first) --> AUTH(client-final) --> AUTH(server-final)
//! ```

use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_broker::{Accepted, Login, Step};
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::Interface;
use highwater_protocol_mqtt::{
    Connect, Packet, Properties, Property, Reason, ReasonCode, Sender, Version,
};
use highwater_runtime::Writer;
use highwater_sasl::{Mechanism, as_jwt, bearer_message};

use super::Connection;
use super::connect::decode_connect;
use super::input::{Input, InputError};
use crate::frontend::Hub;
use crate::mapping::encode_properties;
use crate::session::{ClientOptions, Rejection};

/// A client whose identity is known.
pub(crate) struct LoggedIn {
    pub(super) identity: Identity,
    /// The method of enhanced authentication, and the server's last message.
    pub(super) exchange: Option<(Mechanism, Vec<u8>)>,
    /// The length of the AUTH packets that follow the CONNECT in the input.
    pub(super) auth_len: usize,
    /// When the client's token or the decision of the login hook expires, on the monotonic clock.
    pub(super) expires_at: Option<Duration>,
}

impl LoggedIn {
    /// A link that has logged in with Kafka's protocol.
    pub(crate) fn of_site(identity: Identity, expires_at: Option<Duration>) -> Self {
        Self {
            identity,
            exchange: None,
            auth_len: 0,
            expires_at,
        }
    }
}

/// Authenticates the client whose valid CONNECT is the first `len` bytes of `input`. The caller
/// limits the time.
///
/// # Errors
/// The reason code for the CONNACK; `None` if the connection is lost.
pub(super) async fn log_in(
    hub: &Hub,
    (input, len): (&mut Input, usize),
    writer: &mut Writer,
    client: &Accepted,
) -> Result<LoggedIn, Option<ReasonCode>> {
    let Accepted { peer, listener, .. } = client;
    let (security, connect) = (&hub.ctx.security, decode_connect(&input.buffered()[..len]));
    let (method, _) = authentication(connect.properties);
    let is_enabled = |name: &str| listener.mechanisms.iter().any(|it| it == name);
    let without_exchange = |identity| LoggedIn {
        identity,
        exchange: None,
        auth_len: 0,
        expires_at: None,
    };
    let username = connect.username.filter(|it| !it.is_empty());
    if !listener.security.has_sasl() {
        if method.is_some() {
            let why = "it names an authentication method, but this listener has no SASL";
            (hub.ctx.client_log).unsupported(*peer, connect.client_id, why);
            return Err(Some(ReasonCode::BAD_AUTHENTICATION_METHOD));
        }
        let is_trusting = listener.mqtt_login.trusts_username;
        if let Some(user) = username.filter(|_| is_trusting) {
            let Some(identity) = security.log_in_unverified(client.interface(), *peer, user) else {
                let why = "mqtt.trust.username does not apply to super users, users with a password \
                           or overlong names";
                fail(hub, client.interface(), *peer, why).await;
                return Err(Some(ReasonCode::NOT_AUTHORIZED));
            };
            return Ok(without_exchange(identity));
        }
        let user = client.certificate_user.as_deref().filter(|_| !is_trusting);
        let identity = security.log_in_without_sasl(
            client.interface(),
            *peer,
            user.unwrap_or(Identity::ANONYMOUS),
        );
        return Ok(without_exchange(identity));
    }
    if method.is_none()
        && let Some(token) = token(&connect, client)
    {
        let (login, now) = (
            Login::new(client.interface(), Mechanism::OAuthBearer, *peer),
            hub.runtime().mono(),
        );
        let Ok(Step::Done(client, _)) = security.step(login, &bearer_message(token)).await else {
            return Err(Some(ReasonCode::BAD_USER_NAME_OR_PASSWORD));
        };
        return Ok(LoggedIn {
            expires_at: client.lifetime.map(|it| now + it),
            ..without_exchange(client.identity)
        });
    }
    let mechanism = method.map(|name| Mechanism::from_name(name).filter(|_| is_enabled(name)));
    let (reason, why) = match (mechanism, username) {
        (Some(Some(mechanism @ Mechanism::Scram(_))), _) => {
            return exchange(hub, (input, len), writer, (mechanism, client)).await;
        }
        (Some(_), _) => (
            ReasonCode::BAD_AUTHENTICATION_METHOD,
            "the authentication method is not a SCRAM mechanism in sasl.enabled.mechanisms",
        ),
        (None, None) if listener.mqtt_login.allows_anonymous => {
            let identity =
                security.log_in_without_sasl(client.interface(), *peer, Identity::ANONYMOUS);
            return Ok(without_exchange(identity));
        }
        (None, None) => (
            ReasonCode::NOT_AUTHORIZED,
            "the CONNECT has no user name, and mqtt.allow.anonymous is false",
        ),
        (None, Some(_)) if !is_enabled(Mechanism::Plain.name()) => (
            ReasonCode::BAD_AUTHENTICATION_METHOD,
            "a user name and password need PLAIN in sasl.enabled.mechanisms",
        ),
        (None, Some(user)) => {
            let password = connect.password.unwrap_or_default();
            let login = Login::new(client.interface(), Mechanism::Plain, *peer)
                .with_client_id(connect.client_id);
            return match security.check_password(login, user, password).await {
                Ok(client) => Ok(LoggedIn {
                    expires_at: client.lifetime.map(|left| hub.runtime().mono() + left),
                    ..without_exchange(client.identity)
                }),
                Err(failed) if failed.is_retriable() => Err(Some(ReasonCode::SERVER_UNAVAILABLE)),
                Err(_) => Err(Some(ReasonCode::BAD_USER_NAME_OR_PASSWORD)),
            };
        }
    };
    fail(hub, client.interface(), *peer, why).await;
    Err(Some(reason))
}

/// The password of `connect`, if it is to be checked as a JWT.
fn token<'a>(connect: &Connect<'a>, client: &Accepted) -> Option<&'a str> {
    let mut enabled = client.listener.mechanisms.iter();
    let password = connect.password?;
    enabled
        .any(|name| name == Mechanism::OAuthBearer.name())
        .then(|| as_jwt(password))?
}

/// Whether the login hook decides the valid CONNECT `packet`, which has no authentication method.
pub(super) fn uses_hook(hub: &Hub, packet: &[u8], client: &Accepted) -> bool {
    let security = &hub.ctx.security;
    if security.settings().login_hook.is_none() {
        return false;
    }
    let connect = decode_connect(packet);
    let user = connect.username.filter(|user| !user.is_empty());
    user.is_some_and(|user| security.uses_login_hook(client.listener.protocol, user))
        && token(&connect, client).is_none()
}

/// Runs the enhanced authentication that the CONNECT starts.
async fn exchange(
    hub: &Hub,
    (input, len): (&mut Input, usize),
    writer: &mut Writer,
    (mechanism, client): (Mechanism, &Accepted),
) -> Result<LoggedIn, Option<ReasonCode>> {
    let (security, mut end) = (&hub.ctx.security, len);
    let connect = decode_connect(&input.buffered()[..len]);
    let packet_bytes_max = ClientOptions::of(&connect).packet_bytes_max;
    let (_, first) = authentication(connect.properties);
    let mut step = security
        .step(
            Login::new(client.interface(), mechanism, client.peer),
            first,
        )
        .await;
    let (reason, why) = loop {
        let (login, challenge) = match step {
            Ok(Step::Challenge(login, challenge)) => (login, challenge),
            Ok(Step::Done(client, last)) => {
                return Ok(LoggedIn {
                    identity: client.identity,
                    exchange: Some((mechanism, last)),
                    auth_len: end - len,
                    expires_at: None,
                });
            }
            Err(_) => return Err(Some(ReasonCode::BAD_USER_NAME_OR_PASSWORD)),
        };
        let auth = encode_auth(ReasonCode::CONTINUE_AUTHENTICATION, mechanism, challenge);
        let Some(auth) = auth.filter(|it| it.len() <= packet_bytes_max) else {
            break (ReasonCode::PACKET_TOO_LARGE, CHALLENGE_TOO_LARGE);
        };
        writer.write_all(&mut vec![auth]).await.map_err(|_| None)?;
        let bytes_max = security.settings().login_bytes_max;
        let packet = match input.read_before_login(end, bytes_max).await {
            Ok(len) => &input.buffered()[end..end + len],
            Err(InputError::TooLarge(_)) => {
                let why = "its CONNECT and AUTH exceed sasl.server.max.receive.size";
                break (ReasonCode::PACKET_TOO_LARGE, why);
            }
            Err(InputError::Malformed(error)) => break (error.reason_code(), NOT_CONTINUED),
            Err(InputError::Closed | InputError::TooSlow | InputError::Reclaimed) => {
                return Err(None);
            }
        };
        end += packet.len();
        step = match decode_auth(packet, mechanism) {
            Some((ReasonCode::CONTINUE_AUTHENTICATION, data)) => security.step(login, data).await,
            _ => break (ReasonCode::PROTOCOL_ERROR, NOT_CONTINUED),
        };
    };
    fail(hub, client.interface(), client.peer, why).await;
    Err(Some(reason))
}

const CHALLENGE_TOO_LARGE: &str = "the AUTH exceeds the client's maximum packet size";
const NOT_CONTINUED: &str = "its packet is not the next AUTH of the method in its CONNECT";

/// Handles the valid AUTH `packet` of an established connection. Other packets may come between
/// the steps of a re-authentication. Source: MQTT 5, 4.12.1.
pub(super) async fn reauthenticate(
    connection: &Connection,

    packet: &[u8],
) -> Result<(), Rejection> {
    let (Connection { hub, login, .. }, peer) = (connection, &connection.peer());
    let security = &hub.ctx.security;
    let Some(mechanism) = connection.options().mechanism else {
        let why = "it sent AUTH, but its CONNECT had no authentication method";
        return Err(Rejection::new(ReasonCode::PROTOCOL_ERROR, why));
    };
    if packet.len() > security.settings().login_bytes_max {
        let why = "its AUTH exceeds sasl.server.max.receive.size";
        return Err(Rejection::new(ReasonCode::PACKET_TOO_LARGE, why));
    }
    let interface = connection.subscriber.identity.interface.clone();
    let interface = interface.expect("the client has logged in");
    let (current, data) = match (decode_auth(packet, mechanism), login.take()) {
        (Some((ReasonCode::RE_AUTHENTICATE, data)), None) => {
            (Login::new(interface.clone(), mechanism, *peer), data)
        }
        (Some((ReasonCode::CONTINUE_AUTHENTICATION, data)), Some(login)) => (*login, data),
        _ => return Err(Rejection::new(ReasonCode::PROTOCOL_ERROR, NOT_CONTINUED)),
    };
    let (reason, data) = match security.step(current, data).await {
        Ok(Step::Challenge(next, challenge)) => {
            login.set(Some(Box::new(next)));
            (ReasonCode::CONTINUE_AUTHENTICATION, challenge)
        }
        Ok(Step::Done(client, last))
            if client.identity.user() == connection.subscriber.identity.user() =>
        {
            let password = security.revocations().store(&client.identity).password;
            if let (Some(handle), Some(tag)) = (connection.handle.get(), password) {
                handle.replace_will_credential(&hub.router, tag).await;
            }
            if let Some(entry) = connection.entry.get() {
                hub.ctx
                    .broker
                    .connections()
                    .reauthenticate(entry, &client.identity);
            }
            (ReasonCode::SUCCESS, last)
        }
        Ok(Step::Done(..)) => {
            fail(
                hub,
                interface,
                *peer,
                "a re-authentication must not change the user",
            )
            .await;
            return Err(ReasonCode::NOT_AUTHORIZED.into());
        }
        Err(_) => return Err(ReasonCode::NOT_AUTHORIZED.into()),
    };
    let auth = encode_auth(reason, mechanism, data)
        .filter(|it| it.len() <= connection.options().packet_bytes_max)
        .ok_or_else(|| Rejection::new(ReasonCode::PACKET_TOO_LARGE, CHALLENGE_TOO_LARGE))?;
    connection.session().respond(auth);
    Ok(())
}

/// Logs and delays a failure that is not about the credentials.
async fn fail(hub: &Hub, interface: Interface, peer: SocketAddr, why: &str) {
    let security = &hub.ctx.security;
    security.log_failure(interface, peer, format_args!("MQTT: {why}"));
    security.delay_failure().await;
}

/// The authentication method and data among `properties`.
pub(super) fn authentication(properties: Properties<'_>) -> (Option<&str>, &[u8]) {
    let (mut method, mut data) = (None, &[][..]);
    for property in properties {
        match property {
            Property::AuthenticationMethod(name) => method = Some(name),
            Property::AuthenticationData(bytes) => data = bytes,
            _ => {}
        }
    }
    (method, data)
}

/// The reason code and the data of `packet`, if it is an AUTH of `mechanism`.
fn decode_auth(packet: &[u8], mechanism: Mechanism) -> Option<(ReasonCode, &[u8])> {
    let Ok(Packet::Auth(auth)) = Packet::decode(packet, Version::V5, Sender::Client) else {
        return None;
    };
    let (method, data) = authentication(auth.properties);
    (method == Some(mechanism.name())).then_some((auth.reason, data))
}

/// Returns `None` if `data`, which repeats the client's nonce, does not fit into a property.
fn encode_auth(reason: ReasonCode, mechanism: Mechanism, data: Vec<u8>) -> Option<Bytes> {
    u16::try_from(data.len()).ok()?;
    let properties = encode_properties([
        Property::AuthenticationMethod(mechanism.name()),
        Property::AuthenticationData(&data),
    ]);
    let (properties, mut out) = (Properties::from_encoded(&properties), BytesMut::new());
    Packet::Auth(Reason { reason, properties }).encode(Version::V5, &mut out);
    Some(out.freeze())
}
