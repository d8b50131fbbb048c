//! The directory in which an export is written, and which is renamed once it is complete.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

use highwater_kafka_log::write::sync_dir;

use crate::command::failure::Failure;

const SUFFIX: &str = ".highwater-partial";

/// A locked directory next to the target. It is removed on drop, unless it was published. After
/// `kill -9` or a power loss it remains, and the next export to the same target replaces it.
pub(super) struct Staging {
    path: PathBuf,
    target: PathBuf,
    is_published: bool,
    _lock: File,
}

impl Staging {
    /// Creates the staging directory for `target`, which must be missing or empty, and outside the
    /// directories `sources`.
    pub(super) fn create(target: &Path, sources: &[PathBuf]) -> Result<Self, Failure> {
        let shown = target.display();
        let failed = |error| Failure::failed(format!("cannot create {shown}: {error}."));
        let target = resolve(target).map_err(failed)?;
        let contains_target =
            |dir: &PathBuf| fs::canonicalize(dir).is_ok_and(|dir| target.starts_with(dir));
        if sources.iter().any(contains_target) {
            return Err(Failure::usage(format!(
                "{shown} is inside a data directory. Choose another --kafka-log-dir."
            )));
        }
        if !is_replaceable(&target).map_err(failed)? {
            return Err(Failure::failed(format!(
                "{shown} is not empty, or is a mount point. Choose a new directory for \
                 --kafka-log-dir; the export has a script that installs it in a Kafka broker."
            )));
        }
        let mut path = target.clone().into_os_string();
        path.push(SUFFIX);
        let path = PathBuf::from(path);
        fs::create_dir_all(&path).map_err(failed)?;
        let lock = File::open(&path).map_err(failed)?;
        // Some network file systems cannot lock a directory.
        if matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
            let message = format!("another export to {shown} is running.");
            return Err(Failure::failed(message));
        }
        clear(&path).map_err(failed)?;
        Ok(Self {
            path,
            target,
            is_published: false,
            _lock: lock,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Durably renames the directory to the target. The caller has fsynced the files in it.
    pub(super) fn publish(mut self) -> Result<(), Failure> {
        sync_dir(&self.path)?;
        fs::rename(&self.path, &self.target).map_err(|error| {
            Failure::failed(format!("cannot create {}: {error}.", self.target.display()))
        })?;
        self.is_published = true;
        Ok(sync_dir(self.target.parent().unwrap_or(&self.target))?)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if !self.is_published {
            // The next export removes whatever is left.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// The absolute form of `path` without symbolic links. Its last components need not exist.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let path = path::absolute(path)?;
    match (fs::canonicalize(&path), path.parent(), path.file_name()) {
        (Err(error), Some(parent), Some(name)) if error.kind() == ErrorKind::NotFound => {
            Ok(resolve(parent)?.join(name))
        }
        (resolved, ..) => resolved,
    }
}

/// Whether a directory can be renamed to `target`.
fn is_replaceable(target: &Path) -> io::Result<bool> {
    let mut entries = match fs::read_dir(target) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(true),
        entries => entries?,
    };
    let is_mount_point = fs::metadata(target)?.dev() != fs::metadata(target.join(".."))?.dev();
    Ok(entries.next().is_none() && !is_mount_point)
}

/// Removes the contents of `dir`.
fn clear(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}
