//! Corruption of any file of a data directory, at any position. The files are found by listing the
//! disk, so a new kind of file needs no change here.

use std::collections::BTreeMap;

use highwater_runtime::DiskBackend;
use highwater_sim_runtime::SimDisk;

use super::CorruptRange;
use crate::plan::FileCorruption;

impl FileCorruption {
    /// The paths of the matching files of the selected kind, beginning with the selected file.
    pub(crate) fn candidates(&self, disk: &SimDisk) -> Vec<String> {
        let list = |dir: &str| disk.list(dir).unwrap_or_default();
        let dirs = list("").into_iter().filter(|entry| entry.is_dir);
        let mut kinds: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for dir in dirs.map(|entry| entry.name).chain([String::new()]) {
            let mut files = list(&dir);
            files.retain(|entry| entry.len > 0);
            // Numeric order within each kind.
            files.sort_by_key(|entry| entry.name.len());
            let mut here: BTreeMap<String, Vec<String>> = BTreeMap::new();
            for name in files.into_iter().map(|entry| entry.name) {
                let kind = name.rsplit('.').next().unwrap_or_default();
                let kind = kind.replace(|c: char| c.is_ascii_digit(), "");
                let path = format!("{dir}/{name}").trim_start_matches('/').to_owned();
                if self.matches(&path) {
                    here.entry(kind).or_default().push(path);
                }
            }
            for (kind, mut paths) in here {
                let first = if self.newest { paths.len() - 1 } else { 0 };
                kinds.entry(kind).or_default().extend(paths.drain(first..));
            }
        }
        let (pick, count) = (self.pick as usize, kinds.len().max(1));
        let mut paths = kinds.into_values().nth(pick % count).unwrap_or_default();
        let first = pick / count % paths.len().max(1);
        paths.rotate_left(first);
        paths
    }

    /// Corrupts `path`, one of the candidates.
    pub(crate) fn apply(&self, disk: &SimDisk, path: &str) -> Option<CorruptRange> {
        let len = disk.peek(path, <[u8]>::len)? as u64;
        // Most of a journal file is padding, so the header or first entry of a commit is chosen.
        let commits = path
            .ends_with(".wal")
            .then(|| disk.peek(path, super::journal_commits));
        let at = match commits.flatten().filter(|it| !it.is_empty()) {
            Some(all) => all[all.len() - 1 - self.from_end as usize % all.len()] + self.pick % 64,
            None => len - 1 - self.from_end % len,
        };
        if self.unreadable {
            CorruptRange::unreadable(disk, path, at)
        } else {
            CorruptRange::flip(disk, path, at, (self.pick % 8) as u8)
        }
    }

    fn matches(&self, path: &str) -> bool {
        match self.file.split_once('*') {
            Some((start, end)) => path.starts_with(start) && path.ends_with(end),
            None => path == self.file,
        }
    }
}

/// Whether a broker may fail to start if the file `path` is corrupt.
pub fn is_needed_to_start(path: &str) -> bool {
    path == "highwater.meta" || path.starts_with("quorum/")
}
