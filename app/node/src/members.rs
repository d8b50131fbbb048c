//! Cluster membership from the settings: the nodes, their addresses and the shared secret.

use std::fs;
use std::net::IpAddr;

use highwater_broker::ClusterConfig;
use highwater_metadata::settings::{Address, ClusterNode, Layers};
use highwater_metadata::{StaticSettings, read_state_prefix};
use highwater_real_runtime::lookup::{STARTUP_LIMIT, lookup_blocking};
use highwater_runtime::Disk;
use highwater_types::{BrokerId, LevelRange, Secret, shown_secret_path};

use crate::{NodeError, host};

/// Minimum length of the secret. A recorded handshake allows offline guessing.
const SECRET_BYTES_MIN: usize = 16;

const CREATE_SECRET_HINT: &str = "Create one with `head -c 32 /dev/urandom | base64 > cluster.secret`, \
    copy it to every node, and start each with --secret-file cluster.secret or \
    HIGHWATER_CLUSTER_SECRET_FILE=cluster.secret";

/// A broker's cluster configuration, derived from its settings.
#[derive(Clone)]
pub(crate) struct Members {
    me: BrokerId,
    nodes: Vec<ClusterNode>,
    /// This node's inter-broker listen address.
    listener: Address,
    secret_file: Option<String>,
    /// Whether the brokers enforce ACLs or connect to each other by TLS.
    is_secured: bool,
}

impl Members {
    /// The cluster that `settings` describe; `None` for a single-node broker.
    ///
    /// # Errors
    /// If this node is not in the node list, or the nodes use non-loopback addresses without a
    /// secret.
    pub(crate) fn of(settings: &StaticSettings) -> Result<Option<Self>, NodeError> {
        let known = Layers::of_statics(settings).broker_settings();
        let (me, mut nodes) = (BrokerId(known.node_id), known.cluster_nodes);
        let secret_file = known.cluster_secret_file;
        let listener = match (known.internal_listener, &nodes[..]) {
            (None, []) if secret_file.is_some() => {
                return Err(NodeError::usage(
                    "a cluster secret is set, but no other nodes are configured. List them with \
                     --cluster 1@HOST:PORT,2@HOST:PORT,..., or omit --secret-file.",
                ));
            }
            (None, []) => return Ok(None),
            (Some(listener), []) => {
                nodes.push(ClusterNode {
                    id: me,
                    address: reachable(&listener),
                });
                listener
            }
            (listener, _) => {
                let own = own_entry(settings, me, &nodes)?;
                listener.unwrap_or_else(|| {
                    let own = &own.address;
                    let named = lookup_blocking(&own.addr(), STARTUP_LIMIT);
                    let named = named.into_iter().flat_map(|found| found.addresses);
                    let named: Vec<IpAddr> = named.map(|one| one.ip()).collect();
                    listener_for(own, &nodes, &named)
                })
            }
        };
        let has_tls = settings
            .listener_settings()
            .is_ok_and(|it| it.inter_broker_tls.is_some());
        let members = Self {
            me,
            nodes,
            listener,
            secret_file,
            is_secured: known.security.has_authorizer || has_tls,
        };
        members.check_secret()?;
        Ok(Some(members))
    }

    /// Rejects non-loopback inter-broker addresses unless a secret is configured.
    fn check_secret(&self) -> Result<(), NodeError> {
        let addresses = self.nodes.iter().map(|node| &node.address);
        let mut addresses = addresses.chain([&self.listener]);
        match addresses.find(|address| !is_loopback(&address.host)) {
            Some(outside) if self.secret_file.is_none() => Err(NodeError::usage(format!(
                "the nodes of this cluster use a non-loopback address ({}) but have no secret to \
                 authenticate each other. {CREATE_SECRET_HINT}.",
                outside.addr()
            ))),
            _ => Ok(()),
        }
    }

    /// The initial number of nodes.
    pub(crate) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Whether any node has a non-loopback address, which makes remote clients likely.
    pub(crate) fn is_on_a_network(&self) -> bool {
        self.nodes
            .iter()
            .any(|node| !is_loopback(&node.address.host))
    }

    /// The engine's configuration of the cluster, with the secret from its file.
    ///
    /// # Errors
    /// When the file cannot be read, the secret is too short, or a secured cluster has none.
    pub(crate) fn config(&self) -> Result<ClusterConfig, NodeError> {
        let secrets = self.secret_file.as_deref().map(read_secrets).transpose()?;
        if secrets.is_none() && self.is_secured {
            return Err(NodeError::usage(format!(
                "a cluster with ACLs or with TLS between its nodes needs a secret, also on loopback: \
                 without one, a client on this machine could pose as a broker. {CREATE_SECRET_HINT}."
            )));
        }
        Ok(self.config_with(secrets.unwrap_or_default()))
    }

    /// The engine's configuration of the cluster, with `secrets`.
    pub(crate) fn config_with(&self, secrets: Vec<Secret<Vec<u8>>>) -> ClusterConfig {
        let nodes = self.nodes.iter();
        ClusterConfig {
            nodes: nodes.map(|node| (node.id, node.address.addr())).collect(),
            internal: self.listener.addr(),
            secrets,
        }
    }

    /// This node's id.
    pub(crate) fn me(&self) -> BrokerId {
        self.me
    }
}

/// Rejects starting a cluster member as a single-node broker, which would wait for the other nodes
/// forever. `dir` is the data directory as displayed in messages.
///
/// # Errors
/// A failure that explains how to start the node.
pub(crate) fn reject_member_as_single_node(disk: &Disk, dir: &str) -> Result<(), NodeError> {
    // If the metadata is unreadable, startup reports that later.
    let state = read_state_prefix(disk, LevelRange::RELEASED);
    // A broker that has always been single-node has no inter-broker address.
    let nodes = state.brokers().filter(|node| !node.address.is_empty());
    let nodes: Vec<String> = nodes
        .map(|node| format!("{}@{}", node.id, node.address))
        .collect();
    if nodes.len() < 2 {
        return Ok(());
    }
    Err(NodeError::failed(format!(
        "{dir} belongs to a cluster node, but no other nodes are configured, so the broker \
         would wait for them forever. Start it with --node-id N --cluster {}, and with \
         --secret-file if the cluster has a secret.",
        nodes.join(",")
    )))
}

/// This node's own entry among `nodes`.
fn own_entry<'a>(
    settings: &StaticSettings,
    me: BrokerId,
    nodes: &'a [ClusterNode],
) -> Result<&'a ClusterNode, NodeError> {
    let numbers: Vec<String> = nodes.iter().map(|node| node.id.to_string()).collect();
    let numbers = numbers.join(", ");
    if settings.value("node.id").is_none() && nodes.len() > 1 {
        return Err(NodeError::usage(format!(
            "the cluster has nodes {numbers}, but this node's id is not set. Add --node-id N."
        )));
    }
    nodes.iter().find(|node| node.id == me).ok_or_else(|| {
        NodeError::usage(format!(
            "this is node {me}, but the cluster has nodes {numbers}. Start it with the correct id \
             (--node-id N), or add it to --cluster: {me}@HOST:PORT."
        ))
    })
}

/// The address at which other nodes reach `listener`: a wildcard address becomes the host name.
fn reachable(listener: &Address) -> Address {
    match listener.host.as_str() {
        "" | "0.0.0.0" | "::" => Address {
            host: host::host_name(),
            port: listener.port,
        },
        _ => listener.clone(),
    }
}

/// The listen address of a node that advertises `own` to other nodes; `named` are the IP addresses
/// that its host resolves to. Many machines resolve their own name to 127.0.1.1, which other
/// machines cannot reach; the node then listens on all interfaces.
fn listener_for(own: &Address, nodes: &[ClusterNode], named: &[IpAddr]) -> Address {
    let has_others = nodes.iter().any(|node| !is_loopback(&node.address.host));
    let is_hidden = !named.is_empty() && named.iter().all(IpAddr::is_loopback);
    if has_others && is_hidden && !is_loopback(&own.host) {
        Address {
            host: "0.0.0.0".to_owned(),
            port: own.port,
        }
    } else {
        own.clone()
    }
}

/// Whether `host` is a loopback address. Names other than `localhost` are not resolved.
pub(crate) fn is_loopback(host: &str) -> bool {
    let ip: Result<IpAddr, _> = host.parse();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

fn read_secrets(path: &str) -> Result<Vec<Secret<Vec<u8>>>, NodeError> {
    let content = fs::read(path).map_err(|error| {
        let path = shown_secret_path(path.as_ref());
        NodeError::usage(format!(
            "cannot read the cluster's secret from {path}: {error}. {CREATE_SECRET_HINT}."
        ))
    })?;
    parse_secrets(path, &content)
}

/// Each line that is not blank is a secret. There are two during a rotation.
fn parse_secrets(path: &str, content: &[u8]) -> Result<Vec<Secret<Vec<u8>>>, NodeError> {
    let lines = content.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let secrets: Vec<Vec<u8>> = lines
        .filter(|line| !line.is_empty())
        .map(Vec::from)
        .collect();
    if secrets.len() > 2 {
        return Err(NodeError::usage(format!(
            "{path} has {} lines, and each line is a cluster secret. Keep one, or the old and the \
             new one during a rotation.",
            secrets.len()
        )));
    }
    let shortest_len = secrets.iter().map(Vec::len).min().unwrap_or(0);
    if shortest_len < SECRET_BYTES_MIN {
        let place = if secrets.len() == 2 {
            "on one line of"
        } else {
            "in"
        };
        return Err(NodeError::usage(format!(
            "the secret {place} {path} has {shortest_len} characters; at least {SECRET_BYTES_MIN} \
             are required to resist guessing. {CREATE_SECRET_HINT}."
        )));
    }
    Ok(secrets.into_iter().map(Secret::new).collect())
}

#[cfg(test)]
mod tests {
    use highwater_metadata::settings::SettingsLimits;

    use super::*;

    fn of(pairs: &[(&str, &str)]) -> Result<Option<Members>, String> {
        let settings = StaticSettings::parse(pairs.iter().copied(), SettingsLimits::default());
        Members::of(&settings.expect("valid settings")).map_err(|failure| failure.message)
    }

    const THREE: (&str, &str) = ("cluster.nodes", "1@localhost:1,2@127.0.0.1:2,3@[::1]:3");

    #[test]
    fn a_secret_file_has_one_or_two_long_lines() {
        let (old, new) = ("o".repeat(16), "n".repeat(16));
        let parse = |text: &str| parse_secrets("f", text.as_bytes()).ok();
        let both = [&old, &new].map(|secret| Secret::new(secret.as_bytes().to_vec()));
        assert_eq!(parse(&old), Some(both[..1].to_vec()));
        assert_eq!(parse(&format!("{old}\r\n\n {new}\n")), Some(both.to_vec()));
        for invalid in [
            "\n",
            &format!("{old}\nshort"),
            &format!("{old}\n{new}\n{new}"),
        ] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn a_node_listens_on_its_listed_address_unless_overridden() {
        let members = of(&[THREE, ("node.id", "2")])
            .expect("valid settings")
            .expect("three");
        let config = members.config().expect("it needs no secret");
        assert_eq!(
            (config.internal.as_str(), config.nodes.len()),
            ("127.0.0.1:2", 3)
        );
        let other = ("internal.listener", "127.0.0.9:9");
        let members = of(&[THREE, ("node.id", "2"), other]).expect("valid settings");
        let config = members.expect("three").config().expect("valid settings");
        assert_eq!(config.internal, "127.0.0.9:9");
    }

    #[test]
    fn a_node_whose_name_resolves_to_loopback_listens_on_all_interfaces() {
        let address = |host: &str| Address {
            host: host.to_owned(),
            port: 7001,
        };
        let nodes = ["a", "b"].map(|host| ClusterNode {
            id: BrokerId(1),
            address: address(host),
        });
        let listener = |named: [u8; 4]| listener_for(&address("a"), &nodes, &[named.into()]).host;
        assert_eq!(listener([127, 0, 1, 1]), "0.0.0.0");
        assert_eq!(listener([10, 0, 0, 1]), "a");
        let here = [address("localhost")].map(|address| ClusterNode {
            id: BrokerId(1),
            address,
        });
        let own = listener_for(&address("localhost"), &here, &[[127, 0, 0, 1].into()]);
        assert_eq!(own.host, "localhost");
    }

    #[test]
    fn a_broker_without_peers_is_single_node_unless_it_has_an_internal_listener() {
        assert!(of(&[("node.id", "7")]).expect("valid settings").is_none());
        let members = of(&[("internal.listener", "127.0.0.1:9")]).expect("valid settings");
        let config = members
            .expect("a cluster of one")
            .config()
            .expect("valid settings");
        assert_eq!(config.nodes, [(BrokerId(1), "127.0.0.1:9".to_owned())]);
    }

    #[test]
    fn invalid_cluster_settings_are_rejected() {
        for (pairs, why) in [
            (&[THREE][..], "this node's id is not set"),
            (&[THREE, ("node.id", "4")], "this is node 4"),
            (&[("cluster.nodes", "1@10.0.0.1:1")], "have no secret"),
            (&[("internal.listener", "0.0.0.0:1")], "have no secret"),
            (
                &[("cluster.secret.file", "s")],
                "no other nodes are configured",
            ),
        ] {
            let message = of(pairs).err().unwrap_or_default();
            assert!(message.contains(why), "{pairs:?}: {message:?}");
        }
    }
}
