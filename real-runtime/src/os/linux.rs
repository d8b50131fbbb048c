//! The system calls and the files of `/proc` that only Linux has.

mod cgroup;

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use memmap2::{Advice, MmapRaw};

use super::{ResidentMemory, page_bytes};
pub use cgroup::container_memory;

/// A monotonic clock that keeps running while the machine is suspended.
pub(crate) const BOOT_CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;

/// The highest soft limit on file descriptors to ask for, whatever the hard limit.
pub(crate) const OPEN_FILES_MAX: Option<u64> = None;

/// Opens a file for [`write_durably`], with `O_DIRECT` if the file system supports it.
pub(crate) fn open_direct(options: &OpenOptions, path: &Path) -> io::Result<File> {
    let open = |flags| options.clone().custom_flags(flags).open(path);
    match open(libc::O_DSYNC | libc::O_DIRECT) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => open(libc::O_DSYNC),
        opened => opened,
    }
}

/// Writes to a file from [`open_direct`], and returns when the bytes are durable.
pub(crate) fn write_durably(file: &File, bytes: &[u8], position: u64) -> io::Result<()> {
    file.write_all_at(bytes, position)
}

/// Submits the dirty pages of `range` to the device.
///
/// Without a `WAIT` flag, `sync_file_range` does not consume the file's writeback error, so the
/// next fsync still reports a write that fails later.
pub(crate) fn start_writeback(file: &File, range: Range<u64>) -> io::Result<()> {
    sync_range(file, range, libc::SYNC_FILE_RANGE_WRITE)
}

/// Waits until the device has completed the submitted writes of `range`.
///
/// Waiting consumes the writeback error of the open file description that it uses, and a
/// concurrent fsync would then succeed. So it uses one of its own, or does not wait.
pub(crate) fn await_writeback(file: &File, range: Range<u64>) -> io::Result<()> {
    match File::open(format!("/proc/self/fd/{}", file.as_raw_fd())) {
        Ok(own) => sync_range(&own, range, libc::SYNC_FILE_RANGE_WAIT_BEFORE),
        Err(_) => Ok(()),
    }
}

fn sync_range(file: &File, range: Range<u64>, flags: libc::c_uint) -> io::Result<()> {
    let [start, len] = [range.start, range.end - range.start].map(u64::cast_signed);
    // SAFETY: a plain system call on a descriptor that `file` keeps open.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), start, len, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Makes all changes to the file system of `file` durable.
pub(crate) fn sync_file_system(file: &File) -> io::Result<()> {
    // SAFETY: a plain system call on a descriptor that `file` keeps open.
    match unsafe { libc::syncfs(file.as_raw_fd()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Whether any process has opened `file` too. Only then is a write lease denied. Source: fcntl(2).
pub(crate) fn is_open_elsewhere(file: &File) -> io::Result<bool> {
    const F_SETSIG: libc::c_int = 10;

    // SAFETY: these commands take an integer, and `file` keeps the descriptor open.
    let set = |command, value: libc::c_int| match unsafe {
        libc::fcntl(file.as_raw_fd(), command, value)
    } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    };
    // An open during the lease sends a signal. SIGURG is ignored, whereas SIGIO ends the process.
    set(F_SETSIG, libc::SIGURG)?;
    match set(libc::F_SETLEASE, libc::F_WRLCK) {
        Ok(()) => set(libc::F_SETLEASE, libc::F_UNLCK).map(|()| false),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(true),
        Err(error) => Err(error),
    }
}

/// Starts to read `range` into the page cache. Errors are ignored.
pub(crate) fn read_ahead(file: &File, range: Range<u64>) {
    /// The kernel caps each request at the device's window, whose default is at least this.
    const STEP_BYTES: usize = 128 * 1024;

    for at in range.clone().step_by(STEP_BYTES) {
        let len = (range.end - at).min(STEP_BYTES as u64) as usize;
        // SAFETY: a plain system call on a descriptor that `file` keeps open.
        unsafe { libc::readahead(file.as_raw_fd(), at.cast_signed(), len) };
    }
}

/// Waits until `range` of a mapped file is in the page cache. Fails where an access to the map
/// would raise SIGBUS.
pub(crate) fn populate(
    map: &MmapRaw,
    range: Range<usize>,
    _file: impl FnOnce() -> io::Result<Arc<File>>,
) -> io::Result<()> {
    match map.advise_range(Advice::PopulateRead, range.start, range.len()) {
        // Kernels before 5.14 lack MADV_POPULATE_READ: pages are faulted in on first access.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
        result => result,
    }
}

/// Makes page faults in `map` read huge pages of 2 MiB. Errors are ignored.
pub(crate) fn prefer_huge_pages(map: &MmapRaw) {
    // With pages of 16 or 64 KiB, a huge page has 32 or 512 MiB: too much to read for one fault.
    if page_bytes() == 4096 {
        let _ = map.advise(Advice::HugePage);
    }
}

/// Returns the free pages of the heap to the kernel.
pub(crate) fn trim_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` is thread-safe, and releases only pages of free chunks.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Gives each allocation above `bytes` a mapping of its own. Source: mallopt(3).
pub(crate) fn map_blocks_above(bytes: usize) {
    let bytes = libc::c_int::try_from(bytes).expect("glibc accepts up to 32 MiB");
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` takes the allocator's lock, and only sets a parameter.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, bytes);
        // The first call has also ended the adjustment of this threshold to twice that one.
        libc::mallopt(libc::M_TRIM_THRESHOLD, 2 * bytes);
    }
    #[cfg(not(target_env = "gnu"))]
    let _ = bytes;
}

/// The first 64 of the 128 random bits that identify this boot. Source: random(4).
pub(crate) fn boot_id() -> Option<u64> {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    u64::from_str_radix(id.replace('-', "").get(..16)?, 16).ok()
}

/// The number of memory maps that a process may have.
pub(crate) fn maps_max() -> Option<u64> {
    let text = fs::read_to_string("/proc/sys/vm/max_map_count").ok()?;
    text.trim().parse().ok()
}

/// The resident memory of this process.
#[must_use]
pub fn resident_memory() -> ResidentMemory {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bytes = |field| {
        let value = status.lines().find_map(|line| line.strip_prefix(field))?;
        Some(value.split_whitespace().next()?.parse::<u64>().ok()? << 10)
    };
    ResidentMemory {
        total: bytes("VmRSS:"),
        anonymous: bytes("RssAnon:"),
    }
}

/// The number of open file descriptors of this process.
#[must_use]
pub fn descriptor_count() -> Option<u64> {
    const DIR: &str = "/proc/self/fd";
    // Since Linux 6.2 the directory's size is the number, which saves listing every connection.
    match fs::metadata(DIR).ok()?.len() {
        0 => Some(fs::read_dir(DIR).ok()?.count() as u64),
        count => Some(count),
    }
}

/// The address in systemd's `NOTIFY_SOCKET`: a path, or `@` and an abstract name.
///
/// # Errors
/// If the value is too long for a socket address.
pub fn notify_address(value: &OsStr) -> io::Result<SocketAddr> {
    match value.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(value),
    }
}
