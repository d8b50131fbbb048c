//! What an import asks the operating system: files, users, and whether mosquitto is running.

use std::ffi::CString;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::{Ipv6Addr, TcpListener};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;

use highwater_mosquitto::{Files, Plan};

use crate::ToolError;

/// The real file system. Nothing is opened for writing.
pub struct HostFiles;

impl Files for HostFiles {
    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        fs::read(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().display().to_string());
        fs::read_dir(path)?.map(name).collect()
    }
}

/// The user who runs the broker, with its primary group.
#[derive(Clone, Copy, Debug)]
pub struct Owner {
    uid: u32,
    pub(super) gid: u32,
}

impl Owner {
    /// The user `name`, if it exists. No other thread may look up a user meanwhile.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let name = CString::new(name).ok()?;
        // SAFETY: the name ends with NUL, and the entry is copied before the next lookup.
        let entry = unsafe { libc::getpwnam(name.as_ptr()).as_ref()? };
        Some(Self {
            uid: entry.pw_uid,
            gid: entry.pw_gid,
        })
    }

    /// Whether this process may give files to another user.
    #[must_use]
    pub fn can_be_set() -> bool {
        // SAFETY: `geteuid` has no preconditions.
        unsafe { libc::geteuid() == 0 }
    }

    /// Makes this user the owner of `path` and of everything below it.
    pub(super) fn take_tree(&self, path: &Path) -> Result<(), ToolError> {
        let failed = |error| {
            ToolError::failed(format!(
                "cannot change the owner of {}: {error}.",
                path.display()
            ))
        };
        self.take(&path.canonicalize().map_err(failed)?)
            .map_err(failed)
    }

    fn take(&self, path: &Path) -> io::Result<()> {
        if fs::symlink_metadata(path)?.is_dir() {
            for entry in fs::read_dir(path)? {
                self.take(&entry?.path())?;
            }
        }
        lchown(path, Some(self.uid), Some(self.gid))
    }
}

/// Whether a listener can have an IPv6 address.
#[must_use]
pub fn has_ipv6() -> bool {
    TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

/// A sign, as a clause, that the mosquitto with the configuration file `config` is running.
#[must_use]
pub fn find_running(plan: &Plan<'_>, config: &Path) -> Option<String> {
    let by_pid_file = || {
        let path = plan.pid_file.as_ref()?;
        let text = String::from_utf8(HostFiles.read(path).ok()?).ok()?;
        let pid: u32 = text.trim().parse().ok()?;
        is_mosquitto(pid).then(|| format!("{path} names its process {pid}"))
    };
    let by_process = || {
        let names = HostFiles.list("/proc").ok()?;
        let mut pids = names.iter().filter_map(|name| name.parse().ok());
        let pid = pids.find(|pid| is_mosquitto(*pid) && has_config(*pid, config) == Some(true))?;
        Some(format!("process {pid} has this configuration file"))
    };
    let by_port = || {
        let is_in_use = |address: &&String| {
            TcpListener::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        };
        let address = plan.addresses.iter().find(is_in_use)?;
        Some(format!("it or another program listens on {address}"))
    };
    by_pid_file().or_else(by_process).or_else(by_port)
}

/// A process that has exited, but was not yet reaped, has no command line.
fn is_mosquitto(pid: u32) -> bool {
    let read = |name| fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default();
    read("comm") == b"mosquitto\n" && !read("cmdline").is_empty()
}

/// Whether the process was started with the file `config`, which may have another path in a container.
fn has_config(pid: u32, config: &Path) -> Option<bool> {
    let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
    let mut words = command
        .split('\0')
        .skip_while(|word| !matches!(*word, "-c" | "--config-file"));
    let path = words.nth(1)?;
    let base = if path.starts_with('/') { "root" } else { "cwd" };
    let theirs = fs::metadata(format!("/proc/{pid}/{base}/{path}")).or_else(|_| fs::metadata(path));
    let (theirs, ours) = (theirs.ok()?, fs::metadata(config).ok()?);
    Some((theirs.dev(), theirs.ino()) == (ours.dev(), ours.ino()))
}
