//! The [`Disk`] implementation: a data directory on a real file system.
//!
//! Reads and appends only touch the page cache and run on the calling thread. Operations that wait
//! for the device (fsyncs, publishes, prefetches) run on [`Blocking`] pools.

mod descriptor;
mod direct;
pub(crate) mod error;
mod file;
mod files;
mod location;
mod lock;
mod map;
mod permissions;
mod publish;
mod trash;
mod unmapper;
mod writeback;

use std::os::unix::fs::DirBuilderExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use highwater_log::{DataDirError, PAGE_CACHE_TRUST_FILE, stored_node_id};
use highwater_runtime::{
    DirEntry, DirectFile, DiskBackend, DiskError, DiskErrorKind, DiskFuture, File, Volume,
};
use highwater_types::LevelRange;

use crate::blocking::{Blocking, JobLost};
use crate::os;

pub use error::OpenError;
pub use file::RealFile;
pub use permissions::{PRIVATE_MODE, make_private};

use descriptor::{Descriptor, DescriptorCache, PROCESS_CACHE};
use error::disk_error;
use file::FileInner;
use files::{OpenFiles, Removed};
use lock::DirectoryLock;
use publish::Publishing;
use trash::Trash;
use writeback::Writeback;

/// The file that marks a directory as the data directory of one broker.
pub const META_FILE: &str = "highwater.meta";

/// Maximum concurrent prefetches. Each issues reads for its whole range at once.
const READERS_MAX: usize = 4;

/// Maximum concurrent fsyncs of the metadata quorum.
const QUORUM_MAX: usize = 2;

/// Maximum concurrent direct writes: a commit of the journal, and its background work.
const DIRECT_MAX: usize = 2;

/// A data directory. Clones share it; it stays locked until the last clone and file are dropped.
#[derive(Clone)]
pub struct RealDisk {
    inner: Arc<Inner>,
}

struct Inner {
    root: PathBuf,
    files: Arc<OpenFiles>,
    descriptors: Arc<DescriptorCache>,
    pool: Blocking,
    /// Runs the metadata quorum's syncs: elections must not queue behind the syncs of a thousand
    /// partitions.
    quorum: Blocking,
    /// Runs the writes of direct files.
    direct: Blocking,
    /// Closes removed files.
    closer: Blocking,
    writeback: Writeback,
    /// Runs prefetches. Acknowledgements wait for fsyncs, so fsyncs must not queue behind reads.
    readers: Blocking,
    publishing: Arc<Publishing>,
    /// `None` if the directory was opened read-only, as is the lock, which is dropped after it.
    trash: Option<Trash>,
    lock: Option<DirectoryLock>,
}

impl RealDisk {
    /// Opens and locks the data directory `root`, creating it if it is missing. If it is never
    /// initialised as a data directory, its original content is restored. It becomes private to its
    /// owner: see [`make_private`].
    ///
    /// # Errors
    /// [`OpenError::Locked`] with the pid of the lock holder. Other errors need operator action.
    pub fn open(root: &Path) -> Result<Self, OpenError> {
        Self::open_with_levels(root, LevelRange::RELEASED)
    }

    /// Like [`RealDisk::open`], for a broker that supports the cluster levels `supported`.
    ///
    /// # Errors
    /// As [`RealDisk::open`].
    pub fn open_with_levels(root: &Path, supported: LevelRange) -> Result<Self, OpenError> {
        reject_other_release(root, supported)?;
        reject_kafka_directory(root)?;
        let lock = DirectoryLock::take(root)?;
        if permissions::is_dedicated(root) {
            make_private(root);
        }
        Ok(Self::over(root, Some(lock), Arc::clone(&PROCESS_CACHE)))
    }

    /// Opens the data directory `root` read-only and without locking it, so a broker may be running
    /// on it. Every modification fails with `ReadOnly`.
    ///
    /// # Errors
    /// If the directory does not exist, is not readable, or has an unsupported cluster level.
    pub fn open_read_only(root: &Path) -> Result<Self, OpenError> {
        fs::read_dir(root).map_err(|error| OpenError::new(root, &error))?;
        reject_other_release(root, LevelRange::RELEASED)?;
        if !root.join(META_FILE).exists()
            && let Some(parent) = fs::canonicalize(root).unwrap_or_default().parent()
        {
            // A partition directory has the level of its data directory.
            reject_other_release(parent, LevelRange::RELEASED)?;
        }
        Ok(Self::over(root, None, Arc::clone(&PROCESS_CACHE)))
    }

    fn over(root: &Path, lock: Option<DirectoryLock>, descriptors: Arc<DescriptorCache>) -> Self {
        let inner = Inner {
            root: root.to_owned(),
            files: Arc::new(OpenFiles::default()),
            descriptors,
            pool: Blocking::new(),
            quorum: Blocking::with_threads(QUORUM_MAX),
            direct: Blocking::named("wal", DIRECT_MAX),
            closer: Blocking::with_threads(1),
            writeback: Writeback::new(),
            readers: Blocking::with_threads(READERS_MAX),
            publishing: Arc::new(Publishing::default()),
            trash: lock.is_some().then(|| Trash::open(root)),
            lock,
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Resolves `path` against the data directory.
    #[must_use]
    pub fn absolute(&self, path: &str) -> PathBuf {
        if path.is_empty() {
            self.inner.root.clone()
        } else {
            self.inner.root.join(path)
        }
    }

    /// The data directory, unless it was opened read-only.
    pub(crate) fn locked_root(&self) -> Option<PathBuf> {
        self.inner.lock.as_ref().map(|_| self.inner.root.clone())
    }

    /// The thread pool for this disk's blocking calls.
    #[must_use]
    pub fn pool(&self) -> &Blocking {
        &self.inner.pool
    }

    /// The thread pool that runs fsyncs of `path`.
    fn sync_pool_for(&self, path: &str) -> &Blocking {
        match path.split_once('/') {
            Some(("quorum", _)) => &self.inner.quorum,
            _ => &self.inner.pool,
        }
    }

    fn is_read_only(&self) -> bool {
        self.inner.lock.is_none()
    }

    /// Fails with `ReadOnly` if the directory was opened read-only.
    fn check_writable(&self, op: &'static str, path: &str) -> Result<(), DiskError> {
        if self.is_read_only() {
            return Err(DiskError {
                op,
                path: path.to_owned(),
                kind: DiskErrorKind::ReadOnly,
            });
        }
        Ok(())
    }

    fn create_file(&self, path: &str) -> Result<RealFile, DiskError> {
        self.check_writable("create", path)?;
        let created = fs::OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(self.absolute(path));
        self.opened("create", path, created)
    }

    fn opened(
        &self,
        op: &'static str,
        path: &str,
        file: io::Result<fs::File>,
    ) -> Result<RealFile, DiskError> {
        let file = file.map_err(|error| disk_error(op, path, &error))?;
        let facts = file
            .metadata()
            .map_err(|error| disk_error(op, path, &error))?;
        if !facts.is_file() {
            return Err(DiskError {
                op,
                path: path.to_owned(),
                kind: DiskErrorKind::NotFound,
            });
        }
        let inode = (facts.dev(), facts.ino());
        let (absolute, cache) = (self.absolute(path), &self.inner.descriptors);
        let trust_file = (!self.is_read_only()).then(|| self.absolute(PAGE_CACHE_TRUST_FILE));
        let is_same = |known: &FileInner| op != "create" && known.descriptor.is_at(&absolute);
        let inner = self.inner.files.get_or_insert(inode, is_same, || {
            FileInner::new(
                Descriptor::new(cache, (file, inode), absolute.clone(), trust_file),
                path,
                inode,
                facts.len(),
                self.is_read_only(),
                &self.inner.files,
            )
        });
        cache.evict();
        // The directory stays locked while any of its files is open.
        Ok(RealFile::new(inner, self.clone()))
    }

    /// The file at `absolute`, if the engine has a handle to it.
    fn file_at(&self, absolute: &Path) -> Option<Arc<FileInner>> {
        let facts = fs::metadata(absolute).ok()?;
        let file = self.inner.files.get((facts.dev(), facts.ino()))?;
        file.descriptor.is_at(absolute).then_some(file)
    }

    fn trash(&self) -> &Trash {
        self.inner.trash.as_ref().expect("the disk is writable")
    }

    /// Runs `unlink`, which removes or replaces the file at `absolute`. A handle to that file stays
    /// usable.
    fn unlink(&self, absolute: &Path, unlink: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let known = self.file_at(absolute);
        let pinned = known.as_ref().and_then(|known| known.descriptor.get().ok());
        let is_pinned = pinned.is_some();
        let file = pinned.or_else(|| fs::File::open(absolute).ok().map(Arc::new));
        self.trash().remove_file(absolute, unlink)?;
        let removed = file.map(|file| Removed::new(file, &self.inner.closer));
        if let Some(known) = known {
            known.set_removed(removed.filter(|_| is_pinned));
        }
        Ok(())
    }
}

impl DiskBackend for RealDisk {
    fn open(&self, path: &str) -> Result<File, DiskError> {
        let opened = descriptor::open_existing(&self.absolute(path), self.is_read_only());
        self.opened("open", path, opened).map(File::new)
    }

    fn open_direct(&self, path: &str) -> Result<DirectFile, DiskError> {
        direct::RealDirectFile::open(self, path).map(DirectFile::new)
    }

    fn create(&self, path: &str) -> Result<File, DiskError> {
        self.create_file(path).map(File::new)
    }

    fn create_dir(&self, path: &str) -> Result<(), DiskError> {
        self.check_writable("create_dir", path)?;
        let absolute = self.absolute(path);
        match fs::DirBuilder::new().mode(PRIVATE_MODE).create(&absolute) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && absolute.is_dir() => {
                Ok(())
            }
            result => result.map_err(|error| disk_error("create_dir", path, &error)),
        }
    }

    fn list(&self, path: &str) -> Result<Vec<DirEntry>, DiskError> {
        let failed = |error: io::Error| disk_error("list", path, &error);
        let mut entries = Vec::new();
        for entry in fs::read_dir(self.absolute(path)).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let Ok(name) = entry.file_name().into_string() else {
                // The name is not UTF-8: the file is not ours, and the engine cannot refer to it.
                continue;
            };
            if path.is_empty() && (name == lock::NAME || name.starts_with(trash::PREFIX)) {
                continue;
            }
            match entry.metadata() {
                Ok(facts) => {
                    let is_dir = facts.is_dir();
                    let len = if is_dir { 0 } else { facts.len() };
                    entries.push(DirEntry { name, is_dir, len });
                }
                // The entry was removed after the directory was read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(failed(error)),
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn read(&self, path: &str) -> Result<Bytes, DiskError> {
        let content = fs::read(self.absolute(path));
        content
            .map(Bytes::from)
            .map_err(|error| disk_error("read", path, &error))
    }

    fn remove(&self, path: &str) -> Result<(), DiskError> {
        self.check_writable("remove", path)?;
        let absolute = self.absolute(path);
        let removed = self.unlink(&absolute, || fs::remove_file(&absolute));
        removed.map_err(|error| disk_error("remove", path, &error))
    }

    fn remove_dir(&self, path: &str) -> Result<(), DiskError> {
        self.check_writable("remove_dir", path)?;
        if path.is_empty() {
            let kind = DiskErrorKind::Failed("cannot remove the data directory".to_owned());
            return Err(DiskError {
                op: "remove_dir",
                path: path.to_owned(),
                kind,
            });
        }
        let removed = self.trash().remove_dir(&self.absolute(path));
        removed.map_err(|error| disk_error("remove_dir", path, &error))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.check_writable("rename", from)?;
        let (absolute, target) = (self.absolute(from), self.absolute(to));
        // Deleting the topic `Orders` must not take the directories of the topic `orders`.
        files::check_directory_case(&absolute)
            .map_err(|error| disk_error("rename", from, &error))?;
        // rename(2) lets a directory replace an empty directory, which no caller intends.
        if from != to && target.exists() && (target.is_dir() || absolute.is_dir()) {
            let kind = DiskErrorKind::Exists;
            return Err(DiskError {
                op: "rename",
                path: to.to_owned(),
                kind,
            });
        }
        let moved = self.file_at(&absolute);
        // Keeps the file open until its new path is recorded.
        let _pinned = moved.as_ref().map(|moved| moved.descriptor.get());
        let renamed = self.unlink(&target, || fs::rename(&absolute, &target));
        renamed.map_err(|error| disk_error("rename", from, &error))?;
        if let Some(moved) = &moved {
            moved.descriptor.set_path(Some(target));
        }
        Ok(())
    }

    fn sync_dir(&self, path: &str) -> DiskFuture {
        let (absolute, path) = (self.absolute(path), path.to_owned());
        let root = self.inner.root.clone();
        let done = self.sync_pool_for(&format!("{path}/")).run(move || {
            let synced = files::sync_dir(&root, fs::File::open(&absolute));
            synced.map_err(|error| disk_error("sync_dir", &path, &error))
        });
        Box::pin(async move {
            done.await
                .unwrap_or_else(|lost| Err(lost_job("sync_dir", lost)))
        })
    }

    fn publish(&self, path: &str, content: Bytes) -> DiskFuture {
        let rejected = self.check_writable("publish", path);
        let (absolute, path) = (self.absolute(path), path.to_owned());
        let publishing = Arc::clone(&self.inner.publishing);
        let pool = self.sync_pool_for(&path).clone();
        Box::pin(async move {
            rejected?;
            let done = pool.run(move || {
                let published = files::check_inode_reserve(&absolute)
                    .and_then(|()| publishing.publish(&absolute, &content));
                published.map_err(|error| disk_error("publish", &path, &error))
            });
            done.await
                .unwrap_or_else(|lost| Err(lost_job("publish", lost)))
        })
    }

    fn retry_removals(&self) -> bool {
        self.inner.trash.as_ref().is_some_and(Trash::retry_failed)
    }

    fn measure(&self) -> Result<Volume, DiskError> {
        files::volume(&self.inner.root).map_err(|error| disk_error("measure", "", &error))
    }

    fn boot(&self) -> Option<u64> {
        os::boot_id()
    }

    fn location(&self) -> u64 {
        location::of(&self.inner.root)
    }
}

/// Rejects a data directory outside the `supported` levels. Runs before the lock is taken, because
/// locking writes to the lock file. Any other problem with `highwater.meta` is left to the engine.
pub fn reject_other_release(root: &Path, supported: LevelRange) -> Result<(), OpenError> {
    let content = fs::read(root.join(META_FILE)).unwrap_or_default();
    match stored_node_id(&content, supported) {
        Err(reason @ DataDirError::Level(_)) => Err(OpenError::OtherRelease {
            directory: root.to_owned(),
            reason: Box::new(reason),
        }),
        _ => Ok(()),
    }
}

/// Rejects a log directory of Apache Kafka. Runs before anything is written to `root`.
pub fn reject_kafka_directory(root: &Path) -> Result<(), OpenError> {
    const KAFKA_FILES: [&str; 4] = [
        "meta.properties",
        "__cluster_metadata-0",
        "recovery-point-offset-checkpoint",
        "replication-offset-checkpoint",
    ];
    let has = |name: &str| root.join(name).exists();
    if !has(META_FILE) && KAFKA_FILES.into_iter().any(has) {
        Err(OpenError::KafkaDirectory {
            directory: root.to_owned(),
        })
    } else {
        Ok(())
    }
}

fn lost_job(op: &'static str, _: JobLost) -> DiskError {
    DiskError {
        op,
        path: String::new(),
        kind: DiskErrorKind::ThreadLimit,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_renamed_only_by_its_exact_name_even_if_the_file_system_ignores_case() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::open(dir.path()).expect("the directory is not locked");
        disk.create_dir("orders-0").expect("a new name");
        let rename = |from| disk.rename(from, "deleted").map_err(|error| error.kind);
        assert_eq!(rename("Orders-0"), Err(DiskErrorKind::NotFound));
        assert_eq!(rename("orders-0"), Ok(()));
    }
}
