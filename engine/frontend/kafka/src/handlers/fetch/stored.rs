//! Converts stored batches to v2 batches: the first ones at once, the others window by window.
//!
//! A response declares its length first, and the batch headers give that length (`wire_len`). So a
//! large read encodes only its first batch, and notes the others in a [`Remainder`]. The remainder
//! holds offsets, never a view of the file, so the log may be truncated while a client is slow.
//!
//! Placeholders are omitted, because some clients cannot decode an empty batch among others. Only a
//! read that has nothing else returns one, which moves the consumer past the removed offsets.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use highwater_partition::Partition;
use highwater_protocol_kafka::batch::{self, HEADER_BYTES, PIECE_BYTES_MAX};
use highwater_record::{BatchKind, Corrupt, CrcSeed, Flags, StoredBatch};
use highwater_runtime::{BufferPool, Runtime};
use highwater_types::{LeaderEpoch, Offset, Position};

use super::Records;
use crate::metrics::{CoreCounters, record_count};
use crate::response_stream::WINDOW_BYTES;

/// A read of at most this many bytes is encoded at once.
const AT_ONCE_BYTES_MAX: usize = WINDOW_BYTES / 2;

/// A remainder has at most this many batches, because their headers are parsed without yielding.
const BATCH_COUNT_MAX: usize = 16 << 10;

/// Unverified batches that were read from a partition.
pub(super) struct StoredRead<'a> {
    /// Where a [`Remainder`] reads the batches again; `None` if they are not on disk.
    pub(super) partition: Option<&'a Arc<Partition>>,
    /// Not empty.
    pub(super) bytes: &'a [u8],
    pub(super) seed: CrcSeed,
    /// The fetch offset.
    pub(super) from: Offset,
    /// No batch but the first starts at or after this many encoded bytes.
    pub(super) max_bytes: usize,
}

impl StoredRead<'_> {
    /// Returns the first batches, encoded, and the remainder if there is one. Both end before the
    /// first corrupt batch.
    ///
    /// # Errors
    /// [`Corrupt`] if the first batch is.
    pub(super) fn encode(
        &self,
        runtime: &Runtime,
        buffers: &BufferPool,
        counters: &CoreCounters,
    ) -> Result<Records, Corrupt> {
        // Simulates a read that is large enough to be streamed.
        let (at_once_max, window_len) = if runtime.buggify("fetch.small-windows") {
            (0, 1)
        } else {
            (AT_ONCE_BYTES_MAX, WINDOW_BYTES)
        };
        let mut at_once = skip_placeholders(self.bytes, self.seed);
        let mut remainder = None;
        if at_once.len() > at_once_max
            && let Some((first_len, rest)) = self.plan(at_once, window_len)
        {
            at_once = &at_once[..first_len];
            remainder = (rest.len > 0).then_some(rest);
        }
        // If the first batch exceeds the response size limit, only part of it is sent.
        let len = at_once.len().min(self.max_bytes + PIECE_BYTES_MAX);
        let mut out = buffers.take(len + HEADER_BYTES);
        for batch in batches(at_once, self.seed) {
            let left = self.max_bytes.saturating_sub(out.len());
            if left == 0 && !out.is_empty() {
                break;
            }
            if !out.is_empty() && batch.as_ref().is_ok_and(is_placeholder) {
                continue;
            }
            match batch.and_then(|it| encode_batch(&it, self.from, left, &mut out, counters)) {
                Ok(true) => {}
                Err(corrupt) if out.is_empty() => return Err(corrupt),
                Ok(false) | Err(_) => break,
            }
        }
        Ok(Records {
            encoded: vec![out.freeze()],
            remainder,
        })
    }

    /// Returns the stored length of the first batch, and the others in windows of `window_len`
    /// bytes or one batch. `None` if a batch is served in pieces, whose length is unknown.
    fn plan(&self, stored: &[u8], window_len: usize) -> Option<(usize, Remainder)> {
        let mut batches = batches(stored, self.seed).map_while(Result::ok);
        let first = batches
            .next()
            .filter(|it| it.bytes.len() <= PIECE_BYTES_MAX)?;
        let mut rest = Remainder {
            partition: Arc::clone(self.partition?),
            seed: self.seed,
            next: first.head.end_offset(),
            len: 0,
            windows: VecDeque::new(),
        };
        for batch in batches.take(BATCH_COUNT_MAX) {
            let (stored_len, facts) = (batch.bytes.len(), &batch.head.facts);
            if first.head.facts.wire_len as usize + rest.len >= self.max_bytes {
                break;
            }
            if stored_len > PIECE_BYTES_MAX {
                return None;
            }
            if !is_placeholder(&batch) {
                rest.len += facts.wire_len as usize;
            }
            let (epoch, end) = (facts.leader_epoch, batch.head.end_offset());
            match rest.windows.back_mut() {
                Some(last) if last.epoch == epoch && last.stored_len + stored_len <= window_len => {
                    (last.end, last.stored_len) = (end, last.stored_len + stored_len);
                }
                Some(_) | None => rest.windows.push_back(Window {
                    end,
                    epoch,
                    stored_len,
                }),
            }
        }
        Some((first.bytes.len(), rest))
    }
}

/// The batches of one partition that a response includes, but that are not encoded yet.
pub(super) struct Remainder {
    partition: Arc<Partition>,
    seed: CrcSeed,
    /// The base offset of the next batch.
    next: Offset,
    /// The length of the remaining batches as v2 batches.
    len: usize,
    windows: VecDeque<Window>,
}

/// Consecutive batches of one leader epoch. Offset and epoch identify a record, so a second read
/// can tell whether the log still has the same ones.
struct Window {
    end: Offset,
    epoch: LeaderEpoch,
    stored_len: usize,
}

impl Remainder {
    /// The bytes that [`Remainder::next_window`] has not returned yet.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The stored length of the largest window.
    pub(super) fn window_len_max(&self) -> usize {
        self.windows
            .iter()
            .map(|it| it.stored_len)
            .max()
            .unwrap_or(0)
    }

    /// The offset after the last batch.
    pub(super) fn end_offset(&self) -> Offset {
        self.windows.back().map_or(self.next, |window| window.end)
    }

    /// The offset after the batches that have been returned.
    pub(super) fn next_offset(&self) -> Offset {
        self.next
    }

    /// Reads, verifies and encodes the next window. Returns `None` after the last.
    ///
    /// Ends early, with [`Remainder::len`] above 0, at a batch that is corrupt, unreadable, deleted
    /// or replaced. That batch is the first of the client's next fetch, which reports any error.
    pub(super) async fn next_window(
        &mut self,
        buffers: &BufferPool,
        counters: &CoreCounters,
    ) -> Option<Bytes> {
        loop {
            let window = self.windows.pop_front()?;
            let out = self.encode_window(window, buffers, counters).await;
            // A window may have only placeholders.
            if !out.is_empty() {
                return Some(out);
            }
        }
    }

    async fn encode_window(
        &mut self,
        window: Window,
        buffers: &BufferPool,
        counters: &CoreCounters,
    ) -> Bytes {
        let loaded = match self
            .partition
            .replica_reader(None)
            .prefetch(self.next, window.stored_len)
        {
            Some(fetching) => fetching.await.is_ok(),
            None => true,
        };
        let mut out = buffers.take(window.stored_len + HEADER_BYTES);
        if loaded
            && let Some(stored) = self
                .partition
                .replica_reader(None)
                .continue_read(self.next, window.stored_len)
        {
            for batch in batches(&stored, self.seed).map_while(Result::ok) {
                let (head, start) = (&batch.head, out.len());
                let is_served = head.base_offset() == self.next
                    && head.end_offset() <= window.end
                    && head.facts.leader_epoch == window.epoch
                    && (is_placeholder(&batch)
                        || encode_batch(&batch, self.next, usize::MAX, &mut out, counters).is_ok())
                    && out.len() <= self.len;
                if !is_served {
                    out.truncate(start);
                    break;
                }
                self.next = head.end_offset();
            }
        }
        if self.next != window.end {
            self.windows.clear();
        }
        self.len -= out.len();
        out.freeze()
    }
}

fn is_placeholder(batch: &StoredBatch<'_>) -> bool {
    batch.head.facts.kind == BatchKind::Placeholder
}

/// Returns `stored` from its first batch with records on or, if there is none, from its last batch.
fn skip_placeholders(stored: &[u8], seed: CrcSeed) -> &[u8] {
    let (mut start, mut end) = (0, 0);
    for batch in batches(stored, seed).map_while(Result::ok) {
        (start, end) = (end, end + batch.bytes.len());
        if !is_placeholder(&batch) {
            break;
        }
    }
    &stored[start..]
}

/// Parses the batches in `stored`, while each starts where the previous one ends. Ends after an
/// error.
pub(super) fn batches(
    stored: &[u8],
    seed: CrcSeed,
) -> impl Iterator<Item = Result<StoredBatch<'_>, Corrupt>> {
    let (mut next_at, mut end) = (Some(0), None);
    std::iter::from_fn(move || {
        let at = next_at.take()?;
        let parsed = StoredBatch::parse(&stored[at..], Position(at as u64), seed).transpose()?;
        if let Ok(batch) = &parsed {
            let previous_end = end.replace(batch.head.end_offset());
            if previous_end.is_some_and(|end| end != batch.head.base_offset()) {
                return None;
            }
            next_at = Some(at + batch.bytes.len());
        }
        Some(parsed)
    })
}

/// Like [`batch::encode`], and counts records from MQTT clients. Returns whether `batch` was
/// written to its end.
fn encode_batch(
    batch: &StoredBatch<'_>,
    from: Offset,
    bytes_max: usize,
    out: &mut BytesMut,
    counters: &CoreCounters,
) -> Result<bool, Corrupt> {
    let start = out.len();
    let encoded = batch::encode(batch, from, bytes_max, out)?;
    if let Some(Ok(first)) = batch.frames().next()
        && first.flags.has(Flags::ORIGIN_MQTT)
    {
        (counters.mqtt_records_out).add(record_count(&[&out[start..]]));
    }
    Ok(encoded.is_whole)
}
