//! Gives a new connection its client id and its session. Source: MQTT 5, 3.1.4.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{QuotaClient, StateQuota};
use highwater_metadata::acl::Identity;
use highwater_protocol_admin::IF_UNUSED_PROPERTY;
use highwater_protocol_mqtt::{Connect, Property, ReasonCode};
use highwater_runtime::interval;
use highwater_runtime::task::timeout;
use highwater_types::{ConnectionEnd, SessionKey, SessionWill, plant};

use super::resume::Resumed;
use super::{Connection, Driver, adoption, presence};
use crate::context::authorization::session_key;
use crate::context::registry::Registration;
use crate::frontend::Hub;
use crate::session::ClientOptions;
use crate::store::format::encode_will;
use crate::store::{self, AcquireError, SessionHandle, Snapshot, takeover};

/// How long a CONNECT waits for the client's previous connection, whose publishes are retried for
/// 30 seconds.
const PREVIOUS_TIMEOUT: Duration = Duration::from_secs(40);

/// How long a CONNECT waits for its session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the broker tries to give back a session that a rejected CONNECT may have acquired.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);

/// Takes over the client id and the session. Also returns whether the session was present.
///
/// # Errors
/// The reason code for the CONNACK.
pub(crate) async fn establish(
    hub: &Rc<Hub>,
    (identity, client_id, peer): (Identity, Arc<str>, SocketAddr),
    (connect, options): (&Connect<'_>, ClientOptions),
) -> Result<(Box<Driver>, bool), ReasonCode> {
    let (frontend, runtime, is_assigned) =
        (&hub.frontend, hub.runtime(), connect.client_id.is_empty());
    if !frontend.store.will_recovery.wait(runtime).await
        || frontend.ctx.is_unavailable()
        || !hub.delivery.ensure_topics().await
    {
        return Err(ReasonCode::SERVER_UNAVAILABLE);
    }
    let key = session_key(Arc::clone(&client_id), identity.user());
    if key.as_str().len() > SessionKey::BYTES_MAX {
        let (reason, why) = (
            ReasonCode::CLIENT_IDENTIFIER_NOT_VALID,
            "its client id and user name exceed 8 KiB",
        );
        hub.ctx.client_log.closed(peer, &client_id, reason, why);
        return Err(reason);
    }
    let is_conditional = |it| matches!(it, Property::UserProperty(IF_UNUSED_PROPERTY, _));
    if connect.properties.into_iter().any(is_conditional) {
        Box::pin(check_unused(hub, &key)).await?;
    }
    if let Some(will) = connect.will.filter(|will| will.retain) {
        frontend.store.serving.report_soon(will.topic);
    }
    let registration = take_over(hub, key, is_assigned).await?;
    // The local session of an outbound bridge has no socket, and so no port.
    let has_presence = hub.ctx.broker.settings().mqtt_has_presence && peer.port() != 0;
    let stores = options.expiry_s > 0 || connect.will.is_some() || has_presence;
    let (mut handle, mut resumed) = (None, None);
    if stores || !is_assigned {
        let new = timeout(
            runtime,
            SESSION_TIMEOUT,
            Box::pin(hub.session_handle(registration.key.clone(), options.expiry_s)),
        );
        let mut new = new.await.flatten().ok_or(ReasonCode::SERVER_UNAVAILABLE)?;
        new.is_id_assigned = is_assigned;
        new.presence_address = has_presence.then(|| presence::address(peer));
        resumed = match acquire(hub, (connect, &identity), &mut new, &registration).await {
            Ok(resumed) => resumed,
            Err((reason, why)) => {
                frontend
                    .ctx
                    .client_log
                    .closed(peer, &client_id, reason, why);
                if stores || !connect.clean_start {
                    runtime.spawn("mqtt release", release(Rc::clone(hub), new, registration));
                }
                return Err(reason);
            }
        };
        handle = (stores || resumed.is_some()).then(|| Box::new(new));
    }
    let (client, is_present) = ((identity, client_id, peer.port()), resumed.is_some());
    let connection = Connection::new(hub, client, options, (handle, resumed)).await;
    Ok((Driver::new(connection, registration), is_present))
}

/// Fails if taking over `key` would discard a session or publish a will.
async fn check_unused(hub: &Hub, key: &SessionKey) -> Result<(), ReasonCode> {
    let described = async {
        loop {
            match store::describe((&hub.frontend.store, &hub.router), key).await {
                Some(session) => return session,
                None => hub.runtime().sleep(interval::RETRY).await,
            }
        }
    };
    let session = timeout(hub.runtime(), SESSION_TIMEOUT, described).await;
    match session.ok_or(ReasonCode::SERVER_UNAVAILABLE)? {
        Some(it) if it.expiry_s > 0 || it.has_will => {
            Err(ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR)
        }
        _ => Ok(()),
    }
}

/// Closes the other connections with `key`, and waits until they have saved their sessions.
async fn take_over(
    hub: &Hub,
    key: SessionKey,
    is_assigned: bool,
) -> Result<Registration, ReasonCode> {
    let (frontend, runtime) = (&hub.frontend, hub.runtime());
    let (registration, previous) = frontend.registry.register(key, runtime.wall_ms());
    if let Some(ended) = previous {
        runtime.mark("mqtt.takeover");
        // Its publishes come before those of this connection. If this connection is taken over
        // meanwhile, its successor waits for it in turn.
        let _ = timeout(runtime, PREVIOUS_TIMEOUT, ended)
            .await
            .ok_or(ReasonCode::SERVER_UNAVAILABLE)?;
    }
    let is_local = is_assigned;
    plant!("takeover-local-only" => let is_local = true);
    let claim = || takeover::claim(&hub.router, &frontend.missed_claims, &registration);
    let is_claimed = is_local
        || timeout(runtime, PREVIOUS_TIMEOUT, claim())
            .await
            .ok_or(ReasonCode::SERVER_UNAVAILABLE)?;
    if frontend.ctx.is_unavailable() {
        return Err(ReasonCode::SERVER_UNAVAILABLE);
    }
    if is_claimed && registration.set_connected() {
        Ok(registration)
    } else {
        runtime.mark("mqtt.claim-lost");
        Err(ReasonCode::SERVER_BUSY)
    }
}

/// Makes the connection the owner of its session, and stores its will. Returns the session if it is
/// resumed.
async fn acquire(
    hub: &Hub,
    (connect, identity): (&Connect<'_>, &Identity),
    handle: &mut SessionHandle,
    registration: &Registration,
) -> Result<Option<Resumed>, (ReasonCode, &'static str)> {
    let will = connect.will.map(|will| {
        let delay = will
            .properties
            .into_iter()
            .find_map(|property| match property {
                Property::WillDelayInterval(seconds) => Some(seconds),
                _ => None,
            });
        plant!("will-delay-ignored" => let delay = None);
        SessionWill {
            delay_s: delay.unwrap_or(0),
            message: encode_will(
                &will,
                identity,
                &hub.ctx.security.revocations().store(identity),
            ),
        }
    });
    let acquired = async {
        let is_held = || registration.is_held();
        let state = (handle.acquire(&hub.router, (connect.clean_start, will), is_held)).await?;
        let is_empty = (state.as_ref()).is_none_or(|(subscriptions, _)| subscriptions.is_empty());
        let is_kept = !connect.clean_start && handle.expiry_s.get() > 0;
        if is_empty && is_kept && adoption::is_due(hub, identity, &handle.key).await {
            return handle.adopt(&hub.router).await;
        }
        Ok(state)
    };
    match timeout(hub.runtime(), SESSION_TIMEOUT, Box::pin(acquired)).await {
        Some(Ok(None)) => Ok(None),
        Some(Ok(Some(state))) => {
            // The coordinator has written the progress again, with the new owner.
            let client = QuotaClient {
                user: identity.user(),
                client_id: connect.client_id,
            };
            StateQuota::new(&hub.ctx.quotas, client).record(state.1.len());
            Box::pin(Resumed::load(hub, identity.owner(), state))
                .await
                .map(Some)
        }
        Some(Err(AcquireError::TooManySessions)) => Err((
            ReasonCode::QUOTA_EXCEEDED,
            "its session would exceed mqtt.max.sessions",
        )),
        Some(Err(AcquireError::TooManyBytes)) => Err((
            ReasonCode::QUOTA_EXCEEDED,
            "its session or will would exceed its user's share of memory.limit",
        )),
        Some(Err(AcquireError::Abandoned)) => Err((
            ReasonCode::SERVER_BUSY,
            "it was taken over or closed before its CONNACK",
        )),
        None => Err((
            ReasonCode::SERVER_UNAVAILABLE,
            "its partition of __mqtt_sessions is unavailable or short of disk space, or its previous will cannot be published",
        )),
    }
}

/// Gives back the session of a rejected CONNECT. The client's next connection waits for that, or it
/// would cause the will of this one to be published.
async fn release(hub: Rc<Hub>, handle: SessionHandle, mut registration: Registration) {
    registration.set_closed();
    timeout(
        hub.runtime(),
        RELEASE_TIMEOUT,
        handle.release(&hub.router, Snapshot::default(), ConnectionEnd::Rejected),
    )
    .await;
}
