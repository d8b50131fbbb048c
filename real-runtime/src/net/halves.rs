//! The two halves of a connection. One type covers TCP and TLS, so the engine is compiled once.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use highwater_runtime::{NetError, Reader, Writer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use super::{Counted, net_error};
use crate::poll::is_slice_used;
use crate::tls::TlsStream;

/// Maximum buffers in one vectored write. The kernel allows 1,024, but more than 64 gain nothing.
const PARTS_MAX: usize = 64;

/// The receiving half of a connection.
pub struct RealReader {
    pub(super) half: Half<OwnedReadHalf>,
    /// Whether the task has yielded since the last read. A caller that cancels and repeats its read
    /// must not yield forever.
    has_yielded: bool,
}

/// The sending half of a connection.
pub struct RealWriter(pub(super) Half<OwnedWriteHalf>);

pub(super) enum Half<T> {
    Plain {
        stream: T,
        _counted: Option<Arc<Counted>>,
    },
    Tls(Rc<TlsStream>),
}

pub(super) fn plain_halves(
    stream: TcpStream,
    counted: Option<Arc<Counted>>,
) -> (RealReader, RealWriter) {
    let (reader, writer) = stream.into_split();
    let reader = Half::Plain {
        stream: reader,
        _counted: counted.clone(),
    };
    let writer = Half::Plain {
        stream: writer,
        _counted: counted,
    };
    (RealReader::new(reader), RealWriter(writer))
}

pub(super) fn tls_halves(stream: TlsStream) -> (RealReader, RealWriter) {
    let stream = Rc::new(stream);
    (
        RealReader::new(Half::Tls(Rc::clone(&stream))),
        RealWriter(Half::Tls(stream)),
    )
}

impl RealReader {
    fn new(half: Half<OwnedReadHalf>) -> Self {
        Self {
            half,
            has_yielded: false,
        }
    }
}

impl Reader for RealReader {
    async fn handshake(&mut self) -> Result<Option<String>, NetError> {
        match &self.half {
            Half::Plain { .. } => Ok(None),
            Half::Tls(stream) => stream.handshake().await,
        }
    }

    async fn readable(&mut self) -> Result<(), NetError> {
        match &self.half {
            Half::Plain { stream, .. } => {
                stream.readable().await.map_err(|error| net_error(&error))
            }
            Half::Tls(stream) => poll_fn(move |cx| stream.poll_readable(cx)).await,
        }
    }

    async fn read(&mut self, into: &mut BytesMut) -> Result<usize, NetError> {
        assert!(into.capacity() > into.len(), "a read needs room");
        // A client that sends faster than it is served never lets a read block.
        if !self.has_yielded && is_slice_used() {
            self.has_yielded = true;
            tokio::task::yield_now().await;
        }
        self.has_yielded = false;
        match &mut self.half {
            Half::Plain { stream, .. } => stream
                .read_buf(into)
                .await
                .map_err(|error| net_error(&error)),
            Half::Tls(stream) => poll_fn(move |cx| stream.poll_read(cx, into)).await,
        }
    }
}

impl Writer for RealWriter {
    async fn write_all(&mut self, parts: &mut Vec<Bytes>) -> Result<(), NetError> {
        let mut first = 0;
        let stream = match &self.0 {
            Half::Plain { stream, .. } => stream,
            Half::Tls(stream) => {
                return poll_fn(move |cx| stream.poll_write_all(cx, parts, &mut first)).await;
            }
        };
        loop {
            while parts.get(first).is_some_and(Bytes::is_empty) {
                first += 1;
            }
            if first == parts.len() {
                parts.clear();
                return Ok(());
            }
            match try_write(stream, &parts[first..]) {
                Ok(0) => return Err(NetError::Closed),
                Ok(written) => first += advance(&mut parts[first..], written),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    stream.writable().await.map_err(|error| net_error(&error))?;
                }
                Err(error) => return Err(net_error(&error)),
            }
        }
    }

    async fn shutdown(&mut self) -> Result<(), NetError> {
        match &mut self.0 {
            Half::Plain { stream, .. } => {
                stream.shutdown().await.map_err(|error| net_error(&error))
            }
            Half::Tls(stream) => poll_fn(move |cx| stream.poll_shutdown(cx)).await,
        }
    }
}

fn try_write(stream: &OwnedWriteHalf, parts: &[Bytes]) -> io::Result<usize> {
    if let [one] = parts {
        return stream.try_write(one);
    }
    let mut slices = [IoSlice::new(&[]); PARTS_MAX];
    let count = parts.len().min(PARTS_MAX);
    for (slice, part) in slices.iter_mut().zip(parts) {
        *slice = IoSlice::new(part);
    }
    stream.try_write_vectored(&slices[..count])
}

/// Advances `parts` by `written` bytes and returns the number of fully written parts.
pub(crate) fn advance(parts: &mut [Bytes], mut written: usize) -> usize {
    let mut done = 0;
    for part in parts {
        if written < part.len() {
            part.advance(written);
            break;
        }
        written -= part.len();
        // Release the buffer now: a slow peer may delay the remaining parts for a long time.
        *part = Bytes::new();
        done += 1;
    }
    done
}
