//! Network abstraction: byte streams between processes, with TCP semantics.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use crate::handle::handle;
use crate::task::LocalBoxFuture;
use crate::{Reader, Writer};

handle! {
    /// The network. Clones refer to the same network.
    Net: NetBackend
}

/// A network operation that waits for a peer.
pub type NetFuture<'a, T> = LocalBoxFuture<'a, Result<T, NetError>>;

/// The operations of a [`Net`].
pub trait NetBackend: Send + Sync + 'static {
    /// Binds `addr` (`host:port`; port 0 picks a free one).
    ///
    /// # Errors
    /// [`NetError::InUse`] if another process has bound the port; otherwise see [`NetError`].
    fn listen<'a>(&'a self, addr: &'a str) -> NetFuture<'a, Listener>;

    /// Connects to `addr` (`host:port`). `limit` applies separately to the DNS lookup, to the TCP
    /// handshake and to a TLS handshake. Names are resolved through an [`crate::AddressCache`].
    ///
    /// # Errors
    /// See [`NetError`].
    fn connect<'a>(&'a self, addr: &'a str, limit: Duration) -> NetFuture<'a, (Reader, Writer)>;
}

/// A listening socket.
pub type Listener = Box<dyn ListenerBackend>;

/// The operations of a [`Listener`].
pub trait ListenerBackend: 'static {
    /// Returns the bound address, including the assigned port.
    fn local_addr(&self) -> SocketAddr;

    /// Accepts the next connection and returns its two halves and the peer's address.
    ///
    /// # Errors
    /// [`NetError::Exhausted`]: back off briefly and retry. After any other error the listener is
    /// unusable.
    fn accept(&mut self) -> NetFuture<'_, (Reader, Writer, SocketAddr)>;
}

/// A failed network operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetError {
    /// Another process is listening on the address.
    InUse,
    /// The operating system does not permit it, for example for a port below 1024.
    PermissionDenied,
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
            Self::PermissionDenied => f.write_str("permission denied"),
            Self::TimedOut => f.write_str("timed out"),
            Self::Closed => f.write_str("connection lost"),
            Self::Exhausted => f.write_str("out of file descriptors or memory for a connection"),
            Self::Failed(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for NetError {}
