//! An object store in a directory, which several processes and machines may share.

use std::fs::{self, DirBuilder, DirEntry, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use highwater_runtime::ObjectErrorKind;

use super::{Outcome, Store, download, rejected};
use crate::runtime::os_random;

const TEMPORARY_PREFIX: &str = ".highwater-tmp-";
/// A temporary file of this age was left by a crash. Listing its directory removes it.
const TEMPORARY_AGE_MAX: Duration = Duration::from_secs(3600);
const CREATE_ATTEMPTS: usize = 100;

/// Each object is a file. Subdirectories exist only while they have objects.
pub(super) struct Directory {
    /// Never created, so that a missing mount is an error and not an empty store.
    pub(super) root: PathBuf,
    pub(super) data_dir: Option<PathBuf>,
}

impl Store for Directory {
    fn put(&self, key: &str, parts: &[Bytes]) -> Outcome<()> {
        self.write(key, |file| {
            parts.iter().try_for_each(|part| file.write_all(part))
        })
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> Outcome<Bytes> {
        let (mut file, range) = (self.open(key)?, range.unwrap_or(0..u64::MAX));
        let end = file.metadata().map_err(failure)?.len().min(range.end);
        let start = file
            .seek(SeekFrom::Start(range.start.min(end)))
            .map_err(failure)?;
        let len = end - start;
        download::read_to_end(file.take(len), len as usize).map_err(failure)
    }

    fn list(&self, dir: &str) -> Outcome<Vec<(String, u64)>> {
        let (dir, mut names) = (self.path(dir)?, Vec::new());
        for entry in self.if_exists(fs::read_dir(&dir))?.into_iter().flatten() {
            let entry = entry.map_err(failure)?;
            match entry.file_name().to_str() {
                Some(name) if name.starts_with(TEMPORARY_PREFIX) => remove_if_stale(&entry),
                Some("lost+found") | None => {}
                Some(name) => {
                    names.push((name.to_owned(), entry.metadata().map_or(0, |it| it.len())))
                }
            }
        }
        if names.is_empty() {
            self.remove_empty(&dir);
        }
        Ok(names)
    }

    fn copy(&self, from: &str, to: &str) -> Outcome<()> {
        let mut source = self.open(from)?;
        self.write(to, |file| io::copy(&mut source, file).map(drop))
    }

    fn delete(&self, key: &str) -> Outcome<()> {
        let mut path = self.path(key)?;
        self.if_exists(fs::remove_file(&path))?;
        path.pop();
        self.remove_empty(&path);
        // A deleted backup must not reappear after its chunks are gone.
        self.sync_directories(&path)
    }
}

impl Directory {
    fn path(&self, key: &str) -> Outcome<PathBuf> {
        self.check_root()?;
        if Path::new(key)
            .components()
            .all(|it| matches!(it, Component::Normal(_)))
        {
            Ok(self.root.join(key))
        } else {
            Err(rejected("the key leads out of the store"))
        }
    }

    fn check_root(&self) -> Outcome<()> {
        let root = match self.root.canonicalize() {
            Ok(root) if root.is_dir() => root,
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(failure(error)),
            _ => {
                let root = self.root.display();
                return Err(rejected(format!(
                    "the directory {root} does not exist; create it, or mount its volume"
                )));
            }
        };
        let data_dir = self.data_dir.as_ref().and_then(|it| it.canonicalize().ok());
        if data_dir.is_some_and(|it| root.starts_with(it)) {
            return Err(rejected(
                "the store is inside the data directory; choose a directory on another volume",
            ));
        }
        Ok(())
    }

    /// `None` if a file is missing although the root is still there.
    fn if_exists<T>(&self, result: io::Result<T>) -> Outcome<Option<T>> {
        match result {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                self.check_root().map(|()| None)
            }
            other => other.map(Some).map_err(failure),
        }
    }

    fn open(&self, key: &str) -> Outcome<File> {
        self.if_exists(File::open(self.path(key)?))?
            .ok_or(ObjectErrorKind::NotFound)
    }

    fn write(&self, key: &str, fill: impl FnOnce(&mut File) -> io::Result<()>) -> Outcome<()> {
        let path = self.path(key)?;
        let dir = path.parent().unwrap_or(&self.root);
        let nonce = u64::from_ne_bytes(os_random().map_err(failure)?);
        let temporary = dir.join(format!("{TEMPORARY_PREFIX}{nonce:016x}"));
        let written = self.create(&temporary).and_then(|mut file| {
            fill(&mut file)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)
        });
        if let Err(error) = written {
            let _ = fs::remove_file(&temporary);
            self.remove_empty(dir);
            return Err(failure(error));
        }
        self.sync_directories(dir)
    }

    /// Creates a file and its directories, which another client may remove until the file exists.
    fn create(&self, path: &Path) -> io::Result<File> {
        for _ in 0..CREATE_ATTEMPTS {
            match File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(path)
            {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                other => return other,
            }
            for dir in Vec::from_iter(self.below_root(path).skip(1)).iter().rev() {
                if let Err(error) = DirBuilder::new().mode(0o700).create(dir)
                    && !matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound)
                {
                    return Err(error);
                }
            }
        }
        Err(ErrorKind::NotFound.into())
    }

    /// Includes all ancestors: another client may have created one, and not fsynced it yet.
    fn sync_directories(&self, dir: &Path) -> Outcome<()> {
        for dir in self.below_root(dir).chain([&*self.root]) {
            self.if_exists(File::open(dir).and_then(|it| it.sync_all()))?;
        }
        Ok(())
    }

    fn remove_empty(&self, dir: &Path) {
        let _ = self.below_root(dir).try_for_each(fs::remove_dir);
    }

    /// `path` and its ancestors that are inside the root.
    fn below_root<'a>(&self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        path.ancestors()
            .take_while(|it| it.starts_with(&self.root) && *it != self.root)
    }
}

fn remove_if_stale(entry: &DirEntry) {
    let modified = entry.metadata().and_then(|it| it.modified());
    if modified.is_ok_and(|it| it.elapsed().is_ok_and(|age| age > TEMPORARY_AGE_MAX)) {
        let _ = fs::remove_file(entry.path());
    }
}

fn failure(error: io::Error) -> ObjectErrorKind {
    match error.kind() {
        ErrorKind::PermissionDenied => {
            rejected("permission denied; make this user the owner of the directory")
        }
        ErrorKind::ReadOnlyFilesystem => rejected(
            "the file system is read-only; mount it for writing, and under systemd add the directory to ReadWritePaths",
        ),
        _ => ObjectErrorKind::Unavailable(format!("{error}; check the volume of the store")),
    }
}
