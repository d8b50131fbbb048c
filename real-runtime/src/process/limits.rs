//! The process's file descriptor limit and host name.

use std::fs;

use crate::rlimit::limit_of;

/// Raises the soft limit on file descriptors to the hard limit, for connections and segments.
pub(super) fn raise_open_files() {
    let Some(mut limit) = limit_of(libc::RLIMIT_NOFILE) else {
        return;
    };
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: `limit` outlives the call, which only reads it. On failure the old limit stays.
    let _ = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) };
}

/// This machine's host name, to advertise to remote clients.
pub(super) fn host_name() -> String {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match name.trim() {
        "" => "localhost".to_owned(),
        name => name.to_owned(),
    }
}
