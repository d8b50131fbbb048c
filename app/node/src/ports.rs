//! The parent directory and loopback inter-broker ports of the brokers started by `--nodes`. The
//! ports are kept across restarts.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::{fs, process};

use highwater_metadata::settings::{ClusterNode, parse_nodes};
use highwater_real_runtime::disk::META_FILE;

use crate::NodeError;

/// The file in the parent directory that stores the brokers' addresses.
const FILE: &str = "cluster.nodes";

/// Candidate ports, below Linux's ephemeral range, which starts at 32768.
const PORTS: std::ops::Range<u16> = 20_000..32_768;

/// Returns nodes 1 to `count` with their addresses, in the format of `cluster.nodes`.
///
/// The addresses are stored in `dir` and reused at the next startup, unless a port is in use by
/// then.
///
/// # Errors
/// If the directory is a single broker's data directory, contains more nodes, or is not writable.
pub(crate) fn nodes(dir: &Path, count: u8) -> Result<String, NodeError> {
    let shown = dir.display();
    if dir.join(META_FILE).exists() {
        return Err(NodeError::failed(format!(
            "{shown} is the data directory of a single broker. Start that broker without --nodes, \
             or choose another directory for the cluster with --data-dir."
        )));
    }
    let path = dir.join(FILE);
    let kept = stored_nodes(&path);
    if kept.len() > usize::from(count) {
        return Err(NodeError::failed(format!(
            "{shown} contains {0} brokers, and fewer may not form a majority. Start it with \
             --nodes {0}, or choose another directory with --data-dir.",
            kept.len()
        )));
    }
    let mut ports: Vec<u16> = Vec::new();
    for at in 0..usize::from(count) {
        let before = kept.get(at).map(|node| node.address.port);
        let before = before.filter(|port| is_free(*port));
        let port = before.or_else(|| free_port(&ports));
        ports.push(port.ok_or_else(|| {
            NodeError::failed(format!(
                "no loopback port between {} and {} is free for inter-broker connections",
                PORTS.start, PORTS.end
            ))
        })?);
    }
    let nodes = ports.iter().zip(1..);
    let nodes: Vec<String> = nodes
        .map(|(port, number)| format!("{number}@127.0.0.1:{port}"))
        .collect();
    let nodes = nodes.join(",");
    fs::write(&path, format!("{nodes}\n")).map_err(|error| {
        NodeError::failed(format!(
            "cannot write {}: {error}. Grant this user write access to the directory, or choose \
             another one with --data-dir.",
            path.display()
        ))
    })?;
    Ok(nodes)
}

/// The nodes stored in the file at `path`. A corrupt file counts as missing.
fn stored_nodes(path: &Path) -> Vec<ClusterNode> {
    let kept = fs::read_to_string(path).unwrap_or_default();
    parse_nodes(&kept).unwrap_or_default()
}

/// Rejects starting a single-node broker in `dir` if it is the parent directory of a `--nodes`
/// cluster or the data directory of one of its brokers. The broker would wait for the others
/// forever.
///
/// # Errors
/// A failure that explains how to start the cluster.
pub(crate) fn reject_local_cluster_directory(dir: &Path) -> Result<(), NodeError> {
    let of_one = dir.file_name().and_then(|name| name.to_str());
    let number = of_one.and_then(|name| name.strip_prefix("node-")?.parse().ok());
    let above = match dir.parent() {
        Some(above) if above.as_os_str().is_empty() => PathBuf::from("."),
        above => above.unwrap_or(dir).to_owned(),
    };
    let (here, beside) = (
        stored_nodes(&dir.join(FILE)).len(),
        stored_nodes(&above.join(FILE)).len(),
    );
    let (all, count) = match number {
        _ if here > 0 => (dir, here),
        Some(number) if (1..=beside).contains(&number) => (&*above, beside),
        _ => return Ok(()),
    };
    let (all, dir) = (all.display(), dir.display());
    Err(NodeError::failed(format!(
        "{dir} belongs to a cluster of {count} brokers created by --nodes. Start them together \
         with `highwater start --nodes {count} --data-dir {all}`, or choose another directory with \
         --data-dir."
    )))
}

/// Finds a free port that is not in `taken`. The search starts at a port derived from the pid, ten
/// ports apart for consecutive pids, so that processes started together pick different ports.
fn free_port(taken: &[u16]) -> Option<u16> {
    let first = PORTS.start + u16::try_from(process::id() % 1_000 * 10).expect("it is small");
    let mut ports = (first..PORTS.end).chain(PORTS.start..first);
    ports.find(|port| !taken.contains(port) && is_free(*port))
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_stable_and_nodes_can_be_added() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let three = nodes(dir.path(), 3).expect("free ports");
        assert_eq!(parse_nodes(&three).expect("they are nodes").len(), 3);
        assert_eq!(nodes(dir.path(), 3).expect("free ports"), three);
        let four = nodes(dir.path(), 4).expect("free ports");
        assert!(four.starts_with(&format!("{three},4@")), "{four}");
        let rejected = nodes(dir.path(), 3).expect_err("it holds four");
        assert!(
            rejected.message.contains("contains 4 brokers"),
            "{rejected}"
        );
    }

    #[test]
    fn a_single_node_broker_rejects_local_cluster_directories() {
        let world = tempfile::tempdir().expect("a temporary directory");
        assert!(reject_local_cluster_directory(world.path()).is_ok());
        nodes(world.path(), 3).expect("free ports");
        for (name, is_free) in [
            ("", false),
            ("node-3", false),
            ("node-4", true),
            ("x", true),
        ] {
            let rejected = reject_local_cluster_directory(&world.path().join(name));
            assert_eq!(rejected.is_ok(), is_free, "{name:?}");
        }
    }

    #[test]
    fn a_single_node_data_directory_is_not_modified() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        fs::write(dir.path().join(META_FILE), "").expect("the file is writable");
        assert!(nodes(dir.path(), 3).is_err());
        assert!(!dir.path().join(FILE).exists());
    }
}
