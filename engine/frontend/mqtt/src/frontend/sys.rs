//! The values of the `$SYS/broker/...` topics, under the names that mosquitto uses.

use std::sync::LazyLock;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use highwater_coordinator::sessions::SessionCoordinator;

use super::MqttFrontend;

/// A name, and the function that reads its value.
type Number = (&'static str, fn(&MqttFrontend) -> u64);

#[rustfmt::skip]
const NUMBERS: [Number; 18] = [
    ("clients/connected", |it| it.ctx.sys.client_count()),
    ("clients/active", |it| it.ctx.sys.client_count()),
    ("clients/disconnected", offline_count),
    ("clients/inactive", offline_count),
    ("clients/total", |it| it.ctx.sys.client_count() + offline_count(it)),
    ("clients/maximum", |it| it.ctx.sys.clients_max.load(Relaxed)),
    ("clients/expired", |it| it.store.coordinators.service().counters.expired.get()),
    ("subscriptions/count", |it| it.ctx.sys.cores.sum(|core| &core.subscriptions)),
    ("shared_subscriptions/count", |it| it.ctx.sys.cores.sum(|core| &core.shared_subscriptions)),
    ("messages/received", |it| it.ctx.sys.cores.sum(|core| &core.received.packets)),
    ("messages/sent", |it| it.ctx.sys.cores.sum(|core| &core.sent.packets)),
    ("bytes/received", |it| it.ctx.sys.cores.sum(|core| &core.received.bytes)),
    ("bytes/sent", |it| it.ctx.sys.cores.sum(|core| &core.sent.bytes)),
    ("publish/bytes/received", |it| it.ctx.sys.cores.sum(|core| &core.received.publish_bytes)),
    ("publish/bytes/sent", |it| it.ctx.sys.cores.sum(|core| &core.sent.publish_bytes)),
    ("publish/messages/received", received_count),
    ("publish/messages/sent", sent_count),
    ("publish/messages/dropped", dropped_count),
];

/// The counters whose rates are under `load/`.
#[rustfmt::skip]
const LOADS: [Number; 9] = [
    ("messages/received", |it| it.ctx.sys.cores.sum(|core| &core.received.packets)),
    ("messages/sent", |it| it.ctx.sys.cores.sum(|core| &core.sent.packets)),
    ("bytes/received", |it| it.ctx.sys.cores.sum(|core| &core.received.bytes)),
    ("bytes/sent", |it| it.ctx.sys.cores.sum(|core| &core.sent.bytes)),
    ("publish/received", received_count),
    ("publish/sent", sent_count),
    ("publish/dropped", dropped_count),
    ("sockets", |it| it.ctx.sys.cores.sum(|core| &core.sockets)),
    ("connections", |it| it.ctx.sys.cores.sum(|core| &core.connects)),
];

/// The time constants of the load averages.
const LOAD_MINUTES: [u8; 3] = [1, 5, 15];
const LOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The topic names, in the order of [`values`]. A connection keeps one bit of a `u64` for each.
pub(crate) static TOPICS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let loads = LOADS.iter().flat_map(|(name, _)| {
        LOAD_MINUTES.map(|minutes| format!("$SYS/broker/load/{name}/{minutes}min"))
    });
    ["version", "uptime", "retained messages/count"]
        .into_iter()
        .chain(NUMBERS.map(|(name, _)| name))
        .map(|name| format!("$SYS/broker/{name}"))
        .chain(loads)
        .collect()
});

/// Exponential moving averages of the increase of [`LOADS`] per minute.
#[derive(Debug, Default)]
pub(super) struct LoadAverages {
    /// The uptime at which `totals` were read.
    updated_at: Duration,
    totals: [u64; LOADS.len()],
    rates: [[f64; LOAD_MINUTES.len()]; LOADS.len()],
}

/// The payload of each of [`TOPICS`]; `None` if this broker has no value.
pub(crate) fn values(frontend: &MqttFrontend) -> Vec<Option<String>> {
    let mut values = vec![
        Some(format!("highwater version {}", env!("CARGO_PKG_VERSION"))),
        Some(format!("{} seconds", uptime(frontend).as_secs())),
        frontend.retained.message_count().map(|it| it.to_string()),
    ];
    values.extend(NUMBERS.map(|(_, read)| Some(read(frontend).to_string())));
    let rates = frontend.load_averages.lock().rates;
    values.extend(rates.iter().flatten().map(|it| Some(format!("{it:.2}"))));
    values
}

/// Adds the traffic since the last update to the load averages, at most once a second.
pub(crate) fn update_load_averages(frontend: &MqttFrontend) {
    let now = uptime(frontend);
    let elapsed = now.saturating_sub(frontend.load_averages.lock().updated_at);
    if elapsed < LOAD_INTERVAL {
        return;
    }
    let minutes = elapsed.as_secs_f64() / 60.0;
    let totals = LOADS.map(|(_, read)| read(frontend));
    let mut averages = frontend.load_averages.lock();
    for (at, total) in totals.into_iter().enumerate() {
        let rate = total.saturating_sub(averages.totals[at]) as f64 / minutes;
        for (average, constant) in averages.rates[at].iter_mut().zip(LOAD_MINUTES) {
            *average = rate + (*average - rate) * (-minutes / f64::from(constant)).exp();
        }
    }
    averages.totals = totals;
    averages.updated_at = now;
}

fn uptime(frontend: &MqttFrontend) -> Duration {
    let now = frontend.ctx.broker.runtime().mono();
    now.saturating_sub(frontend.ctx.sys.started)
}

fn offline_count(frontend: &MqttFrontend) -> u64 {
    frontend.store.count(SessionCoordinator::offline_count) as u64
}

fn received_count(frontend: &MqttFrontend) -> u64 {
    let cores = frontend.ctx.sys.cores.all();
    cores.iter().map(|it| it.received.publish_count()).sum()
}

fn sent_count(frontend: &MqttFrontend) -> u64 {
    let cores = frontend.ctx.sys.cores.all();
    cores.iter().map(|it| it.sent.publish_count()).sum()
}

fn dropped_count(frontend: &MqttFrontend) -> u64 {
    let stats = &frontend.ctx.stats;
    stats.expired_messages.load(Relaxed) + stats.oversized_messages.load(Relaxed)
}
