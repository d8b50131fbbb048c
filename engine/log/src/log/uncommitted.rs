//! The appends to a log since its last sync began, if the next commit of the journal can take them all.

use std::ops::Range;

use highwater_journal::{BufferRoom, Charge, Content, Journal};
use highwater_runtime::DiskError;
use highwater_types::{Knob, SegmentNo};

use crate::journal_entry::encode_entry;
use crate::plain_file::Buffering;
use crate::segment::Segment;

/// For more bytes of one file, an fsync costs less than writing them twice.
const FILE_BYTES_MAX: Knob<usize> = Knob::new("journal.buffer.file.bytes", 256 << 10);
/// The same for one batch. A producer of larger batches amortizes the fsync by itself (ADR 33).
const BATCH_BYTES_MAX: Knob<usize> = Knob::new("journal.buffer.append.bytes", 32 << 10);

/// Complete stored batches for the end of the active segment.
#[derive(Clone, Copy)]
pub(super) struct NewBatches<'a> {
    pub(super) frames: &'a [u8],
    /// The length of the largest batch.
    pub(super) largest_len: usize,
    /// The v2 batch with the same records, if there is one batch.
    pub(super) original: Option<&'a [u8]>,
}

/// The appends are the last bytes of the active segment's write buffer.
pub(super) struct Uncommitted {
    journal: Journal,
    appends: Appends,
    /// The size of their entries.
    charge: Charge,
}

enum Appends {
    None,
    Buffered(Buffered),
    /// The next sync is an fsync, which covers all further appends too.
    Incomplete,
}

struct Buffered {
    segment: SegmentNo,
    positions: Range<u64>,
    /// The entries that replace some of the bytes, in order, by their positions after the first byte.
    encoded: Vec<(Range<usize>, Vec<u8>)>,
}

impl Uncommitted {
    pub(super) fn new(journal: &Journal) -> Self {
        Self {
            journal: journal.clone(),
            appends: Appends::None,
            charge: journal.buffers().charge_entries(),
        }
    }

    pub(super) fn journal(&self) -> &Journal {
        &self.journal
    }

    /// The length of the appends in the segment; 0 unless all are buffered.
    pub(super) fn len(&self) -> usize {
        match &self.appends {
            Appends::Buffered(it) => (it.positions.end - it.positions.start) as usize,
            Appends::None | Appends::Incomplete => 0,
        }
    }

    /// Appends `new` to the active `segment`, through its write buffer if a commit can take it.
    ///
    /// # Errors
    /// As [`Segment::append`]. After `Full` nothing changed.
    pub(super) fn append(
        &mut self,
        segment: &mut Segment,
        new: NewBatches<'_>,
    ) -> Result<u64, DiskError> {
        let room = self.room_at_end_of(segment);
        let is_large = new.largest_len > BATCH_BYTES_MAX.get();
        let encoded = (new.original)
            .filter(|wire| {
                is_large && room != BufferRoom::None && wire.len() <= BATCH_BYTES_MAX.get()
            })
            .filter(|_| self.journal.allows_encoded())
            .and_then(|original| encode_entry(new.frames, original, segment.dir.crc_seed));
        let entries_len = self.charge.get() + encoded.as_ref().map_or(new.frames.len(), Vec::len);
        let fits = (!is_large || encoded.is_some()) && entries_len <= FILE_BYTES_MAX.get();
        if !fits || room == BufferRoom::None {
            return self.append_unbuffered(segment, new.frames);
        }
        let (len, account) = (self.len(), self.journal.buffers());
        let buffering = Buffering {
            account,
            position: segment.len,
            uncommitted_len: len,
            delays_write: room == BufferRoom::UntilWrite,
        };
        let position = segment.append(new.frames, Some(buffering))?;
        if let Appends::None = self.appends {
            self.appends = Appends::Buffered(Buffered {
                segment: segment.no,
                positions: position..position,
                encoded: Vec::new(),
            });
        }
        if let Appends::Buffered(buffered) = &mut self.appends {
            buffered.positions.end += new.frames.len() as u64;
            (buffered.encoded).extend(encoded.map(|entry| (len..len + new.frames.len(), entry)));
        }
        self.charge.set(entries_len);
        self.check();
        Ok(position)
    }

    /// Appends are added at the end, so only the last entry can be out of place.
    #[track_caller]
    fn check(&self) {
        if let Appends::Buffered(buffered) = &self.appends
            && let Some((last, _)) = buffered.encoded.last()
        {
            let len = self.len();
            assert!(last.end <= len, "an entry replaces {last:?} of {len} bytes");
        }
    }

    /// Appends `frames` to the file of the active `segment`. The next sync must be an fsync.
    ///
    /// # Errors
    /// As [`Uncommitted::append`].
    pub(super) fn append_unbuffered(
        &mut self,
        segment: &mut Segment,
        frames: &[u8],
    ) -> Result<u64, DiskError> {
        let position = segment.append(frames, None)?;
        self.appends = Appends::Incomplete;
        self.charge.set(0);
        Ok(position)
    }

    /// A roll or a truncation leaves the appends so far to an fsync.
    fn room_at_end_of(&self, segment: &Segment) -> BufferRoom {
        match &self.appends {
            Appends::Incomplete => BufferRoom::None,
            Appends::Buffered(it)
                if (it.segment, it.positions.end) != (segment.no, segment.len) =>
            {
                BufferRoom::None
            }
            Appends::None | Appends::Buffered(_) => self.journal.buffer_room(),
        }
    }

    /// Whether the appends are exactly the bytes of the active `segment` from `position` on.
    pub(super) fn covers(&self, segment: &Segment, position: u64) -> bool {
        matches!(&self.appends, Appends::Buffered(it)
            if it.segment == segment.no && it.positions == (position..segment.len))
    }

    /// Passes the entries for the appends to `commit`. `bytes` are those appends.
    pub(super) fn with_entries<T>(
        &self,
        bytes: &[u8],
        commit: impl FnOnce(&[Content<'_>]) -> T,
    ) -> T {
        let encoded = match &self.appends {
            Appends::Buffered(it) if !it.encoded.is_empty() => &it.encoded,
            _ => return commit(&[Content::Plain(bytes)]),
        };
        let (mut parts, mut at) = (Vec::new(), 0);
        for (range, entry) in encoded {
            parts.extend((at < range.start).then(|| Content::Plain(&bytes[at..range.start])));
            parts.push(Content::Encoded {
                bytes: entry,
                plain_len: range.len(),
            });
            at = range.end;
        }
        parts.extend((at < bytes.len()).then(|| Content::Plain(&bytes[at..])));
        commit(&parts)
    }

    /// Forgets the appends, when a sync begins.
    pub(super) fn clear(&mut self) {
        self.appends = Appends::None;
        self.charge.set(0);
    }
}
