//! The metrics of the clients of both protocols.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};

use highwater_broker::{BrokerCounters, SecurityCounters};
use highwater_frontend_kafka::KafkaCounters;
use highwater_frontend_mqtt::{BridgeStatus, MqttStats, MqttTotals, PublishTotals};

use super::{Metric as M, Scrape};

pub(super) fn add_connections(
    scrape: &mut Scrape,
    broker: &BrokerCounters,
    security: &SecurityCounters,
) {
    for listener in broker.listeners() {
        let labels: [&dyn Display; 2] = [&listener.protocol.label(), &listener.name];
        for (metric, counter) in [
            (M::Connections, &listener.open),
            (M::ConnectionsAccepted, &listener.accepted),
            (M::ConnectionsRejected, &listener.rejected),
            (M::TlsHandshakeFailures, &listener.failed_handshakes),
        ] {
            scrape.count(metric, &labels, counter.get());
        }
    }
    for (protocol, mechanism, count) in security.login_failures() {
        scrape.count(M::LoginFailures, &[&protocol, &mechanism], count);
    }
    let hook = &security.hook;
    for (result, counter) in [
        ("allowed", &hook.allowed),
        ("denied", &hook.denied),
        ("unavailable", &hook.unavailable),
    ] {
        scrape.count(M::LoginHookLogins, &[&result], counter.get());
    }
    scrape.count(M::LoginHookFailures, &[], hook.failed_calls.get());
    scrape.histogram(M::LoginHookLatency, &[], hook.call_durations.get());
    scrape.count(M::Denials, &[], security.denials.get());
}

pub(super) fn add_kafka(scrape: &mut Scrape, counters: &KafkaCounters) {
    let records = counters.records();
    scrape.count(M::RecordsIn, &[&"kafka"], records.records_in);
    scrape.count(M::BytesIn, &[&"kafka"], records.bytes_in);
    scrape.count(M::RecordsOut, &[&"kafka"], records.records_out);
    scrape.count(M::BytesOut, &[&"kafka"], records.bytes_out);
    scrape.count(
        M::CrossProtocol,
        &[&"mqtt", &"kafka"],
        records.mqtt_records_out,
    );
    for api in counters.apis() {
        for (version, count) in api.versions {
            let version = version.map_or("unsupported".to_owned(), |it| it.to_string());
            scrape.count(M::KafkaRequests, &[&api.name, &version], count);
        }
        for (error, count) in api.errors {
            scrape.count(M::KafkaErrors, &[&api.name, &error], count);
        }
        scrape.histogram(M::KafkaLatency, &[&api.name], api.latency);
    }
}

pub(super) fn add_mqtt(
    scrape: &mut Scrape,
    totals: &MqttTotals,
    [received, sent]: [PublishTotals; 2],
    stats: &MqttStats,
) {
    for (direction, publishes, records, bytes) in [
        ("received", received, M::RecordsIn, M::BytesIn),
        ("sent", sent, M::RecordsOut, M::BytesOut),
    ] {
        scrape.count(records, &[&"mqtt"], publishes.by_qos.iter().sum());
        scrape.count(bytes, &[&"mqtt"], publishes.bytes);
        for (qos, count) in publishes.by_qos.into_iter().enumerate() {
            scrape.count(M::MqttPublishes, &[&direction, &qos], count);
        }
    }
    scrape.count(
        M::CrossProtocol,
        &[&"kafka", &"mqtt"],
        totals.kafka_records_out,
    );
    scrape.count(M::MqttSessions, &[&"connected"], totals.connected_sessions);
    scrape.count(M::MqttSessions, &[&"offline"], totals.offline_sessions);
    scrape.count(M::MqttSubscriptions, &[], totals.subscriptions);
    scrape.count(M::MqttPresenceRecords, &[], totals.presence_records);
    scrape.count(M::MqttPresenceQueued, &[], totals.presence_queued);
    scrape.count(M::MqttPresenceSkipped, &[], totals.presence_skipped);
    scrape.count(M::MqttWillsSuperseded, &[], totals.superseded_wills);
    scrape.count(M::MqttInFlight, &[], totals.in_flight);
    scrape.count(M::MqttRetained, &[], totals.retained.unwrap_or(0));
    let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    for (reason, counter) in [
        ("denied", &stats.denied_messages),
        ("expired", &stats.expired_messages),
        ("looped", &stats.looped_messages),
        ("oversized", &stats.oversized_messages),
        ("deleted", &stats.deleted_offsets),
        ("unmappable", &stats.unmappable_records),
    ] {
        scrape.count(M::MqttDropped, &[&reason], load(counter));
    }
    scrape.count(M::MqttSessionsAtRisk, &[], stats.at_risk_count());
    scrape.count(M::MqttUnreadKept, &[], load(&stats.unread_kept_bytes));
    scrape.count(M::MqttUnreadDeleted, &[], load(&stats.unread_deleted));
    scrape.count(M::MqttDroppedHeaders, &[], load(&stats.dropped_headers));
    scrape.count(M::MqttReplays, &[], load(&stats.replays));
    scrape.count(
        M::MqttBridgeRejected,
        &[],
        load(&stats.refused_bridge_messages),
    );
}

pub(super) fn add_bridge(scrape: &mut Scrape, name: &str, bridge: &BridgeStatus) {
    scrape.count(M::MqttBridgeConnected, &[&name], bridge.is_connected.into());
    scrape.count(M::MqttBridgeBacklog, &[&name], bridge.backlog);
    scrape.count(
        M::MqttBridgeMessages,
        &[&name, &"in"],
        bridge.received_count,
    );
    scrape.count(M::MqttBridgeMessages, &[&name, &"out"], bridge.sent_count);
}
