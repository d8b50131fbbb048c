//! The values of the `$SYS/broker/...` topics, under the names that mosquitto uses.
//!
//! Each core counts its own traffic. The counters are summed only when a subscriber needs them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_coordinator::sessions::SessionCoordinator;
use highwater_protocol_mqtt::FixedHeader;
use highwater_runtime::metrics::{Counter, PerCore};

use crate::MqttFrontend;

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

/// The packets of one direction.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    packets: Counter,
    /// By QoS.
    pub(crate) publishes: [Counter; 3],
    pub(crate) publish_bytes: Counter,
    bytes: Counter,
}

impl Traffic {
    /// Counts the consecutive packets in `bytes`, of which the last may lack its end.
    #[inline]
    pub(crate) fn add(&self, bytes: &[u8]) {
        const PUBLISH_TYPE: u8 = 3;
        let (mut packets, mut len) = (0, 0);
        while let Some(rest) = bytes.get(len..)
            && let Ok(Some(header)) = FixedHeader::parse(rest)
        {
            packets += 1;
            if rest[0] >> 4 == PUBLISH_TYPE {
                self.publishes[usize::from(rest[0] >> 1 & 3).min(2)].add_local(1);
                self.publish_bytes.add_local(header.packet_len() as u64);
            }
            len += header.packet_len();
        }
        self.packets.add_local(packets);
        self.bytes.add_local(len as u64);
    }
}

/// The counters of one core. The alignment keeps two cores off the same cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct CoreCounters {
    pub(crate) received: Traffic,
    pub(crate) sent: Traffic,
    pub(crate) subscriptions: Counter,
    /// Messages whose packet id is in use.
    pub(crate) in_flight: Counter,
    /// Sent messages that Kafka clients have produced.
    pub(crate) kafka_records_sent: Counter,
}

/// The counters of a broker.
#[derive(Debug)]
pub(crate) struct SysCounters {
    started: Duration,
    pub(crate) cores: PerCore<CoreCounters>,
    clients: AtomicU64,
    clients_max: AtomicU64,
}

impl SysCounters {
    /// `started` is the monotonic time of the broker's start.
    pub(crate) fn new(started: Duration) -> Self {
        Self {
            started,
            cores: PerCore::default(),
            clients: AtomicU64::new(0),
            clients_max: AtomicU64::new(0),
        }
    }

    /// The number of connected clients.
    pub(crate) fn client_count(&self) -> u64 {
        self.clients.load(Ordering::Relaxed)
    }

    pub(crate) fn client_connected(&self) {
        let count = self.clients.fetch_add(1, Ordering::Relaxed) + 1;
        self.clients_max.fetch_max(count, Ordering::Relaxed);
    }

    pub(crate) fn client_disconnected(&self) {
        self.clients.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The current values of this broker.
pub(crate) fn values(frontend: &MqttFrontend) -> SysValues {
    let (sys, stats) = (&frontend.sys, &frontend.stats);
    let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let number = |value: u64| Some(value.to_string());
    let uptime = frontend.broker.runtime().mono().saturating_sub(sys.started);
    let (connected, [received, sent]) = (sys.client_count(), frontend.publishes());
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
        number(received.by_qos.iter().sum()),
        number(sent.by_qos.iter().sum()),
        number(load(&stats.expired_messages) + load(&stats.oversized_messages)),
        frontend.retained.message_count().and_then(number),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_all_cores_are_summed_and_the_maximum_of_clients_is_kept() {
        let sys = SysCounters::new(Duration::ZERO);
        sys.cores.add_core().received.add(b"\xc0\0\x32\x05\0\x01t");
        sys.cores.add_core().received.add(b"\xc0\0");
        assert_eq!(sys.cores.sum(|core| &core.received.packets), 3);
        assert_eq!(sys.cores.sum(|core| &core.received.publishes[1]), 1);
        assert_eq!(sys.cores.sum(|core| &core.received.bytes), 11);
        (0..3).for_each(|_| sys.client_connected());
        (0..2).for_each(|_| sys.client_disconnected());
        sys.client_connected();
        let clients = [sys.clients, sys.clients_max].map(AtomicU64::into_inner);
        assert_eq!(clients, [2, 3]);
    }
}
