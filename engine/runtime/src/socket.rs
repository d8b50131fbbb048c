//! The two halves of a connection. Reading and writing allocate nothing.

use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};

use crate::{NetError, NetFuture, PeerCertificate};

/// The receiving half of a connection. Dropping both halves closes it.
pub struct Reader(Box<dyn ReaderBackend>, Option<ReadMeter>);

/// Is called with the length of each read, until it returns false.
type ReadMeter = Box<dyn FnMut(Received) -> bool>;

/// The memory that one attempt to read has added to a connection.
#[derive(Clone, Copy, Debug)]
pub struct Received {
    /// The bytes that were read.
    pub len: usize,
    /// The bytes that TLS keeps for an incomplete record or handshake.
    pub kept_len: usize,
}

/// The sending half of a connection. Dropping both halves closes it.
pub struct Writer(Box<dyn WriterBackend>);

/// The operations of a [`Reader`], which are also available through `Deref`.
pub trait ReaderBackend: 'static {
    /// Implements [`Reader::handshake`], and passes each read to `on_read`.
    fn handshake<'a>(
        &'a mut self,
        _on_read: &'a mut dyn FnMut(Received),
    ) -> NetFuture<'a, Option<PeerCertificate>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Polls [`Reader::read_before_handshake`].
    fn poll_read_before_handshake(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        self.poll_read(cx, into)
    }

    /// Polls [`Reader::readable`].
    fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>>;

    /// Polls [`Reader::read`]. It appends nothing while it is pending.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>>;

    /// The caller no longer waits for the last poll, which was pending, and needs no wake-up.
    fn cancel(&mut self) {}

    /// See [`Received::kept_len`].
    fn kept_len(&self) -> usize {
        0
    }
}

/// The operations of a [`Writer`], which are also available through `Deref`.
pub trait WriterBackend: 'static {
    /// Polls [`Writer::write_all`]. While it is pending, `parts` holds the bytes that it has not
    /// taken yet.
    fn poll_write_all(
        &mut self,
        cx: &mut Context<'_>,
        parts: &mut Vec<Bytes>,
    ) -> Poll<Result<(), NetError>>;

    /// Polls [`Writer::shutdown`].
    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>>;
}

impl Reader {
    /// Wraps `backend`.
    pub fn new(backend: impl ReaderBackend) -> Self {
        Self(Box::new(backend), None)
    }

    /// Passes each read, also in the TLS handshake, to `meter` until it returns false.
    pub fn set_meter(&mut self, meter: impl FnMut(Received) -> bool + 'static) {
        self.1 = Some(Box::new(meter));
    }

    /// Completes the TLS handshake of an accepted connection, and returns the client's verified
    /// certificate, if it presented one. Without TLS it returns `None` at once.
    /// Call it once, under a timeout, before either half is used.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the client disconnected without sending anything; otherwise
    /// [`NetError::Failed`], which says what to correct. Drop the connection.
    pub async fn handshake(&mut self) -> Result<Option<PeerCertificate>, NetError> {
        self.0
            .handshake(&mut |read| drop(self.1.take_if(|meter| !meter(read))))
            .await
    }

    /// Polls [`Reader::read`].
    #[inline]
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        let read = self.0.poll_read(cx, into);
        if self.1.is_some() {
            let len = if let Poll::Ready(Ok(len)) = read {
                len
            } else {
                0
            };
            let kept_len = self.0.kept_len();
            self.1.take_if(|meter| !meter(Received { len, kept_len }));
        }
        read
    }

    /// Completes when [`Reader::read`] would not block. Needs no buffer, so an idle connection
    /// holds none.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the connection was lost.
    pub fn readable(&mut self) -> impl Future<Output = Result<(), NetError>> {
        let mut read = PendingRead::new(self);
        poll_fn(move |cx| read.poll(|reader| reader.poll_readable(cx)))
    }

    /// Waits for data and appends it to `into`, up to its spare capacity, which must not be 0.
    /// Returns the number of bytes read; 0 means end of stream. Cancel safe.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the connection was lost.
    pub fn read(&mut self, into: &mut BytesMut) -> impl Future<Output = Result<usize, NetError>> {
        let mut read = PendingRead::new(self);
        poll_fn(move |cx| read.poll(|reader| reader.poll_read(cx, into)))
    }

    /// Like [`Reader::read`], for the unencrypted bytes that a proxy sends before the TLS handshake.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the connection was lost.
    pub fn read_before_handshake(
        &mut self,
        into: &mut BytesMut,
    ) -> impl Future<Output = Result<usize, NetError>> {
        let mut read = PendingRead::new(self);
        poll_fn(move |cx| read.poll(|reader| reader.poll_read_before_handshake(cx, into)))
    }
}

impl Writer {
    /// Wraps `backend`.
    pub fn new(backend: impl WriterBackend) -> Self {
        Self(Box::new(backend))
    }

    /// Writes and flushes all `parts` in order, draining the vector. Waits while the peer is not
    /// reading. If the future is dropped, it is unknown how much was sent: close the connection.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the connection was lost; it is unknown how much the peer received.
    pub fn write_all(
        &mut self,
        parts: &mut Vec<Bytes>,
    ) -> impl Future<Output = Result<(), NetError>> {
        poll_fn(move |cx| self.0.poll_write_all(cx, parts))
    }

    /// Shuts down the sending direction; the peer's reads then return 0.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the connection was already lost.
    pub fn shutdown(&mut self) -> impl Future<Output = Result<(), NetError>> {
        poll_fn(move |cx| self.0.poll_shutdown(cx))
    }
}

/// Calls [`ReaderBackend::cancel`] if it is dropped after a pending poll.
struct PendingRead<'a> {
    reader: &'a mut Reader,
    is_pending: bool,
}

impl<'a> PendingRead<'a> {
    #[inline]
    fn new(reader: &'a mut Reader) -> Self {
        Self {
            reader,
            is_pending: false,
        }
    }

    fn poll<T>(&mut self, poll: impl FnOnce(&mut Reader) -> Poll<T>) -> Poll<T> {
        let polled = poll(self.reader);
        self.is_pending = polled.is_pending();
        polled
    }
}

impl Drop for PendingRead<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.is_pending {
            self.reader.cancel();
        }
    }
}

macro_rules! deref_to_backend {
    ($($name:ident: $backend:ident),*) => {$(
        impl Deref for $name {
            type Target = dyn $backend;

            #[inline]
            fn deref(&self) -> &Self::Target {
                &*self.0
            }
        }

        impl DerefMut for $name {
            #[inline]
            fn deref_mut(&mut self) -> &mut Self::Target {
                &mut *self.0
            }
        }
    )*};
}

deref_to_backend!(Reader: ReaderBackend, Writer: WriterBackend);
