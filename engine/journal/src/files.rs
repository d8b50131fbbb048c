//! The journal files: which one takes commits, which are kept, and when another is created.
//!
//! ```text
//!  created, filled with zeros --> spare --roll--> active --roll--> sealed
//!                                   ^                                | no live run has entries in it
//!                                   '---- the manifest is written ---'
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::{BLOCK_BYTES, DirectFile};

use crate::format::FrameAddress;
use crate::manifest::ListedFile;

/// The number of files among which `journal.bytes` is divided.
const FILE_COUNT: usize = 4;
/// The limit including the files that are kept for failed logs.
pub(crate) const FILES_MAX: usize = 3 * FILE_COUNT;
const FILE_BYTES_INITIAL: u64 = 256 << 10;
const FILE_BYTES_MIN: u64 = 16 << 10;
const FILE_BYTES_MAX: u64 = 1 << 30;
/// New files grow, by at most [`GROWTH`] times at each roll, until one lasts this long.
const FILL_TIME_MS: u64 = 60_000;
const GROWTH: u64 = 4;

/// A file that this process has written in full, so that a commit changes no file system metadata.
#[derive(Clone, Debug)]
pub(crate) struct JournalFile {
    pub(crate) no: u64,
    pub(crate) len: u64,
    pub(crate) handle: DirectFile,
}

/// The file that takes commits.
#[derive(Clone, Debug)]
pub(crate) struct Active {
    pub(crate) sequence: u64,
    pub(crate) file: JournalFile,
    /// The place of the next commit.
    pub(crate) address: FrameAddress,
    /// The length of the commits once they are decoded. A file is rolled by this length, so that
    /// compression does not make a replay longer.
    pub(crate) replay_len: u64,
    since: Duration,
}

impl Active {
    pub(crate) fn free_bytes(&self) -> u64 {
        self.file.len - self.address.position
    }
}

#[derive(Debug, Default)]
pub(crate) struct Files {
    /// The files of the manifest, by a sequence number that counts rolls.
    listed: BTreeMap<u64, ListedFile>,
    next_sequence: u64,
    active: Option<Active>,
    /// The sealed files that may become spares.
    reusable: Vec<JournalFile>,
    spares: Vec<JournalFile>,
    /// The numbers of files to remove. No durable manifest lists them.
    obsolete: Vec<u64>,
    /// The file length that the load asks for, and the one that the settings allow.
    len_wanted: u64,
    len_max: u64,
}

impl Files {
    /// The files that startup found. None of them takes commits again.
    pub(crate) fn found(listed: &[ListedFile], obsolete: Vec<u64>) -> Self {
        Self {
            listed: (0..).zip(listed.iter().copied()).collect(),
            next_sequence: listed.len() as u64,
            obsolete,
            ..Self::default()
        }
    }

    pub(crate) fn active(&self) -> Option<&Active> {
        self.active.as_ref()
    }

    pub(crate) fn listed(&self) -> &BTreeMap<u64, ListedFile> {
        &self.listed
    }

    pub(crate) fn has_spare(&self) -> bool {
        !self.spares.is_empty()
    }

    /// The approximate disk space of all files.
    pub(crate) fn bytes(&self) -> u64 {
        let listed = self.listed.values().map(|file| file.len);
        listed.chain(self.spares.iter().map(|file| file.len)).sum()
    }

    /// The length of a new file; 0 if the journal is off.
    pub(crate) fn file_len(&self) -> u64 {
        self.len_wanted.max(FILE_BYTES_INITIAL).min(self.len_max)
    }

    /// Limits the total size to `bytes`. Returns whether existing files may be too large.
    pub(crate) fn set_limit(&mut self, bytes: u64) -> bool {
        let before = self.file_len();
        let len = (bytes / FILE_COUNT as u64).min(FILE_BYTES_MAX);
        self.len_max = if len < FILE_BYTES_MIN {
            0
        } else {
            len - len % BLOCK_BYTES as u64
        };
        self.file_len() < before
    }

    /// Whether another file is allowed. Files that are `pinned` by a failed log do not count, so
    /// that the other logs keep their journal.
    pub(crate) fn may_create(&self, pinned: impl Fn(u64) -> bool) -> bool {
        self.len_max > 0
            && self.spares.is_empty()
            && self.listed.len() < FILES_MAX
            && self.listed.keys().filter(|file| !pinned(**file)).count() < FILE_COUNT
    }

    /// Whether the runs that began in file `sequence` must end, so that a spare is ready in time.
    pub(crate) fn is_old(&self, sequence: u64) -> bool {
        let newest = self.active.as_ref().map_or(u64::MAX, |it| it.sequence);
        sequence + FILE_COUNT as u64 / 2 <= newest
    }

    pub(crate) fn add_spare(&mut self, file: JournalFile) {
        if file.len <= self.len_max {
            self.spares.push(file);
        } else {
            self.obsolete.push(file.no);
        }
        self.check();
    }

    /// Seals the active file and continues in a spare, which takes commits once the manifest lists
    /// it. No commit may be in progress.
    pub(crate) fn roll(&mut self, salt: u64, now: Duration) {
        if let Some(old) = self.active.take() {
            let listed = self.listed.get_mut(&old.sequence).expect("it is listed");
            listed.len = listed.committed;
            let elapsed_ms = now.saturating_sub(old.since).as_millis() as u64;
            let needed = (old.file.len * FILL_TIME_MS / elapsed_ms.max(1)).next_power_of_two();
            self.len_wanted = needed.clamp(self.file_len(), self.file_len() * GROWTH);
            self.reusable.push(old.file);
        }
        let file = self.spares.pop().expect("the caller checked for a spare");
        let (sequence, no, len) = (self.next_sequence, file.no, file.len);
        self.next_sequence += 1;
        self.listed.insert(
            sequence,
            ListedFile {
                no,
                salt,
                len,
                committed: 0,
            },
        );
        let address = FrameAddress { salt, position: 0 };
        self.active = Some(Active {
            sequence,
            file,
            address,
            replay_len: 0,
            since: now,
        });
        self.check();
    }

    /// Records a successful commit of `len` bytes, which restore `saved_len` more.
    pub(crate) fn advance(&mut self, len: u64, saved_len: u64) {
        if let Some(active) = &mut self.active {
            active.address.position += len;
            active.replay_len += len + saved_len;
            self.listed
                .get_mut(&active.sequence)
                .expect("it is listed")
                .committed += len;
        }
        self.check();
    }

    /// Stops writing to all existing files. The active one is not sealed, because a commit may be
    /// in progress.
    pub(crate) fn abandon(&mut self) {
        self.active = None;
        self.reusable.clear();
        self.obsolete
            .extend(self.spares.drain(..).map(|file| file.no));
    }

    /// The listed files that take no more commits.
    pub(crate) fn inactive(&self) -> impl Iterator<Item = u64> {
        let active = self.active.as_ref().map(|it| it.sequence);
        self.listed
            .keys()
            .copied()
            .filter(move |it| Some(*it) != active)
    }

    /// Frees the file `sequence`, which the durable manifest no longer lists.
    pub(crate) fn free(&mut self, sequence: u64) {
        let no = self.listed.remove(&sequence).expect("it is listed").no;
        let file = self.reusable.extract_if(.., |file| file.no == no).next();
        let is_needed = self.listed.len() + self.spares.len() < FILE_COUNT;
        match file.filter(|file| is_needed && file.len == self.file_len()) {
            Some(file) => self.spares.push(file),
            None => self.obsolete.push(no),
        }
        self.check();
    }

    pub(crate) fn take_obsolete(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.obsolete)
    }

    #[track_caller]
    fn check(&self) {
        let count = self.listed.len() + self.spares.len();
        assert!(count <= FILES_MAX, "the journal has {count} files");
        if let Some(Active {
            sequence,
            file,
            address,
            ..
        }) = &self.active
        {
            assert!(
                self.listed.contains_key(sequence),
                "file {} is not listed",
                file.no
            );
            assert!(
                address.position <= file.len,
                "{address:?} is past the end of {file:?}"
            );
        }
    }
}
