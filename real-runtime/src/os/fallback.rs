//! The items of `linux.rs`, which documents them, for any POSIX system: as durable, but slower.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use memmap2::MmapRaw;

use super::ResidentMemory;

/// On macOS, both monotonic clocks run during sleep, and only this one counts nanoseconds.
#[cfg(target_os = "macos")]
pub(crate) const BOOT_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_RAW;
#[cfg(not(target_os = "macos"))]
pub(crate) const BOOT_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC;

/// `OPEN_MAX` of macOS, which reports an infinite hard limit but does not grant it.
pub(crate) const OPEN_FILES_MAX: Option<u64> = Some(10_240);

pub(crate) fn open_direct(options: &OpenOptions, path: &Path) -> io::Result<File> {
    options.open(path)
}

pub(crate) fn write_durably(file: &File, bytes: &[u8], position: u64) -> io::Result<()> {
    file.write_all_at(bytes, position)?;
    file.sync_data()
}

/// Leaves the pages to the kernel, or to the next fsync.
pub(crate) fn start_writeback(_: &File, _: Range<u64>) -> io::Result<()> {
    Ok(())
}

pub(crate) fn await_writeback(_: &File, _: Range<u64>) -> io::Result<()> {
    Ok(())
}

pub(crate) fn sync_file_system(_: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Unknown, so a removed file is freed in one step.
pub(crate) fn is_open_elsewhere(_: &File) -> io::Result<bool> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The reads of [`populate`] trigger the kernel's own readahead.
pub(crate) fn read_ahead(_: &File, _: Range<u64>) {}

/// Reads the range, and discards the bytes.
pub(crate) fn populate(
    _: &MmapRaw,
    range: Range<usize>,
    file: impl FnOnce() -> io::Result<Arc<File>>,
) -> io::Result<()> {
    const STEP_BYTES: usize = 128 * 1024;

    let file = file()?;
    let mut buffer = vec![0; range.len().min(STEP_BYTES)];
    for at in range.clone().step_by(STEP_BYTES) {
        let len = (range.end - at).min(STEP_BYTES);
        file.read_exact_at(&mut buffer[..len], at as u64)?;
    }
    Ok(())
}

pub(crate) fn prefer_huge_pages(_: &MmapRaw) {}

pub(crate) fn trim_heap() {}

/// The system's allocator has no such setting.
pub(crate) fn map_blocks_above(_bytes: usize) {}

/// Unknown, so a broker recovers from a kill as it does from a power loss.
pub(crate) fn boot_id() -> Option<u64> {
    None
}

pub(crate) fn maps_max() -> Option<u64> {
    None
}

/// The memory limit of the container, which is unknown.
#[must_use]
pub fn container_memory() -> Option<u64> {
    None
}

/// The resident memory of this process, which is unknown.
#[must_use]
pub fn resident_memory() -> ResidentMemory {
    ResidentMemory::default()
}

/// The number of open file descriptors of this process.
#[must_use]
pub fn descriptor_count() -> Option<u64> {
    Some(fs::read_dir("/dev/fd").ok()?.count() as u64)
}

/// The address in a service manager's `NOTIFY_SOCKET`, which is a path.
///
/// # Errors
/// If the value is too long for a socket address.
pub fn notify_address(value: &OsStr) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(value)
}
