//! Takes over a client id from the connections on other brokers. Source: MQTT 5, 3.1.4.
//!
//! A connection registers locally, then sends its claim to every other broker, and gets its CONNACK
//! when each of them has responded or is fenced. A fenced broker asks for the claims that it has missed
//! before it stores another publish: see [`super::readmission`].

use std::pin::pin;

use highwater_broker::Broker;
use highwater_broker::access::{RESPONSE_TIMEOUT, Router};
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_runtime::task::timeout;
use highwater_runtime::{Lock, Runtime, interval};
use highwater_types::BrokerId;

use super::missed_claims::MissedClaims;
use crate::context::registry::{ClientRegistry, Registration};
use crate::peer::{ClaimOutcome, ClientIdClaim, ListMissedClaims, Takeover};

/// Closes the connections with the session key of `registration` on all other brokers, and waits for
/// their wills. Returns `false` if a concurrent CONNECT has won, or the connection was closed. The
/// caller limits the time.
pub(crate) async fn claim(
    router: &Router,
    missed: &Lock<MissedClaims>,
    registration: &Registration,
) -> bool {
    let mut later = None;
    while let Some(claim) = registration.claim(later.take()) {
        let others = other_brokers(router).into_iter();
        let calls: Vec<_> = others.map(|id| (id, send(router, id, &claim))).collect();
        for (broker, call) in calls {
            let mut outcome = call.await;
            while outcome.is_none() && !skip_if_fenced(router.broker(), missed, broker, &claim) {
                router.broker().runtime().sleep(interval::RETRY).await;
                if !registration.is_held() {
                    return false;
                }
                outcome = send(router, broker, &claim).await;
            }
            match outcome {
                // That connection is older than this one, and only has a later timestamp.
                Some(ClaimOutcome::Connected(timestamp)) => later = later.max(Some(timestamp)),
                Some(ClaimOutcome::Connecting) => return false,
                Some(ClaimOutcome::Granted) | None => {}
            }
        }
        if later.is_none() {
            return true;
        }
    }
    false
}

/// Records that the broker `other` misses `claim`, if it is fenced and this broker is not. Returns
/// whether the claim may go on without it.
fn skip_if_fenced(
    broker: &Broker,
    missed: &Lock<MissedClaims>,
    other: BrokerId,
    claim: &ClientIdClaim,
) -> bool {
    // Under this lock, so that no claim is added after `handle_list` has seen the fencing end.
    let mut missed = missed.lock();
    let state = broker.metadata().state();
    let is_live = |id| state.broker(id).is_some_and(|known| !known.fenced);
    let is_skipped = !is_live(other) && is_live(claim.node);
    if is_skipped {
        broker.runtime().mark("mqtt.claim-missed");
        missed.record(other, state.fence_epoch(other), &claim.key);
    }
    is_skipped
}

/// Handles [`ListMissedClaims`] of the broker `from`.
pub(crate) fn handle_list(
    broker: &Broker,
    missed: &Lock<MissedClaims>,
    from: BrokerId,
    request: &ListMissedClaims,
) -> Response<ListMissedClaims> {
    let missed = missed.lock();
    let state = broker.metadata().state();
    let is_unfenced = state.broker(from).is_some_and(|known| !known.fenced);
    if !is_unfenced || state.fence_epoch(from) < request.fenced {
        return Err(PeerRejection::unavailable("the sender is still fenced"));
    }
    Ok(missed.since(from, request.admitted))
}

/// Handles [`Takeover`].
pub(crate) async fn handle(
    runtime: &Runtime,
    registry: &ClientRegistry,
    claims: &[ClientIdClaim],
) -> Vec<ClaimOutcome> {
    let decided = claims.iter().map(|claim| registry.handle_claim(claim));
    let (outcomes, ends): (Vec<_>, Vec<_>) = decided.unzip();
    for mut ended in ends.into_iter().flatten() {
        runtime.mark("mqtt.takeover-by-peer");
        // The sender is never used: dropping it is the signal.
        if timeout(runtime, RESPONSE_TIMEOUT / 2, &mut ended)
            .await
            .is_some()
        {
            continue;
        }
        // After a timeout the sender would take the session. This outcome makes it ask again.
        if let [claim] = claims
            && registry.is_finishing(&claim.key)
        {
            return vec![ClaimOutcome::Connected(claim.timestamp)];
        }
        let _ = ended.await;
    }
    outcomes
}

fn other_brokers(router: &Router) -> Vec<BrokerId> {
    let metadata = router.broker().metadata();
    let state = metadata.state();
    let all = state.brokers().map(|it| it.id);
    all.filter(|id| *id != metadata.broker()).collect()
}

fn is_live(router: &Router, broker: BrokerId) -> bool {
    let state = router.broker().metadata().state();
    state.broker(broker).is_some_and(|it| !it.fenced)
}

/// Sends `claim` to `broker` at once. The future returns `None` if the broker is fenced or does
/// not respond.
fn send<'a>(
    router: &'a Router,
    broker: BrokerId,
    claim: &ClientIdClaim,
) -> impl Future<Output = Option<ClaimOutcome>> + use<'a> {
    let call = || router.call(broker, Takeover(vec![claim.clone()]), RESPONSE_TIMEOUT);
    let response = is_live(router, broker).then(call);
    async move {
        let (mut response, runtime) = (pin!(response?), router.broker().runtime());
        while is_live(router, broker) {
            match timeout(runtime, interval::POLL, &mut response).await {
                Some(Ok(Ok(outcomes))) => return outcomes.first().copied(),
                // That broker does not serve MQTT.
                Some(Ok(Err(PeerRejection::Unsupported))) => return Some(ClaimOutcome::Granted),
                Some(_) => break,
                None => {}
            }
        }
        None
    }
}
