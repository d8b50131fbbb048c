//! A Fetch response whose records are encoded while it is being sent (ADR 30).

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;

use bytes::{BufMut, Bytes};
use highwater_runtime::BufferPool;
use highwater_types::Offset;

use super::stored::Remainder;
use crate::metrics::CoreCounters;
use crate::response_stream::{ResponseStream, WINDOW_BYTES};

/// The encoded sections of a response frame, and the records that go between them.
pub(super) struct FetchStream {
    buffers: BufferPool,
    frame_len: usize,
    sections: VecDeque<Vec<Bytes>>,
    /// One after each section but the last.
    remainders: VecDeque<Remainder>,
    /// The remainder that is being sent.
    current: Option<Remainder>,
}

impl FetchStream {
    /// Alternates `sections` and `remainders`; there must be one more of the former.
    pub(super) fn new(
        buffers: &BufferPool,
        sections: Vec<Vec<Bytes>>,
        remainders: VecDeque<Remainder>,
    ) -> Self {
        assert_eq!(sections.len(), remainders.len() + 1);
        let encoded = sections.iter().flatten().map(Bytes::len);
        Self {
            buffers: buffers.clone(),
            frame_len: encoded.chain(remainders.iter().map(Remainder::len)).sum(),
            sections: sections.into(),
            remainders,
            current: None,
        }
    }

    async fn next_parts(&mut self, counters: &CoreCounters) -> Option<Vec<Bytes>> {
        let mut parts = Vec::new();
        if let Some(remainder) = &mut self.current {
            if let Some(window) = remainder.next_window(&self.buffers, counters).await {
                parts.push(window);
                counters.count_fetched(&parts);
            } else {
                parts = partial_batch(remainder.next_offset(), remainder.len());
                self.current = None;
            }
        }
        if self.current.as_ref().is_none_or(|it| it.len() == 0) {
            parts.extend(self.sections.pop_front()?);
            self.current = self.remainders.pop_front();
        }
        Some(parts)
    }
}

impl ResponseStream for FetchStream {
    fn frame_len(&self) -> usize {
        self.frame_len
    }

    fn memory_len(&self) -> usize {
        let window_len = self.remainders.iter().map(Remainder::window_len_max).max();
        let deferred_len: usize = self.remainders.iter().map(Remainder::len).sum();
        self.frame_len - deferred_len + window_len.unwrap_or(0)
    }

    fn next<'a>(
        &'a mut self,
        counters: &'a CoreCounters,
    ) -> Pin<Box<dyn Future<Output = Option<Vec<Bytes>>> + 'a>> {
        Box::pin(self.next_parts(counters))
    }
}

/// Returns the first `len` bytes of a longer v2 batch, in place of batches that can no longer be
/// sent. Clients discard a partial batch at the end of a partition's records, because Kafka cuts
/// them at `max_bytes`. At least one complete batch precedes it, so the client makes progress.
fn partial_batch(base_offset: Offset, len: usize) -> Vec<Bytes> {
    const MAGIC: u8 = 2;
    /// The length of a batch counts the bytes after it, and covers at least the header.
    const BATCH_LEN_MIN: usize = 49;
    let mut start = Vec::new();
    start.put_i64(base_offset.wire());
    start.put_u32(len.max(BATCH_LEN_MIN) as u32);
    start.put_i32(-1);
    start.put_u8(MAGIC);
    start.truncate(len);
    let mut left = len - start.len();
    let zeros = Bytes::from(vec![0; left.min(WINDOW_BYTES)]);
    let mut parts = vec![Bytes::from(start)];
    while left > 0 {
        let part = zeros.slice(..left.min(WINDOW_BYTES));
        left -= part.len();
        parts.push(part);
    }
    parts
}

#[cfg(test)]
mod tests {
    use highwater_protocol_kafka::batch;

    use super::*;

    #[test]
    fn a_partial_batch_has_the_requested_length_and_no_records() {
        for len in (1..100).chain([WINDOW_BYTES, 3 * WINDOW_BYTES + 5]) {
            let bytes = partial_batch(Offset(7), len).concat();
            assert_eq!(bytes.len(), len);
            assert_eq!(batch::read(&bytes).map(|it| it.len()), Ok(0), "{len} bytes");
        }
    }
}
