//! A snapshot of the MQTT front end's counters, for metrics.

use highwater_coordinator::sessions::SessionCoordinator;

use crate::context::counters::{CoreCounters, Traffic};
use crate::frontend::MqttFrontend;

/// The PUBLISH packets of one direction, since the broker started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublishTotals {
    /// Their number, by QoS. Retransmissions and rejected packets count too.
    pub by_qos: [u64; 3],
    /// Their size.
    pub bytes: u64,
}

/// The clients of one broker, and what it keeps for the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MqttTotals {
    /// Sessions that are connected to this broker.
    pub connected_sessions: u64,
    /// Stored sessions without a connection that this broker coordinates.
    pub offline_sessions: u64,
    /// The subscriptions of the connected sessions.
    pub subscriptions: u64,
    /// Messages with QoS 1 or 2 that connected clients have not acknowledged yet.
    pub in_flight: u64,
    /// The retained messages of the cluster; `None` unless this broker leads `__mqtt_retained`.
    pub retained: Option<u64>,
    /// The messages sent to subscribers that Kafka clients have produced.
    pub kafka_records_out: u64,
    /// The presence records that the coordinators of this broker have put into rounds.
    pub presence_records: u64,
    /// The presence records that wait for a round.
    pub presence_queued: u64,
    /// The connections that got no presence records.
    pub presence_skipped: u64,
    /// The wills that `mqtt.will.skip.superseded` has dropped.
    pub superseded_wills: u64,
}

impl MqttFrontend {
    /// The PUBLISH packets that were received, and those that were sent.
    pub fn publishes(&self) -> [PublishTotals; 2] {
        let cores = self.ctx.sys.cores.all();
        let sum = |direction: fn(&CoreCounters) -> &Traffic| {
            let mut totals = PublishTotals::default();
            for traffic in cores.iter().map(|core| direction(core)) {
                for (sum, count) in totals.by_qos.iter_mut().zip(&traffic.publishes) {
                    *sum += count.get();
                }
                totals.bytes += traffic.publish_bytes.get();
            }
            totals
        };
        [sum(|core| &core.received), sum(|core| &core.sent)]
    }

    /// The current sessions and messages. Visits the session coordinators of this broker.
    pub fn totals(&self) -> MqttTotals {
        let (cores, mut offline_sessions) = (&self.ctx.sys.cores, 0);
        let (counters, mut presence_queued) = (&self.store.coordinators.service().counters, 0);
        let count = |it: &SessionCoordinator| {
            offline_sessions += it.offline_count() as u64;
            presence_queued += it.queued_presence_count() as u64;
        };
        self.store.coordinators.read_loaded(count);
        MqttTotals {
            connected_sessions: self.ctx.sys.client_count(),
            offline_sessions,
            presence_records: counters.presence_records.get(),
            presence_queued,
            presence_skipped: counters.presence_skipped.get(),
            superseded_wills: counters.superseded_wills.get(),
            subscriptions: cores.sum(|core| &core.subscriptions),
            in_flight: cores.sum(|core| &core.in_flight),
            retained: (self.retained.message_count()).filter(|_| !self.ctx.broker.lease_expired()),
            kafka_records_out: cores.sum(|core| &core.kafka_records_sent),
        }
    }
}
