//! Writes a plan as a scenario document: the inverse of the parser.

use std::time::Duration;

use highwater_protocol_mqtt::Version;

use super::document::{Document, Table};
use super::{CODEC_NAMES, at};
use crate::groups;
use crate::history::{MQTT_TOPIC, topic_name};
use crate::plan::{
    BridgePlan, Durability, KeyedPlan, MqttClientPlan, Plan, ProducerPlan, RemotePlan, SecurePlan,
    TopicPlan, TransactionVersion, WriterPlan,
};
use crate::workload::CODECS;

impl Document {
    /// Describes `plan` with every key, so that [`Document::plan`] returns the same plan. The
    /// schedule and the planted bug are not part of a document.
    pub fn of(plan: &Plan) -> Self {
        let has_late = plan.steps.iter().any(|step| step.at >= plan.safety);
        let top = Table::new("")
            .time("safety", plan.safety)
            .text(
                "heal",
                if plan.minority_fails {
                    "majority"
                } else {
                    "all"
                },
            )
            .plain("late_faults", has_late);
        let mut tables = vec![top, cluster(plan)];
        if let Some(mqtt) = &plan.mqtt {
            tables.push(
                Table::new("[mqtt]")
                    .plain("hubs", mqtt.hubs)
                    .optional("routing_changes", mqtt.routing_pause_max, Table::time)
                    .optional("drains", mqtt.drain_time_max, Table::time)
                    .plain("message_expiry_s", mqtt.message_expiry_s)
                    .optional("bridge", mqtt.bridge, BridgePlan::write),
            );
        }
        tables.extend(plan.keyed.iter().map(keyed_settings));
        tables.extend(plan.secure.map(secure));
        tables.extend(plan.remote.map(RemotePlan::write));
        tables.push(plan.upgrade.write());
        let settings = plan.settings.iter();
        tables.push(
            settings.fold(Table::new("[settings]"), |table, (key, value)| {
                table.text(key, value)
            }),
        );
        tables.extend(further_topics(plan));
        tables.extend(plan.producers.iter().map(producer));
        tables.extend(other_clients(plan));
        let leaves = plan
            .clients
            .vanishing
            .iter()
            .map(|kind| format!("[{:?}]", kind.name()));
        tables.extend(leaves.map(|kind| client("vanishing").plain("leaves", kind)));
        let group = plan.clients.consumer_group.iter();
        tables.extend(group.flat_map(groups::scenario::tables));
        tables.extend(plan.share_group.iter().flat_map(|it| it.write()));
        let mqtt_clients = plan.mqtt.iter().flat_map(|mqtt| &mqtt.clients);
        tables.extend(mqtt_clients.map(mqtt_client));
        tables.extend(plan.keyed.iter().flat_map(keyed_clients));
        tables.extend(plan.sequential_faults.iter().map(at::write_sequential));
        tables.extend(plan.steps.iter().map(at::write_step));
        let limit = plan.unavailability_max;
        tables.push(Table::new("[expect]").optional("max_unavailable", limit, Table::time));
        Self { tables }
    }
}

fn cluster(plan: &Plan) -> Table {
    let mqtt_topic = plan.mqtt.as_ref().map(|mqtt| &mqtt.topic);
    let first = plan.topics.first().or(mqtt_topic);
    let table = Table::new("[cluster]").plain("brokers", plan.brokers);
    let offsets: Vec<i64> = plan.clocks.iter().map(|clock| clock.offset_ms).collect();
    let drifts: Vec<i64> = plan.clocks.iter().map(|clock| clock.drift_ppm).collect();
    topic(table, first.expect("a plan has t0 or mqtt.messages"))
        .plain("forward_writes", plan.forwards)
        .plain("racks", plan.racks)
        .time("session", plan.timeouts.session)
        .time("heartbeat", plan.timeouts.heartbeat)
        .time("lag", plan.timeouts.lag_max)
        .time("sync", plan.sync_mean)
        .time("flush", plan.flush)
        .time("checkpoint", plan.checkpoint)
        .plain("tail_bytes", plan.tail_bytes)
        .plain("fetch_version", plan.fetch_version)
        .plain("fetch_sessions", plan.sessions)
        .plain("last_fetched_epoch", plan.clients.last_fetched_epoch)
        .plain("newest_versions", plan.clients.newest_versions)
        .plain("clock_offsets_ms", toml::Value::from(offsets))
        .plain("clock_drifts_ppm", toml::Value::from(drifts))
        .plain("unit", plan.write_back_unit)
        .text(
            "cache",
            if plan.cache_reverts {
                "reverts"
            } else {
                "keeps"
            },
        )
        .text("segment_compression", &plan.compression.segments)
        .time("segment_compression_delay", plan.compression.delay)
        .time("packer_cpu_wait", plan.compression.cpu_wait)
        .text("peer_compression", &plan.compression.replication)
        .plain("half_open", plan.half_open)
        .plain("any_segment", plan.any_segment)
        .plain("write_back_permille", plan.write_back_permille)
        .plain("short_read_permille", plan.short_read_permille)
        .plain("slow_net_permille", plan.slow_net_permille)
        .plain("buggify_permille", plan.buggify.fire_permille)
}

fn topic(table: Table, topic: &TopicPlan) -> Table {
    let durability = match topic.durability {
        Durability::Fsync => "fsync",
        Durability::Replicated => "replicated",
    };
    let retention = topic.retention_ms.map(Duration::from_millis);
    let table = table
        .plain("partitions", topic.partitions)
        .plain("replicas", topic.replicas)
        .plain("min_isr", topic.min_in_sync)
        .plain("unclean", topic.unclean)
        .text("durability", durability)
        .plain("segment_bytes", topic.segment_bytes)
        .optional("retention", retention, Table::time)
        .optional("retention_bytes", topic.retention_bytes, Table::plain)
        .plain("delete_records", topic.deletes_records);
    let Some(compaction) = topic.compaction else {
        return table;
    };
    table
        .text("cleanup", "compact")
        .time("delete_retention", compaction.delete_retention)
        .time("compaction_lag", compaction.lag_min)
        .plain("dirty_percent", compaction.dirty_percent)
}

/// The topics other than the one in `cluster`.
fn further_topics(plan: &Plan) -> Vec<Table> {
    let table = || Table::new("[[topic]]");
    let mqtt = plan.mqtt.iter().map(|mqtt| (MQTT_TOPIC, &mqtt.topic));
    let named = (0..).zip(&plan.topics).chain(mqtt).skip(1);
    let named = named.map(|(index, one)| topic(table().text("name", topic_name(index)), one));
    let keyed = plan.keyed.iter().flat_map(|keyed| &keyed.topics);
    let keyed = keyed.map(|(index, one)| topic(table().plain("mqtt", *index == MQTT_TOPIC), one));
    named.chain(keyed).collect()
}

fn keyed_settings(keyed: &KeyedPlan) -> Table {
    Table::new("[keyed]")
        .plain("keys", keyed.key_count)
        .time("cleaner_backoff", keyed.cleaner_backoff)
        .plain("cleaner_keys", keyed.cleaner_keys)
        .plain("internal_segment_bytes", keyed.internal_segment_bytes)
}

fn secure(plan: SecurePlan) -> Table {
    Table::new("[secure]")
        .time("pause", plan.pause_max)
        .optional("reauth", plan.reauthentication, Table::time)
        .plain("kafka", plan.kafka)
        .plain("mqtt", plan.mqtt)
        .plain("retained_limit", plan.retained_limit)
        .plain("quota", plan.quota)
        .plain("audit", plan.audit_topic)
        .optional("greedy", plan.greedy.map(|it| it.name()), Table::text)
}

fn client(kind: &str) -> Table {
    Table::new("[[client]]").text("kind", kind)
}

fn producer(producer: &ProducerPlan) -> Table {
    let codec = CODECS.iter().position(|codec| *codec == producer.codec);
    client("producer")
        .plain("idempotent", producer.idempotent)
        .text("acks", if producer.acks_all { "all" } else { "leader" })
        .plain("window", producer.window)
        .plain("batch", producer.batch_max)
        .plain("bytes", producer.value_max)
        .time("pause", producer.pause_max)
        .plain("version", producer.version)
        .plain("epoch_bumps", producer.epoch_bump_percent)
        .plain("nulls", producer.null_percent)
        .text("codec", CODEC_NAMES[codec.expect("every codec is listed")])
}

/// The Kafka clients that have no settings.
fn other_clients(plan: &Plan) -> impl Iterator<Item = Table> {
    let counted = [("consumer", plan.consumers), ("group", plan.members)];
    let counted = counted.into_iter().filter(|(_, count)| *count > 0);
    let single = [
        ("commits", plan.commits),
        ("admin", plan.churn),
        ("recreate", plan.recreate),
        ("latency", plan.measures_latency),
        ("reassign", plan.reassigns),
        ("alter-min-isr", plan.alters_min_isr),
    ];
    let single = single.into_iter().filter(|(_, exists)| *exists);
    let counted = counted.map(|(kind, count)| client(kind).plain("count", count));
    let extra = plan.clients.extra.iter().map(|extra| extra.kind());
    counted.chain(single.map(|(kind, _)| kind).chain(extra).map(client))
}

fn mqtt_client(plan: &MqttClientPlan) -> Table {
    let version = plan.version.map(|version| match version {
        Version::V31 => unreachable!("no simulated client uses MQTT 3.1"),
        Version::V311 => "3.1.1",
        Version::V5 => "5",
    });
    let mut table = client("mqtt")
        .text("client_id", &plan.client_id)
        .optional("version", version, Table::text)
        .optional("node", plan.node, Table::text)
        .optional("lifetime", plan.lifetime_max, Table::time)
        .time("reconnect", plan.reconnect_max)
        .optional("vanishes", plan.vanishes_after, Table::time)
        .plain("will", plan.has_will)
        .plain("will_delay_s", plan.will_delay.as_secs());
    if let Some(session) = plan.session {
        let expiry_s = session.expiry.map(|expiry| expiry.as_secs());
        table = table
            .optional("session.expiry_s", expiry_s, Table::plain)
            .plain("session.discards", session.discard_permille / 10);
    }
    if let Some(publish) = plan.publish {
        table = table
            .optional(
                "publish.qos",
                publish.qos.map(|qos| qos as u8),
                Table::plain,
            )
            .plain("publish.retain", publish.retain_permille / 10)
            .plain("publish.bytes", publish.payload_max)
            .time("publish.pause", publish.pause_max)
            .plain("publish.window", publish.window);
    }
    if let Some(subscribe) = plan.subscribe {
        table = table
            .plain("subscribe.receive_max", subscribe.receive_max)
            .time("subscribe.pause", subscribe.read_pause_max)
            .plain("subscribe.replays", subscribe.replays)
            .plain("subscribe.all", subscribe.to_all);
        if let Some(share) = subscribe.share {
            table = table
                .plain("subscribe.group_qos", share.qos.level())
                .plain("subscribe.group", share.group);
        }
    }
    table
}

fn keyed_clients(keyed: &KeyedPlan) -> impl Iterator<Item = Table> {
    let readers = keyed.readers.iter();
    let readers =
        readers.map(|one| client("committed-consumer").plain("followers", one.from_followers));
    let subscribers = (0..keyed.subscribers).map(|_| client("committed-subscriber"));
    let writers = keyed.writers.iter().map(keyed_producer);
    writers.chain(readers).chain(subscribers)
}

fn keyed_producer(writer: &WriterPlan) -> Table {
    let table = |kind| {
        client(kind)
            .time("pause", writer.pause_max)
            .plain("tombstones", writer.tombstone_permille / 10)
    };
    let Some(transactions) = writer.transactions else {
        return table("keyed-producer");
    };
    let version = transactions.version.map(|version| match version {
        TransactionVersion::V1 => 1,
        TransactionVersion::V2 => 2,
    });
    table("transactional-producer")
        .plain("id", transactions.id)
        .optional("version", version, Table::plain)
        .time("timeout", transactions.timeout)
        .time("open", transactions.open_max)
        .plain("aborts", transactions.abort_permille / 10)
        .plain("crashes", transactions.crash_permille / 10)
        .plain("offsets", transactions.commits_offsets)
}
