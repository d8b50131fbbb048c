//! Atomic replacement of small files: a crash leaves either the old or the new content.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, PoisonError};

/// The files currently being replaced. Publishes of the same file are serialised, because they
/// share a temporary file.
#[derive(Default)]
pub(super) struct Publishing {
    busy: Mutex<BTreeSet<PathBuf>>,
    done: Condvar,
}

impl Publishing {
    /// Writes `content` to a temporary file next to `path`, fsyncs it, renames it to `path` and
    /// fsyncs the directory. Blocks on the device: never call this on a core.
    pub(super) fn publish(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let turn = self.lock_path(path);
        let mut beside = path.as_os_str().to_owned();
        beside.push(".tmp");
        let beside = Path::new(&beside);
        let written = write_durably(beside, content).and_then(|()| fs::rename(beside, path));
        if let Err(error) = written {
            // Frees the space. If that fails, the next publish overwrites the file.
            let _ = fs::remove_file(beside);
            return Err(error);
        }
        let dir = path.parent().expect("a file is in a directory");
        File::open(dir)?.sync_all()?;
        drop(turn);
        Ok(())
    }

    fn lock_path<'a>(&'a self, path: &Path) -> PathGuard<'a> {
        let mut busy = self.busy.lock().unwrap_or_else(PoisonError::into_inner);
        while busy.contains(path) {
            busy = self.done.wait(busy).unwrap_or_else(PoisonError::into_inner);
        }
        busy.insert(path.to_owned());
        PathGuard {
            publishing: self,
            path: path.to_owned(),
        }
    }
}

struct PathGuard<'a> {
    publishing: &'a Publishing,
    path: PathBuf,
}

impl Drop for PathGuard<'_> {
    fn drop(&mut self) {
        let busy = self.publishing.busy.lock();
        busy.unwrap_or_else(PoisonError::into_inner)
            .remove(&self.path);
        self.publishing.done.notify_all();
    }
}

fn write_durably(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(content)?;
    file.sync_all()
}
