//! Damage at rest: a sealed segment changes while its broker is down.
//!
//! The [`Atlas`] lists the segments that may still be damaged. A segment is only damaged if another
//! replica has an intact copy: so everything can be repaired, and any loss is a bug.

use std::collections::BTreeMap;

use highwater_log::LogCheckpoint;
use highwater_record::{BatchKind, StoredBatch};
use highwater_runtime::Disk;
use highwater_sim_disk::SimDisk;
use highwater_types::{Position, SegmentNo};

/// What happens to a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// One bit changes.
    Bit,
    /// A batch of another segment overwrites one of its own: complete, with a valid checksum, and
    /// wrong.
    Misplaced,
    /// A sector cannot be read until it is written again.
    Unreadable,
    /// The first read of a sector returns what was there before the segment was written.
    Stale,
}

/// Files that a broker reads when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// Files that can be rebuilt from the segments: checkpoints, producer states, `partition.meta`
    /// and the key store. `partition.meta` is spared where clients delete records: only it knows
    /// the log start.
    Index,
    /// The newest journal of the metadata quorum. Only it knows this broker's votes: without it the
    /// broker needs an empty disk.
    Quorum,
}

/// Makes the first sector of each of `files` on `disk` unreadable; returns their paths. `trims`
/// tells whether clients delete records in the partition of a folder.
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

/// The numbers of the segments in `folder`, rising.
pub fn segments(disk: &SimDisk, folder: &str) -> Vec<u64> {
    let entries = disk.list(folder).unwrap_or_default().into_iter();
    let numbers = entries.filter_map(|entry| entry.name.strip_suffix(".msg")?.parse().ok());
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

/// Flips a bit of the first batch behind `checkpoint` in `folder`, where a start takes it for a torn
/// write; returns a description of the damage.
pub fn rot_end(disk: &SimDisk, folder: &str, checkpoint: &LogCheckpoint) -> Option<String> {
    let mut segments = segments(disk, folder).into_iter();
    segments.find_map(|no| {
        let path = format!("{folder}/{no}.msg");
        let mut batches = disk.peek(&path, batches)?.into_iter();
        let synced = (checkpoint.segment.0, checkpoint.position);
        let (at, len) = batches.find(|(at, _)| (no, *at) >= synced)?;
        let at = at + len as u64 / 2;
        let what = format!("{path} has rotted at byte {at}");
        disk.corrupt(&path, at, 3).then_some(what)
    })
}

/// Bytes that a device reads as one.
const SECTOR: u64 = 512;

/// Files that were damaged, each with the checksum that it had before.
#[derive(Debug, Default)]
pub struct Atlas(BTreeMap<(u8, String), u32>);

impl Atlas {
    /// Damages a segment in `folder` on `disk` of the broker `node`; returns a description of the
    /// damage. `turn` picks one of the segments before `synced`, where the next start begins to
    /// scan: the scan would cut the log at the damage.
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
                format!("{path} has rotted at byte {at}")
            }
            Damage::Misplaced => {
                let other = format!("{folder}/{next}.msg");
                let stray = disk.peek(&other, last_batch)??;
                let (at, _) = disk.peek(&path, |bytes| place_for(bytes, stray.len()))??;
                disk.misplace(&path, at, &stray);
                format!("{path} has a batch of {other} at byte {at}")
            }
            Damage::Unreadable => {
                let at = disk.peek(&path, <[u8]>::len)? as u64 / 2 / SECTOR * SECTOR;
                disk.spoil(&path, at, SECTOR);
                format!("{path} cannot be read at byte {at}")
            }
            Damage::Stale => {
                let at = disk.peek(&path, <[u8]>::len)? as u64 / 2 / SECTOR * SECTOR;
                disk.read_old(&path, at, SECTOR);
                // The next read returns the right bytes: there is nothing to repair.
                return Some(format!("{path} is read once as it was, at byte {at}"));
            }
        };
        // If the file was damaged before, the checksum from before the first damage counts.
        self.0.entry((node, path)).or_insert(before);
        Some(what)
    }

    /// Forgets files that were repaired or deleted.
    fn look(&mut self, disk_of: impl Fn(u8) -> SimDisk) {
        self.0.retain(|(node, path), before| {
            let disk = disk_of(*node);
            let now = disk.peek(path, crc32c::crc32c);
            now.is_some_and(|now| now != *before || !disk.is_readable(path))
        });
    }

    /// The first damaged segment in `folder` on the disk of `node`.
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

    /// Whether a broker other than `node` may have damage, in `folder` or (`None`) anywhere.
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

/// Where each batch of records lies in a segment, and how long it is.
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

/// Where a misplaced batch of `len` bytes does most harm: over the first batch of equal length, or
/// else over the first that is followed by enough bytes.
fn place_for(bytes: &[u8], len: usize) -> Option<(u64, usize)> {
    let all = batches(bytes);
    let fits = |(at, _): &&(u64, usize)| *at as usize + len <= bytes.len();
    let as_long = all.iter().find(|(_, there)| *there == len);
    as_long.or_else(|| all.iter().find(fits)).copied()
}
