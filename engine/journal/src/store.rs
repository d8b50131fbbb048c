//! The journal's background task, which writes the manifest and creates and removes files.

use highwater_runtime::{
    Disk, DiskError, DiskErrorKind, WriteClass, block_buffer, debug, interval,
};

use crate::Journal;
use crate::files::JournalFile;
use crate::format::{DIR, MANIFEST, file_path};
use crate::manifest::ManifestFile;
use crate::state::Step;

/// The bounds of the writes that fill a new file. They alternate with commits, which wait for them.
/// With three times the bytes of a commit, the file is ready before the active one is full.
const FILL_BYTES_MIN: u64 = 512 << 10;
const FILL_BYTES_MAX: u64 = 8 << 20;
/// After this many failed attempts in a row, those who wait for the manifest get the error.
const ATTEMPTS_MAX: u32 = 10;

/// The state of the background task. It is kept in the journal while no task runs.
#[derive(Default)]
pub(crate) struct Store {
    /// Whether any file of the journal may be on disk.
    exists: bool,
    manifest: Option<ManifestFile>,
    /// The file that is being created, and the number of bytes written.
    filling: Option<(JournalFile, u64)>,
    next_no: u64,
}

impl Store {
    /// The store of a journal that startup found. All file numbers are below `next_no`.
    pub(crate) fn found(manifest: Option<ManifestFile>, next_no: u64) -> Self {
        Self {
            exists: true,
            manifest,
            filling: None,
            next_no,
        }
    }

    pub(crate) fn exists(&self) -> bool {
        self.exists
    }

    /// Runs steps until none is left.
    pub(crate) async fn run(mut self, journal: Journal) {
        let mut failures = 0;
        loop {
            let step = {
                let mut inner = journal.lock();
                let Some(step) = inner.state.next_step(self.exists) else {
                    inner.store = Some(self);
                    return;
                };
                step
            };
            let Err(error) = self.perform(&journal, step).await else {
                failures = 0;
                continue;
            };
            journal.on_write_error(&error);
            failures += 1;
            if failures == ATTEMPTS_MAX {
                let mut inner = journal.lock();
                inner.state.fail_waiters(&error);
                inner.store = Some(self);
                return;
            }
            journal.runtime().sleep(interval::RETRY).await;
        }
    }

    async fn perform(&mut self, journal: &Journal, step: Step) -> Result<(), DiskError> {
        let (runtime, disk) = (journal.runtime(), journal.runtime().disk());
        match step {
            Step::WriteManifest(manifest, change) => {
                let file = self.manifest.as_mut();
                file.expect("it is created with the first file")
                    .write(&manifest)
                    .await?;
                journal.lock().state.finish_step(change);
            }
            Step::Remove(change) => {
                self.remove(disk).await?;
                journal.lock().state.finish_step(change);
            }
            Step::Create(len) => match self.fill(journal, len).await {
                Ok(None) => {}
                Ok(Some(file)) => journal.lock().state.files.add_spare(file),
                Err(error) => {
                    debug!(runtime, "cannot create a journal file: {error}");
                    let _ = disk.remove(&file_path(self.next_no));
                    journal.lock().state.pause(runtime.mono());
                }
            },
        }
        let obsolete = journal.lock().state.files.take_obsolete();
        for no in obsolete {
            // A file that stays is removed with the directory.
            let _ = disk.remove(&file_path(no));
        }
        Ok(())
    }

    /// Removes the journal. The directory goes last: while it exists, startup repeats the removal
    /// of the manifest, which a power loss could otherwise undo.
    async fn remove(&mut self, disk: &Disk) -> Result<(), DiskError> {
        if self.exists {
            (self.manifest, self.filling) = (None, None);
            match disk.remove(MANIFEST) {
                Err(error) if error.kind != DiskErrorKind::NotFound => return Err(error),
                _ => disk.sync_dir("").await?,
            }
            let _ = disk.remove_dir(DIR);
            self.exists = false;
        }
        Ok(())
    }

    /// Writes the next part of a new file, and returns the file once it and a manifest are durable.
    async fn fill(
        &mut self,
        journal: &Journal,
        len: u64,
    ) -> Result<Option<JournalFile>, DiskError> {
        let disk = journal.runtime().disk();
        let (file, written) = match self.filling.take() {
            Some(filling) => filling,
            None => (self.create(disk, len)?, 0),
        };
        let part = (3 * journal.lock().last_commit_len).clamp(FILL_BYTES_MIN, FILL_BYTES_MAX);
        let part = part.min(file.len - written);
        let mut zeros = block_buffer(part as usize);
        zeros.resize(part as usize, 0);
        file.handle.write(written, zeros.freeze()).await?;
        if written + part < file.len {
            self.filling = Some((file, written + part));
            return Ok(None);
        }
        disk.sync_dir(DIR).await?;
        disk.sync_dir("").await?;
        if self.manifest.is_none() {
            self.manifest = Some(ManifestFile::create(disk).await?);
        }
        self.next_no += 1;
        Ok(Some(file))
    }

    fn create(&mut self, disk: &Disk, len: u64) -> Result<JournalFile, DiskError> {
        let (no, path) = (self.next_no, file_path(self.next_no));
        if !disk.measure()?.admits(WriteClass::Optional, len) {
            return Err(DiskError {
                op: "create",
                path,
                kind: DiskErrorKind::Full,
            });
        }
        self.exists = true;
        disk.create_dir(DIR)?;
        disk.create(&path)?;
        Ok(JournalFile {
            no,
            len,
            handle: disk.open_direct(&path)?,
        })
    }
}
