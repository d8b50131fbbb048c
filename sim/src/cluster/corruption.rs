//! Injects corruption at rest: files are modified while their broker is down.

mod file;
mod range;

use highwater_log::{LogCheckpoint, is_packed};
use highwater_record::{Flags, FrameView, SegmentHeader};
use highwater_runtime::{BLOCK_BYTES, DiskBackend};
use highwater_sim_runtime::SimDisk;
use highwater_types::{Offset, Position, SegmentNo};

use crate::plan::{Corruption, Files};

pub use file::is_needed_to_start;
pub use range::CorruptRange;

/// Makes the first sector of each of `files` on `disk` unreadable and returns their paths. `trims`
/// returns whether clients call DeleteRecords on the partition in a given directory, and
/// `may_lose_state` whether the files are included that describe its deleted records.
pub fn make_unreadable(
    disk: &SimDisk,
    files: Files,
    trims: &dyn Fn(&str) -> bool,
    may_lose_state: &dyn Fn(&str) -> bool,
) -> Vec<String> {
    let in_dir = |dir: &str, is_meant: &dyn Fn(&str) -> bool| {
        let entries = disk.list(dir).unwrap_or_default().into_iter();
        let meant = entries.filter(move |entry| entry.len > 0 && is_meant(&entry.name));
        meant
            .map(|entry| format!("{dir}/{}", entry.name))
            .collect::<Vec<_>>()
    };
    let paths = match files {
        Files::Index => {
            let dirs = disk.list("").unwrap_or_default().into_iter();
            let dirs = dirs.filter(|entry| entry.is_dir).map(|entry| entry.name);
            let parts = dirs.flat_map(|dir| {
                let loses_state = may_lose_state(&dir);
                // A power loss can restore a deleted segment without its successor. Only the log
                // start offset tells that gap from lost records.
                let has_gap = !segments(disk, &dir).is_sorted_by(|no, next| no + 1 == *next);
                let is_index = |name: &str| {
                    name.ends_with(".producers") && loses_state
                        || name == "partition.meta" && !trims(&dir) && (loses_state || !has_gap)
                };
                in_dir(&dir, &is_index)
            });
            let store = in_dir(crate::cluster::process::KV_DIR, &|_| true);
            parts
                .chain(store)
                .chain(in_dir(highwater_broker::KEY_INDEX_DIR, &|_| true))
                .chain(["checkpoint".to_owned()])
                .collect()
        }
        Files::Quorum => {
            let mut raft_logs = in_dir("quorum", &|name| name.ends_with(".raft"));
            raft_logs.sort_unstable();
            raft_logs.split_off(raft_logs.len().saturating_sub(1))
        }
    };
    paths
        .into_iter()
        .filter(|path| disk.make_unreadable(path, 0, SECTOR))
        .collect()
}

/// The segment numbers in the directory `dir`, in ascending order.
pub fn segments(disk: &SimDisk, dir: &str) -> Vec<u64> {
    let entries = disk.list(dir).unwrap_or_default().into_iter();
    let numbers = entries.filter_map(|entry| entry.name.strip_suffix(".msg")?.parse().ok());
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

/// Flips a bit in the first batch after `checkpoint` in `dir`, where recovery mistakes it for a
/// torn write.
pub fn corrupt_tail(disk: &SimDisk, dir: &str, checkpoint: &LogCheckpoint) -> Option<CorruptRange> {
    let mut segments = segments(disk, dir).into_iter();
    segments.find_map(|no| {
        let path = format!("{dir}/{no}.msg");
        let mut batches = disk.peek(&path, batches)?.into_iter();
        let synced = (checkpoint.segment.0, checkpoint.position);
        let Extent { at, len, .. } = batches.find(|batch| (no, batch.at) >= synced)?;
        CorruptRange::flip(disk, &path, at + len as u64 / 2, 3)
    })
}

/// The positions of the commits in a journal file: the blocks with the salt of the first one.
/// Source: `docs/format/journal.md`.
fn journal_commits(bytes: &[u8]) -> Vec<u64> {
    let salt = bytes.get(4..12).filter(|salt| *salt != [0; 8]);
    let blocks = (0..)
        .step_by(BLOCK_BYTES)
        .zip(bytes.as_chunks::<BLOCK_BYTES>().0);
    blocks
        .filter(|(_, block)| block.get(4..12) == salt)
        .map(|(at, _)| at)
        .collect()
}

/// Flips a bit in the last commits of the journal file with the fewest commits. That is usually the
/// active one, where replay mistakes them for a torn write.
pub fn corrupt_journal_tail(disk: &SimDisk) -> Vec<CorruptRange> {
    let dir = highwater_journal::DIR;
    let files = disk
        .list(dir)
        .unwrap_or_default()
        .into_iter()
        .filter_map(|entry| {
            let path = format!("{dir}/{}", entry.name);
            Some((
                disk.peek(&path, journal_commits)
                    .filter(|it| !it.is_empty())?,
                path,
            ))
        });
    let (commits, path) = files
        .min_by_key(|(commits, _)| commits.len())
        .unwrap_or_default();
    let last = commits.iter().rev().take(8);
    last.filter_map(|at| CorruptRange::flip(disk, &path, at + 40, 3))
        .collect()
}

/// Sector size in bytes: the unit in which a device reads.
const SECTOR: u64 = 512;

/// The position of the first block of a packed file. Source: `docs/format/packed.md`.
const PACKED_BLOCKS_AT: usize = 150;

/// A checksum of the header of `segment`.
pub fn header_crc(segment: &[u8]) -> u32 {
    highwater_record::crc::crc32c(segment.get(..SegmentHeader::LEN).unwrap_or_default())
}

/// Corrupts a segment in `dir` that recovery does not scan: `turn` selects one of those before
/// `synced`.
pub fn corrupt_segment(
    disk: &SimDisk,
    dir: &str,
    synced: SegmentNo,
    (how, turn): (Corruption, usize),
) -> Option<CorruptRange> {
    let segments = segments(disk, dir);
    let old = segments.windows(2).filter(|pair| pair[1] < synced.0);
    let old: Vec<&[u64]> = old.collect();
    let [struck, next] = old.get(turn.checked_rem(old.len())?)?[..] else {
        return None;
    };
    let (path, next) = (format!("{dir}/{struck}.msg"), format!("{dir}/{next}.msg"));
    let len = disk.peek(&path, <[u8]>::len)?;
    let middle = len as u64 / 2;
    match how {
        Corruption::Bit => CorruptRange::flip(disk, &path, middle, 3),
        Corruption::Misplaced if disk.peek(&path, is_packed)? => {
            // A packed file has no batch boundaries, so the write begins with its first block.
            let blocks =
                |bytes: &[u8]| Some(bytes.get(PACKED_BLOCKS_AT..len.min(bytes.len()))?.to_vec());
            let stray = disk.peek(&next, blocks)??;
            CorruptRange::misdirect(disk, &path, PACKED_BLOCKS_AT as u64, &next, &stray)
        }
        Corruption::Misplaced => {
            let stray = disk.peek(&next, last_batch)??;
            let at = disk.peek(&path, |bytes| misdirected_write_target(bytes, stray.len()))??;
            CorruptRange::misdirect(disk, &path, at, &next, &stray)
        }
        Corruption::OtherPartition => {
            let (at, other, stray) = batch_of_other_partition(disk, dir, &path)?;
            CorruptRange::misdirect(disk, &path, at, &other, &stray)
        }
        Corruption::Unreadable => CorruptRange::unreadable(disk, &path, middle),
        Corruption::Stale => CorruptRange::stale(disk, &path, middle),
    }
}

/// The bytes and offsets of a stored batch in its segment.
#[derive(Clone, Copy, Debug)]
struct Extent {
    at: u64,
    len: usize,
    base: Offset,
    record_count: usize,
}

impl Extent {
    fn copy_from(self, segment: &[u8]) -> Vec<u8> {
        segment[self.at as usize..][..self.len].to_vec()
    }
}

/// The record batches of a segment, found by their length fields. Checksums are not verified.
fn batches(bytes: &[u8]) -> Vec<Extent> {
    let (mut found, mut at) = (Vec::new(), SegmentHeader::LEN);
    while let Some(rest) = bytes.get(at..) {
        let Ok(Some(frame)) = FrameView::decode(rest, Position(at as u64)) else {
            break;
        };
        if frame.flags.has(Flags::FIRST_OF_BATCH) {
            found.push(Extent {
                at: at as u64,
                len: 0,
                base: frame.offset,
                record_count: 0,
            });
        }
        let Some(batch) = found.last_mut() else {
            break;
        };
        batch.len += frame.frame_len;
        batch.record_count += 1;
        at += frame.frame_len;
    }
    found
}

fn last_batch(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(batches(bytes).last()?.copy_from(bytes))
}

/// Chooses the batch that a misdirected write of `len` bytes overwrites, for the most harm: the
/// first batch of equal length, or else the first one with enough bytes after its start. Returns
/// its position.
fn misdirected_write_target(bytes: &[u8], len: usize) -> Option<u64> {
    let all = batches(bytes);
    let fits = |batch: &&Extent| batch.at as usize + len <= bytes.len();
    let as_long = all.iter().find(|batch| batch.len == len);
    Some(as_long.or_else(|| all.iter().find(fits))?.at)
}

/// Finds a batch outside `dir` with the same offsets and length as one in the segment `path`.
/// Returns the position of the latter, and the file and bytes of the former.
fn batch_of_other_partition(
    disk: &SimDisk,
    dir: &str,
    path: &str,
) -> Option<(u64, String, Vec<u8>)> {
    let targets = disk.peek(path, batches)?;
    let shape = |batch: &Extent| (batch.base, batch.record_count, batch.len);
    let entries = disk.list("").ok()?.into_iter();
    let others = entries.filter(|entry| entry.is_dir && entry.name != dir);
    let mut files = others.flat_map(|entry| {
        let numbers = segments(disk, &entry.name).into_iter();
        numbers.map(move |no| format!("{}/{no}.msg", entry.name))
    });
    files.find_map(|file| {
        let (at, stray) = disk.peek(&file, |bytes| {
            batches(bytes).into_iter().find_map(|stray| {
                let target = targets.iter().find(|one| shape(one) == shape(&stray))?;
                Some((target.at, stray.copy_from(bytes)))
            })
        })??;
        Some((at, file, stray))
    })
}
