//! Injects corruption at rest: a sealed segment is modified while its broker is down.
//!
//! [`Atlas`] tracks the segments that may still be corrupt. A segment is corrupted only if another
//! replica has an intact copy, so repair is always possible and any data loss is a bug.

use std::collections::BTreeMap;

use highwater_log::LogCheckpoint;
use highwater_record::{BatchKind, StoredBatch};
use highwater_runtime::Disk;
use highwater_sim_disk::SimDisk;
use highwater_types::{Position, SegmentNo};

/// A kind of segment corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// One bit is flipped.
    Bit,
    /// A misdirected write: a complete batch from another segment, with a valid checksum,
    /// overwrites a batch of this one.
    Misplaced,
    /// A sector is unreadable until it is rewritten.
    Unreadable,
    /// The first read of a sector returns its content from before the segment was written.
    Stale,
}

/// A set of files that a broker reads at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// Files that can be rebuilt from the segments: checkpoints, producer snapshots,
    /// `partition.meta` and the index store. `partition.meta` is excluded if clients call
    /// DeleteRecords, because it holds the only copy of the log start offset.
    Index,
    /// The newest journal of the metadata quorum. It holds the only copy of this broker's votes;
    /// without it the broker needs an empty disk.
    Quorum,
}

/// Makes the first sector of each of `files` on `disk` unreadable and returns their paths. `trims`
/// returns whether clients call DeleteRecords on the partition in a given directory.
pub fn spoil(disk: &SimDisk, files: Files, trims: &dyn Fn(&str) -> bool) -> Vec<String> {
    let in_folder = |folder: &str, is_meant: &dyn Fn(&str) -> bool| {
        let entries = disk.list(folder).unwrap_or_default().into_iter();
        let meant = entries.filter(move |entry| entry.len > 0 && is_meant(&entry.name));
        meant
            .map(|entry| format!("{folder}/{}", entry.name))
            .collect::<Vec<_>>()
    };
    let paths = match files {
        Files::Index => {
            let folders = disk.list("").unwrap_or_default().into_iter();
            let folders = folders.filter(|entry| entry.is_dir).map(|entry| entry.name);
            let parts = folders.flat_map(|folder| {
                let is_index = |name: &str| {
                    name.ends_with(".producers") || name == "partition.meta" && !trims(&folder)
                };
                in_folder(&folder, &is_index)
            });
            let store = in_folder(crate::process::KV_FOLDER, &|_| true);
            parts
                .chain(store)
                .chain(["checkpoint".to_owned()])
                .collect()
        }
        Files::Quorum => {
            let mut journals = in_folder("quorum", &|name| name.ends_with(".journal"));
            journals.sort_unstable();
            journals.split_off(journals.len().saturating_sub(1))
        }
    };
    paths
        .into_iter()
        .filter(|path| disk.spoil(path, 0, SECTOR))
        .collect()
}

/// The segment numbers in the directory `folder`, in ascending order.
pub fn segments(disk: &SimDisk, folder: &str) -> Vec<u64> {
    let entries = disk.list(folder).unwrap_or_default().into_iter();
    let numbers = entries.filter_map(|entry| entry.name.strip_suffix(".msg")?.parse().ok());
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

/// Flips a bit in the first batch after `checkpoint` in `folder`, where recovery mistakes it for a
/// torn write. Returns a description of the corruption.
pub fn rot_end(disk: &SimDisk, folder: &str, checkpoint: &LogCheckpoint) -> Option<String> {
    let mut segments = segments(disk, folder).into_iter();
    segments.find_map(|no| {
        let path = format!("{folder}/{no}.msg");
        let mut batches = disk.peek(&path, batches)?.into_iter();
        let synced = (checkpoint.segment.0, checkpoint.position);
        let (at, len) = batches.find(|(at, _)| (no, *at) >= synced)?;
        let at = at + len as u64 / 2;
        let what = format!("flipped a bit in {path} at byte {at}");
        disk.corrupt(&path, at, 3).then_some(what)
    })
}

/// Sector size in bytes: the unit in which a device reads.
const SECTOR: u64 = 512;

/// The corrupted files, each with its original checksum.
#[derive(Debug, Default)]
pub struct Atlas(BTreeMap<(u8, String), u32>);

impl Atlas {
    /// Corrupts a segment in `folder` on the `disk` of broker `node` and returns a description.
    /// `turn` selects one of the segments before `synced`. Recovery scans from `synced` on, and
    /// would truncate the log at any corruption there.
    pub fn strike(
        &mut self,
        node: u8,
        disk: &SimDisk,
        folder: &str,
        synced: SegmentNo,
        (how, turn): (Damage, usize),
    ) -> Option<String> {
        let segments = segments(disk, folder);
        let old = segments.windows(2).filter(|pair| pair[1] < synced.0);
        let old: Vec<&[u64]> = old.collect();
        let [struck, next] = old.get(turn.checked_rem(old.len())?)?[..] else {
            return None;
        };
        let path = format!("{folder}/{struck}.msg");
        let before = disk.peek(&path, crc32c::crc32c)?;
        let what = match how {
            Damage::Bit => {
                let at = disk.peek(&path, <[u8]>::len)? as u64 / 2;
                disk.corrupt(&path, at, 3);
                format!("flipped a bit in {path} at byte {at}")
            }
            Damage::Misplaced => {
                let other = format!("{folder}/{next}.msg");
                let stray = disk.peek(&other, last_batch)??;
                let (at, _) = disk.peek(&path, |bytes| place_for(bytes, stray.len()))??;
                disk.misplace(&path, at, &stray);
                format!("wrote a batch of {other} into {path} at byte {at}")
            }
            Damage::Unreadable => {
                let at = disk.peek(&path, <[u8]>::len)? as u64 / 2 / SECTOR * SECTOR;
                disk.spoil(&path, at, SECTOR);
                format!("made {path} unreadable at byte {at}")
            }
            Damage::Stale => {
                let at = disk.peek(&path, <[u8]>::len)? as u64 / 2 / SECTOR * SECTOR;
                disk.read_old(&path, at, SECTOR);
                // The second read returns the correct bytes, so there is nothing to repair.
                return Some(format!("the next read of {path} at byte {at} is stale"));
            }
        };
        // If the file was already corrupt, keep the checksum from before the first corruption.
        self.0.entry((node, path)).or_insert(before);
        Some(what)
    }

    /// Stops tracking files that were repaired or deleted.
    fn look(&mut self, disk_of: impl Fn(u8) -> SimDisk) {
        self.0.retain(|(node, path), before| {
            let disk = disk_of(*node);
            let now = disk.peek(path, crc32c::crc32c);
            now.is_some_and(|now| now != *before || !disk.is_readable(path))
        });
    }

    /// The first corrupt segment in `folder` on the disk of `node`.
    pub fn damaged(
        &mut self,
        node: u8,
        folder: &str,
        disk_of: impl Fn(u8) -> SimDisk,
    ) -> Option<SegmentNo> {
        self.look(disk_of);
        let all = self.0.keys().filter(|(other, _)| *other == node);
        let numbers = all.filter_map(|(_, path)| {
            let name = path.strip_prefix(folder)?.strip_prefix('/')?;
            name.strip_suffix(".msg")?.parse().ok()
        });
        numbers.min().map(SegmentNo)
    }

    /// Whether a broker other than `node` may have corruption in `folder`, or anywhere if `folder`
    /// is `None`.
    pub fn has_others(
        &mut self,
        node: u8,
        folder: Option<&str>,
        disk_of: impl Fn(u8) -> SimDisk,
    ) -> bool {
        self.look(disk_of);
        let is_there = |path: &str| folder.is_none_or(|folder| path.starts_with(folder));
        let mut all = self.0.keys();
        all.any(|(other, path)| *other != node && is_there(path))
    }
}

/// The position and length of each record batch in a segment.
fn batches(bytes: &[u8]) -> Vec<(u64, usize)> {
    let (mut found, mut at) = (Vec::new(), 0);
    while let Some(rest) = bytes.get(at..) {
        let Ok(Some(stored)) = StoredBatch::parse(rest, Position(at as u64)) else {
            break;
        };
        if stored.head.facts.kind != BatchKind::SegmentHeader {
            found.push((at as u64, stored.bytes.len()));
        }
        at += stored.bytes.len();
    }
    found
}

fn last_batch(bytes: &[u8]) -> Option<Vec<u8>> {
    let (at, len) = *batches(bytes).last()?;
    Some(bytes[at as usize..at as usize + len].to_vec())
}

/// Chooses the batch that a misdirected write of `len` bytes overwrites, for the most harm: the
/// first batch of equal length, or else the first one with enough bytes after its start.
fn place_for(bytes: &[u8], len: usize) -> Option<(u64, usize)> {
    let all = batches(bytes);
    let fits = |(at, _): &&(u64, usize)| *at as usize + len <= bytes.len();
    let as_long = all.iter().find(|(_, there)| *there == len);
    as_long.or_else(|| all.iter().find(fits)).copied()
}
