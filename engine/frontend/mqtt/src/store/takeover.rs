//! Takes over a client id from the connections on other brokers. Source: MQTT 5, 3.1.4.
//!
//! A connection registers locally, then sends its claim to every other broker, and gets its CONNACK
//! when they have responded. A broker that does not respond gets the claim when it is back.

use std::collections::BTreeMap;
use std::pin::pin;

use highwater_broker::access::{RESPONSE_TIMEOUT, Router};
use highwater_protocol_peer::Request;
use highwater_runtime::task::timeout;
use highwater_runtime::{Lock, Runtime, interval};
use highwater_types::BrokerId;

use super::registry::{ClientRegistry, Registration};
use crate::peer::{ClaimOutcome, ClientIdClaim, Takeover};

/// The number of missed claims in one call.
const CLAIMS_PER_CALL: usize = 1_000;

/// For each broker that missed claims of this one, the timestamp of the oldest.
#[derive(Default)]
pub(crate) struct MissedClaims(Lock<BTreeMap<BrokerId, u64>>);

impl MissedClaims {
    fn record(&self, broker: BrokerId, timestamp: u64) {
        let mut missed = self.0.lock();
        let oldest = missed.entry(broker).or_insert(timestamp);
        *oldest = timestamp.min(*oldest);
    }

    /// Sends the missed claims of the open connections to the brokers that are unfenced again.
    pub(crate) async fn resend(&self, router: &Router, registry: &ClientRegistry) {
        let brokers: Vec<BrokerId> = self.0.lock().keys().copied().collect();
        for broker in brokers.into_iter().filter(|it| is_live(router, *it)) {
            let oldest = self
                .0
                .lock()
                .remove(&broker)
                .expect("only this task removes entries");
            for claims in registry.claims_since(oldest).chunks(CLAIMS_PER_CALL) {
                let call = Takeover(claims.to_vec());
                let Some(outcomes) = send(router, broker, call).await else {
                    self.record(broker, oldest);
                    break;
                };
                router.broker().runtime().mark("mqtt.claims-resent");
                for (claim, outcome) in claims.iter().zip(outcomes) {
                    // A connection that is still connecting there sends its own claim.
                    if matches!(outcome, ClaimOutcome::Connected(_)) {
                        registry.close_superseded(claim);
                    }
                }
            }
        }
    }
}

/// Closes the connections with the session key of `registration` on all other brokers, and waits for
/// their wills. Returns `false` if a concurrent CONNECT has won.
pub(crate) async fn claim(
    router: &Router,
    missed: &MissedClaims,
    registration: &Registration,
) -> bool {
    let mut later = None;
    while let Some(claim) = registration.claim(later.take()) {
        let call = || Takeover(vec![claim.clone()]);
        let others = other_brokers(router).into_iter();
        let calls: Vec<_> = others.map(|id| (id, send(router, id, call()))).collect();
        for (broker, outcomes) in calls {
            match outcomes.await.as_deref() {
                // That connection is older than this one, and only has a later timestamp.
                Some([ClaimOutcome::Connected(timestamp)]) => later = later.max(Some(*timestamp)),
                Some([ClaimOutcome::Connecting]) => return false,
                Some([ClaimOutcome::Granted]) => {}
                _ => {
                    router.broker().runtime().mark("mqtt.claim-missed");
                    missed.record(broker, claim.timestamp);
                }
            }
        }
        if later.is_none() {
            return true;
        }
    }
    false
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

/// Sends `call` to `broker` at once. The future returns `None` if the broker is fenced or does
/// not respond.
fn send<'a, R: Request>(
    router: &'a Router,
    broker: BrokerId,
    call: R,
) -> impl Future<Output = Option<R::Response>> + use<'a, R> {
    let response = is_live(router, broker).then(|| router.call(broker, call, RESPONSE_TIMEOUT));
    async move {
        let (mut response, runtime) = (pin!(response?), router.broker().runtime());
        while is_live(router, broker) {
            match timeout(runtime, interval::POLL, &mut response).await {
                Some(Ok(Ok(response))) => return Some(response),
                Some(_) => break,
                None => {}
            }
        }
        None
    }
}
