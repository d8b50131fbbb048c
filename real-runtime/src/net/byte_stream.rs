//! A connection as tokio's `AsyncRead` and `AsyncWrite`, for libraries that need those.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use highwater_runtime::{Reader, Writer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that are buffered in each direction: one TLS record.
const BUFFER_BYTES: usize = 16 << 10;

/// Both halves of a connection whose TLS handshake, if any, is complete.
pub struct ByteStream {
    reader: Reader,
    writer: Writer,
    /// Received bytes that the caller has not read.
    received: BytesMut,
    /// Bytes that the caller has written and that are not sent yet.
    unsent: Vec<Bytes>,
}

impl ByteStream {
    /// Joins the two halves of a connection.
    pub fn new(reader: Reader, writer: Writer) -> Self {
        Self {
            reader,
            writer,
            received: BytesMut::new(),
            unsent: Vec::new(),
        }
    }
}

impl AsyncRead for ByteStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.received.is_empty() {
            this.received.reserve(BUFFER_BYTES);
            ready!(this.reader.poll_read(cx, &mut this.received)).map_err(io::Error::other)?;
        }
        let len = this.received.len().min(into.remaining());
        into.put_slice(&this.received[..len]);
        this.received.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ByteStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(cx))?;
        let len = bytes.len().min(BUFFER_BYTES);
        self.unsent.push(Bytes::copy_from_slice(&bytes[..len]));
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let written = this.writer.poll_write_all(cx, &mut this.unsent);
        written.map_err(io::Error::other)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        self.writer.poll_shutdown(cx).map_err(io::Error::other)
    }
}
