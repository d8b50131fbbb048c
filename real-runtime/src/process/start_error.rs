//! The messages of a failed start: what happened, why, and what to do.

use std::io;

use highwater_broker::StartError;
use highwater_log::DataDirError;
use highwater_metadata::settings::Listener as Address;
use highwater_runtime::{DiskErrorKind, NetError};

use super::{ProcessError, ProcessErrorKind};
use crate::blocking::JobLost;
use crate::disk::OpenError;

/// The broker cannot listen for clients at `address`.
pub(super) fn no_port(address: &Address, error: &NetError) -> ProcessError {
    let (why, fix) = why_no_port(error, address.port, "--kafka HOST:PORT");
    let free = match error {
        NetError::InUse => " (port 0 picks a free one)",
        _ => "",
    };
    ProcessError::failed(format!(
        "cannot serve Kafka clients on {}: {why}. {fix}{free}.",
        address.addr()
    ))
}

/// Why a port cannot be used, and what to do; `flag` says where another one is chosen.
fn why_no_port(error: &NetError, port: u16, flag: &str) -> (String, String) {
    match error {
        NetError::InUse => (
            "the port is in use by another process".to_owned(),
            format!(
                "Stop that process (`ss -ltnp 'sport = :{port}'` names it), or choose another \
                 port with {flag}"
            ),
        ),
        NetError::Exhausted => (
            "this process has no file descriptor, thread or memory left for it".to_owned(),
            "Raise its limits (`ulimit -n`, LimitNOFILE; `ulimit -u`, TasksMax)".to_owned(),
        ),
        NetError::Failed(why) if why.contains("Permission denied") => (
            "this user may not use the port".to_owned(),
            format!(
                "Choose a port above 1023 with {flag}, or give the binary the right \
                 (`setcap cap_net_bind_service=+ep`)"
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

/// The data folder cannot be opened.
pub(super) fn no_folder(error: &OpenError) -> ProcessError {
    ProcessError::failed(error.to_string())
}

/// Nothing can be started without random numbers.
pub(super) fn no_random(error: &io::Error) -> ProcessError {
    ProcessError::failed(format!("the system gives no random bytes: {}", why(error)))
}

/// Threads ran out.
pub(super) fn no_thread(error: &io::Error) -> ProcessError {
    ProcessError::failed(format!(
        "the system gives no thread: {error}. Raise the limit of this user's threads (`ulimit -u`, \
         TasksMax)."
    ))
}

/// File descriptors ran out.
pub(super) fn no_event_loop(error: &io::Error) -> ProcessError {
    ProcessError::failed(format!("the system gives no event loop: {}", why(error)))
}

/// The system's text, or what to do if this process has too many files open.
pub(super) fn why(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(libc::EMFILE | libc::ENFILE) => format!("{}.", DiskErrorKind::FileLimit),
        _ => error.to_string(),
    }
}

/// The broker does not start in `folder`.
pub(super) fn no_start(error: &StartError, folder: &str) -> ProcessError {
    // Every layer may meet a limit of the process, and each has an error of its own. All of them
    // show the disk's text, which says what to do.
    let text = error.to_string();
    let limits = [
        DiskErrorKind::FileLimit.to_string(),
        DiskErrorKind::SizeLimit.to_string(),
        JobLost.to_string(),
    ];
    if limits.iter().any(|limit| text.contains(limit)) {
        return ProcessError::failed(format!("cannot start in {folder}: {text}."));
    }
    let (kind, fix) = match error {
        StartError::Internal { address, reason } => {
            let port = address
                .rsplit_once(':')
                .and_then(|(_, port)| port.parse().ok());
            let flag = "--internal HOST:PORT and in --cluster of every node";
            let (why, fix) = why_no_port(reason, port.unwrap_or(0), flag);
            return ProcessError::failed(format!(
                "cannot listen for the other nodes on {address}: {why}. {fix}."
            ));
        }
        StartError::DataDir(DataDirError::Foreign { .. }) => (
            ProcessErrorKind::Failed,
            "Choose an empty folder, or a folder of Highwater, with --data-dir",
        ),
        StartError::DataDir(DataDirError::Newer { .. }) => (
            ProcessErrorKind::Failed,
            "Start the newer release that wrote it, or choose another folder with --data-dir",
        ),
        StartError::DataDir(DataDirError::Damaged { .. }) => (
            ProcessErrorKind::Corrupt,
            "Restore the file from a copy; the logs beside it are untouched. A broker of a cluster can start with an empty \
             folder instead, and gets everything back from the others",
        ),
        StartError::DataDir(DataDirError::OtherNode { .. } | DataDirError::OtherCluster { .. }) => {
            (
                ProcessErrorKind::Failed,
                "Choose this broker's own folder with --data-dir, or its number with --node-id. A folder that was made by \
                 mistake, and holds no records, can be emptied",
            )
        }
        StartError::MetadataMissing { .. } => (ProcessErrorKind::Corrupt, "Nothing was changed"),
        StartError::Missed => (
            ProcessErrorKind::Failed,
            "Name them in --cluster, and this one gets everything back from them",
        ),
        StartError::Metadata(_) => (
            ProcessErrorKind::Corrupt,
            "If a newer release wrote it, start that one. A broker of a cluster gets everything back from the others \
             when it starts with an empty folder, and must never start with an older copy. For one that was always \
             alone, restore the file from a copy; the logs are untouched",
        ),
        StartError::DataDir(DataDirError::Disk(_)) | StartError::Disk(_) => (
            ProcessErrorKind::Failed,
            "Check the disk, and that this user may write the folder",
        ),
    };
    ProcessError {
        kind,
        message: format!("cannot start in {folder}: {error}. {fix}."),
    }
}
