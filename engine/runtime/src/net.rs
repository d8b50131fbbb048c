//! Network abstraction: byte streams between processes, with TCP semantics.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

/// A handle to the network. Clones refer to the same network.
pub trait Net: Clone + Send + Sync + 'static {
    /// A listening socket.
    type Listener: Listener<Reader = Self::Reader, Writer = Self::Writer>;
    /// The receiving half of a connection.
    type Reader: Reader;
    /// The sending half of a connection.
    type Writer: Writer;

    /// Binds `addr` (`host:port`; port 0 picks a free one).
    ///
    /// # Errors
    /// [`NetError::InUse`] if another process has bound the port; otherwise see [`NetError`].
    fn listen(&self, addr: &str) -> impl Future<Output = Result<Self::Listener, NetError>>;

    /// Connects to `addr` (`host:port`) with a timeout of `limit`.
    ///
    /// # Errors
    /// See [`NetError`].
    fn connect(
        &self,
        addr: &str,
        limit: Duration,
    ) -> impl Future<Output = Result<(Self::Reader, Self::Writer), NetError>>;
}

/// A listening socket.
pub trait Listener: 'static {
    /// The receiving half of a connection.
    type Reader: Reader;
    /// The sending half of a connection.
    type Writer: Writer;

    /// Returns the bound address, including the assigned port.
    fn local_addr(&self) -> SocketAddr;

    /// Accepts the next connection and returns its two halves and the peer's address.
    ///
    /// # Errors
    /// [`NetError::Exhausted`]: back off briefly and retry. After any other error the listener is
    /// unusable.
    fn accept(
        &mut self,
    ) -> impl Future<Output = Result<(Self::Reader, Self::Writer, SocketAddr), NetError>>;
}

/// The receiving half of a connection. Dropping both halves closes it.
pub trait Reader: 'static {
    /// Completes the TLS handshake of an accepted connection, and returns the subject of the
    /// client's verified certificate as in RFC 2253, if it presented one. Without TLS it returns
    /// `None` at once. Call it once, under a timeout, before either half is used.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the client disconnected without sending anything; otherwise
    /// [`NetError::Failed`], which says what to correct. Drop the connection.
    fn handshake(&mut self) -> impl Future<Output = Result<Option<String>, NetError>> {
        std::future::ready(Ok(None))
    }

    /// Completes when [`Reader::read`] would not block. Needs no buffer, so an idle connection
    /// holds none.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the connection was lost.
    fn readable(&mut self) -> impl Future<Output = Result<(), NetError>>;

    /// Waits for data and appends it to `into`, up to its spare capacity, which must not be 0.
    /// Returns the number of bytes read; 0 means end of stream.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the connection was lost.
    fn read(&mut self, into: &mut BytesMut) -> impl Future<Output = Result<usize, NetError>>;
}

/// The sending half of a connection. Dropping both halves closes it.
pub trait Writer: 'static {
    /// Writes and flushes all `parts` in order, draining the vector. Waits while the peer is not
    /// reading.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the connection was lost; it is unknown how much the peer received.
    fn write_all(&mut self, parts: &mut Vec<Bytes>) -> impl Future<Output = Result<(), NetError>>;

    /// Shuts down the sending direction; the peer's reads then return 0.
    ///
    /// # Errors
    /// [`NetError::Closed`] if the connection was already lost.
    fn shutdown(&mut self) -> impl Future<Output = Result<(), NetError>>;
}

/// A failed network operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetError {
    /// Another process is listening on the address.
    InUse,
    /// Connection refused: no process is listening on the address.
    Refused,
    /// The operation timed out.
    TimedOut,
    /// The connection was lost.
    Closed,
    /// The process or machine has no file descriptor or memory left for a connection.
    Exhausted,
    /// Any other error, described by the string.
    Failed(String),
}

impl fmt::Display for NetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InUse => f.write_str("the address is in use by another process"),
            Self::Refused => f.write_str("connection refused"),
            Self::TimedOut => f.write_str("timed out"),
            Self::Closed => f.write_str("connection lost"),
            Self::Exhausted => f.write_str("out of file descriptors or memory for a connection"),
            Self::Failed(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for NetError {}
