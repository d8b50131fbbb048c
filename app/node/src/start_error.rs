//! Error messages for a failed startup: what happened, why, and what to do.

use std::io;

use highwater_broker::StartError;
use highwater_log::DataDirError;
use highwater_metadata::settings::{Listener, Protocol};
use highwater_real_runtime::disk::OpenError;
use highwater_runtime::{DiskErrorKind, NetError};

use crate::{NodeError, NodeErrorKind};

/// The broker cannot bind `listener`.
pub(crate) fn listen_failed(listener: &Listener, error: &NetError) -> NodeError {
    let (address, (protocol, flag)) = (
        &listener.address,
        match (listener.protocol, listener.security.has_tls()) {
            (Protocol::Kafka, _) if *listener.name == *"PLAINTEXT" => {
                ("Kafka", "--kafka HOST:PORT")
            }
            (Protocol::Kafka, _) => ("Kafka", "--kafka NAME://HOST:PORT"),
            (Protocol::Mqtt, false) => ("MQTT", "--mqtt HOST:PORT"),
            (Protocol::Mqtt, true) => ("MQTT", "--mqtt-tls HOST:PORT"),
            (Protocol::MqttWebSocket, false) => ("MQTT over WebSocket", "--mqtt-ws HOST:PORT"),
            (Protocol::MqttWebSocket, true) => ("MQTT over WebSocket", "--mqtt-wss HOST:PORT"),
            (Protocol::Http, false) => ("HTTP", "--http HOST:PORT"),
            (Protocol::Http, true) => ("HTTP", "--https HOST:PORT"),
        },
    );
    let (why, fix) = explain_listen_error(error, address.port, flag);
    let free = match error {
        NetError::InUse => " (port 0 picks a free one)",
        _ => "",
    };
    NodeError::failed(format!(
        "cannot serve {protocol} clients on {}: {why}. {fix}{free}.",
        address.addr()
    ))
}

/// Returns why a port cannot be bound and how to fix it; `flag` is the option that selects the
/// port.
fn explain_listen_error(error: &NetError, port: u16, flag: &str) -> (String, String) {
    match error {
        NetError::InUse => (
            "the port is in use by another process".to_owned(),
            format!(
                "Stop that process (`ss -ltnp 'sport = :{port}'` identifies it), or choose another \
                 port with {flag}"
            ),
        ),
        NetError::Exhausted => (
            "this process is out of file descriptors, threads or memory".to_owned(),
            "Raise its limits (`ulimit -n`, LimitNOFILE; `ulimit -u`, TasksMax)".to_owned(),
        ),
        NetError::PermissionDenied => (
            "this user is not permitted to bind the port".to_owned(),
            format!(
                "Choose a port above 1023 with {flag}, or grant the binary the capability (`setcap \
                 cap_net_bind_service=+ep`)"
            ),
        ),
        other => (
            other
                .to_string()
                .split(" (os error")
                .next()
                .unwrap_or_default()
                .to_owned(),
            format!("Choose an address of this machine with {flag}"),
        ),
    }
}

/// The data directory cannot be opened.
pub(crate) fn directory_failed(error: &OpenError) -> NodeError {
    NodeError::failed(error.to_string())
}

/// The OS random source is unavailable.
pub(crate) fn random_failed(error: &io::Error) -> NodeError {
    NodeError::failed(format!(
        "cannot read random bytes from the OS: {}",
        why(error)
    ))
}

/// A thread cannot be spawned.
pub(crate) fn spawn_failed(error: &io::Error) -> NodeError {
    NodeError::failed(format!(
        "cannot spawn a thread: {error}. Raise this user's thread limit (`ulimit -u`, TasksMax)."
    ))
}

/// An event loop cannot be created, for lack of file descriptors.
pub(crate) fn event_loop_failed(error: &io::Error) -> NodeError {
    NodeError::failed(format!("cannot create an event loop: {}", why(error)))
}

/// The OS error message, or advice if the process has too many open files.
pub(crate) fn why(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(libc::EMFILE | libc::ENFILE) => format!("{}.", DiskErrorKind::FileLimit),
        _ => error.to_string(),
    }
}

/// The cluster rejected this node, which was starting or running.
pub(crate) fn rejected(error: &StartError) -> NodeError {
    if let StartError::Level(_) = error {
        return NodeError::failed(format!("{error}."));
    }
    NodeError::failed(format!(
        "{error}. If that recovery was a mistake, stop the recovered node, and start this one again. \
         If it used this node's inventory, run `highwater cluster recover` here too. \
         Otherwise move the data directory aside, because it may hold records that the \
         cluster has lost, and start the node with an empty one."
    ))
}

/// The broker failed to start in `dir`.
pub(crate) fn startup_failed(error: &StartError, dir: &str) -> NodeError {
    // The messages of these disk errors already explain the fix.
    if let Some(
        DiskErrorKind::FileLimit
        | DiskErrorKind::SizeLimit
        | DiskErrorKind::ThreadLimit
        | DiskErrorKind::UnknownFormat,
    ) = error.disk_error().map(|it| &it.kind)
    {
        return NodeError::failed(format!("cannot start in {dir}: {error}."));
    }
    let (kind, fix) = match error {
        StartError::Internal { address, reason } => {
            let port = address
                .rsplit_once(':')
                .and_then(|(_, port)| port.parse().ok());
            let flag = "--internal HOST:PORT and in --cluster of every node";
            let (why, fix) = explain_listen_error(reason, port.unwrap_or(0), flag);
            return NodeError::failed(format!(
                "cannot listen for the other nodes on {address}: {why}. {fix}."
            ));
        }
        StartError::DataDir(DataDirError::Foreign { .. }) => {
            (NodeErrorKind::Failed, "Select it with --data-dir")
        }
        StartError::DataDir(DataDirError::Corrupt { .. }) => (
            NodeErrorKind::Corrupt,
            "Restore the file from a backup; the logs are untouched. A cluster member can instead \
             start with an empty directory and replicate all data from the other brokers",
        ),
        StartError::DataDir(DataDirError::OtherNode { .. }) => (
            NodeErrorKind::Failed,
            "Choose this broker's own directory with --data-dir, or its id with --node-id. A \
                 directory that was created by mistake and contains no records can be emptied. An \
                 imported directory has the id that `highwater import --node-id` was given",
        ),
        StartError::MetadataMissing { .. } => (NodeErrorKind::Corrupt, "Nothing was changed"),
        StartError::RecoveryPending => (NodeErrorKind::Failed, "Run that command again"),
        StartError::Superseded(_) => return rejected(error),
        StartError::Level(_) | StartError::DataDir(DataDirError::Level(_)) => {
            (NodeErrorKind::Failed, "No log was opened")
        }
        StartError::EmptyMember => (
            NodeErrorKind::Failed,
            "List them in --cluster, and this broker will replicate all data from them",
        ),
        StartError::Metadata(_) => (
            NodeErrorKind::Corrupt,
            "If a newer release wrote it, start that release. A cluster member can start with an \
             empty directory and replicate all data from the other brokers, but must never start \
             from an older copy. For a broker that has always been single-node, restore the file \
             from a backup; the logs are untouched",
        ),
        StartError::DataDir(DataDirError::Disk(_)) | StartError::Disk(_) => (
            NodeErrorKind::Failed,
            "Check the disk, and that this user can write to the directory",
        ),
    };
    NodeError {
        kind,
        message: format!("cannot start in {dir}: {error}. {fix}."),
    }
}
