//! The simulated broker process: configures, starts and stops a broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{BrokerConfig, ClusterConfig, StartError};
use highwater_metadata::StaticSettings;
use highwater_metadata::settings::broker_key;
use highwater_metadata::settings::{Address, NamedAddress, Protocol, SettingsLimits};
use highwater_runtime::Runtime;
use highwater_server::{Server, unless_rejected};
use highwater_types::{BrokerId, ClusterLevel, Endpoint, Secret};

use super::node::Node;
use crate::mutant::Mutant;
use crate::plan::{Plan, counted, release};

/// The directory of the broker's index store.
pub const KV_DIR: &str = "index";

/// The client listener port of every broker.
pub const PORT: u16 = 9092;

/// The inter-broker listener port.
pub const PEER_PORT: u16 = 9093;

/// The port of a broker's first MQTT hub. Further hubs use the following ports.
pub const MQTT_PORT: u16 = 1883;

/// The port of the Kafka listener that requires a login.
pub const SASL_PORT: u16 = 9094;

/// The port of the MQTT listener that requires a login.
pub const MQTT_SASL_PORT: u16 = 1882;

/// The name of the listener on [`SASL_PORT`].
const SASL_LISTENER: &str = "SASL_PLAINTEXT";

/// The host that the broker `node` advertises for [`SASL_PORT`]. Clients only compare it.
pub fn sasl_host(node: i32) -> String {
    format!("broker{node}.example")
}

/// Runs a broker from startup to exit and returns the reason for the exit.
pub async fn run(node: &Node, plan: &Plan, runtime: Runtime) -> String {
    let level_max = node
        .installation()
        .on_start(runtime.incarnation(), node.disk_number());
    let config = config(node, level_max);
    let on_registered = || node.installation().on_registered();
    let settings = config.settings.clone();
    let (server, report) =
        match Server::start_with_progress(runtime.clone(), config, &on_registered).await {
            Ok(started) => started,
            Err(error) => return exit(node, "cannot start", &error),
        };
    let shutdown = if report.was_clean {
        "a clean"
    } else {
        "an unclean"
    };
    node.log(if report.is_new {
        "starts with an empty disk".to_owned()
    } else {
        format!(
            "recovered after {shutdown} shutdown: {} bytes truncated, {} offline",
            report.truncated_bytes,
            counted(report.offline.len(), "partition"),
        )
    });
    if let Some(uplink) = node.uplink() {
        server.links().set_dialer(Arc::new(uplink.clone()));
    }
    let setup = plan.setup();
    let hubs = setup.hubs;
    // Each call of `serve` stands for one core. The first also has the Kafka listeners.
    for core in 0..hubs.max(1) {
        let all = [
            (core == 0, Protocol::Kafka, "PLAINTEXT", PORT),
            (core < hubs, Protocol::Mqtt, "MQTT", MQTT_PORT + core),
            (
                core == 0 && setup.sasl_listeners.contains(&Protocol::Kafka),
                Protocol::Kafka,
                SASL_LISTENER,
                SASL_PORT,
            ),
            (
                core + 1 == hubs && setup.sasl_listeners.contains(&Protocol::Mqtt),
                Protocol::Mqtt,
                "MQTT_SASL",
                MQTT_SASL_PORT,
            ),
        ];
        let mut listeners = Vec::new();
        for (_, protocol, name, port) in all.into_iter().filter(|(exists, ..)| *exists) {
            let (name, host) = (Some(name.into()), String::new());
            let address = Address { host, port };
            let listener = settings.listener(protocol, NamedAddress { name, address });
            let listener = listener.expect("the simulation's settings are valid");
            match runtime.net().listen(&listener.address.addr()).await {
                Ok(socket) => listeners.push((Arc::new(listener), socket)),
                Err(error) => return format!("cannot listen: {error}"),
            }
        }
        runtime.spawn("serve", server.clone().serve(listeners));
    }
    node.set_up(&server);
    if let Err(error) = unless_rejected(server.broker(), node.stop_requested()).await {
        return exit(node, "rejected", &error);
    }
    match server.stop().await {
        Ok(()) => {
            let catalog = server.broker().catalog();
            if catalog
                .partitions()
                .any(|it| !it.with_log(|log| log.checkpoint().clean))
            {
                node.mark("workload.unclean-log-at-shutdown");
            }
            node.note_clean_shutdown();
            "stopped cleanly".to_owned()
        }
        Err(error) => format!("stopped: {error}"),
    }
}

/// Ends the process because of `error`, and returns the reason for the exit.
fn exit(node: &Node, what: &str, error: &StartError) -> String {
    if let StartError::Level(_) = error {
        node.installation().on_rejected(node.disk().incarnation());
        // Its other tasks must not outlive it.
        node.freeze(false);
    }
    format!("{what}: {error}")
}

/// The configuration of the broker on `machine`, whose release supports the levels up to `level_max`.
pub fn config(machine: &Node, level_max: ClusterLevel) -> BrokerConfig {
    let (plan, node) = (machine.plan(), machine.number());
    let mut endpoints = vec![Endpoint::new("PLAINTEXT", &format!("10.0.0.{node}"), PORT)];
    if plan.setup().sasl_listeners.contains(&Protocol::Kafka) {
        endpoints.push(Endpoint::new(
            SASL_LISTENER,
            &sasl_host(node.into()),
            SASL_PORT,
        ));
    }
    let mut pairs = settings(plan, node);
    pairs.extend(machine.startup_limits());
    if level_max != release::OLD {
        pairs.insert(release::LEVEL_MAX_KEY, level_max.to_string());
    }
    let pairs = pairs.iter().map(|(key, value)| (*key, value.as_str()));
    let settings = StaticSettings::parse(pairs, SettingsLimits::TINY);
    BrokerConfig {
        settings: settings.expect("the simulation's settings are valid"),
        endpoints,
        cluster: (plan.brokers > 1).then(|| cluster(plan, node)),
        tail_bytes: plan.tail_bytes,
    }
}

/// The settings of a broker, with short intervals so that rare events occur within seconds.
pub fn settings(plan: &Plan, node: u8) -> BTreeMap<&'static str, String> {
    let ms = |time: Duration| time.as_millis().to_string();
    let replicas = plan.brokers.min(3).to_string();
    let setup = plan.setup();
    let min_isr = setup.default_min_in_sync.to_string();
    let mut pairs = vec![
        ("node.id", node.to_string()),
        ("auto.create.topics.enable", "false".to_owned()),
        ("offsets.topic.num.partitions", "2".to_owned()),
        ("transaction.state.log.num.partitions", "2".to_owned()),
        ("transaction.state.log.replication.factor", replicas.clone()),
        ("transaction.state.log.min.isr", min_isr),
        ("mqtt.mapping.rules", setup.mapping_rules.join(", ")),
        (
            "mqtt.reject.unmappable.records",
            (!setup.has_unmappable_records).to_string(),
        ),
        ("group.initial.rebalance.delay.ms", "0".to_owned()),
        ("group.min.session.timeout.ms", "100".to_owned()),
        ("group.consumer.min.heartbeat.interval.ms", "10".to_owned()),
        ("group.consumer.min.session.timeout.ms", "100".to_owned()),
        ("log.retention.check.interval.ms", "1000".to_owned()),
        ("log.segment.delete.delay.ms", "1000".to_owned()),
        ("log.flush.interval.ms", ms(plan.flush)),
        (
            "log.flush.offset.checkpoint.interval.ms",
            ms(plan.checkpoint),
        ),
        ("log.index.interval.bytes", "256".to_owned()),
        ("log.key.index.interval.bytes", "256".to_owned()),
        ("log.segment.compression", plan.compression.segments.clone()),
        (
            "log.segment.compression.delay.ms",
            ms(plan.compression.delay),
        ),
        ("peer.compression", plan.compression.replication.clone()),
    ];
    if plan.brokers > 1 {
        pairs.extend([
            ("broker.session.timeout.ms", ms(plan.timeouts.session)),
            ("broker.heartbeat.interval.ms", ms(plan.timeouts.heartbeat)),
            ("replica.lag.time.max.ms", ms(plan.timeouts.lag_max)),
            ("offsets.topic.replication.factor", replicas),
            ("log.scrub.interval.seconds", "2".to_owned()),
            ("forward_writes", plan.forwards.to_string()),
        ]);
    }
    pairs.extend(
        plan.workloads
            .iter()
            .flat_map(|(_, it)| it.broker_settings(plan)),
    );
    if setup.has_replicated_defaults {
        pairs.extend([
            ("mqtt.sessions.topic.num.partitions", "2".to_owned()),
            (
                "default.replication.factor",
                plan.brokers.min(3).to_string(),
            ),
            ("min.insync.replicas", setup.default_min_in_sync.to_string()),
        ]);
    }
    if plan.mutant == Some(Mutant::MemoryRejectsEarly) {
        pairs.push(("testing.memory.state.bytes", (16 << 20).to_string()));
    }
    if plan.racks {
        pairs.push(("broker.rack", format!("rack{node}")));
    }
    if plan.steps_clocks() {
        // A broker whose clock jumped back sees correct timestamps as being in the future, and must
        // accept them.
        let key = "log.message.timestamp.after.max.ms";
        pairs.push((key, i64::MAX.to_string()));
    }
    pairs.extend(plan.broker_settings());
    pairs.extend(
        plan.wrong_settings_of(node)
            .iter()
            .map(|(key, value)| (*key, (*value).to_owned())),
    );
    pairs.into_iter().collect()
}

/// The value with which the brokers start for the numeric setting `name`.
pub fn setting(plan: &Plan, name: &str) -> u64 {
    let settings = settings(plan, 1);
    let value = settings.get(name).map(String::as_str);
    let value = value.or_else(|| broker_key(name).ok()?.default);
    let number = value.and_then(|it| it.parse().ok());
    number.expect("the setting is a number")
}

fn cluster(plan: &Plan, me: u8) -> ClusterConfig {
    let address = |node: u8| format!("10.0.0.{node}:{PEER_PORT}");
    let nodes = (1..=plan.brokers).map(|node| (BrokerId(node.into()), address(node)));
    ClusterConfig {
        nodes: nodes.collect(),
        internal: format!("0.0.0.0:{PEER_PORT}"),
        // As during a rotation: the nodes have different secrets, and any two have one in common.
        secrets: [me, me + 1]
            .map(|it| Secret::new(vec![b'a' + it % 3]))
            .into(),
    }
}
