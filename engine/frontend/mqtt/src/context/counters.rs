//! The counters of traffic and clients, for metrics and the `$SYS` topics.
//!
//! Each core counts its own traffic. The counters are summed only when a subscriber needs them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_protocol_mqtt::FixedHeader;
use highwater_runtime::metrics::{Counter, PerCore};

/// The packets of one direction.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) packets: Counter,
    /// By QoS.
    pub(crate) publishes: [Counter; 3],
    pub(crate) publish_bytes: Counter,
    pub(crate) bytes: Counter,
}

impl Traffic {
    pub(crate) fn publish_count(&self) -> u64 {
        self.publishes.iter().map(Counter::get).sum()
    }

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
    pub(crate) shared_subscriptions: Counter,
    /// Accepted connections, and those of them whose CONNECT has succeeded.
    pub(crate) sockets: Counter,
    pub(crate) connects: Counter,
    /// Messages whose packet id is in use.
    pub(crate) in_flight: Counter,
    /// Sent messages that Kafka clients have produced.
    pub(crate) kafka_records_sent: Counter,
}

/// The counters of a broker.
#[derive(Debug)]
pub(crate) struct SysCounters {
    pub(crate) started: Duration,
    pub(crate) cores: PerCore<CoreCounters>,
    clients: AtomicU64,
    pub(crate) clients_max: AtomicU64,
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
