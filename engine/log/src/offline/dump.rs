//! Read-only text dump of a partition directory, for operators and snapshot tests.
//!
//! Prints one line for `partition.meta`, each segment, each batch, any bytes after the last
//! complete batch, and each producer snapshot. Kafka: `kafka-dump-log.sh`.

use std::fmt::Write as _;

use highwater_record::{BatchHead, BatchKind, Corrupt};
use highwater_runtime::{Disk, DiskError, FileBackend};
use highwater_types::Offset;

use super::{HeaderError, OfflineLog, OfflineSegment, Part};
use crate::epochs::EpochEntry;
use crate::meta::{self, MetaRead};
use crate::packed::SegmentFile;
use crate::producer_state;
use crate::scan::is_zero_tail;
use crate::segment::{FIRST_BATCH_AT, name};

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

fn walk(disk: &Disk, dir: &str, out: &mut String) -> Result<Vec<Finding>, DiskError> {
    let log = OfflineLog::open(disk, dir)?;
    let mut findings = Vec::new();
    if let Some(meta) = log.meta()? {
        meta_line(meta, out, &mut findings);
    }
    let (mut expected, mut merged) = (None, log.merged.iter().peekable());
    for segment in log.segments() {
        expected = segment_lines(segment, expected, out, &mut findings)?;
        while let Some((no, len)) = merged.next_if(|(no, _)| segment.covers(*no)) {
            let file = name(*no);
            line(
                out,
                format_args!("{file}: {len} bytes, merged into an earlier segment"),
            );
        }
    }
    for offset in &log.snapshots {
        let file = format!("{offset}{}", crate::partition_dir::SNAPSHOT_SUFFIX);
        snapshot_line(&file, &log.read(&file)?, out, &mut findings);
    }
    Ok(findings)
}

fn meta_line(meta: MetaRead, out: &mut String, findings: &mut Vec<Finding>) {
    let file = meta::FILE;
    match meta {
        MetaRead::Good(meta) => {
            let (start, next) = (meta.log_start, meta.next_segment);
            line(
                out,
                format_args!("{file}: log start {start}, next segment {next}, epochs"),
            );
            out.pop();
            for EpochEntry { epoch, start } in meta.epochs.entries() {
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
    segment: &OfflineSegment,
    expected: Option<Offset>,
    out: &mut String,
    findings: &mut Vec<Finding>,
) -> Result<Option<Offset>, DiskError> {
    let mut batches = segment.batches()?;
    let (file, len) = (batches.file().clone(), batches.plain_len());
    let file_name = &name(segment.no());
    let corrupt_line = |mut corrupt: Corrupt, out: &mut String, findings: &mut Vec<Finding>| {
        corrupt.reason = file.cause_of(corrupt.reason);
        line(out, format_args!("  {corrupt}"));
        findings.push(Finding::Corrupt {
            file: file_name.to_owned(),
            corrupt,
        });
    };
    let header = match segment.header_result() {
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
        Err(HeaderError::Disk(error)) => return Err(error),
        Err(HeaderError::Corrupt(corrupt)) => {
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
    let (mut at, mut end) = (FIRST_BATCH_AT, None);
    while let Some(part) = batches.next_part()? {
        match part {
            Part::Batch(batch) if Some(batch.head.base_offset()) >= end => {
                batch_line(at, &batch.head, out);
                if let Err(corrupt) = batch.verify() {
                    corrupt_line(corrupt, out, findings);
                }
                at += batch.bytes.len() as u64;
                end = Some(batch.head.end_offset());
            }
            Part::Corruption(corrupt) => corrupt_line(corrupt, out, findings),
            // A batch that is out of order is stale data, and counts as the tail.
            _ => break,
        }
    }
    tail_line(&file, file_name, at, len, out, findings)?;
    Ok(end.or(Some(start)))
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
