//! The folder that the brokers of `--nodes` share, and the loopback ports on which they listen for
//! each other. The ports stay the same from start to start.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process;

use highwater_metadata::settings::{ClusterNode, parse_nodes};

use super::ProcessError;
use crate::disk::META_FILE;

/// The file in the folder of all brokers that holds their addresses.
const FILE: &str = "cluster.nodes";

/// On Linux outgoing connections get ports from 32768 on, so these are free of them.
const PORTS: std::ops::Range<u16> = 20_000..32_768;

/// The nodes 1 to `count` with their addresses, as `cluster.nodes` takes them.
///
/// The addresses are stored in `folder` and used again at the next start, unless a port is taken by
/// then.
///
/// # Errors
/// When the folder is one broker's, holds more nodes, or cannot be written.
pub(super) fn nodes(folder: &Path, count: u8) -> Result<String, ProcessError> {
    let shown = folder.display();
    if folder.join(META_FILE).exists() {
        return Err(ProcessError::failed(format!(
            "{shown} holds the data of one broker. Start that one without --nodes, or choose \
             another folder for several with --data-dir."
        )));
    }
    let path = folder.join(FILE);
    let kept = kept(&path);
    if kept.len() > usize::from(count) {
        return Err(ProcessError::failed(format!(
            "{shown} holds {0} brokers, and fewer may be no majority. Start it with --nodes {0}, \
             or choose another folder with --data-dir.",
            kept.len()
        )));
    }
    let mut ports: Vec<u16> = Vec::new();
    for at in 0..usize::from(count) {
        let before = kept.get(at).map(|node| node.address.port);
        let before = before.filter(|port| is_free(*port));
        let port = before.or_else(|| another(&ports));
        ports.push(port.ok_or_else(|| {
            ProcessError::failed(format!(
                "no loopback port between {} and {} is free for the brokers to talk over",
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
        ProcessError::failed(format!(
            "cannot write {}: {error}. Give this user the right to write the folder, or choose \
             another one with --data-dir.",
            path.display()
        ))
    })?;
    Ok(nodes)
}

/// The nodes that the file at `path` names. A damaged file counts as missing.
fn kept(path: &Path) -> Vec<ClusterNode> {
    let kept = fs::read_to_string(path).unwrap_or_default();
    parse_nodes(&kept).unwrap_or_default()
}

/// Refuses to start a lone broker in `folder` if it is the shared folder of several brokers, or
/// that of one of them: the broker would wait for the others for ever.
///
/// # Errors
/// How to start them.
pub(super) fn refuse_shared(folder: &Path) -> Result<(), ProcessError> {
    let of_one = folder.file_name().and_then(|name| name.to_str());
    let number = of_one.and_then(|name| name.strip_prefix("node-")?.parse().ok());
    let above = match folder.parent() {
        Some(above) if above.as_os_str().is_empty() => PathBuf::from("."),
        above => above.unwrap_or(folder).to_owned(),
    };
    let (here, beside) = (
        kept(&folder.join(FILE)).len(),
        kept(&above.join(FILE)).len(),
    );
    let (all, count) = match number {
        _ if here > 0 => (folder, here),
        Some(number) if (1..=beside).contains(&number) => (&*above, beside),
        _ => return Ok(()),
    };
    let (all, folder) = (all.display(), folder.display());
    Err(ProcessError::failed(format!(
        "{folder} belongs to a cluster of {count} brokers that --nodes made. Start them together with \
         `highwater start --nodes {count} --data-dir {all}`, or choose another folder with --data-dir."
    )))
}

/// A free port that is not in `taken`. The search begins at a port that depends on the process
/// number, ten ports apart from that of the next number: processes that start together pick
/// different ones.
fn another(taken: &[u16]) -> Option<u16> {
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
    fn addresses_stay_and_nodes_may_be_added() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let three = nodes(folder.path(), 3).expect("free ports");
        assert_eq!(parse_nodes(&three).expect("they are nodes").len(), 3);
        assert_eq!(nodes(folder.path(), 3).expect("free ports"), three);
        let four = nodes(folder.path(), 4).expect("free ports");
        assert!(four.starts_with(&format!("{three},4@")), "{four}");
        let refused = nodes(folder.path(), 3).expect_err("it holds four");
        assert!(refused.message.contains("holds 4 brokers"), "{refused}");
    }

    #[test]
    fn what_several_brokers_share_is_not_for_one() {
        let world = tempfile::tempdir().expect("a temporary folder");
        assert!(refuse_shared(world.path()).is_ok());
        nodes(world.path(), 3).expect("free ports");
        for (name, is_free) in [
            ("", false),
            ("node-3", false),
            ("node-4", true),
            ("x", true),
        ] {
            let refused = refuse_shared(&world.path().join(name));
            assert_eq!(refused.is_ok(), is_free, "{name:?}");
        }
    }

    #[test]
    fn the_folder_of_one_broker_is_left_alone() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        fs::write(folder.path().join(META_FILE), "").expect("it can be written");
        assert!(nodes(folder.path(), 3).is_err());
        assert!(!folder.path().join(FILE).exists());
    }
}
