//! The values of the `$SYS/broker/...` topics, under the names that mosquitto uses.

use std::sync::atomic::{AtomicU64, Ordering};

use highwater_coordinator::sessions::SessionCoordinator;

use super::MqttFrontend;

/// The topic names. [`SysValues`] has their values in this order.
pub(crate) const TOPICS: [&str; 15] = [
    "$SYS/broker/version",
    "$SYS/broker/uptime",
    "$SYS/broker/clients/connected",
    "$SYS/broker/clients/disconnected",
    "$SYS/broker/clients/total",
    "$SYS/broker/clients/maximum",
    "$SYS/broker/subscriptions/count",
    "$SYS/broker/messages/received",
    "$SYS/broker/messages/sent",
    "$SYS/broker/bytes/received",
    "$SYS/broker/bytes/sent",
    "$SYS/broker/publish/messages/received",
    "$SYS/broker/publish/messages/sent",
    "$SYS/broker/publish/messages/dropped",
    "$SYS/broker/retained messages/count",
];

/// The payload of each of [`TOPICS`]; `None` if this broker has no value.
pub(crate) type SysValues = [Option<String>; TOPICS.len()];

/// The current values of this broker.
pub(crate) fn values(frontend: &MqttFrontend) -> SysValues {
    let (sys, stats) = (&frontend.ctx.sys, &frontend.ctx.stats);
    let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let number = |value: u64| Some(value.to_string());
    let uptime = frontend
        .ctx
        .broker
        .runtime()
        .mono()
        .saturating_sub(sys.started);
    let connected = sys.client_count();
    let disconnected = frontend.store.count(SessionCoordinator::offline_count) as u64;
    [
        Some(format!("highwater version {}", env!("CARGO_PKG_VERSION"))),
        Some(format!("{} seconds", uptime.as_secs())),
        number(connected),
        number(disconnected),
        number(connected + disconnected),
        number(load(&sys.clients_max)),
        number(sys.cores.sum(|core| &core.subscriptions)),
        number(sys.cores.sum(|core| &core.received.packets)),
        number(sys.cores.sum(|core| &core.sent.packets)),
        number(sys.cores.sum(|core| &core.received.bytes)),
        number(sys.cores.sum(|core| &core.sent.bytes)),
        number(
            sys.cores
                .all()
                .iter()
                .map(|it| it.received.publish_count())
                .sum(),
        ),
        number(
            sys.cores
                .all()
                .iter()
                .map(|it| it.sent.publish_count())
                .sum(),
        ),
        number(load(&stats.expired_messages) + load(&stats.oversized_messages)),
        frontend.retained.message_count().and_then(number),
    ]
}
