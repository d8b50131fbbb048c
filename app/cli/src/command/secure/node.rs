//! The files of one node of a cluster, for the service of the Debian package.
//!
//! The subdirectory `node-ID` has the content of that node's `/etc/highwater`, as symbolic links.
//! Each file therefore exists once, and a new certificate, revocation list or cluster secret is
//! installed with the same command as the first.

use std::path::Path;

use super::authority::Authority;
use super::files::{Directory, NewFile};
use super::settings::{Settings, any_address, bracketed};
use super::{broker_certificate, word};
use crate::command::failure::Failure;

/// Where the service reads its settings.
const SERVICE_DIR: &str = "/etc/highwater";
const PEER_PORT: u16 = 7001;

/// A node whose files are not written yet.
pub(super) struct Node {
    id: u32,
    host: String,
    /// The content of its `highwater.toml`.
    settings: String,
}

impl Node {
    /// The nodes of a new cluster, with ids from 1.
    pub(super) fn initial(settings: &Settings<'_>, hosts: &[String]) -> Result<Vec<Self>, Failure> {
        let service_dir = Directory::new(Path::new(SERVICE_DIR))?;
        let mut list = String::new();
        for (id, host) in (1..).zip(hosts) {
            list = with_node(&list, id, host)?;
        }
        let nodes = (1..).zip(hosts).map(|(id, host)| Self {
            id,
            host: host.clone(),
            settings: format!(
                r#"{broker}
"node.id" = {id}
"cluster.nodes" = "{list}"
"cluster.secret.file" = "{SERVICE_DIR}/cluster.secret"
"internal.listener" = "{bind}:{PEER_PORT}"
"#,
                broker = settings.broker(&service_dir, Some(host)),
                bind = any_address(host),
            ),
        });
        Ok(nodes.collect())
    }

    /// The node after the last one in `dir`. It takes that node's settings line by line, which
    /// keeps the operator's changes and comments.
    pub(super) fn next(dir: &Directory, host: &str) -> Result<Self, Failure> {
        let id_of = |name: &String| {
            name.strip_prefix("node-")?
                .strip_suffix(".toml")?
                .parse::<u16>()
                .ok()
        };
        let last_id = dir.names()?.iter().filter_map(id_of).max().ok_or_else(|| {
            Failure::failed(format!(
                "{} does not exist, so there is no cluster to add a node to. Name the directory \
                 that `highwater secure init --node HOST` wrote.",
                dir.path("node-1.toml")
            ))
        })?;
        let (id, file) = (u32::from(last_id) + 1, format!("node-{last_id}.toml"));
        let last = dir.read(&file)?;
        let (list, last_host) = membership(&last, last_id).ok_or_else(|| {
            Failure::failed(format!(
                "cannot derive the new node's settings from {}. It needs a line for node.id, and \
                 one for cluster.nodes that lists node {last_id}.",
                dir.path(&file)
            ))
        })?;
        let list = with_node(list, id, host)?;
        let [old, new] = [last_host, &bracketed(host)].map(|host| format!("://{host}:"));
        let lines = last.lines().filter_map(|line| match key(line) {
            "node.id" => Some(format!("\"node.id\" = {id}\n")),
            "cluster.nodes" => Some(format!("\"cluster.nodes\" = \"{list}\"\n")),
            "broker.rack" => None,
            key if key.ends_with("listeners") => Some(line.replace(&old, &new) + "\n"),
            _ => Some(format!("{line}\n")),
        });
        Ok(Self {
            id,
            host: host.to_owned(),
            settings: lines.collect(),
        })
    }

    /// Its settings, a new key, and a certificate for its host and `other_hosts`.
    pub(super) fn files(
        &self,
        authority: &Authority,
        other_hosts: &[String],
    ) -> Result<[NewFile; 3], Failure> {
        let name = self.name();
        let hosts = [std::slice::from_ref(&self.host), other_hosts].concat();
        let [certificate, key] = broker_certificate(authority, &name, &hosts)?;
        let settings = NewFile::secret(
            &format!("{name}.toml"),
            "its settings",
            self.settings.clone(),
        );
        Ok([certificate, key, settings])
    }

    /// Creates its subdirectory.
    pub(super) fn link(&self, dir: &Directory) -> Result<(), Failure> {
        let name = self.name();
        let [settings, certificate, key] =
            [".toml", ".pem", "-key.pem"].map(|end| format!("{name}{end}"));
        let links = [
            ("highwater.toml", settings.as_str()),
            ("server.pem", certificate.as_str()),
            ("server-key.pem", key.as_str()),
            ("ca.pem", "ca.pem"),
            ("crl.pem", "crl.pem"),
            ("cluster.secret", "cluster.secret"),
        ];
        dir.create_links(&name, &links)
    }

    fn name(&self) -> String {
        format!("node-{}", self.id)
    }
}

/// Tells the user where the files of `nodes` belong.
pub(super) fn instructions(dir: &Path, nodes: &[Node]) -> String {
    let line = |node: &Node| format!("  {}/* for {}", word(&dir.join(node.name())), node.host);
    let lines: Vec<String> = nodes.iter().map(line).collect();
    format!(
        "Copy these files to {SERVICE_DIR}, with the group highwater and the mode 640, and start the\n\
         service. docs/operators/secured-cluster.md has the commands.\n{}",
        lines.join("\n")
    )
}

/// Appends a node to `list`, a value of `cluster.nodes`.
fn with_node(list: &str, id: u32, host: &str) -> Result<String, Failure> {
    let host = bracketed(host);
    if let Some((other, _)) = entries(list).find(|(_, known)| *known == host) {
        return Err(Failure::usage(format!(
            "{host} is already the host of node {other}. Give each node its own host; a machine \
             that replaces a node takes that node's files."
        )));
    }
    let separator = if list.is_empty() { "" } else { "," };
    Ok(format!("{list}{separator}{id}@{host}:{PEER_PORT}"))
}

/// The ids and hosts in a value of `cluster.nodes`.
fn entries(list: &str) -> impl Iterator<Item = (&str, &str)> {
    list.split(',')
        .filter_map(|entry| entry.trim().rsplit_once(':')?.0.split_once('@'))
}

/// The value of `cluster.nodes` in the settings of node `id`, and the host of that node.
fn membership(settings: &str, id: u16) -> Option<(&str, &str)> {
    let line = |name| settings.lines().find(|line| key(line) == name);
    let (_, value) = line("node.id")
        .and(line("cluster.nodes"))?
        .split_once('=')?;
    let list = value.split(['"', '\'']).nth(1)?;
    let (_, host) = entries(list).find(|(known, _)| known.parse() == Ok(id))?;
    Some((list, host))
}

fn key(line: &str) -> &str {
    line.split_once('=')
        .map_or("", |(key, _)| key.trim().trim_matches(['"', '\'']))
}
