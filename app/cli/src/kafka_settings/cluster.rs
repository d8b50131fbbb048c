//! Translates the settings that place a Kafka broker in its cluster: KRaft's and ZooKeeper's.
//!
//! The brokers of one Kafka cluster must not start as several clusters of one node, which would
//! each accept writes to the same topics. If the settings show other nodes, the cluster is
//! translated or the start is rejected.

use highwater_metadata::settings::{parse_listeners, parse_nodes};

use super::listeners::ControllerListener;
use super::{Property, Translator, items};

const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
const ZOOKEEPER: &str = "zookeeper.connect";
const ROLES: &str = "process.roles";

/// The keys that describe the cluster.
pub(super) const KEYS: [&str; 4] = [VOTERS, BOOTSTRAP_SERVERS, ZOOKEEPER, ROLES];

/// The settings for which a value above 1 needs several brokers.
const REPLICA_COUNTS: [&str; 2] = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
];

const HAS_OTHER_NODES: &str = "shows that this broker is one node of a larger cluster, and alone \
    it would form a cluster of its own. List all brokers with --cluster ID@HOST:PORT,... (setting \
    cluster.nodes, variable HIGHWATER_CLUSTER_NODES), with a free port for each; a list of only this broker starts it alone";

const HAS_LATER_ID: &str = "is above 1, so this is probably one of several brokers with ZooKeeper, \
    and alone it would form a cluster of its own. List all brokers on each of them, as in \
    HIGHWATER_CLUSTER_NODES=1@kafka1:9094,2@kafka2:9094 (setting cluster.nodes), with a free port for \
    each, and give all the same cluster.secret.file. If it is the only broker, list only itself, as \
    ID@localhost:9094";

/// Takes the properties that describe the cluster, and sets `cluster.nodes` if they name all nodes.
pub(super) fn translate(translator: &mut Translator<'_>, controller: Option<&ControllerListener>) {
    let roles = translator.value(ROLES);
    if items(roles).eq(["controller"]) {
        let property = translator.take(ROLES).expect("it has a value");
        return translator.reject(
            &property,
            "describes a dedicated controller, which Highwater does not have: the brokers elect \
             the controller among themselves. Start only the brokers",
        );
    }
    let why = if translator.context.is_local_cluster {
        let id = translator.take("node.id");
        if let Some(id) = id.or_else(|| translator.take("broker.id")) {
            translator.no_effect(&id, "--nodes numbers its brokers");
        }
        "--nodes configures the cluster"
    } else if has_node_list(translator) {
        "cluster.nodes lists the nodes"
    } else if let Some(voters) = combined_voters(translator) {
        translate_voters(translator, &voters, controller);
        "controller.quorum.voters lists the nodes"
    } else {
        if let Some(evidence) = evidence_of_other_nodes(translator, controller) {
            translator.reject(&evidence, HAS_OTHER_NODES);
        } else if let Some(id) = later_broker_id(translator) {
            translator.reject(&id, HAS_LATER_ID);
        } else if let Some(property) = translator.take(ZOOKEEPER) {
            translator.warn(
                &property,
                "has no effect, and the broker starts as a single node. If the Kafka cluster has \
                 other brokers, list them all with --cluster",
            );
        }
        "the broker is a single node and its own controller"
    };
    if let Some(property) = translator.take(ROLES) {
        let why = "every node is a broker and can become the controller";
        translator.no_effect(&property, why);
    }
    for key in KEYS {
        if let Some(property) = translator.take(key) {
            translator.no_effect(&property, why);
        }
    }
}

/// Whether `cluster.nodes` is set.
pub(super) fn has_node_list(translator: &Translator<'_>) -> bool {
    let is_in_file = !translator.value("cluster.nodes").is_empty();
    let is_overridden = translator.override_of("cluster.nodes").is_some();
    is_in_file && !is_overridden || translator.explicit("cluster.nodes").is_some()
}

/// Takes `controller.quorum.voters` if it has several nodes and this one is broker and controller.
fn combined_voters(translator: &mut Translator<'_>) -> Option<Property> {
    let is_combined = items(translator.value(ROLES)).any(|role| role == "controller");
    let has_several = items(translator.value(VOTERS)).count() > 1;
    (is_combined && has_several).then(|| translator.take(VOTERS))?
}

/// The voters have the syntax of `cluster.nodes`, and the controller's port is free for the
/// inter-broker protocol.
fn translate_voters(
    translator: &mut Translator<'_>,
    voters: &Property,
    controller: Option<&ControllerListener>,
) {
    let why = "each voter is a node of the cluster";
    translator.translated(voters, "cluster.nodes", &voters.value, why);
    let is_set = translator.get("internal.listener").is_some()
        || translator.explicit("internal.listener").is_some();
    if let Some(controller) = controller.filter(|_| !is_set)
        && let Some(bound) = &controller.bound
    {
        let why = "brokers connect to each other on the controller's port";
        let address = bound.address.addr();
        translator.translated(&controller.names, "internal.listener", &address, why);
    }
}

/// The first property that makes no sense for a cluster of one node.
fn evidence_of_other_nodes(
    translator: &Translator<'_>,
    controller: Option<&ControllerListener>,
) -> Option<Property> {
    let id = match translator.value("node.id") {
        "" => translator.value("broker.id"),
        id => id,
    };
    let is_evidence = |property: &&Property| {
        let value = property.value.as_str();
        match property.key.as_str() {
            ROLES => items(value).eq(["broker"]),
            VOTERS | BOOTSTRAP_SERVERS | ZOOKEEPER if items(value).count() > 1 => true,
            VOTERS if !id.is_empty() => {
                parse_nodes(value).is_ok_and(|nodes| nodes[0].id.to_string() != id)
            }
            BOOTSTRAP_SERVERS if translator.value(VOTERS).is_empty() && !value.is_empty() => {
                !controller.is_some_and(|controller| is_own_address(value, controller))
            }
            key if REPLICA_COUNTS.contains(&key) && translator.override_of(key).is_none() => {
                value.parse().is_ok_and(|count: u32| count > 1)
            }
            _ => false,
        }
    };
    translator.pending.iter().find(is_evidence).cloned()
}

/// The id of a broker with ZooKeeper, unless it is one that a first broker has. Nothing else in the settings
/// of such a broker need show that there are others.
fn later_broker_id(translator: &Translator<'_>) -> Option<Property> {
    translator.get(ZOOKEEPER)?;
    let id = translator.get("node.id").or(translator.get("broker.id"))?;
    id.value
        .parse()
        .is_ok_and(|id: u32| id > 1)
        .then(|| id.clone())
}

/// Whether `server` is this node's controller listener. Host names are not resolved.
fn is_own_address(server: &str, controller: &ControllerListener) -> bool {
    let (Ok(servers), Some(bound)) = (parse_listeners(server), &controller.bound) else {
        return false;
    };
    let (host, port) = (&servers[0].address.host, servers[0].address.port);
    let is_loopback = matches!(host.as_str(), "localhost" | "127.0.0.1" | "::1");
    port == bound.address.port && (is_loopback || controller.own_hosts.contains(host))
}
