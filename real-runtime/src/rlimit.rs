//! The process's resource limits.

/// The soft and hard limits of `resource`, such as `RLIMIT_NOFILE`; `None` if `getrlimit` fails.
pub(crate) fn limit_of(resource: libc::__rlimit_resource_t) -> Option<libc::rlimit> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: `limit` outlives the call, which fills it in.
    let requested = unsafe { libc::getrlimit(resource, &raw mut limit) };
    (requested == 0).then_some(limit)
}
