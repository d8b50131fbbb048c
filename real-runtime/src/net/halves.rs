//! The two halves of a connection, over TCP or TLS.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use highwater_runtime::{
    NetError, NetFuture, PeerCertificate, Reader, ReaderBackend, Writer, WriterBackend,
};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use super::{Counted, net_error};
use crate::poll::is_slice_used;
use crate::tls::TlsStream;

/// Maximum buffers in one vectored write. The kernel allows 1,024, but more than 64 gain nothing.
const PARTS_MAX: usize = 64;

struct RealReader {
    half: Half<OwnedReadHalf>,
    /// Whether the task has yielded for the current read. A caller that cancels and repeats its
    /// read must not yield forever.
    has_yielded: bool,
}

enum Half<T> {
    Plain {
        stream: T,
        _counted: Option<Arc<Counted>>,
    },
    Tls(Rc<TlsStream>),
}

pub(super) fn plain_halves(stream: TcpStream, counted: Option<Arc<Counted>>) -> (Reader, Writer) {
    let (reader, writer) = stream.into_split();
    let reader = Half::Plain {
        stream: reader,
        _counted: counted.clone(),
    };
    let writer = Half::Plain {
        stream: writer,
        _counted: counted,
    };
    halves(reader, writer)
}

pub(crate) fn tls_halves(stream: TlsStream) -> (Reader, Writer) {
    let stream = Rc::new(stream);
    halves(Half::Tls(Rc::clone(&stream)), Half::Tls(stream))
}

fn halves(half: Half<OwnedReadHalf>, writer: Half<OwnedWriteHalf>) -> (Reader, Writer) {
    let has_yielded = false;
    (
        Reader::new(RealReader { half, has_yielded }),
        Writer::new(writer),
    )
}

impl ReaderBackend for RealReader {
    fn kept_len(&self) -> usize {
        match &self.half {
            Half::Plain { .. } => 0,
            Half::Tls(stream) => stream.kept_len(),
        }
    }

    fn handshake<'a>(
        &'a mut self,
        on_read: &'a mut dyn FnMut(highwater_runtime::Received),
    ) -> NetFuture<'a, Option<PeerCertificate>> {
        match &self.half {
            Half::Plain { .. } => Box::pin(std::future::ready(Ok(None))),
            Half::Tls(stream) => Box::pin(stream.handshake(on_read)),
        }
    }

    fn poll_read_before_handshake(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        match &self.half {
            Half::Plain { .. } => self.poll_read(cx, into),
            Half::Tls(stream) => stream.poll_read_before_handshake(cx, into),
        }
    }

    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        match &self.half {
            Half::Plain { stream, .. } => {
                let readable = stream.as_ref().poll_read_ready(cx);
                readable.map_err(|error| net_error(&error))
            }
            Half::Tls(stream) => stream.poll_readable(cx),
        }
    }

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        assert!(into.capacity() > into.len(), "a read needs room");
        // A client that sends faster than it is served never lets a read block.
        if !self.has_yielded && is_slice_used() {
            self.has_yielded = true;
            // Tokio wakes a task that yields after the next check for I/O.
            let _ = pin!(tokio::task::yield_now()).poll(cx);
            return Poll::Pending;
        }
        self.has_yielded = false;
        match &mut self.half {
            Half::Plain { stream, .. } => {
                let read = pin!(stream.read_buf(into)).poll(cx);
                read.map_err(|error| net_error(&error))
            }
            Half::Tls(stream) => stream.poll_read(cx, into),
        }
    }
}

impl WriterBackend for Half<OwnedWriteHalf> {
    fn poll_write_all(
        &mut self,
        cx: &mut Context<'_>,
        parts: &mut Vec<Bytes>,
    ) -> Poll<Result<(), NetError>> {
        let stream = match self {
            Half::Plain { stream, .. } => stream,
            Half::Tls(stream) => return stream.poll_write_all(cx, parts),
        };
        let mut first = 0;
        loop {
            while parts.get(first).is_some_and(Bytes::is_empty) {
                first += 1;
            }
            if first == parts.len() {
                parts.clear();
                return Poll::Ready(Ok(()));
            }
            match try_write(stream, &parts[first..]) {
                Ok(0) => return Poll::Ready(Err(NetError::Closed)),
                Ok(written) => first += advance(&mut parts[first..], written),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let writable = ready!(stream.as_ref().poll_write_ready(cx));
                    writable.map_err(|error| net_error(&error))?;
                }
                Err(error) => return Poll::Ready(Err(net_error(&error))),
            }
        }
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        match self {
            Half::Plain { stream, .. } => {
                let done = Pin::new(stream).poll_shutdown(cx);
                done.map_err(|error| net_error(&error))
            }
            Half::Tls(stream) => stream.poll_shutdown(cx),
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
