//! The records that are sent to a remote partition together, and the state of their attempts.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_types::BatchDigest;

use super::chunk::Chunk;
use super::outcome::Outcome;

/// At least one record, from one local partition. It is encoded again for each attempt.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) chunks: Vec<Chunk>,
    pub(super) state: State,
    pub(super) sent_at: Duration,
    /// Whether an earlier attempt may have appended these records, or may still do so.
    pub(super) is_uncertain: bool,
    /// Whether it is likely to be rejected, so that no batch is sent behind it.
    pub(super) is_suspect: bool,
    /// Whether it is sent with the codec that makes it smallest.
    pub(super) is_minimized: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum State {
    Unsent,
    InFlight(u64),
    Completed(Outcome),
}

impl Batch {
    pub(super) fn new(chunks: Vec<Chunk>) -> Self {
        Self {
            is_suspect: chunks[0].is_suspect,
            chunks,
            state: State::Unsent,
            sent_at: Duration::ZERO,
            is_uncertain: false,
            is_minimized: false,
        }
    }

    /// Takes the batch with `digest` from the front of `chunks`. Returns `None` if they have other
    /// records, which the other cluster would discard as duplicates.
    pub(super) fn inherited(digest: &BatchDigest, chunks: &mut VecDeque<Chunk>) -> Option<Self> {
        let chunks = take_front(chunks, digest.record_count.max(1) as usize, usize::MAX);
        let mut batch = (!chunks.is_empty()).then(|| Self::new(chunks))?;
        batch.is_uncertain = true;
        (batch.digest() == *digest).then_some(batch)
    }

    pub(super) fn digest(&self) -> BatchDigest {
        BatchDigest {
            end: self.chunks.last().expect("a batch has a record").end,
            record_count: self.record_count() as u32,
            crc: self.chunks.iter().fold(0, |crc, chunk| chunk.crc(crc)),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(Chunk::len).sum()
    }

    pub(super) fn record_count(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.record_count).sum()
    }
}

/// Sequence numbers wrap from 2^31 - 1 to 0.
pub(super) fn sequence_after(sequence: i32, batch: &Batch) -> i32 {
    sequence.wrapping_add(batch.record_count() as i32) & i32::MAX
}

/// Removes the first records of `chunks` within both limits, at least one. A suspect is taken alone.
pub(super) fn take_front(
    chunks: &mut VecDeque<Chunk>,
    mut count_max: usize,
    mut len_max: usize,
) -> Vec<Chunk> {
    let mut taken: Vec<Chunk> = Vec::new();
    while let Some(mut chunk) = chunks.pop_front() {
        if let Some(first) = taken.first()
            && (first.is_suspect || chunk.is_suspect || count_max == 0)
        {
            chunks.push_front(chunk);
            break;
        }
        if let Some(front) = chunk.split_front(count_max, len_max) {
            chunks.push_front(std::mem::replace(&mut chunk, front));
            count_max = chunk.record_count;
        }
        if chunk.len() > len_max && !taken.is_empty() {
            chunks.push_front(chunk);
            break;
        }
        count_max -= chunk.record_count;
        len_max = len_max.saturating_sub(chunk.len());
        taken.push(chunk);
    }
    taken
}
