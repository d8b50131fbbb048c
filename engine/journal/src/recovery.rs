//! Replays the journal at startup, and tells offline tools whether that is needed.
//!
//! A *run* is the entries of one file between two of its fsyncs (see the crate's documentation).
//! `replay.rs` writes the entries back to their files.

use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, Runtime};

use crate::Journal;
use crate::files::Files;
use crate::format::{DIR, Decode, Entry, WHOLE_FILE, dir_of};
use crate::manifest::{COUNTER_END, Manifest, ManifestFile};
use crate::reader::scan;
use crate::replay::Replay;
use crate::restore::{LastReplay, Unrestored};
use crate::runs::{RunId, Runs};
use crate::state::State;
use crate::store::Store;

/// More runs than can begin between two writes of the manifest, because each takes an entry in the
/// active file. Startup skips this many ids.
const UNLISTED_RUNS_MAX: u64 = 1 << 32;

/// What the replay at startup did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplayReport {
    /// The number of files with entries.
    pub files: usize,
    /// The bytes of those entries.
    pub bytes: u64,
    /// The number of files that could not be written or fsynced.
    pub failed_files: usize,
}

impl Journal {
    /// Opens the journal of the data directory, and replays and releases all runs. Afterwards each
    /// file is as if its entries had been fsynced, unless [`Journal::is_corrupt`].
    ///
    /// A file that is missing or cannot be written does not fail the call: await
    /// [`Journal::restore`] before using a directory.
    /// `on_sync_error` is called as soon as an fsync has failed.
    ///
    /// # Errors
    /// The journal cannot be read, or its manifest not be changed. Nothing is lost; the operator
    /// must repair the disk.
    pub fn open<'a>(
        runtime: &'a Runtime,
        decode: Decode,
        on_sync_error: &'a dyn Fn(),
    ) -> LocalBoxFuture<'a, Result<(Self, ReplayReport), DiskError>> {
        Box::pin(async move {
            let (file, manifest) = ManifestFile::open(runtime.disk())?.unzip();
            let entries = match runtime.disk().list(DIR) {
                Ok(entries) => entries,
                Err(error) if error.kind != DiskErrorKind::NotFound => return Err(error),
                Err(_) if file.is_some() => Vec::new(),
                Err(_) => {
                    let journal = Self::new(runtime, decode, State::default(), Store::default());
                    return Ok((journal, ReplayReport::default()));
                }
            };
            let manifest: Manifest = manifest.unwrap_or_default();
            let replay = Replay::run(runtime, decode, &manifest, on_sync_error).await?;
            let unrestored = replay.unrestored();
            let report = ReplayReport {
                files: replay.targets.len(),
                bytes: replay.bytes,
                failed_files: unrestored
                    .values()
                    .filter(|reason| matches!(reason, Unrestored::Failed(_)))
                    .count(),
            };
            let replayed = replay
                .targets
                .values()
                .flat_map(|target| &target.runs)
                .map(|run| run.0 + 1);
            let next_run = replayed.fold(manifest.next_run.0 + UNLISTED_RUNS_MAX, u64::max);
            let mut runs = Runs::starting_at(RunId(next_run));
            for (path, target) in replay
                .targets
                .iter()
                .filter(|(path, _)| unrestored.contains_key(dir_of(path)))
            {
                for id in &target.runs {
                    runs.insert_failed(dir_of(path), *id, 0..=manifest.files.len() as u64 - 1);
                }
            }
            let listed = Vec::from_iter(manifest.files.iter().map(|file| file.no));
            let found = entries
                .iter()
                .filter_map(|entry| entry.name.strip_suffix(".wal")?.parse().ok());
            let obsolete = Vec::from_iter(found.filter(|no| !listed.contains(no)));
            // No broker has written a file with a larger number, so its name is never needed.
            let reachable = listed
                .iter()
                .chain(&obsolete)
                .filter(|no| **no < COUNTER_END);
            let next_no = reachable.max().map_or(0, |no| no + 1);
            let files = Files::found(&manifest.files, obsolete);
            let state = State::recovered(runs, files, manifest.is_corrupt || replay.is_corrupt);
            let journal = Self::new(runtime, decode, state, Store::found(file, next_no));
            journal.lock().last_replay = LastReplay {
                unrestored,
                ended: runtime.mono(),
            };
            journal.write_manifest().await?;
            Ok((journal, report))
        })
    }
}

/// Whether the files on `disk` may lack bytes that only the journal holds, as after a crash.
/// Changes nothing, and is exact only if no broker runs on `disk`.
///
/// # Errors
/// The journal cannot be read.
pub fn needs_replay(disk: &Disk, decode: Decode) -> Result<bool, DiskError> {
    let Some((_, manifest)) = ManifestFile::open(disk)? else {
        return Ok(false);
    };
    let is_applied = |entry: Entry<'_>| {
        let Some(bytes) = entry.restored(decode) else {
            return false;
        };
        if entry.position == WHOLE_FILE {
            return disk.read(entry.path).is_ok_and(|found| found == *bytes);
        }
        let mut found = vec![0; bytes.len()];
        let read = disk
            .open(entry.path)
            .and_then(|file| file.read_at(entry.position, &mut found));
        read.is_ok_and(|len| found[..len] == *bytes)
    };
    let mut is_complete = !manifest.is_corrupt;
    for file in &manifest.files {
        let is_intact = scan(disk, *file, |entry| {
            is_complete = is_complete && (!manifest.is_live(entry.run) || is_applied(entry));
        })?;
        is_complete &= is_intact;
    }
    Ok(!is_complete)
}
