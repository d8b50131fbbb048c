//! A summary of a broker's load, which is cheap enough to be read several times per second.

use highwater_broker::Broker;
use highwater_frontend_kafka::KafkaFrontend;
use highwater_frontend_mqtt::MqttFrontend;
use highwater_metadata::settings::Protocol;
use serde::{Deserialize, Serialize};

use crate::Server;

/// The load of one broker. Everything but connections is counted from its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Traffic {
    /// Records count on the leader that appends them. Bytes are those of record batches.
    pub kafka: ProtocolTraffic,
    /// Records count on the broker of the client. Bytes are those of PUBLISH packets.
    pub mqtt: ProtocolTraffic,
    /// The number of group commits of partition logs.
    pub fsync_count: u64,
    /// Their total duration.
    pub fsync_seconds: f64,
}

/// The load from the clients of one protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtocolTraffic {
    /// Open connections.
    pub connections: u64,
    /// Records from clients.
    pub records_in: u64,
    /// The size of the records from clients.
    pub bytes_in: u64,
    /// The size of the records sent to clients.
    pub bytes_out: u64,
}

impl Server {
    /// The current load. Visits no partition.
    pub fn traffic(&self) -> Traffic {
        Traffic::of(&self.broker, &self.kafka, &self.mqtt)
    }
}

impl Traffic {
    pub(crate) fn of(broker: &Broker, kafka: &KafkaFrontend, mqtt: &MqttFrontend) -> Self {
        let counters = broker.counters();
        let (listeners, fsyncs) = (counters.listeners(), counters.partitions.fsyncs.get());
        let connections = |protocols: &[Protocol]| {
            let listeners = listeners
                .iter()
                .filter(|it| protocols.contains(&it.protocol));
            listeners.map(|it| it.open.get()).sum()
        };
        let (kafka, [received, sent]) = (kafka.counters().records(), mqtt.publishes());
        Self {
            kafka: ProtocolTraffic {
                connections: connections(&[Protocol::Kafka]),
                records_in: kafka.records_in,
                bytes_in: kafka.bytes_in,
                bytes_out: kafka.bytes_out,
            },
            mqtt: ProtocolTraffic {
                connections: connections(&[Protocol::Mqtt, Protocol::MqttWebSocket]),
                records_in: received.by_qos.iter().sum(),
                bytes_in: received.bytes,
                bytes_out: sent.bytes,
            },
            fsync_count: fsyncs.count(),
            fsync_seconds: fsyncs.sum.as_secs_f64(),
        }
    }
}
