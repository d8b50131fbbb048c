//! The lock that restricts a data directory to one broker at a time.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process;

use super::META_FILE;
use super::error::OpenError;

/// The name of the lock file. It is hidden from the engine's directory listings.
pub(super) const NAME: &str = "LOCK";

/// An exclusive lock on a data directory, held until drop. The kernel releases it however the
/// process dies. The lock file is left in place in an initialised data directory, and after a kill.
pub(super) struct DirectoryLock {
    directory: PathBuf,
    file: File,
    /// The directory itself is locked too: an operator may remove a lock file whose pid looks
    /// stale, such as the pid of a process in another container.
    inode: Option<File>,
    /// Whether this process created the lock file and the directory. If so, they are removed on
    /// drop unless the directory was initialised as a data directory.
    created_file: bool,
    created_directory: bool,
}

impl DirectoryLock {
    /// Locks `dir`, creating it if it is missing, and writes this process's pid to the lock
    /// file.
    ///
    /// # Errors
    /// [`OpenError::Locked`] with the pid of the lock holder.
    pub(super) fn take(dir: &Path) -> Result<Self, OpenError> {
        let failed = |error: io::Error| OpenError::new(dir, &error);
        let made_dir = !dir.exists();
        fs::create_dir_all(dir).map_err(failed)?;
        let path = dir.join(NAME);
        let inode = File::open(dir).map_err(failed)?;
        let inode_lock = match inode.try_lock() {
            Ok(()) => Some(inode),
            Err(TryLockError::WouldBlock) => {
                let pid = File::open(&path).map_or_else(|_| "?".to_owned(), holder);
                let dir = dir.to_owned();
                return Err(OpenError::Locked {
                    directory: dir,
                    pid,
                });
            }
            // Some network file systems can lock only regular files.
            Err(TryLockError::Error(_)) => None,
        };
        let (mut file, made_file) = loop {
            let (file, is_new) = open(&path).map_err(failed)?;
            match file.try_lock() {
                // The previous holder may have removed the file since it was opened here, in which
                // case the next process would lock a different file.
                Ok(()) if is_at(&file, &path) => break (file, is_new),
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => {
                    return Err(OpenError::Locked {
                        directory: dir.to_owned(),
                        pid: holder(file),
                    });
                }
                Err(TryLockError::Error(error)) => return Err(failed(error)),
            }
        };
        // The pid is only for messages: startup on a full disk must succeed without it.
        let _ = file
            .set_len(0)
            .and_then(|()| file.rewind())
            .and_then(|()| writeln!(file, "{}", process::id()));
        Ok(Self {
            directory: dir.to_owned(),
            file,
            inode: inode_lock,
            created_file: made_file,
            created_directory: made_dir,
        })
    }

    /// Restores the directory's original state if it was never initialised as a data directory. The
    /// lock file is removed while it is still locked.
    fn remove_if_uninitialised(&self) {
        let path = self.directory.join(NAME);
        let is_ours = self.created_file && is_at(&self.file, &path);
        if !is_ours || self.directory.join(META_FILE).exists() {
            return;
        }
        // Failures are harmless. A non-empty directory is not removed.
        let _ = fs::remove_file(path);
        if self.created_directory {
            let _ = fs::remove_dir(&self.directory);
        }
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        self.remove_if_uninitialised();
        // Closing is not enough: a child process that another thread is starting has copies of the
        // descriptors until it calls exec, and they would keep the locks.
        let _ = self.file.unlock();
        let _ = self.inode.as_ref().map(File::unlock);
    }
}

/// Opens the lock file and returns whether it was created.
fn open(path: &Path) -> io::Result<(File, bool)> {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    match options.clone().create_new(true).open(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {
            let file = options.create(true).truncate(false).open(path)?;
            Ok((file, false))
        }
        created => Ok((created?, true)),
    }
}

/// Whether `path` still refers to `file`.
fn is_at(file: &File, path: &Path) -> bool {
    let inode = |facts: fs::Metadata| (facts.dev(), facts.ino());
    match (file.metadata(), fs::metadata(path)) {
        (Ok(file), Ok(there)) => inode(file) == inode(there),
        _ => false,
    }
}

/// The pid stored in the lock file, for messages only; `?` if it cannot be read.
fn holder(file: File) -> String {
    let mut pid = String::new();
    let _ = file.take(32).read_to_string(&mut pid);
    match pid.trim() {
        "" => "?".to_owned(),
        pid => pid.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uninitialised_directory_is_restored_on_drop() {
        let world = tempfile::tempdir().expect("a temporary directory");
        let new = world.path().join("new");
        drop(DirectoryLock::take(&new).expect("the directory is not locked"));
        assert!(!new.exists());
        drop(DirectoryLock::take(world.path()).expect("the directory is not locked"));
        assert!(!world.path().join(NAME).exists());
        fs::write(world.path().join(NAME), "theirs").expect("the file is writable");
        drop(DirectoryLock::take(world.path()).expect("the directory is not locked"));
        assert!(
            world.path().join(NAME).exists(),
            "another process created the lock file"
        );
    }

    #[test]
    fn a_data_dir_keeps_its_lock_file() {
        let world = tempfile::tempdir().expect("a temporary directory");
        let lock = DirectoryLock::take(world.path()).expect("the directory is not locked");
        fs::write(world.path().join(META_FILE), "").expect("the file is writable");
        drop(lock);
        assert!(world.path().join(NAME).exists());
    }

    #[test]
    fn a_directory_stays_locked_after_its_lock_file_is_removed() {
        let world = tempfile::tempdir().expect("a temporary directory");
        let lock = DirectoryLock::take(world.path()).expect("the directory is not locked");
        fs::remove_file(world.path().join(NAME)).expect("the file exists");
        assert!(DirectoryLock::take(world.path()).is_err());
        drop(lock);
        assert!(DirectoryLock::take(world.path()).is_ok());
    }

    #[test]
    fn drop_releases_the_lock_while_a_child_process_has_its_descriptors() {
        for is_initialised in [false, true] {
            let world = tempfile::tempdir().expect("a temporary directory");
            let lock = DirectoryLock::take(world.path()).expect("the directory is not locked");
            if is_initialised {
                fs::write(world.path().join(META_FILE), "").expect("the file is writable");
            }
            // `dup` shares the open file description, and so the lock, as `fork` does.
            let duplicate = |file: &File| file.try_clone().expect("a free descriptor");
            let _inherited = (duplicate(&lock.file), lock.inode.as_ref().map(duplicate));
            drop(lock);
            assert!(DirectoryLock::take(world.path()).is_ok());
        }
    }

    #[test]
    fn the_lock_stays_exclusive_while_holders_remove_the_lock_file() {
        let world = tempfile::tempdir().expect("a temporary directory");
        let holders = std::sync::atomic::AtomicU32::new(0);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for _ in 0..500 {
                        let Ok(lock) = DirectoryLock::take(world.path()) else {
                            continue;
                        };
                        let before = holders.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
                        assert_eq!(before, 0, "two threads hold the lock");
                        std::thread::yield_now();
                        holders.fetch_sub(1, std::sync::atomic::Ordering::SeqCst);
                        drop(lock);
                    }
                });
            }
        });
    }
}
