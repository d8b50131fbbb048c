//! Incremental reading of a replica's batches directly from its simulated disk.

use highwater_log::{SegmentInfo, is_packed, unpack_intact_prefix};
use highwater_record::{BatchKind, CrcSeed, SegmentHeader, StoredBatch};
use highwater_sim_runtime::SimDisk;
use highwater_types::Position;

use super::corruption::header_crc;

/// A read position in a log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cursor {
    /// The next offset to read.
    pub offset: u64,
    segment: Option<u64>,
    /// A checksum of the segment's header, which changes when compaction replaces the file.
    header_crc: u32,
    position: u64,
}

impl Cursor {
    /// Creates a cursor at `offset`.
    pub fn at(offset: u64) -> Self {
        Self {
            offset,
            ..Self::default()
        }
    }
}

/// A summary of a stored batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The base offset.
    pub base: u64,
    /// The offset after the last record.
    pub end: u64,
    /// The leader epoch.
    pub epoch: u32,
    /// A checksum of the whole batch.
    pub crc: u32,
}

impl std::fmt::Display for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            base,
            end,
            epoch,
            crc,
        } = self;
        write!(
            f,
            "offsets {base}..{end} in epoch {epoch} (checksum {crc:08x})"
        )
    }
}

/// Calls `take` for every complete batch from `cursor` on that ends at or below `to`. Stops before
/// an unreadable batch; the next call resumes there. `seed` is the one that the broker uses, so
/// `take` sees exactly the batches that the broker would serve.
pub fn read_batches(
    disk: &SimDisk,
    dir: &str,
    segments: &[SegmentInfo],
    seed: CrcSeed,
    cursor: &mut Cursor,
    to: u64,
    mut take: impl FnMut(Batch, &StoredBatch<'_>),
) {
    while cursor.offset < to {
        let after = segments.partition_point(|segment| segment.start.0 <= cursor.offset);
        let segment = after.checked_sub(1).map(|at| &segments[at]);
        // Brokers do not serve a corrupt segment either. It is read after its repair.
        let Some(segment) = segment.filter(|segment| !segment.broken) else {
            return;
        };
        let before = cursor.offset;
        let path = format!("{dir}/{}.msg", segment.no);
        // A file may be longer than its segment if the log was truncated.
        let to = to.min(segment.end.0);
        disk.peek(&path, |bytes| {
            let unpacked = is_packed(bytes).then(|| unpack_intact_prefix(bytes));
            let bytes = unpacked.as_deref().unwrap_or(bytes);
            let header_crc = header_crc(bytes);
            if (cursor.segment, cursor.header_crc) != (Some(segment.no.0), header_crc) {
                (cursor.segment, cursor.header_crc) = (Some(segment.no.0), header_crc);
                // Start after the segment header, which the broker does not need to serve the log
                // either.
                cursor.position = SegmentHeader::LEN as u64;
            }
            read_segment(bytes, seed, cursor, to, &mut take);
        });
        if cursor.offset == before {
            return;
        }
    }
}

fn read_segment(
    bytes: &[u8],
    seed: CrcSeed,
    cursor: &mut Cursor,
    to: u64,
    take: &mut impl FnMut(Batch, &StoredBatch<'_>),
) {
    loop {
        let rest = bytes.get(cursor.position as usize..).unwrap_or_default();
        let Ok(Some(stored)) = StoredBatch::parse(rest, Position(cursor.position), seed) else {
            return;
        };
        // Brokers do not serve a corrupt batch either. It is read after its repair.
        if stored.verify().is_err() {
            return;
        }
        let head = &stored.head;
        let batch = Batch {
            base: head.base_offset().0,
            end: head.end_offset().0,
            epoch: head.facts.leader_epoch.0,
            crc: crc32c::crc32c(stored.bytes),
        };
        if batch.end > to {
            return;
        }
        cursor.position += head.len() as u64;
        if head.facts.kind != BatchKind::SegmentHeader && batch.end > cursor.offset {
            cursor.offset = batch.end;
            take(batch, &stored);
        }
    }
}
