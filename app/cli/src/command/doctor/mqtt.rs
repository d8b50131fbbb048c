//! Checks an MQTT listener: DNS, TCP, TLS, the protocol and the login.

use std::io::Read;
use std::time::Instant;

use highwater_client::login::{Stream, is_timeout};
use highwater_client::mqtt::{Connection, MqttError};
use highwater_metadata::mapping::MESSAGES_TOPIC;
use highwater_protocol_mqtt::ReasonCode;

use super::Options;
use super::advertised::Entry;
use super::identify::{Protocol, UNSUPPORTED_CONNECT};
use super::report::{Cause, Role, Section};
use super::route::{Route, Symptom, explain_login, identity, sentence, within};

/// One byte more than Highwater allows in a client id.
const OVERLONG_ID_BYTES: usize = highwater_types::SessionKey::BYTES_MAX + 1;

/// Checks the listener at `addr`.
pub fn check(addr: &str, entry: Option<&Entry>, options: &Options) -> Section {
    let mut route = Route::new(Role::Mqtt, addr, Protocol::Mqtt, options);
    if let Some(stream) = route.dial()
        && check_protocol(&mut route, stream)
    {
        let topics = entry.map(|entry| &entry.overview.cluster.topics);
        check_login(
            &mut route,
            topics.is_some_and(|it| it.contains_key(MESSAGES_TOPIC)),
        );
    }
    route.section
}

fn check_protocol(route: &mut Route<'_>, mut stream: Stream) -> bool {
    let (began, mut response) = (Instant::now(), [0; 4]);
    let sent = stream.send(UNSUPPORTED_CONNECT);
    let symptom = match sent.and_then(|()| stream.read_exact(&mut response)) {
        Ok(()) if Protocol::of_response(&response) == Some(Protocol::Mqtt) => {
            let detail = "an MQTT broker".to_owned();
            route.section.add("protocol", began.elapsed(), detail);
            return true;
        }
        Ok(()) => Symptom::Garbled,
        Err(error) if is_timeout(&error) => Symptom::Silent,
        Err(error) => {
            // In TLS 1.3, the rejection of a client certificate arrives after the handshake.
            let tls = route.options.login.tls.as_ref();
            if let Some(error) = tls.and_then(|tls| tls.explain(&route.section.addr, &error)) {
                route.require::<()>("TLS", began, Err(error.into()));
                return false;
            }
            Symptom::Closed
        }
    };
    route.fail_first_request("protocol", began, symptom, true);
    false
}

/// The first accepted CONNECT creates Highwater's MQTT topics. Unless they are known to exist, the
/// CONNECT has a client id that the broker rejects, which it does only after the login.
fn check_login(route: &mut Route<'_>, has_topics: bool) {
    let (addr, login) = (route.section.addr.clone(), route.options.login.clone());
    let client_id = "d".repeat(if has_topics { 0 } else { OVERLONG_ID_BYTES });
    let began = Instant::now();
    let connect = move || Connection::open(&addr, login, &client_id, 0).map(Connection::close);
    let result = within(route.options.timeout, connect);

    let (no_response, sasl) = (route.no_response(), route.options.login.sasl.as_ref());
    let accepted = sasl.map_or("accepted without a password".to_owned(), identity);
    let hop = route.section.add("login", began.elapsed(), accepted);
    let (detail, problem) = match result {
        Some(Ok(())) => return,
        None => ("no response", no_response),
        Some(Err(error)) => match &error {
            MqttError::Login(error) => explain_login(error),
            MqttError::ConnectRejected { cause, .. } => {
                let cause = match cause.code {
                    ReasonCode::CLIENT_IDENTIFIER_NOT_VALID if !has_topics => return,
                    ReasonCode::NOT_AUTHORIZED if sasl.is_none() => Cause::LoginRequired,
                    ReasonCode::NOT_AUTHORIZED
                    | ReasonCode::BAD_USER_NAME_OR_PASSWORD
                    | ReasonCode::BAD_AUTHENTICATION_METHOD => Cause::LoginFailed,
                    _ => Cause::RequestFailed,
                };
                ("rejected", (cause, sentence(&error)))
            }
            _ => ("CONNECT failed", (Cause::RequestFailed, sentence(&error))),
        },
    };
    hop.detail = detail.to_owned();
    hop.fail(problem);
}
