//! Everything that differs between operating systems.
//!
//! `linux.rs` and `fallback.rs` define the same items. The second needs only POSIX, and is used on
//! macOS, and on Linux with the feature `fallbacks`.
//!
//! On macOS, neither `fsync` nor `O_DSYNC` flushes the drive's cache; only `F_FULLFSYNC` does. The
//! standard library uses it for `File::sync_all` and `File::sync_data`, so files and directories
//! must be synced with these two. For RocksDB, see `.cargo/config.toml`.

#[cfg(all(target_os = "linux", not(feature = "fallbacks")))]
#[path = "linux.rs"]
mod system;
#[cfg(any(not(target_os = "linux"), feature = "fallbacks"))]
#[path = "fallback.rs"]
mod system;

use std::ffi::CStr;

pub use system::*;

/// The type of `RLIMIT_NOFILE` and the other resources.
#[cfg(target_env = "gnu")]
pub type Resource = libc::__rlimit_resource_t;
/// The type of `RLIMIT_NOFILE` and the other resources.
#[cfg(not(target_env = "gnu"))]
pub type Resource = libc::c_int;

/// The resident memory of this process in bytes; `None` where it is unknown.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResidentMemory {
    /// Including mapped files.
    pub total: Option<u64>,
    /// Without mapped files.
    pub anonymous: Option<u64>,
}

/// The physical memory in bytes; 0 if it is unknown.
#[must_use]
pub fn physical_memory() -> u64 {
    // SAFETY: `sysconf` has no preconditions.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages).unwrap_or(0) * page_bytes() as u64
}

/// The host name, unless it is empty or unknown.
#[must_use]
pub fn host_name() -> Option<String> {
    let mut name = [0_u8; 256];
    // SAFETY: the call writes at most `name.len()` bytes.
    let result = unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) };
    let name = CStr::from_bytes_until_nul(&name).ok()?.to_str().ok()?;
    (result == 0 && !name.is_empty()).then(|| name.to_owned())
}

/// The page size: 4 KiB on x86-64, and 4, 16 or 64 KiB on arm64.
pub(crate) fn page_bytes() -> usize {
    // SAFETY: `sysconf` has no preconditions.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    usize::try_from(bytes).expect("the page size is positive")
}
