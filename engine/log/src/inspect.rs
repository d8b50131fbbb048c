//! Read-only text dump of a partition directory, for operators and snapshot tests.
//!
//! Prints one line for `partition.meta`, each segment, each batch, any bytes after the last
//! complete batch, and each producer snapshot. Kafka: `kafka-dump-log.sh`.

mod diff;

use std::fmt::Write as _;

use highwater_record::{BatchHead, BatchKind, Corrupt, CrcSeed};
use highwater_runtime::{Disk, DiskError, FileBackend};
use highwater_types::{Offset, TopicId};

use crate::log::Files;
use crate::meta::{self, MetaRead, PartitionMeta};
use crate::packed::SegmentFile;
use crate::producer_state;
use crate::scan::{BatchScanner, ScanError, is_zero_tail, verify_batch};
use crate::segment::{FIRST_BATCH_AT, name, read_header};

pub use diff::{Comparison, Difference, DifferenceKind, Side, diff};

/// A problem found in a partition directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// A segment header or a batch is corrupt.
    Corrupt {
        /// The file name, without its directory.
        file: String,
        /// The position and kind of the corruption.
        corrupt: Corrupt,
    },
    /// A torn or zero-filled tail after the last complete batch. The next startup truncates it.
    Tail {
        /// The file name, without its directory.
        file: String,
        /// The position at which the tail starts.
        at: u64,
        /// The length of the tail in bytes.
        len: u64,
        /// The tail is all zeros, as a power loss can leave it.
        zeros: bool,
    },
    /// Offsets are missing between two segments.
    Gap {
        /// The name of the file after the gap, without its directory.
        file: String,
        /// The expected start offset of the file.
        expected: Offset,
        /// The actual start offset of the file.
        found: Offset,
    },
    /// A corrupt `partition.meta` or producer snapshot. The next startup rebuilds it.
    Cache {
        /// The file name, without its directory.
        file: String,
    },
}

/// Returns a text dump of a partition directory, verifying every batch.
///
/// # Errors
/// An I/O error.
pub fn dump(disk: &Disk, dir: &str) -> Result<String, DiskError> {
    let mut out = String::new();
    walk(disk, dir, &mut out).map(|_| out)
}

/// Returns the problems in a partition directory; empty for an intact log.
///
/// # Errors
/// An I/O error.
pub fn verify(disk: &Disk, dir: &str) -> Result<Vec<Finding>, DiskError> {
    walk(disk, dir, &mut String::new())
}

/// Returns the CRC seed of the log in `dir`, for tools that run without the cluster metadata.
///
/// The seed comes from `partition.meta`, which exists from the second segment on. Without a valid
/// one it comes from the first readable segment header. Then misdirected batches are still
/// detected, but a whole segment of another partition is not.
///
/// # Errors
/// The directory cannot be listed. Files that cannot be read are skipped.
pub fn stored_crc_seed(disk: &Disk, dir: &str) -> Result<CrcSeed, DiskError> {
    let content = disk.read(&path_in(dir, meta::FILE)).unwrap_or_default();
    if let MetaRead::Good(meta) = PartitionMeta::decode(&content) {
        return Ok(CrcSeed::new(meta.topic_id, meta.partition));
    }
    let segments = Files::of(&disk.list(dir)?).segments;
    let header = segments.iter().find_map(|(no, _)| {
        let file = SegmentFile::open(disk, &path_in(dir, &name(*no))).ok()?;
        read_header(&file, file.len()).ok()?
    });
    // If no file identifies the partition, no batch can be verified.
    let owner = header.map(|header| (header.topic_id, header.partition));
    let (topic_id, partition) = owner.unwrap_or((TopicId::NONE, 0));
    Ok(CrcSeed::new(topic_id, partition))
}

fn walk(disk: &Disk, dir: &str, out: &mut String) -> Result<Vec<Finding>, DiskError> {
    let files = Files::of(&disk.list(dir)?);
    let mut findings = Vec::new();
    if files.meta {
        meta_line(&disk.read(&path_in(dir, meta::FILE))?, out, &mut findings);
    }
    let seed = stored_crc_seed(disk, dir)?;
    let (mut expected, mut merged_to) = (None, None);
    for (no, len) in files.segments {
        let file = name(no);
        if Some(no) <= merged_to {
            line(
                out,
                format_args!("{file}: {len} bytes, merged into an earlier segment"),
            );
            continue;
        }
        let opened = SegmentFile::open(disk, &path_in(dir, &file))?;
        let len = opened.packed_len().map_or(len, |_| opened.len());
        merged_to = read_header(&opened, len)
            .ok()
            .flatten()
            .map(|it| it.last_no);
        expected = segment_lines(opened, &file, len, seed, expected, out, &mut findings)?;
    }
    for offset in files.snapshots {
        let file = format!("{offset}{}", crate::log::SNAPSHOT_SUFFIX);
        snapshot_line(&file, &disk.read(&path_in(dir, &file))?, out, &mut findings);
    }
    Ok(findings)
}

fn meta_line(content: &[u8], out: &mut String, findings: &mut Vec<Finding>) {
    let file = meta::FILE;
    match PartitionMeta::decode(content) {
        MetaRead::Good(meta) => {
            let (start, next) = (meta.log_start, meta.next_segment);
            line(
                out,
                format_args!("{file}: log start {start}, next segment {next}, epochs"),
            );
            out.pop();
            for (epoch, start) in meta.epochs.entries() {
                let _ = write!(out, " {epoch}@{start}");
            }
            if let Some(basis) = meta.compaction.basis {
                let (clean, purged) = (meta.compaction.clean, meta.compaction.purged);
                let (epoch, end) = (basis.epoch, basis.end_offset);
                let _ = write!(out, ", clean {clean}, purged {purged}, basis {epoch}@{end}");
            }
            out.push('\n');
        }
        MetaRead::OtherVersion(version) => {
            line(out, format_args!("{file}: format version {version}"))
        }
        MetaRead::Corrupt => {
            line(out, format_args!("{file}: corrupt"));
            findings.push(Finding::Cache {
                file: file.to_owned(),
            });
        }
    }
}

/// Prints one segment. Returns the expected start offset of the next segment.
fn segment_lines(
    file: SegmentFile,
    file_name: &str,
    len: u64,
    seed: CrcSeed,
    expected: Option<Offset>,
    out: &mut String,
    findings: &mut Vec<Finding>,
) -> Result<Option<Offset>, DiskError> {
    let corrupt_line = |mut corrupt: Corrupt, out: &mut String, findings: &mut Vec<Finding>| {
        corrupt.reason = file.cause_of(corrupt.reason);
        line(out, format_args!("  {corrupt}"));
        findings.push(Finding::Corrupt {
            file: file_name.to_owned(),
            corrupt,
        });
    };
    let header = match read_header(&file, len) {
        Ok(Some(header)) => header,
        Ok(None) => {
            line(out, format_args!("{file_name}: {len} bytes, no header"));
            let file = file_name.to_owned();
            findings.push(Finding::Tail {
                file,
                at: 0,
                len,
                zeros: false,
            });
            return Ok(None);
        }
        Err(ScanError::Disk(error)) => return Err(error),
        Err(ScanError::Corrupt(corrupt)) => {
            line(out, format_args!("{file_name}: {len} bytes"));
            corrupt_line(corrupt, out, findings);
            return Ok(None);
        }
    };
    let start = header.start_offset;
    let _ = write!(out, "{file_name}: {len} bytes, from offset {start}");
    if header.generation > 0 {
        let (generation, last) = (header.generation, header.last_no);
        let _ = write!(
            out,
            ", generation {generation}, replaces up to {}",
            name(last)
        );
    }
    if let Some(packed_len) = file.packed_len() {
        let _ = write!(out, ", packed into {packed_len} bytes");
    }
    out.push('\n');
    if let Some(corrupt) = file.layout_corruption()? {
        corrupt_line(corrupt, out, findings);
    }
    if let Some(expected) = expected
        && expected < start
    {
        line(
            out,
            format_args!("  offsets [{expected}, {start}) are missing"),
        );
        findings.push(Finding::Gap {
            file: file_name.to_owned(),
            expected,
            found: start,
        });
    }
    let mut hops = BatchScanner::new(&file, FIRST_BATCH_AT, len, seed);
    let mut end = start;
    loop {
        match hops.next() {
            Ok(Some((at, head))) => {
                end = head.end_offset();
                batch_line(at, &head, out);
                match verify_batch(&file, at, &head, seed) {
                    Ok(()) => {}
                    Err(ScanError::Disk(error)) => return Err(error),
                    Err(ScanError::Corrupt(corrupt)) => corrupt_line(corrupt, out, findings),
                }
            }
            Err(ScanError::Disk(error)) => return Err(error),
            Err(ScanError::Corrupt(corrupt)) => {
                corrupt_line(corrupt, out, findings);
                break;
            }
            Ok(None) => break,
        }
    }
    tail_line(&file, file_name, hops.at(), len, out, findings)?;
    Ok(Some(end))
}

fn batch_line(at: u64, head: &BatchHead, out: &mut String) {
    let facts = &head.facts;
    let kind = match facts.kind {
        BatchKind::Records => "records",
        BatchKind::Control => "control",
        BatchKind::Placeholder => "placeholder",
        BatchKind::SegmentHeader => "header",
    };
    let (base, end, epoch) = (head.base_offset(), head.end_offset(), facts.leader_epoch);
    line(
        out,
        format_args!(
            "  @{at} [{base}, {end}) epoch {epoch}, {} {kind} in {} bytes, newest {}",
            facts.record_count,
            head.len(),
            facts.max_timestamp,
        ),
    );
    if let Some(producer) = facts.producer {
        out.pop();
        let last = facts.last_sequence().unwrap_or(-1);
        let (id, epoch, first) = (producer.id.0, producer.epoch.0, producer.base_sequence);
        line(
            out,
            format_args!(", producer {id}/{epoch} sequence {first}..={last}"),
        );
    }
    if let Some(horizon) = facts.delete_horizon {
        out.pop();
        line(out, format_args!(", delete horizon {horizon}"));
    }
}

fn tail_line(
    file: &SegmentFile,
    file_name: &str,
    at: u64,
    len: u64,
    out: &mut String,
    findings: &mut Vec<Finding>,
) -> Result<(), DiskError> {
    let tail = len - at;
    if tail == 0 {
        return Ok(());
    }
    let zeros = is_zero_tail(&file.view(at, tail.min(64) as usize)?);
    let what = if zeros { "zeros" } else { "incomplete batch" };
    line(out, format_args!("  @{at} {tail} bytes: {what}"));
    findings.push(Finding::Tail {
        file: file_name.to_owned(),
        at,
        len: tail,
        zeros,
    });
    Ok(())
}

fn snapshot_line(file: &str, content: &[u8], out: &mut String, findings: &mut Vec<Finding>) {
    let Some(snapshot) = producer_state::decode(content) else {
        line(out, format_args!("{file}: corrupt"));
        findings.push(Finding::Cache {
            file: file.to_owned(),
        });
        return;
    };
    line(out, format_args!("{file}: producers"));
    for (id, entry) in snapshot.producers.iter() {
        out.pop();
        let _ = write!(out, " {}/{}", id.0, entry.epoch.0);
        for batch in entry.batches() {
            let (first, last) = (batch.first_sequence, batch.last_sequence);
            let _ = write!(out, " {first}..={last}@{}", batch.base_offset);
        }
        if let Some(first) = snapshot.producers.transactions.first_offset(id) {
            let _ = write!(out, " open@{first}");
        }
        out.push('\n');
    }
    for aborted in &snapshot.producers.transactions.index.aborted {
        let (id, first, marker) = (
            aborted.producer.0,
            aborted.first_offset,
            aborted.marker_offset,
        );
        line(out, format_args!("{file}: aborted {id} {first}..={marker}"));
    }
}

fn line(out: &mut String, text: std::fmt::Arguments<'_>) {
    let _ = writeln!(out, "{text}");
}

/// The path of `file` in a directory. The empty string is the disk's root directory.
fn path_in(dir: &str, file: &str) -> String {
    match dir {
        "" => file.to_owned(),
        _ => format!("{dir}/{file}"),
    }
}
