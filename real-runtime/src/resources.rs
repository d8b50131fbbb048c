//! The process's resource limits and CPU usage.

use std::time::Duration;

use crate::os;

/// The soft limit on file descriptors; `None` if it cannot be read.
#[must_use]
pub fn open_files_limit() -> Option<u64> {
    limit_of(libc::RLIMIT_NOFILE).map(|limit| limit.rlim_cur)
}

/// Raises the soft limit on file descriptors to the hard limit, for connections and segments. Call
/// it before the first data directory is opened, when the descriptors are divided.
pub fn raise_open_files_limit() {
    let Some(mut limit) = limit_of(libc::RLIMIT_NOFILE) else {
        return;
    };
    let wanted = os::OPEN_FILES_MAX.map_or(limit.rlim_max, |max| max.min(limit.rlim_max));
    limit.rlim_cur = limit.rlim_cur.max(wanted);
    // SAFETY: `limit` outlives the call, which only reads it. On failure the old limit stays.
    let _ = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) };
}

/// The user and system CPU time of the process; `None` if it cannot be read.
#[must_use]
pub fn cpu_time() -> Option<Duration> {
    let mut cpu = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `cpu` outlives the call, which fills it in.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut cpu) };
    (result == 0).then(|| Duration::new(cpu.tv_sec as u64, cpu.tv_nsec as u32))
}

/// The soft and hard limits of `resource`, such as `RLIMIT_NOFILE`; `None` if `getrlimit` fails.
pub(crate) fn limit_of(resource: os::Resource) -> Option<libc::rlimit> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: `limit` outlives the call, which fills it in.
    let requested = unsafe { libc::getrlimit(resource, &raw mut limit) };
    (requested == 0).then_some(limit)
}
