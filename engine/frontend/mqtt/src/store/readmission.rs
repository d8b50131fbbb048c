//! Closes the connections that clients have replaced while this broker was fenced (ADR 21).
//!
//! ```text
//!  admitted --fenced--> leaders reject its publishes --unfenced--> asks which claims it has missed
//!     ^------------------- closes those connections, and drops their publishes -----'
//! ```
//! If a broker that may have granted a claim cannot tell, all connections count as replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::Router;
use highwater_metadata::MetadataState;
use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::task::timeout;
use highwater_runtime::{info, interval};
use highwater_types::{BrokerId, ClusterLevel, FenceEpoch, plant};

use super::missed_claims::digest;
use crate::context::registry::ClientRegistry;
use crate::peer::ListMissedClaims;

/// How long the other brokers have to list the missed claims. Publishes wait meanwhile.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// What decides whether a broker can have granted a claim, and still knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Member {
    incarnation: u64,
    is_fenced: bool,
    epoch: FenceEpoch,
}

type Members = BTreeMap<BrokerId, Member>;

/// Readmits the connections of this broker after each fencing, until the broker stops.
pub(crate) async fn run(router: Rc<Router>, registry: ClientRegistry) {
    let (metadata, runtime) = (router.broker().metadata(), router.broker().runtime());
    let me = metadata.broker();
    // The members when the connections were last admitted.
    let mut before = Members::new();
    while !router.broker().is_stopping() {
        let now = members(&metadata.state());
        let is_live = |own: &&Member| own.incarnation == runtime.incarnation() && !own.is_fenced;
        if let Some(own) = now.get(&me).filter(is_live) {
            if own.epoch > registry.admitted() {
                readmit(&router, &registry, own.epoch, witnesses(me, &before, &now)).await;
            }
            before = now.clone();
        }
        let changed = metadata.wait_until(|| members(&metadata.state()) != now);
        timeout(runtime, interval::SLOW_TICK, changed).await;
    }
}

/// Closes all connections if `broker` is fenced, and its cluster level has no fence epochs.
pub(crate) fn close_if_fenced_without_epoch(broker: &Broker, registry: &ClientRegistry) {
    let state = broker.metadata().state();
    let own = state.broker(broker.metadata().broker());
    if state.level() < ClusterLevel::FENCED_CONNECTIONS && own.is_some_and(|own| own.fenced) {
        registry.close_all(ReasonCode::SERVER_BUSY);
    }
}

fn members(state: &MetadataState) -> Members {
    let members = state.brokers().map(|broker| {
        let member = Member {
            incarnation: broker.incarnation,
            is_fenced: broker.fenced,
            epoch: state.fence_epoch(broker.id),
        };
        (broker.id, member)
    });
    members.collect()
}

/// The brokers other than `me` that may have granted a claim between `before` and `now`. Returns `None`
/// if one of them may have lost its claims.
fn witnesses(me: BrokerId, before: &Members, now: &Members) -> Option<Vec<BrokerId>> {
    let all = BTreeSet::from_iter(before.keys().chain(now.keys()).filter(|id| **id != me));
    let mut witnesses = Vec::new();
    for id in all {
        match (before.get(id), now.get(id)) {
            // A fenced broker grants no claim.
            (Some(old), Some(new)) if old.is_fenced && old == new => {}
            (Some(old), Some(new)) if old.incarnation == new.incarnation => witnesses.push(*id),
            _ => return None,
        }
    }
    Some(witnesses)
}

/// Admits the connections that were not replaced up to this broker's fencing `fenced`.
async fn readmit(
    router: &Router,
    registry: &ClientRegistry,
    fenced: FenceEpoch,
    witnesses: Option<Vec<BrokerId>>,
) {
    let runtime = router.broker().runtime();
    let request = ListMissedClaims {
        admitted: registry.admitted(),
        fenced,
    };
    let missed = match witnesses.filter(|_| !registry.is_empty()) {
        Some(witnesses) => timeout(runtime, LIST_TIMEOUT, list(router, &witnesses, request)).await,
        None => None,
    };
    plant!("missed-claims-ignored" => let missed = Some(Some(BTreeSet::new())));
    let (count, why) = match missed.flatten() {
        Some(missed) => (
            registry.readmit(fenced, ReasonCode::SESSION_TAKEN_OVER, |key| {
                missed.contains(&digest(key))
            }),
            "their clients have connected to other brokers",
        ),
        None => (
            registry.readmit(fenced, ReasonCode::SERVER_BUSY, |_| true),
            "not every broker can tell whether their clients have connected there",
        ),
    };
    if count > 0 {
        runtime.mark("mqtt.replaced-while-fenced");
        info!(
            runtime,
            "closing {count} MQTT connections after this broker was fenced: {why}"
        );
    }
}

/// Asks each of `witnesses` until it responds.
async fn list(
    router: &Router,
    witnesses: &[BrokerId],
    request: ListMissedClaims,
) -> Option<BTreeSet<u32>> {
    let mut missed = BTreeSet::new();
    for witness in witnesses {
        let digests = loop {
            match router.call(*witness, request.clone(), LIST_TIMEOUT).await {
                Ok(Ok(digests)) => break digests,
                _ => router.broker().runtime().sleep(interval::RETRY).await,
            }
        };
        missed.extend(digests?);
    }
    Some(missed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The witnesses if broker 2 changes, as its incarnation, fenced flag and epoch.
    fn of(before: Option<(u64, bool, u64)>, now: Option<(u64, bool, u64)>) -> Option<usize> {
        let members = |member: Option<(u64, bool, u64)>| {
            Members::from_iter(member.map(|(incarnation, is_fenced, epoch)| {
                let epoch = FenceEpoch(epoch);
                let member = Member {
                    incarnation,
                    is_fenced,
                    epoch,
                };
                (BrokerId(2), member)
            }))
        };
        witnesses(BrokerId(1), &members(before), &members(now)).map(|ids| ids.len())
    }

    #[test]
    fn a_broker_is_asked_unless_it_was_fenced_all_the_time() {
        assert_eq!(of(Some((7, false, 1)), Some((7, false, 1))), Some(1));
        assert_eq!(of(Some((7, false, 1)), Some((7, true, 4))), Some(1));
        assert_eq!(of(Some((7, true, 1)), Some((7, true, 4))), Some(1));
        assert_eq!(of(Some((7, true, 1)), Some((7, true, 1))), Some(0));
    }

    #[test]
    fn a_broker_that_has_restarted_joined_or_left_cannot_tell() {
        assert_eq!(of(Some((7, false, 1)), Some((8, false, 4))), None);
        assert_eq!(of(None, Some((8, false, 4))), None);
        assert_eq!(of(Some((7, false, 1)), None), None);
    }
}
