//! The startup banner: data directory, addresses and the result of recovery.

use std::fmt::Write as _;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{
    ConsoleMode, Durability, Layers, Listener, Protocol, SecurityProtocol,
};
use highwater_node::{
    Bound, BoundListener, ClusterInfo, Directory, MQTT_PORT, NodeInfo, StartReport,
};
use highwater_real_runtime::text::{self, size};
use highwater_types::Endpoint;

use super::access;
use crate::command::terminal;

/// Maximum number of partitions listed by name; more would bury the rest of the banner.
const NAMED_MAX: usize = 20;

/// The content of a single broker's banner.
pub(super) struct BannerInfo<'a> {
    pub directory: &'a Directory,
    pub settings: &'a StaticSettings,
    pub node: &'a NodeInfo,
    pub ready_ms: u128,
    pub default_port: bool,
}

/// Writes a banner to standard output. Errors are ignored: the broker keeps running if its terminal
/// is closed or its output is on a full disk.
pub(super) fn print(text: &str) {
    let mut out = terminal::stdout();
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Writes one line to standard output. Ignores errors, like [`print`].
pub(super) fn line(text: &str) {
    let _ = writeln!(terminal::stdout(), "{text}");
}

fn durability(settings: &StaticSettings) -> &'static str {
    match Layers::of_statics(settings)
        .broker_settings()
        .durability_default
    {
        Durability::Fsync => "fsync before ack",
        Durability::Replicated => "ack from memory, flushed within an interval",
    }
}

/// The banner of one broker.
pub(super) fn of_one(facts: &BannerInfo<'_>) -> String {
    let BannerInfo {
        directory: dir,
        node,
        ready_ms,
        ..
    } = facts;
    let version = env!("CARGO_PKG_VERSION");
    let new = if node.report.is_new { "new, " } else { "" };
    let kind = match &node.cluster {
        None => "single node".to_owned(),
        Some(cluster) => format!("node {}", cluster.id),
    };
    let mut text = format!(
        "highwater {version}  {kind}, pid {}, data in {} ({new}id {})    durability: {}\n",
        std::process::id(),
        dir.shown(),
        node.cluster_id,
        durability(facts.settings),
    );
    kafka(&mut text, "Kafka  ", &node.bound);
    mqtt(&mut text, "MQTT   ", &node.bound);
    http(&mut text, "Console", &node.bound, facts.settings);
    if let Some(info) = &node.cluster {
        cluster(&mut text, info, &node.bound);
    }
    memory(&mut text, node, "");
    budget(&mut text, node);
    upgrade(&mut text, node, facts.settings);
    text += &access::describe(node);
    exposure(&mut text, &node.bound);
    recovery(&mut text, "Recovery", &node.report);
    let flag = match node.bound.of(Protocol::Kafka).next().map(|it| it.address) {
        Some(bound) if !facts.default_port || bound.port() != 9092 => {
            format!(" -b {}", local(bound))
        }
        _ => String::new(),
    };
    example_commands(&mut text, &flag, &node.bound);
    let _ = writeln!(text, "Ready in {ready_ms} ms.");
    text
}

/// The address at which this machine reaches a listener that is bound to `bound`.
fn local(bound: SocketAddr) -> SocketAddr {
    if bound.ip().is_unspecified() {
        (Ipv4Addr::LOCALHOST, bound.port()).into()
    } else {
        bound
    }
}

/// A listener's security protocol, after its name if that says more.
fn security(listener: &Listener) -> String {
    let (name, security) = (&*listener.name, listener.security);
    if name == security.name() || name == listener.protocol.default_listener_name() {
        security.to_string()
    } else {
        format!("{name}: {security}")
    }
}

/// Appends a broker's Kafka listeners.
fn kafka(text: &mut String, label: &str, bound: &Bound) {
    for one in bound.of(Protocol::Kafka) {
        let (address, security) = (one.address, security(&one.listener));
        let Endpoint { host, port, .. } = one.endpoint();
        let _ = writeln!(
            text,
            "  {label}  {address}   advertised as {host}:{port}   {security}"
        );
    }
}

/// Appends a warning for each listener beyond loopback that is not fully secured.
fn exposure(text: &mut String, bound: &Bound) {
    let exposed = bound.listeners.iter();
    for one in exposed.filter(|it| !it.address.ip().is_loopback()) {
        let name = &one.listener.name;
        if !one.listener.authenticates() {
            let _ = writeln!(
                text,
                "  INSECURE: listener {name} has no authentication: any client that reaches its \
                 port can connect."
            );
        } else if !one.listener.security.has_tls() {
            let _ = writeln!(
                text,
                "  Listener {name} has no TLS: logins and data cross the network unencrypted."
            );
        }
    }
}

/// Appends a broker's MQTT listeners, or why it has none.
fn mqtt(text: &mut String, label: &str, bound: &Bound) {
    for one in bound.of(Protocol::Mqtt) {
        let (address, security) = (one.address, security(&one.listener));
        let _ = writeln!(
            text,
            "  {label}  {address}   versions 3.1, 3.1.1 and 5   {security}"
        );
    }
    for one in bound.of(Protocol::MqttWebSocket) {
        let (address, security) = (one.address, security(&one.listener));
        let scheme = if one.listener.security.has_tls() {
            "wss"
        } else {
            "ws"
        };
        let _ = writeln!(
            text,
            "  {label}  {scheme}://{address}   over WebSocket   {security}"
        );
    }
    let mut all = bound
        .of(Protocol::Mqtt)
        .chain(bound.of(Protocol::MqttWebSocket));
    if all.next().is_none() {
        let why = why_off(bound, Protocol::Mqtt);
        let _ = writeln!(
            text,
            "  {label}  off: {why}. Serve MQTT with --mqtt HOST:PORT."
        );
    }
}

/// Appends the memory limit, what it is for, and the thread count.
fn memory(text: &mut String, node: &NodeInfo, scope: &str) {
    let (limit, threads) = (size(node.memory.budget.limit as u64), node.memory.threads);
    let _ = writeln!(
        text,
        "  Memory   up to {limit}{scope} (memory.limit), half of it for clients' state and buffers   threads: {threads}"
    );
    if node.memory.budget.limit as u64 > node.memory.available {
        let available = size(node.memory.available);
        let _ = writeln!(
            text,
            "  WARNING  memory.limit exceeds the {available} available, so the system may kill the broker under load. Lower it."
        );
    }
}

/// Appends the retention budget of a broker that serves MQTT.
fn budget(text: &mut String, node: &NodeInfo) {
    let mut listeners = node
        .bound
        .of(Protocol::Mqtt)
        .chain(node.bound.of(Protocol::MqttWebSocket));
    if let (Some(_), Some(bytes)) = (listeners.next(), node.retention_budget) {
        let _ = writeln!(
            text,
            "  Disk     the oldest MQTT messages are deleted beyond {} (mqtt.retention.bytes)",
            size(bytes)
        );
    }
}

/// Appends a reminder if this release supports a higher cluster level than the current one.
fn upgrade(text: &mut String, node: &NodeInfo, settings: &StaticSettings) {
    let (level, max) = (node.level, settings.supported_levels().max);
    if level < max {
        let _ = writeln!(
            text,
            "  Upgrade  not finalized: the cluster level is {level}, this release supports {max}. \
             Once no rollback is needed, run `highwater cluster upgrade finalize`."
        );
    }
}

/// Appends a broker's HTTP listeners, or why it has none.
fn http(text: &mut String, label: &str, bound: &Bound, settings: &StaticSettings) {
    let console = match settings.http_settings().console_mode {
        ConsoleMode::Off => "console off   ",
        ConsoleMode::Read => "read-only   ",
        ConsoleMode::Write | ConsoleMode::Admin | ConsoleMode::Auto => "",
    };
    for one in bound.of(Protocol::Http) {
        let (address, security) = (local(one.address), security(&one.listener));
        let scheme = if one.listener.security.has_tls() {
            "https"
        } else {
            "http"
        };
        let bind = if address == one.address {
            String::new()
        } else {
            format!("listening on {}   ", one.address)
        };
        let _ = writeln!(
            text,
            "  {label}  {scheme}://{address}   {bind}{console}metrics /metrics   health /health   {security}"
        );
    }
    if bound.of(Protocol::Http).next().is_none() {
        let why = why_off(bound, Protocol::Http);
        let _ = writeln!(
            text,
            "  {label}  off: {why}. Serve it, metrics and health checks with --http HOST:PORT."
        );
    }
}

/// Why no listener serves `protocol`.
fn why_off(bound: &Bound, protocol: Protocol) -> &str {
    let skipped = bound.skipped.iter().find(|(it, _)| *it == protocol);
    skipped.map_or(
        "Kafka's address is set, so there is no default port",
        |(_, why)| why,
    )
}

fn example_commands(text: &mut String, flag: &str, bound: &Bound) {
    let options = |one: &BoundListener| match one.listener.security {
        SecurityProtocol::Plaintext => "",
        _ => " --client-config FILE",
    };
    let flag = format!("{flag}{}", options(&bound.listeners[0]));
    let mqtt = bound.of(Protocol::Mqtt).next().map(|first| {
        let address = match first.address.port() {
            MQTT_PORT if local(first.address).ip() == Ipv4Addr::LOCALHOST => String::new(),
            _ => format!(" --mqtt {}", local(first.address)),
        };
        (address, options(first))
    });
    *text += "Try:  ";
    // The demo needs both protocols.
    if let Some((address, _)) = &mqtt {
        let _ = write!(text, "highwater demo{address}{flag}\n      ");
    }
    let _ = writeln!(
        text,
        "echo hello | highwater produce greetings{flag}   then   \
         highwater consume greetings --offset start{flag}"
    );
    if let Some((address, options)) = &mqtt {
        let _ = writeln!(
            text,
            "      highwater pub sensors/a 21.5{address}{options}   then   \
             highwater consume mqtt.messages --offset start{flag}"
        );
    }
}

/// Appends the cluster's nodes and its controller.
fn cluster(text: &mut String, info: &ClusterInfo, bound: &Bound) {
    let numbers: Vec<String> = info.brokers.iter().map(ToString::to_string).collect();
    let controller = match info.controller {
        Some(id) if id == info.id => "this node is the controller".to_owned(),
        Some(id) => format!("node {id} is the controller"),
        None => "no controller is known".to_owned(),
    };
    let (address, numbers) = (&info.address, numbers.join(", "));
    let _ = writeln!(text, "  Nodes    {address}   {numbers}; {controller}");
    if info.is_unreachable_remotely {
        let _ = writeln!(
            text,
            "  Clients on other machines cannot reach the advertised host {}: listen on \
             0.0.0.0 and set --advertised to this machine's name.",
            bound.listeners[0].endpoint().host
        );
    }
}

/// The banner of several brokers in this process.
pub(super) fn of_several(
    dir: &Directory,
    settings: &StaticSettings,
    brokers: &[NodeInfo],
    ready_ms: u128,
) -> String {
    let version = env!("CARGO_PKG_VERSION");
    let is_new = brokers.iter().all(|one| one.report.is_new);
    let new = if is_new { "new, " } else { "" };
    let id = brokers.first().map_or("", |one| &one.cluster_id);
    let mut text = format!(
        "highwater {version}  {} brokers in one process, pid {}, data in {} ({new}id {id})    \
         durability: {}\n",
        brokers.len(),
        std::process::id(),
        dir.shown(),
        durability(settings),
    );
    for (one, number) in brokers.iter().zip(1..) {
        kafka(&mut text, &format!("Broker {number}"), &one.bound);
        mqtt(&mut text, "    MQTT", &one.bound);
        http(&mut text, " Console", &one.bound, settings);
    }
    memory(&mut text, &brokers[0], " for each broker");
    budget(&mut text, &brokers[0]);
    upgrade(&mut text, &brokers[0], settings);
    text += &access::describe(&brokers[0]);
    exposure(&mut text, &brokers[0].bound);
    let layers = Layers::of_statics(settings);
    let replicas = layers.broker_settings().default_replication_factor;
    let in_sync = layers
        .topic_settings(&highwater_metadata::Topic::with_configs(Default::default()))
        .min_insync_replicas;
    let _ = writeln!(
        text,
        "New topics have {}; acks=all requires {} in the ISR.",
        text::count(u64::from(replicas), "replica"),
        in_sync.min(replicas),
    );
    for (one, number) in brokers.iter().zip(1..) {
        recovery(
            &mut text,
            &format!("Recovery of broker {number}"),
            &one.report,
        );
    }
    let addresses = brokers.iter().map(|one| &one.bound.listeners[0].address);
    let addresses: Vec<String> = addresses.map(ToString::to_string).collect();
    example_commands(
        &mut text,
        &format!(" -b {}", addresses.join(",")),
        &brokers[0].bound,
    );
    let _ = writeln!(text, "Ready in {ready_ms} ms.");
    text
}

/// Appends what recovery scanned, truncated and rebuilt; nothing for a new data directory.
fn recovery(text: &mut String, title: &str, report: &StartReport) {
    let StartReport {
        topics, partitions, ..
    } = report;
    if !report.is_new {
        let held = format!(
            "{}, {}",
            text::count(*topics as u64, "topic"),
            text::count(*partitions as u64, "partition")
        );
        let _ = if report.was_clean {
            writeln!(
                text,
                "{title}: the last run stopped cleanly; {held}, nothing to scan."
            )
        } else if report.scanned_bytes == 0 && report.truncated_bytes == 0 {
            writeln!(
                text,
                "{title}: the last run did not stop cleanly; {held}, all data was durable at the \
                 last checkpoint, nothing to scan."
            )
        } else {
            let (scanned, cut) = (size(report.scanned_bytes), size(report.truncated_bytes));
            writeln!(
                text,
                "{title}: the last run did not stop cleanly; {held}, scanned {scanned}, truncated \
                 {cut} of torn writes."
            )
        };
    }
    for notable in report.notable.iter().take(NAMED_MAX) {
        let _ = writeln!(text, "  {}: {}", notable.name, notable.recovery);
    }
    if let Some(more) = report
        .notable
        .len()
        .checked_sub(NAMED_MAX)
        .filter(|more| *more > 0)
    {
        let _ = writeln!(text, "  and {more} more partitions");
    }
    if let Some(why) = &report.index_rebuilt {
        let _ = writeln!(
            text,
            "  The index store will be rebuilt from the logs on demand: {why}"
        );
    }
    for offline in report.offline.iter().take(NAMED_MAX) {
        let _ = writeln!(
            text,
            "  {} IS OFFLINE, other partitions are served: {}",
            offline.name, offline.reason
        );
    }
    if let Some(more) = report
        .offline
        .len()
        .checked_sub(NAMED_MAX)
        .filter(|more| *more > 0)
    {
        let _ = writeln!(text, "  and {more} more partitions ARE OFFLINE");
    }
}
