//! The Kafka data directories of an import, and the replicas in them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use highwater_kafka_log::metadata::ClusterMetadata;
use highwater_kafka_log::{DataDir, Faults, PartitionDir};
use highwater_types::TopicId;

use crate::ToolError;

/// How much of `meta.properties` is read. Kafka writes about 150 bytes.
const META_BYTES_MAX: u64 = 64 << 10;

/// The data directories of one Kafka cluster.
pub(super) struct Source {
    pub(super) dirs: Vec<SourceDir>,
    /// The replicas by topic, each in the order of the directories.
    pub(super) topics: BTreeMap<String, Vec<Replica>>,
    locks: Vec<File>,
}

/// One data directory.
pub(super) struct SourceDir {
    pub(super) path: PathBuf,
    /// The faults beside the partitions.
    pub(super) faults: Faults,
    /// The broker id in `meta.properties`.
    pub(super) broker: Option<i32>,
}

/// A partition directory.
pub(super) struct Replica {
    /// The index in [`Source::dirs`].
    pub(super) source: usize,
    pub(super) dir: PartitionDir,
    pub(super) topic_id: Option<TopicId>,
    /// The size of the log in bytes.
    pub(super) log_len: u64,
}

impl Source {
    /// Locks and lists the directories `paths`.
    ///
    /// # Errors
    /// A directory is not Kafka's, is in use, or belongs to another cluster than the others.
    /// Its log start offsets are unreadable, and `salvage` is not set.
    pub(super) fn open(paths: &[PathBuf], salvage: bool) -> Result<Self, ToolError> {
        let mut source = Self {
            dirs: Vec::new(),
            topics: BTreeMap::new(),
            locks: Vec::new(),
        };
        let mut cluster: Option<(String, &Path)> = None;
        for path in paths {
            let dir = DataDir::open(path).map_err(|error| ToolError::failed(error.to_string()))?;
            if dir.path != *path {
                return Err(ToolError::usage(format!(
                    "{} is the directory of one partition. Specify a directory of the broker's \
                     log.dirs, such as {}.",
                    path.display(),
                    dir.path.display()
                )));
            }
            source.locks.extend(lock(&dir.path)?);
            if dir.has_lost_log_starts && !salvage {
                return Err(ToolError::failed(format!(
                    "log-start-offset-checkpoint in {} is unreadable, so deleted records could \
                     reappear. Restore the file, leave this directory out, or accept that with \
                     --salvage.",
                    path.display()
                )));
            }
            let meta = read_meta(&dir.path).unwrap_or_default();
            if let Some(id) = property(&meta, "cluster.id") {
                let (first_id, first) = cluster.get_or_insert_with(|| (id.to_owned(), path));
                if first_id != id {
                    return Err(ToolError::usage(format!(
                        "{} belongs to cluster {first_id}, but {} to cluster {id}. Import one \
                         cluster at a time.",
                        first.display(),
                        path.display()
                    )));
                }
            }
            let broker = property(&meta, "node.id").or_else(|| property(&meta, "broker.id"));
            dir.partitions.into_iter().for_each(|it| source.add(it));
            source.dirs.push(SourceDir {
                path: dir.path,
                faults: dir.faults,
                broker: broker.and_then(|id| id.parse().ok()),
            });
        }
        Ok(source)
    }

    /// Locks the directories again. After a clean shutdown Kafka leaves no file to lock, so it may
    /// have been started since [`Source::open`].
    ///
    /// # Errors
    /// Kafka is running.
    pub(super) fn lock(&mut self) -> Result<(), ToolError> {
        for dir in &self.dirs {
            self.locks.extend(lock(&dir.path)?);
        }
        Ok(())
    }

    /// Marks the replicas of the topics that are compacted by Kafka's metadata.
    pub(super) fn mark_compacted(&mut self, kafka: &ClusterMetadata) {
        let default = kafka.cluster_configs.get("log.cleanup.policy");
        for (name, replicas) in &mut self.topics {
            let own = kafka
                .topic_configs
                .get(name)
                .and_then(|it| it.get("cleanup.policy"));
            if own
                .or(default)
                .is_some_and(|policy| policy.contains("compact"))
            {
                replicas.iter_mut().for_each(|it| it.dir.set_compacted());
            }
        }
    }

    /// The size of the largest replica of every partition, in bytes.
    pub(super) fn log_len(&self) -> u64 {
        let mut total = 0;
        for replicas in self.topics.values() {
            let mut largest = BTreeMap::new();
            for replica in replicas {
                let len = largest.entry(replica.dir.partition).or_default();
                *len = replica.log_len.max(*len);
            }
            total += largest.values().sum::<u64>();
        }
        total
    }

    fn add(&mut self, dir: PartitionDir) {
        // An error is reported when the replica is read.
        let partition = dir.open().ok();
        let topic_id = partition.as_ref().and_then(|it| it.topic_id);
        let replicas = self.topics.entry(dir.topic.clone()).or_default();
        replicas.push(Replica {
            source: self.dirs.len(),
            dir,
            topic_id: topic_id.filter(|id| *id != TopicId::NONE),
            log_len: partition.map_or(0, |it| it.log_len()),
        });
    }
}

/// Opens a file for reading, without blocking if it is a FIFO.
pub(super) fn open(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(path)
}

fn read_meta(dir: &Path) -> io::Result<String> {
    io::read_to_string(open(&dir.join("meta.properties"))?.take(META_BYTES_MAX))
}

/// The value of `key` in `meta.properties`, which has no escapes.
fn property<'a>(meta: &'a str, key: &str) -> Option<&'a str> {
    let value = |line: &'a str| line.strip_prefix(key)?.strip_prefix('=');
    meta.lines().find_map(value).map(str::trim)
}

/// Takes a read lock on Kafka's `.lock` in `dir`, if there is one. It conflicts with the write lock
/// of a broker, and does not change the file.
fn lock(dir: &Path) -> Result<Option<File>, ToolError> {
    let path = dir.join(".lock");
    let file = match open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(ToolError::failed(format!(
                "cannot read {}: {error}. Run the command as a user who may read Kafka's files.",
                path.display()
            )));
        }
    };
    // SAFETY: all zeros are a valid `flock`, which covers the whole file, and it outlives the call.
    let is_locked = unsafe {
        let mut range: libc::flock = std::mem::zeroed();
        range.l_type = libc::F_RDLCK as libc::c_short;
        libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const range) == 0
    };
    // Other errors come from file systems without locks.
    let conflicts = [Some(libc::EAGAIN), Some(libc::EACCES)];
    if !is_locked && conflicts.contains(&io::Error::last_os_error().raw_os_error()) {
        return Err(ToolError::failed(format!(
            "a running Kafka broker has locked {}. Stop it first.",
            dir.display()
        )));
    }
    Ok(Some(file))
}
