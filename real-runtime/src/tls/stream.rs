//! A TLS connection on a socket, shared by its reading and its writing half.
//!
//! Each core has one buffer for ciphertext, through which a system call moves up to 16 records. It
//! is used only within a poll; what is left over moves to the session. So reads and writes are
//! cancel safe, a blocked write does not hold up reads, and an idle connection has no buffer.

use std::cell::{OnceCell, RefCell};
use std::future::poll_fn;
use std::os::fd::AsRawFd;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_runtime::task::Semaphore;
use highwater_runtime::{NetError, PeerCertificate, Received};
use highwater_types::Principal;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::explain::explain;
use super::revocation::{RevocationWatch, Revocations, chain_ids};
use super::session::{BUFFER_BYTES, RECORD_BYTES, Session};
use super::subject::{SubjectFormat, subject_of};
use crate::net::{Counted, net_error};

/// How long a connection discards input after a failed handshake. Closing a socket with unread
/// input resets it, and the peer would lose the alert that says what is wrong.
const LINGER: Duration = Duration::from_millis(250);

/// The least that one read asks the socket for.
const READ_BYTES_MIN: usize = 4 << 10;

thread_local! {
    /// Lets one handshake step run per turn of the core's event loop.
    static HANDSHAKE_TURN: Rc<Semaphore> = Rc::new(Semaphore::new(1));
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; BUFFER_BYTES].into());
}

/// A socket with TLS. The methods have the contracts of `Reader` and `Writer`.
pub(crate) struct TlsStream {
    socket: RefCell<TcpStream>,
    session: RefCell<Session>,
    _counted: Option<Counted>,
    /// Present if the context has a truststore.
    revocations: Option<Arc<Revocations>>,
    watch: OnceCell<Box<RevocationWatch>>,
    subject_format: SubjectFormat,
}

impl TlsStream {
    pub(super) fn new(socket: TcpStream, session: Session, counted: Option<Counted>) -> Self {
        Self {
            socket: RefCell::new(socket),
            session: RefCell::new(session),
            _counted: counted,
            revocations: None,
            watch: OnceCell::new(),
            subject_format: subject_of,
        }
    }

    pub(super) fn with_subject_format(mut self, format: SubjectFormat) -> Self {
        self.subject_format = format;
        self
    }

    pub(super) fn with_revocations(mut self, revocations: Option<Arc<Revocations>>) -> Self {
        self.revocations = revocations;
        self
    }

    /// After the handshake: returns the peer's certificate or fails if that is revoked, and ends the
    /// connection if it is revoked later.
    pub(super) fn watch_revocation(&self) -> Result<Option<PeerCertificate>, NetError> {
        let Some(revocations) = &self.revocations else {
            return Ok(None);
        };
        let rejected = |error| NetError::Failed(explain(&error));
        let chain = (self.session.borrow()).verified_chain(&revocations.current().truststore);
        let chain = chain.map_err(|error| rejected(error.into()))?;
        let Some(own) = chain.first() else {
            return Ok(None);
        };
        let subject = (self.subject_format)(&own.encoded)
            .map_err(|error| NetError::Failed(format!("cannot parse its certificate: {error}")))?;
        let chain = chain_ids(&chain);
        if self.watch.get().is_none() {
            let watch = revocations.watch(self.socket.borrow().as_raw_fd(), chain.clone());
            let watch = Box::new(watch.map_err(rejected)?);
            self.watch.get_or_init(|| watch);
        }
        Ok(Some(PeerCertificate { subject, chain }))
    }

    pub(crate) fn poll_read_before_handshake(
        &self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        let mut socket = self.socket.borrow_mut();
        let read = pin!(socket.read_buf(into)).poll(cx);
        read.map_err(|error| net_error(&error))
    }

    pub(crate) async fn handshake(
        &self,
        on_read: &mut dyn FnMut(Received),
    ) -> Result<Option<PeerCertificate>, NetError> {
        let mut has_received = false;
        let on_read = |len| {
            has_received = true;
            on_read(Received {
                len,
                kept_len: self.kept_len(),
            });
        };
        match self.exchange_handshake(on_read).await {
            Ok(()) => self.watch_revocation(),
            Err(NetError::Closed) if has_received => Err(NetError::Failed(
                "it disconnected during the handshake; check that it trusts the broker's CA and \
                 connects by a name that the broker's certificate has"
                    .to_owned(),
            )),
            Err(NetError::Closed) => Err(NetError::Closed),
            Err(error) => {
                // The connection is closed either way.
                let _ = tokio::time::timeout(LINGER, self.linger()).await;
                Err(error)
            }
        }
    }

    pub(crate) fn kept_len(&self) -> usize {
        self.session.borrow().kept_len()
    }

    pub(crate) fn poll_readable(&self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        if self.session.borrow().is_readable() {
            return Poll::Ready(Ok(()));
        }
        let readable = self.socket.borrow().poll_read_ready(cx);
        readable.map_err(|error| net_error(&error))
    }

    pub(crate) fn poll_read(
        &self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        // The socket still returns what arrived before its shutdown.
        if self.watch.get().is_some_and(|it| it.is_revoked()) {
            return Poll::Ready(Err(NetError::Closed));
        }
        let start = into.len();
        while !self.session.borrow().is_readable() {
            let received = ready!(self.poll_receive(cx, into));
            // An error of the session is returned again by the next read.
            if into.len() > start {
                return Poll::Ready(Ok(into.len() - start));
            }
            // Many clients close without close_notify. Every protocol here has its own framing, so
            // a truncated stream is detected there.
            if received? == 0 {
                return Poll::Ready(Ok(0));
            }
        }
        Poll::Ready(self.session.borrow_mut().read(into))
    }

    pub(crate) fn poll_write_all(
        &self,
        cx: &mut Context<'_>,
        parts: &mut Vec<Bytes>,
    ) -> Poll<Result<(), NetError>> {
        let mut first = 0;
        loop {
            ready!(self.poll_flush(cx))?;
            while parts.get(first).is_some_and(Bytes::is_empty) {
                first += 1;
            }
            if first == parts.len() {
                parts.clear();
                return Poll::Ready(Ok(()));
            }
            // Ciphertext that the socket does not take must be copied and kept.
            ready!(self.socket.borrow().poll_write_ready(cx)).map_err(|error| net_error(&error))?;
            BUFFER.with_borrow_mut(|buffer| {
                let mut session = self.session.borrow_mut();
                let len = session.encrypt(&mut parts[first..], buffer)?;
                if len == 0 {
                    return Ok(());
                }
                let sent = match self.poll_send(cx, &buffer[..len])? {
                    Poll::Ready(sent) => sent,
                    Poll::Pending => 0,
                };
                session.keep_unsent(&buffer[sent..len]);
                Ok::<_, NetError>(())
            })?;
        }
    }

    pub(crate) fn poll_shutdown(&self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        // This fails if both ends have sent close_notify already, or after a fatal alert.
        let _ = self.session.borrow_mut().close();
        ready!(self.poll_flush(cx))?;
        let done = Pin::new(&mut *self.socket.borrow_mut()).poll_shutdown(cx);
        done.map_err(|error| net_error(&error))
    }

    /// A step costs a key exchange and a signature, and needs no credentials. So steps take turns,
    /// and established connections are served between any two of them.
    async fn exchange_handshake(&self, mut on_read: impl FnMut(usize)) -> Result<(), NetError> {
        let turn = HANDSHAKE_TURN.with(Rc::clone);
        let peer = self
            .socket
            .borrow()
            .peer_addr()
            .map_err(|error| net_error(&error))?;
        let address = Principal::address(peer.ip());
        loop {
            poll_fn(|cx| self.poll_flush(cx)).await?;
            if !self.session.borrow().is_handshaking() {
                return Ok(());
            }
            let readable = poll_fn(|cx| self.socket.borrow().poll_read_ready(cx)).await;
            readable.map_err(|error| net_error(&error))?;
            let _permit = turn.acquire_for(&address).await;
            // Resumes after the event loop has polled the sockets.
            tokio::task::yield_now().await;
            let step = poll_fn(|cx| Poll::Ready(self.poll_receive(cx, &mut BytesMut::new())));
            match step.await? {
                Poll::Ready(0) => return Err(NetError::Closed),
                Poll::Ready(len) => on_read(len),
                Poll::Pending => {}
            }
        }
    }

    async fn linger(&self) -> Result<(), NetError> {
        poll_fn(|cx| self.poll_shutdown(cx)).await?;
        let discard = |cx: &mut Context<'_>| BUFFER.with_borrow_mut(|it| self.poll_fill(cx, it));
        while poll_fn(discard).await? > 0 {}
        Ok(())
    }

    /// Reads the socket once and processes the records. Returns the number of bytes read.
    fn poll_receive(
        &self,
        cx: &mut Context<'_>,
        into: &mut BytesMut,
    ) -> Poll<Result<usize, NetError>> {
        BUFFER.with_borrow_mut(|buffer| {
            let mut session = self.session.borrow_mut();
            let start = session.incomplete().len();
            // Enough to fill `into`, and at most one record more, which the session must keep.
            let wanted = (into.capacity() - into.len()).saturating_add(RECORD_BYTES);
            let end = wanted.clamp(start + READ_BYTES_MIN, BUFFER_BYTES);
            let len = ready!(self.poll_fill(cx, &mut buffer[start..end]))?;
            buffer[..start].copy_from_slice(session.incomplete());
            session.receive(&mut buffer[..start + len], into)?;
            Poll::Ready(Ok(len))
        })
    }

    fn poll_fill(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<Result<usize, NetError>> {
        let mut buffer = ReadBuf::new(buffer);
        let read = Pin::new(&mut *self.socket.borrow_mut()).poll_read(cx, &mut buffer);
        ready!(read).map_err(|error| net_error(&error))?;
        Poll::Ready(Ok(buffer.filled().len()))
    }

    fn poll_flush(&self, cx: &mut Context<'_>) -> Poll<Result<(), NetError>> {
        let mut session = self.session.borrow_mut();
        while !session.unsent().is_empty() {
            let sent = ready!(self.poll_send(cx, session.unsent()))?;
            session.mark_sent(sent);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_send(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize, NetError>> {
        let sent = Pin::new(&mut *self.socket.borrow_mut()).poll_write(cx, bytes);
        Poll::Ready(match ready!(sent) {
            Ok(0) => Err(NetError::Closed),
            sent => sent.map_err(|error| net_error(&error)),
        })
    }
}

impl Drop for TlsStream {
    /// Sends close_notify if the socket takes it at once: OpenSSL reports its absence as an error.
    fn drop(&mut self) {
        // Before the descriptor can be reused.
        self.watch.take();
        let session = self.session.get_mut();
        let _ = session.close();
        if !session.unsent().is_empty() {
            let _ = self.socket.get_mut().try_write(session.unsent());
        }
    }
}
