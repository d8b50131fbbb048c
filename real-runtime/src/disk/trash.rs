//! Frees the space of removed files in paced steps, so that fsyncs do not wait for it (ADR 31).
//!
//! A removed directory or large file keeps a name in the data directory, `~trash-N`, until one
//! thread has freed it. It holds no descriptor meanwhile. The next startup continues after a crash.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use highwater_runtime::{Volume, WriteClass};

use super::{files, map};
use crate::blocking::Blocking;
use crate::os;

/// The start of the names, which are hidden from the engine. No topic name has a `~`.
pub(super) const PREFIX: &str = "~trash-";

/// A smaller file is freed as soon as it is closed.
const FILE_BYTES_MIN: u64 = 256 << 10;

/// Discarding this much takes a device about 10 ms.
const STEP_BYTES: u64 = 8 << 20;

/// By how much writers may get ahead of the thread before it stops pausing.
const LAG_BYTES_MAX: u64 = 1 << 30;

/// The same in entries, which take memory and inodes however small their files are.
const LAG_ENTRIES_MAX: usize = 1_024;

/// The threads that remove small directories while more than [`LAG_ENTRIES_MAX`] entries wait. As many
/// threads fsync new directories, so removals can keep up with them.
const SMALL_DIR_THREADS: usize = 8;

/// How long a file may stay open or mapped. After that it is unlinked, and its last user frees it.
const IN_USE_MAX: Duration = Duration::from_secs(60);
const IN_USE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The removed files of one data directory. Dropping it frees all of them at once.
pub(super) struct Trash {
    shared: Arc<Shared>,
    thread: Blocking,
    next_no: AtomicU64,
}

struct Shared {
    root: PathBuf,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Entry>,
    /// The entries that wait for [`Trash::retry_failed`].
    failed: Vec<Entry>,
    is_running: bool,
    is_closed: bool,
}

/// A file or directory in the trash.
struct Entry {
    path: PathBuf,
    removal: Removal,
    since: Instant,
    has_failed: bool,
}

/// Whether a power loss can restore the former name, under which the engine expects a whole file.
enum Removal {
    /// It can, until this directory is fsynced.
    From(PathBuf),
    /// An earlier process has removed it from an unknown directory.
    Inherited,
    Durable,
}

impl Trash {
    /// Starts to free what an earlier process has left in the locked data directory `root`.
    pub(super) fn open(root: &Path) -> Self {
        let trash = Self {
            shared: Arc::new(Shared {
                root: root.to_owned(),
                state: Mutex::default(),
                changed: Condvar::new(),
            }),
            thread: Blocking::named("trash", 1),
            next_no: AtomicU64::new(0),
        };
        for entry in fs::read_dir(root).into_iter().flatten().flatten() {
            let number = |name: &str| name.strip_prefix(PREFIX)?.parse::<u64>().ok();
            if let Some(no) = entry.file_name().to_str().and_then(number) {
                trash
                    .next_no
                    .fetch_max(no.wrapping_add(1), Ordering::Relaxed);
                trash.push(entry.path(), Removal::Inherited);
            }
        }
        trash
    }

    /// Runs `unlink`, which removes or replaces the file at `path`.
    pub(super) fn remove_file(
        &self,
        path: &Path,
        unlink: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let is_large = fs::symlink_metadata(path).is_ok_and(|it| it.len() >= FILE_BYTES_MIN);
        let link = is_large.then(|| self.next_path());
        let link = link.filter(|link| fs::hard_link(path, link).is_ok());
        let unlinked = unlink();
        // After an error the file has two names, and so is not shortened.
        if let Some(link) = link {
            self.push(link, Removal::of(path));
        }
        unlinked
    }

    /// Removes the directory at `path` recursively.
    pub(super) fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let target = self.next_path();
        if !path.is_dir() || fs::rename(path, &target).is_err() {
            // A full disk may have no room for another name.
            return fs::remove_dir_all(path);
        }
        self.push(target, Removal::of(path));
        Ok(())
    }

    /// Queues the entries again that could not be freed, and returns whether there are any.
    pub(super) fn retry_failed(&self) -> bool {
        let state = &mut *self.shared.lock();
        let has_failed = !state.failed.is_empty();
        state.queue.extend(state.failed.drain(..));
        if has_failed {
            self.start(state);
        }
        has_failed
    }

    fn next_path(&self) -> PathBuf {
        let no = self.next_no.fetch_add(1, Ordering::Relaxed);
        self.shared.root.join(format!("{PREFIX}{no}"))
    }

    fn push(&self, path: PathBuf, removal: Removal) {
        let since = Instant::now();
        let mut state = self.shared.lock();
        state.queue.push_back(Entry {
            path,
            removal,
            since,
            has_failed: false,
        });
        self.start(&state);
    }

    fn start(&self, state: &State) {
        if !state.is_running {
            let shared = Arc::clone(&self.shared);
            drop(self.thread.run(move || shared.run()));
        }
    }
}

impl Drop for Trash {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        self.shared.changed.notify_all();
        self.shared.run();
    }
}

impl Removal {
    fn of(path: &Path) -> Self {
        Self::From(path.parent().expect("it is in a directory").to_owned())
    }

    fn make_durable(&mut self, root: &Path) -> io::Result<()> {
        match self {
            Self::From(dir) => {
                // The directory itself may have been removed since, or replaced.
                match File::open(dir) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    opened => files::sync_dir(root, Ok(opened?))?,
                }
                files::sync_dir(root, Ok(File::open(root)?))?;
            }
            Self::Inherited => os::sync_file_system(&File::open(root)?)?,
            Self::Durable => {}
        }
        *self = Self::Durable;
        Ok(())
    }
}

impl Shared {
    /// Frees entries until none is left.
    fn run(&self) {
        let idle = self.changed.wait_while(self.lock(), |it| it.is_running);
        let mut state = idle.unwrap_or_else(PoisonError::into_inner);
        state.is_running = true;
        let mut pass = Pass::new(self);
        while !state.queue.is_empty() {
            let queued = std::mem::take(&mut state.queue);
            drop(state);
            if queued.len() > LAG_ENTRIES_MAX {
                remove_small_dirs(&queued);
            }
            let entries = Vec::from_iter(queued.into_iter().filter_map(|it| pass.free_entry(it)));
            if !entries.is_empty() {
                self.pause(IN_USE_POLL_INTERVAL);
            }
            state = self.lock();
            state.queue.extend(entries);
        }
        state.is_running = false;
        self.changed.notify_all();
    }

    fn pause(&self, duration: Duration) {
        drop(
            self.changed
                .wait_timeout_while(self.lock(), duration, |it| !it.is_closed),
        );
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How fast space is freed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pace {
    StepsWithPauses,
    /// Writers take space, or remove files, faster than they are freed.
    Steps,
    WholeFiles,
}

impl Pace {
    /// `free_before` is the free space in bytes when the trash was last empty. `added_count` entries
    /// were added since the thread took those that it is freeing.
    fn of(volume: Volume, free_before: u64, added_count: usize) -> Self {
        if !volume.admits(WriteClass::Optional, LAG_BYTES_MAX) {
            Self::WholeFiles
        } else if volume.free_bytes < free_before.saturating_sub(LAG_BYTES_MAX)
            || added_count > LAG_ENTRIES_MAX
        {
            Self::Steps
        } else {
            Self::StepsWithPauses
        }
    }
}

/// The work of the thread until the trash is empty again.
struct Pass<'a> {
    shared: &'a Shared,
    free_before: Option<u64>,
}

impl<'a> Pass<'a> {
    fn new(shared: &'a Shared) -> Self {
        Self {
            shared,
            free_before: None,
        }
    }

    /// Returns the entry if a file is still in use.
    fn free_entry(&mut self, mut entry: Entry) -> Option<Entry> {
        match self.free(&entry.path.clone(), &mut entry) {
            Ok(is_freed) => return (!is_freed).then_some(entry),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                if !std::mem::replace(&mut entry.has_failed, true) {
                    let path = entry.path.display();
                    tracing::warn!(
                        "cannot remove {path}, and will retry: {error}. It holds only deleted data"
                    );
                }
                self.shared.lock().failed.push(entry);
            }
        }
        None
    }

    fn free(&mut self, path: &Path, entry: &mut Entry) -> io::Result<bool> {
        let facts = fs::symlink_metadata(path)?;
        if facts.is_dir() {
            // One file that cannot be removed does not keep the others.
            let freed =
                Vec::from_iter(fs::read_dir(path)?.map(|child| self.free(&child?.path(), entry)));
            let freed = freed.into_iter().collect::<io::Result<Vec<bool>>>()?;
            return if !freed.contains(&false) {
                fs::remove_dir(path).map(|()| true)
            } else {
                Ok(false)
            };
        }
        let is_paced = facts.is_file() && facts.nlink() == 1 && self.pace() != Pace::WholeFiles;
        let opened = is_paced.then(|| File::options().write(true).open(path).ok());
        let Some(file) = opened.flatten() else {
            return fs::remove_file(path).map(|()| true);
        };
        if matches!(is_in_use(&file), Ok(true)) && entry.since.elapsed() < IN_USE_MAX {
            return Ok(false);
        }
        fs::remove_file(path)?;
        // After an error, closing frees the rest.
        let _ = self.shorten(&file, &mut entry.removal);
        let began = Instant::now();
        drop(file);
        self.pause_after(began, facts.len().min(STEP_BYTES));
        Ok(true)
    }

    /// Truncates `file` to at most one step, unless it can still be read. It has been unlinked, so
    /// it cannot get another user or name.
    fn shorten(&mut self, file: &File, removal: &mut Removal) -> io::Result<()> {
        let facts = file.metadata()?;
        let mut len = facts.len();
        if facts.nlink() > 0 || is_in_use(file)? {
            return Ok(());
        }
        while len > STEP_BYTES && self.pace() != Pace::WholeFiles {
            removal.make_durable(&self.shared.root)?;
            let began = Instant::now();
            len -= STEP_BYTES;
            file.set_len(len)?;
            // A file system with a journal would discard the blocks of many steps at its next commit.
            file.sync_data()?;
            self.pause_after(began, STEP_BYTES);
        }
        Ok(())
    }

    /// Leaves the device to others for three times as long as the step took. Blocks may also be
    /// discarded in the background, so a step counts as no faster than 1 GB/s.
    fn pause_after(&mut self, began: Instant, freed_bytes: u64) {
        if self.pace() == Pace::StepsWithPauses {
            let step = began.elapsed().max(Duration::from_nanos(freed_bytes));
            self.shared.pause(3 * step);
        }
    }

    fn pace(&mut self) -> Pace {
        let volume = files::volume(&self.shared.root);
        let state = self.shared.lock();
        match volume {
            Ok(volume) if !state.is_closed => {
                let free_before = *self.free_before.get_or_insert(volume.free_bytes);
                Pace::of(volume, free_before, state.queue.len())
            }
            _ => Pace::WholeFiles,
        }
    }
}

/// Removes the directories among `entries` that have only small files, and ignores errors. A file
/// system may wait for the discard of each file, so one thread is slower than a churn of topics.
fn remove_small_dirs(entries: &VecDeque<Entry>) {
    let is_small = |child: io::Result<fs::DirEntry>| {
        let facts = child.and_then(|child| child.metadata());
        facts.is_ok_and(|facts| facts.is_file() && facts.len() < FILE_BYTES_MIN)
    };
    thread::scope(|scope| {
        for first in 0..SMALL_DIR_THREADS {
            let remove = move || {
                for Entry { path, .. } in entries.iter().skip(first).step_by(SMALL_DIR_THREADS) {
                    if fs::read_dir(path).is_ok_and(|mut children| children.all(is_small)) {
                        let _ = fs::remove_dir_all(path);
                    }
                }
            };
            let builder = thread::Builder::new().name("trash".to_owned());
            let _ = builder.spawn_scoped(scope, remove);
        }
    });
}

/// Whether any process has `file` mapped, or open through another descriptor. Fails if unknown.
fn is_in_use(file: &File) -> io::Result<bool> {
    let facts = file.metadata()?;
    Ok(map::is_mapped((facts.dev(), facts.ino())) || os::is_open_elsewhere(file)?)
}

#[cfg(test)]
mod tests;
