//! The requests that a connection makes by itself: version negotiation and login.

use std::ops::RangeInclusive;
use std::time::Duration;

use highwater_runtime::{Pool, Writer};
use highwater_sasl::Mechanism;
use highwater_types::LinkSasl;
use kafka_protocol::protocol::Request;

use super::state::Shared;
use super::task::write;
use super::{METADATA_VERSIONS, Purpose};
use crate::session::{AUTHENTICATE_VERSIONS, Credentials, HANDSHAKE_VERSIONS, Login, LoginStep};
use crate::{ClientError, metadata_request};

/// Negotiates the versions, logs in and asks for the cluster id. The connection is then ready.
pub(super) async fn open(
    shared: &Shared,
    writer: &mut Writer,
    purpose: Purpose,
) -> Result<(), ClientError> {
    negotiate(shared, writer).await?;
    if purpose == Purpose::DetectSasl {
        let handshake = Login::handshake(Mechanism::Plain);
        if Login::is_required(&call(shared, writer, &handshake, HANDSHAKE_VERSIONS).await?) {
            let address = shared.address.clone();
            return Err(ClientError::LoginRequired { address });
        }
    }
    if let Some(sasl) = &shared.endpoint.options.login.sasl {
        log_in(shared, writer, sasl).await?;
    }
    let request = metadata_request(Some(&[]), false);
    let response = call(shared, writer, &request, METADATA_VERSIONS).await?;
    shared.state.borrow_mut().cluster_id = Some(response.cluster_id.map(|id| id.to_string()));
    shared.endpoint.changed.notify_all();
    Ok(())
}

async fn negotiate(shared: &Shared, writer: &mut Writer) -> Result<(), ClientError> {
    loop {
        let Some((request, version)) = shared.state.borrow_mut().session.versions_request() else {
            return Ok(());
        };
        let (outgoing, pending) = shared.prepare_with(&request, version, Duration::ZERO, Ok)?;
        write(shared, writer, outgoing).await?;
        let body = shared.response(pending).await?;
        let read = shared.state.borrow_mut().session.on_versions(body);
        read.map_err(|error| shared.error(error))?;
    }
}

/// Authenticates. No response may be outstanding.
pub(super) async fn log_in(
    shared: &Shared,
    writer: &mut Writer,
    sasl: &LinkSasl,
) -> Result<(), ClientError> {
    let token = match sasl.oauth {
        Some(_) => Some(shared.endpoint.dialer.token(sasl).await?),
        None => None,
    };
    let (runtime, began) = (&shared.endpoint.runtime, shared.now());
    let mechanism =
        Mechanism::from_name(&sasl.mechanism).ok_or_else(|| ClientError::Mechanism {
            address: shared.address.clone(),
            enabled: "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER".to_owned(),
        })?;
    let credentials = Credentials {
        mechanism,
        user: &sasl.user,
        secret: token.as_ref().unwrap_or(&sasl.password),
        extensions: sasl.oauth.as_ref().map_or(&[], |oauth| &oauth.extensions),
    };
    // In production this is a ChaCha stream, seeded by the operating system.
    let nonce = std::array::from_fn(|_| runtime.draw("kafka client nonce") as u8);
    let response = call(
        shared,
        writer,
        &Login::handshake(mechanism),
        HANDSHAKE_VERSIONS,
    )
    .await?;
    let mut step = Login::start(&response, credentials, nonce);
    loop {
        let (login, request) = match step.map_err(|error| shared.error(error))? {
            LoginStep::Send(login, request) => (login, request),
            LoginStep::Done(lifetime) => {
                shared
                    .state
                    .borrow_mut()
                    .session
                    .on_login(began, shared.now(), lifetime);
                return Ok(());
            }
        };
        let response = call(shared, writer, &request, AUTHENTICATE_VERSIONS).await?;
        // A rejection is read at once, before the reader reports the close that follows it.
        step = if response.error_code == 0 {
            runtime
                .compute_on(Pool::Login, move || login.on_response(&response))
                .await
        } else {
            login.on_response(&response)
        };
    }
}

/// Sends `request` ahead of the queue, and waits for its response.
async fn call<Q: Request + 'static>(
    shared: &Shared,
    writer: &mut Writer,
    request: &Q,
    versions: RangeInclusive<i16>,
) -> Result<Q::Response, ClientError> {
    let version = shared.state.borrow().session.version::<Q>(versions);
    let version = version.map_err(|error| shared.error(error))?;
    let (outgoing, pending) = shared.prepare(request, version, Duration::ZERO)?;
    write(shared, writer, outgoing).await?;
    shared.response(pending).await
}
