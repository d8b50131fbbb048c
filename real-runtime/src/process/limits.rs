//! What the system gives this process: file descriptors, and a host name.

use std::fs;

use crate::rlimit::limit_of;

/// Asks for as many file descriptors as the system allows: connections and segments need them.
pub(super) fn raise_open_files() {
    let Some(mut limit) = limit_of(libc::RLIMIT_NOFILE) else {
        return;
    };
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: the call reads the struct, which lives through it. A refusal keeps the old limit.
    let _ = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) };
}

/// This machine's name, for clients on other machines.
pub(super) fn host_name() -> String {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    match name.trim() {
        "" => "localhost".to_owned(),
        name => name.to_owned(),
    }
}
