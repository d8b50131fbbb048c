//! The node list of `cluster.nodes`: `1@HOST:PORT,2@HOST:PORT`.

use highwater_types::BrokerId;

use super::address::{self, Address};
use super::error::BadValue;

/// One node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNode {
    /// The node id.
    pub id: BrokerId,
    /// The node's inter-broker address.
    pub address: Address,
}

/// Parses a non-empty, comma-separated list of nodes. Returns them sorted by id, so that all
/// brokers agree on the first node.
///
/// # Errors
/// [`BadValue`] with the invalid entry or the duplicate id.
pub fn parse(text: &str) -> Result<Vec<ClusterNode>, BadValue> {
    let parts = text.split(',').map(str::trim);
    let parts = parts.filter(|part| !part.is_empty());
    let mut nodes: Vec<ClusterNode> = parts.map(parse_one).collect::<Result<_, _>>()?;
    if nodes.is_empty() {
        return Err(BadValue::Empty);
    }
    nodes.sort_by_key(|node| node.id);
    let twice = nodes.windows(2).find(|pair| pair[0].id == pair[1].id);
    match twice {
        Some(pair) => Err(BadValue::DuplicateNode { id: pair[0].id }),
        None => Ok(nodes),
    }
}

fn parse_one(part: &str) -> Result<ClusterNode, BadValue> {
    let bad = || BadValue::Node {
        part: part.to_owned(),
    };
    let (id, address) = part.split_once('@').ok_or_else(bad)?;
    let id: i32 = id.parse().map_err(|_| bad())?;
    let id = BrokerId(u32::try_from(id).map_err(|_| bad())?);
    let address = address::parse_one(address).map_err(|_| bad())?;
    // Other nodes must be able to connect to this address.
    let everywhere = matches!(address.host.as_str(), "" | "0.0.0.0" | "::");
    if address.port == 0 || everywhere {
        return Err(bad());
    }
    Ok(ClusterNode { id, address })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_sorted_by_id() {
        let nodes = parse("2@b:7002, 0@[::1]:7001").expect("the list is valid");
        let shown: Vec<String> = nodes
            .iter()
            .map(|node| format!("{}@{}", node.id, node.address.addr()))
            .collect();
        assert_eq!(shown, ["0@[::1]:7001", "2@b:7002"]);
    }

    #[test]
    fn invalid_and_duplicate_nodes_are_rejected() {
        for text in [
            "",
            "a:1",
            "x@a:1",
            "-1@a:1",
            "1@a",
            "1@a:0",
            "1@:1",
            "1@0.0.0.0:1",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
        let twice = parse("1@a:1,2@b:1,1@c:1").expect_err("an id is listed twice");
        assert_eq!(twice.to_string(), "node 1 is listed twice");
    }
}
