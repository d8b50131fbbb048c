//! Writes the entries of live runs to their files again, and fsyncs the files.
//!
//! Entries are written even over equal bytes: after a failed fsync, the page cache may hold bytes
//! that it will never write. Replay creates and shortens no file that is appended to, and may be
//! repeated.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, DiskFuture, File, Runtime};
use highwater_types::{Knob, plant};

use crate::format::{Decode, WHOLE_FILE, dir_of};
use crate::manifest::{Manifest, ManifestFile};
use crate::reader::scan;
use crate::restore::Unrestored;
use crate::runs::RunId;

/// Adjacent entries are joined into writes of this size.
const WRITE_BYTES: Knob<usize> = Knob::new("journal.replay.write.bytes", 64 << 10);

/// The result of a replay.
#[derive(Default)]
pub(crate) struct Replay {
    /// The files with entries, by path.
    pub(crate) targets: BTreeMap<String, Target>,
    pub(crate) bytes: u64,
    /// Whether commits are missing, which may have had entries of any file.
    pub(crate) is_corrupt: bool,
}

/// A file with entries.
pub(crate) struct Target {
    file: Result<Destination, DiskError>,
    pub(crate) runs: BTreeSet<RunId>,
    /// Bytes that belong at `position` and are not written yet.
    pending: Vec<u8>,
    position: u64,
    /// Whether an entry began after the end of the file, and was skipped.
    has_gap: bool,
}

enum Destination {
    Appended(File),
    /// The content of the file's last entry.
    Replaced(Bytes),
}

/// Writes the entries of the journal on `disk` to their files, as a startup would, but fsyncs and
/// releases nothing. For inspecting a copy of a data directory.
///
/// # Errors
/// The journal cannot be read.
pub fn replay_in_place(disk: &Disk, decode: Decode) -> Result<(), DiskError> {
    let Some((_, manifest)) = ManifestFile::open(disk)? else {
        return Ok(());
    };
    let replay = (0..manifest.files.len()).try_fold(Replay::default(), |replay, at| {
        replay.apply(disk, decode, &manifest, at)
    })?;
    for (path, target) in &replay.targets {
        if let Ok(Destination::Replaced(content)) = &target.file {
            // As for other files, an error shows in their content.
            let _ = disk.remove(path);
            let _ = disk.create(path).and_then(|file| file.append(&[content]));
        }
    }
    Ok(())
}

impl Replay {
    /// Replays what `manifest` lists. Calls `on_sync_error` as soon as an fsync has failed.
    ///
    /// # Errors
    /// The journal cannot be read; retry later. For other files, see [`Replay::unrestored`].
    pub(crate) async fn run(
        runtime: &Runtime,
        decode: Decode,
        manifest: &Manifest,
        on_sync_error: &dyn Fn(),
    ) -> Result<Self, DiskError> {
        let mut replay = Self::default();
        for at in 0..manifest.files.len() {
            let (disk, manifest) = (runtime.disk().clone(), manifest.clone());
            replay = runtime
                .compute(move || replay.apply(&disk, decode, &manifest, at))
                .await?;
        }
        // All fsyncs start before the first is awaited.
        let targets = replay.targets.iter_mut();
        let syncs = targets.filter_map(|(path, it)| Some((it.sync(runtime.disk(), path)?, it)));
        for (sync, target) in Vec::from_iter(syncs) {
            if let Err(error) = sync.await {
                on_sync_error();
                target.file = Err(error);
            }
        }
        Ok(replay)
    }

    /// The directories whose runs the journal must keep.
    pub(crate) fn unrestored(&self) -> BTreeMap<String, Unrestored> {
        let all = self.targets.iter().filter_map(|(path, target)| {
            let why = match &target.file {
                Ok(_) if !target.has_gap => return None,
                Err(error) if error.kind != DiskErrorKind::NotFound => {
                    Unrestored::Failed(error.clone())
                }
                _ => Unrestored::Incomplete,
            };
            Some((dir_of(path).to_owned(), why))
        });
        all.collect()
    }

    /// Writes the live entries of the journal file with index `at`.
    fn apply(
        mut self,
        disk: &Disk,
        decode: Decode,
        manifest: &Manifest,
        at: usize,
    ) -> Result<Self, DiskError> {
        let is_intact = scan(disk, manifest.files[at], |entry| {
            if !manifest.is_live(entry.run) {
                return;
            }
            plant!("journal-ignores-encoded" => if entry.is_encoded { return });
            let Some(bytes) = entry.restored(decode) else {
                self.is_corrupt = true;
                return;
            };
            self.bytes += bytes.len() as u64;
            if let Some(target) = self.targets.get_mut(entry.path) {
                return target.push(entry.run, entry.position, &bytes);
            }
            let target = self.targets.entry(entry.path.to_owned());
            (target.or_insert(Target::open(disk, entry.path, entry.position))).push(
                entry.run,
                entry.position,
                &bytes,
            );
        })?;
        self.is_corrupt |= !is_intact;
        self.targets.values_mut().for_each(Target::write);
        Ok(self)
    }
}

impl Target {
    fn open(disk: &Disk, path: &str, position: u64) -> Self {
        Self {
            file: match position {
                WHOLE_FILE => Ok(Destination::Replaced(Bytes::new())),
                _ => disk.open(path).map(Destination::Appended),
            },
            runs: BTreeSet::new(),
            pending: Vec::new(),
            position: 0,
            has_gap: false,
        }
    }

    fn push(&mut self, run: RunId, position: u64, bytes: &[u8]) {
        self.runs.insert(run);
        if let (Ok(Destination::Replaced(content)), WHOLE_FILE) = (&mut self.file, position) {
            *content = Bytes::copy_from_slice(bytes);
            return;
        }
        let len = self.pending.len();
        if len >= WRITE_BYTES.get() || position.checked_sub(self.position) != Some(len as u64) {
            self.write();
            self.position = position;
        }
        self.pending.extend_from_slice(bytes);
    }

    fn sync(&self, disk: &Disk, path: &str) -> Option<DiskFuture> {
        Some(match self.file.as_ref().ok()? {
            Destination::Appended(file) => file.sync(),
            Destination::Replaced(content) => disk.publish(path, content.clone()),
        })
    }

    fn write(&mut self) {
        let pending = std::mem::take(&mut self.pending);
        let Ok(Destination::Appended(file)) = &self.file else {
            return;
        };
        if self.position > file.len() {
            self.has_gap = true;
        } else if !pending.is_empty()
            && let Err(error) = file.write_at(self.position, &pending)
        {
            self.file = Err(error);
        }
    }
}
