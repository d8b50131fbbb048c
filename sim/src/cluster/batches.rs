//! Incremental reading of a replica's batches directly from its simulated disk.

use std::borrow::Cow;

use highwater_log::{SegmentInfo, is_packed, unpack_intact_prefix};
use highwater_partition::Partition;
use highwater_record::{BatchKind, CrcSeed, SegmentHeader, StoredBatch};
use highwater_sim_runtime::SimDisk;
use highwater_types::Position;

use super::Node;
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

/// The files of a replica's log, and the bytes that its write buffer has beyond them.
pub struct LogFiles {
    disk: SimDisk,
    /// The partition directory.
    pub dir: String,
    /// The segments in order.
    pub segments: Vec<SegmentInfo>,
    /// The seed that the broker uses, so that exactly the batches are read that it would serve.
    pub seed: CrcSeed,
    /// The length of the active segment's file, and the bytes that follow.
    unwritten: Option<(u64, Vec<u8>)>,
}

impl LogFiles {
    /// The log of `partition` on `node`, as it is now.
    pub fn of(node: &Node, partition: &Partition) -> Self {
        partition.with_log(|log| Self {
            disk: node.disk(),
            dir: log.name().to_string(),
            segments: log.segments().collect(),
            seed: log.crc_seed(),
            unwritten: log.unwritten(),
        })
    }

    /// Calls `take` for every complete batch from `cursor` on that ends at or below `to`. Stops
    /// before an unreadable batch; the next call resumes there.
    pub fn read_batches(
        &self,
        cursor: &mut Cursor,
        to: u64,
        mut take: impl FnMut(Batch, &StoredBatch<'_>),
    ) {
        while cursor.offset < to {
            let after = (self.segments).partition_point(|it| it.start.0 <= cursor.offset);
            let segment = after.checked_sub(1).map(|at| &self.segments[at]);
            // Brokers do not serve a corrupt segment either. It is read after its repair.
            let Some(segment) = segment.filter(|segment| !segment.broken) else {
                return;
            };
            let before = cursor.offset;
            // A file may be longer than its segment if the log was truncated.
            let to = to.min(segment.end.0);
            self.disk.peek(&self.path_of(segment), |bytes| {
                let unpacked = is_packed(bytes).then(|| unpack_intact_prefix(bytes));
                let bytes = unpacked.as_deref().unwrap_or(bytes);
                let header_crc = header_crc(bytes);
                if (cursor.segment, cursor.header_crc) != (Some(segment.no.0), header_crc) {
                    (cursor.segment, cursor.header_crc) = (Some(segment.no.0), header_crc);
                    // Start after the segment header, which the broker does not need to serve the
                    // log either.
                    cursor.position = SegmentHeader::LEN as u64;
                }
                let rest = self.bytes_from(segment, bytes, cursor.position as usize);
                read_segment(&rest, self.seed, cursor, to, &mut take);
            });
            if cursor.offset == before {
                return;
            }
        }
    }

    /// The file of `segment`, once its write buffer is flushed.
    pub fn content(&self, segment: &SegmentInfo) -> Option<Vec<u8>> {
        let read = |file: &[u8]| self.bytes_from(segment, file, 0).into_owned();
        self.disk.peek(&self.path_of(segment), read)
    }

    /// Whether the file of `segment` has all its bytes, and `other` has the same file.
    pub fn is_same_on(&self, other: &SimDisk, segment: &SegmentInfo) -> bool {
        let path = self.path_of(segment);
        (segment.sealed || self.unwritten.is_none())
            && self
                .disk
                .peek(&path, |own| other.peek(&path, |its| own == its))
                == Some(Some(true))
    }

    fn bytes_from<'a>(&self, segment: &SegmentInfo, file: &'a [u8], at: usize) -> Cow<'a, [u8]> {
        let unwritten = self.unwritten.as_ref().filter(|_| !segment.sealed);
        match unwritten.and_then(|(len, bytes)| Some((file.get(..*len as usize)?, bytes))) {
            None => file.get(at..).unwrap_or_default().into(),
            Some((file, bytes)) => {
                let buffered = bytes.get(at.saturating_sub(file.len())..);
                let parts = [file.get(at..), buffered].map(Option::unwrap_or_default);
                parts.concat().into()
            }
        }
    }

    fn path_of(&self, segment: &SegmentInfo) -> String {
        format!("{}/{}.msg", self.dir, segment.no)
    }
}

/// Reads `rest`, which are the bytes at the position of `cursor`.
fn read_segment(
    mut rest: &[u8],
    seed: CrcSeed,
    cursor: &mut Cursor,
    to: u64,
    take: &mut impl FnMut(Batch, &StoredBatch<'_>),
) {
    loop {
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
            crc: highwater_record::crc::crc32c(stored.bytes),
        };
        if batch.end > to {
            return;
        }
        cursor.position += head.len() as u64;
        rest = &rest[head.len()..];
        if head.facts.kind != BatchKind::SegmentHeader && batch.end > cursor.offset {
            cursor.offset = batch.end;
            take(batch, &stored);
        }
    }
}
