//! The subscriptions of a client that starts replays. Each has an identifier of its own, which tells
//! the checker whom a delivery is for.

use highwater_protocol_mqtt::{RetainHandling, SubscriptionOptions};
use highwater_sim_runtime::chance;

use super::client::Context;
use super::message::{FILTERS, any_qos};
use super::subscriber::{may_start_early, request};
use crate::exec;
use crate::history::EPOCH_MS;
use crate::plan::{one_of, pick};
use crate::workloads::mqtt;
use crate::workloads::mqtt::history::Subscription;

/// Each replay may deliver the whole log again.
const SUBSCRIPTIONS_MAX: usize = 6;

/// Chooses the subscription of the next SUBSCRIBE, and returns its index in the session: a live one,
/// a new replay, or a replay that the session has and that must not start again.
pub(super) fn subscribe(cx: &mut Context<'_>) -> Option<usize> {
    mqtt::watch::observe(cx.run);
    let all = cx.with_session(|session| session.subscriptions.clone());
    let new = draw(all.len(), cx);
    let is_known = all.iter().any(|it| it.full_filter() == new.full_filter());
    if is_known || all.len() >= SUBSCRIPTIONS_MAX || all.len() > 1 && chance(cx.rng, 200) {
        let index = all
            .iter()
            .rposition(|it| it.replay_from_ms.is_some() && it.unsubscribe.is_none())?;
        cx.log(format!("subscribes again to {}", all[index].full_filter()));
        cx.run.marks.add("workload.mqtt-replay-repeated");
        return Some(index);
    }
    cx.log(format!("subscribes to {new}"));
    cx.with_session(|session| session.subscriptions.push(new));
    Some(all.len())
}

fn draw(index: usize, cx: &mut Context<'_>) -> Subscription {
    let is_replay = chance(cx.rng, if index == 0 { 300 } else { 850 });
    // Some times are in the future.
    let time_ms = EPOCH_MS + pick(cx.rng, 0, exec::now().as_millis() as u64 + 1_000) as i64;
    Subscription {
        filter: if chance(cx.rng, 400) {
            "#"
        } else {
            one_of(cx.rng, &FILTERS)
        },
        replay_from_ms: is_replay.then(|| one_of(cx.rng, &[0, time_ms])),
        options: SubscriptionOptions {
            qos: any_qos(cx.rng),
            no_local: chance(cx.rng, 200),
            retain_as_published: false,
            // A replay gets no retained messages even if it asks for them.
            retain_handling: if is_replay {
                RetainHandling::Always
            } else {
                RetainHandling::Never
            },
        },
        id: Some(index as u32 + 1),
        subscribe: request(cx.connection),
        unsubscribe: None,
        may_start_early: may_start_early(cx),
    }
}
