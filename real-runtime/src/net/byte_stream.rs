//! A connection as tokio's `AsyncRead` and `AsyncWrite`, for libraries that need those.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::halves::{Half, RealReader, RealWriter};

/// The most plaintext that is buffered in each direction of a TLS connection: one record.
const BUFFER_BYTES: usize = 16 << 10;

/// Both halves of a connection whose TLS handshake, if any, is complete.
pub(crate) struct ByteStream {
    reader: RealReader,
    writer: RealWriter,
    /// Decrypted bytes that the caller has not read.
    received: BytesMut,
    /// Bytes that the caller has written and that are not encrypted yet.
    unsent: Vec<Bytes>,
}

impl ByteStream {
    pub(crate) fn new(reader: RealReader, writer: RealWriter) -> Self {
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
        let tls = match &mut this.reader.half {
            Half::Plain { stream, .. } => return Pin::new(stream).poll_read(cx, into),
            Half::Tls(tls) => tls,
        };
        if this.received.is_empty() {
            this.received.reserve(BUFFER_BYTES);
            ready!(tls.poll_read(cx, &mut this.received)).map_err(io::Error::other)?;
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
        if let Half::Plain { stream, .. } = &mut self.writer.0 {
            return Pin::new(stream).poll_write(cx, bytes);
        }
        ready!(self.as_mut().poll_flush(cx))?;
        let len = bytes.len().min(BUFFER_BYTES);
        self.unsent.push(Bytes::copy_from_slice(&bytes[..len]));
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        match &this.writer.0 {
            Half::Plain { .. } => Poll::Ready(Ok(())),
            Half::Tls(tls) => {
                let written = tls.poll_write_all(cx, &mut this.unsent, &mut 0);
                written.map_err(io::Error::other)
            }
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        match &mut self.writer.0 {
            Half::Plain { stream, .. } => Pin::new(stream).poll_shutdown(cx),
            Half::Tls(tls) => tls.poll_shutdown(cx).map_err(io::Error::other),
        }
    }
}
