//! Writes responses to a connection without monopolizing its core (ADR 30).

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use highwater_runtime::{NetError, Runtime, Writer};

use crate::metrics::CoreCounters;

/// The bytes that a request may verify, encode or send before it yields to other connections. They
/// take about 0.2 ms, and stay in the CPU's cache between being encoded and being sent.
pub(crate) const WINDOW_BYTES: usize = 256 << 10;

/// A response frame whose bytes are produced while it is being sent.
pub(crate) trait ResponseStream {
    /// The length of the whole frame, in bytes.
    fn frame_len(&self) -> usize;

    /// The memory that the stream holds at most while its client does not read, in bytes.
    fn memory_len(&self) -> usize;

    /// Returns the next parts of the frame, or `None` after the last.
    fn next<'a>(
        &'a mut self,
        counters: &'a CoreCounters,
    ) -> Pin<Box<dyn Future<Output = Option<Vec<Bytes>>> + 'a>>;
}

/// Sends the whole of `stream`, and yields between its windows.
pub(crate) async fn write_stream(
    runtime: &Runtime,
    writer: &mut Writer,
    mut stream: Box<dyn ResponseStream>,
    counters: &CoreCounters,
    has_progressed: &Cell<bool>,
) -> Result<(), NetError> {
    let mut sent = 0;
    while let Some(parts) = stream.next(counters).await {
        sent += parts.iter().map(Bytes::len).sum::<usize>();
        write_parts(runtime, writer, parts, has_progressed).await?;
        has_progressed.set(true);
        if sent < stream.frame_len() {
            runtime.yield_to_io().await;
        }
    }
    assert_eq!(
        sent,
        stream.frame_len(),
        "the frame has its declared length"
    );
    Ok(())
}

/// Sends `parts`. A write to a client that reads quickly never blocks, so this yields after every
/// few windows, and sets `has_progressed`.
pub(crate) async fn write_parts(
    runtime: &Runtime,
    writer: &mut Writer,
    mut parts: Vec<Bytes>,
    has_progressed: &Cell<bool>,
) -> Result<(), NetError> {
    const WRITE_BYTES_MAX: usize = 2 * WINDOW_BYTES;
    if parts.iter().map(Bytes::len).sum::<usize>() <= WRITE_BYTES_MAX {
        return writer.write_all(&mut parts).await;
    }
    let (mut group, mut room) = (Vec::new(), WRITE_BYTES_MAX);
    for mut part in parts {
        while part.len() > room {
            group.extend((room > 0).then(|| part.split_to(room)));
            writer.write_all(&mut std::mem::take(&mut group)).await?;
            room = WRITE_BYTES_MAX;
            has_progressed.set(true);
            runtime.yield_to_io().await;
        }
        room -= part.len();
        group.push(part);
    }
    writer.write_all(&mut group).await
}
