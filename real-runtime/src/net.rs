//! TCP on tokio, with or without TLS, and with one listening port shared by several cores.

mod byte_stream;
mod halves;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream as StdStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use highwater_runtime::{
    Listener, ListenerBackend, NetBackend, NetError, NetFuture, Reader, Writer,
};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;

use crate::budget::BUDGET;
use crate::lookup::{STARTUP_LIMIT, lookup};
use crate::resources::limit_of;
use crate::tls::TlsContext;
pub use byte_stream::ByteStream;
use halves::plain_halves;
pub(crate) use halves::{advance, tls_halves};

/// The listen backlog: connections that the kernel queues while the accepting core is busy. The
/// kernel lowers it to `net.core.somaxconn`, so that setting alone decides.
const BACKLOG: u32 = i32::MAX as u32;

/// File descriptors that client connections must leave free: this many, or an eighth of the
/// process's limit if that is less.
const RESERVE_MAX: u64 = 1_000;

/// The host's network.
#[derive(Clone, Default)]
pub struct RealNet {
    tls: Option<Arc<TlsContext>>,
}

impl RealNet {
    /// A network on which all connections, accepted and opened, use `tls` if it is given.
    #[must_use]
    pub fn new(tls: Option<Arc<TlsContext>>) -> Self {
        Self { tls }
    }

    /// The halves of the new connection to `addr`, after any handshake.
    async fn opened(&self, stream: TcpStream, addr: &str) -> Result<(Reader, Writer), NetError> {
        match &self.tls {
            None => Ok(plain_halves(stream, None)),
            Some(tls) => Box::pin(tls.connect(stream, addr)).await.map(tls_halves),
        }
    }
}

impl NetBackend for RealNet {
    fn listen<'a>(&'a self, addr: &'a str) -> NetFuture<'a, Listener> {
        Box::pin(async move { Ok(Box::new(self.bind(addr).await?) as Listener) })
    }

    fn connect<'a>(&'a self, addr: &'a str, limit: Duration) -> NetFuture<'a, (Reader, Writer)> {
        Box::pin(open(addr, limit, async |stream| {
            self.opened(stream, addr).await
        }))
    }
}

/// Connects without TLS to a system outside the cluster. `limit` is that of [`NetBackend::connect`].
///
/// # Errors
/// [`NetError::Exhausted`] if such connections have used up their file descriptors. Others: see
/// [`NetError`].
pub async fn connect_external(addr: &str, limit: Duration) -> Result<(Reader, Writer), NetError> {
    let opened = async |stream| {
        let counted = count_external(&stream)?;
        Ok(plain_halves(stream, Some(Arc::new(counted))))
    };
    open(addr, limit, opened).await
}

/// Admits a connection of a bridge or a link. Another cluster decides how many brokers a link connects
/// to, so these get at most half as many descriptors as clients, and none of the reserve.
pub(crate) fn count_external(stream: &TcpStream) -> Result<Counted, NetError> {
    static OPEN: OnceLock<Load> = OnceLock::new();
    let open = OPEN.get_or_init(Load::default);
    let others = open.fetch_add(1, Ordering::Relaxed) as u64;
    let counted = Counted(Arc::clone(open));
    if others >= BUDGET.connections / 2 || takes_reserve(stream) {
        return Err(NetError::Exhausted);
    }
    Ok(counted)
}

impl RealNet {
    /// Listens on every address that `addr` resolves to, such as both addresses of `localhost`.
    /// Otherwise another broker could bind one of them and receive some of the clients.
    ///
    /// # Errors
    /// As [`NetBackend::listen`].
    pub async fn bind(&self, addr: &str) -> Result<RealListener, NetError> {
        let mut rejected = NetError::Failed(format!("{addr:?} resolves to no address"));
        let named = lookup(addr, STARTUP_LIMIT).await?.addresses;
        let (mut listeners, mut first): (Vec<TcpListener>, Option<SocketAddr>) = (Vec::new(), None);
        for mut addr in named.into_iter().collect::<BTreeSet<_>>() {
            let any_port = addr.port() == 0;
            if let Some(first) = first.filter(|_| any_port) {
                addr.set_port(first.port());
            }
            match bind(addr).and_then(|listener| Ok((listener.local_addr()?, listener))) {
                Ok((addr, listener)) => {
                    first.get_or_insert(addr);
                    listeners.push(listener);
                }
                Err(error) => rejected = net_error(&error),
            }
            if rejected == NetError::InUse && !any_port {
                return Err(rejected);
            }
        }
        let addr = first.ok_or(rejected)?;
        let source = Source::Port {
            listeners,
            others: Vec::new(),
            leaves_reserve: false,
        };
        Ok(RealListener {
            addr,
            load: Load::default(),
            tls: self.tls.clone(),
            source,
        })
    }
}

/// Connects to `addr`, and passes the socket to `opened`. Each of these steps has `limit`.
pub(crate) async fn open(
    addr: &str,
    limit: Duration,
    opened: impl AsyncFnOnce(TcpStream) -> Result<(Reader, Writer), NetError>,
) -> Result<(Reader, Writer), NetError> {
    let named = lookup(addr, limit).await?;
    // An unresponsive address must not consume the time of the others.
    let share = limit / u32::try_from(named.addresses.len()).unwrap_or(u32::MAX);
    let mut failed = NetError::TimedOut;
    for resolved in &named.addresses {
        match tokio::time::timeout(share, TcpStream::connect(resolved)).await {
            Ok(Ok(stream)) => {
                stream
                    .set_nodelay(true)
                    .map_err(|error| net_error(&error))?;
                let opened = tokio::time::timeout(limit, opened(stream)).await;
                return opened.unwrap_or(Err(NetError::TimedOut));
            }
            Ok(Err(error)) => failed = net_error(&error),
            Err(_) => failed = NetError::TimedOut,
        }
    }
    Err(named.explain(failed))
}

fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // A restart must not wait for the old connections' TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// A bound port, or one core's share of it.
pub struct RealListener {
    addr: SocketAddr,
    load: Load,
    tls: Option<Arc<TlsContext>>,
    source: Source,
}

/// The number of open connections on one core.
type Load = Arc<AtomicUsize>;

enum Source {
    /// This core accepts connections for all cores.
    Port {
        /// One listener per address, all on the same port.
        listeners: Vec<TcpListener>,
        others: Vec<CoreHandle>,
        /// Whether this is a client port, whose connections must leave a reserve of file
        /// descriptors for logs and inter-broker connections.
        leaves_reserve: bool,
    },
    /// Another core accepts for this one.
    Handed(mpsc::Receiver<(StdStream, SocketAddr)>),
}

struct CoreHandle {
    load: Load,
    sender: mpsc::Sender<(StdStream, SocketAddr)>,
}

impl RealListener {
    /// Shares the port over `cores` cores: one listener each, the first for the core that called
    /// [`RealNet::bind`]. The others get connections only while the first one's `accept` is called.
    ///
    /// # Panics
    /// When this is already a share.
    #[must_use]
    pub fn split(mut self, cores: usize) -> Vec<Self> {
        let Source::Port {
            others,
            leaves_reserve,
            ..
        } = &mut self.source
        else {
            panic!("a share of a port cannot be split again");
        };
        *leaves_reserve = true;
        // A connection that waits for its core holds a descriptor, but no limit has counted it yet.
        let queue_len = (BUDGET.handed as usize / cores.max(1)).max(1);
        let mut rest = Vec::new();
        for _ in 1..cores {
            let (sender, receiver) = mpsc::channel(queue_len);
            let load = Load::default();
            others.push(CoreHandle {
                load: Arc::clone(&load),
                sender,
            });
            rest.push(Self {
                addr: self.addr,
                load,
                tls: self.tls.clone(),
                source: Source::Handed(receiver),
            });
        }
        rest.insert(0, self);
        rest
    }
}

impl ListenerBackend for RealListener {
    fn local_addr(&self) -> SocketAddr {
        self.addr
    }

    fn accept(&mut self) -> NetFuture<'_, (Reader, Writer, SocketAddr)> {
        Box::pin(self.next_connection())
    }
}

impl RealListener {
    async fn next_connection(&mut self) -> Result<(Reader, Writer, SocketAddr), NetError> {
        loop {
            let (stream, peer) = match &mut self.source {
                Source::Port {
                    listeners,
                    others,
                    leaves_reserve,
                } => {
                    let (stream, peer) = accept_one(listeners, *leaves_reserve).await?;
                    if let Some(share) = less_loaded_core(others, &self.load) {
                        share.hand(stream, peer).await;
                        continue;
                    }
                    self.load.fetch_add(1, Ordering::Relaxed);
                    (Ok(stream), peer)
                }
                Source::Handed(inbox) => {
                    let (stream, peer) = inbox.recv().await.ok_or(NetError::Closed)?;
                    (TcpStream::from_std(stream), peer)
                }
            };
            let counted = Counted(Arc::clone(&self.load));
            let Ok(stream) = stream else {
                // This core's event loop cannot register the socket; the peer sees a closed
                // connection.
                return Err(NetError::Exhausted);
            };
            // If the connection broke meanwhile, take the next one.
            if stream.set_nodelay(true).is_err() {
                continue;
            }
            let halves = match &self.tls {
                None => Ok(plain_halves(stream, Some(Arc::new(counted)))),
                Some(tls) => tls.accept(stream, counted).map(tls_halves),
            };
            if let Ok((reader, writer)) = halves {
                return Ok((reader, writer, peer));
            }
        }
    }
}

async fn accept_one(
    listeners: &[TcpListener],
    leaves_reserve: bool,
) -> Result<(TcpStream, SocketAddr), NetError> {
    let accept = || {
        poll_fn(|context| {
            let mut polls = listeners
                .iter()
                .map(|listener| listener.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
    };
    loop {
        match accept().await {
            Ok((stream, _)) if leaves_reserve && takes_reserve(&stream) => {
                return Err(NetError::Exhausted);
            }
            Ok(accepted) => return Ok(accepted),
            // The peer disconnected before the accept; the listener is unaffected.
            Err(error) if is_per_connection_error(&error) => {}
            Err(error) => return Err(net_error(&error)),
        }
    }
}

/// Whether `stream` uses one of the reserved file descriptors. Logs need those: a partition that
/// cannot open a file goes offline. The kernel assigns the lowest free number, so a high number
/// means that few are left.
fn takes_reserve(stream: &TcpStream) -> bool {
    static FIRST: OnceLock<u64> = OnceLock::new();
    let first = FIRST.get_or_init(|| {
        limit_of(libc::RLIMIT_NOFILE).map_or(u64::MAX, |limit| {
            limit.rlim_cur - (limit.rlim_cur / 8).min(RESERVE_MAX)
        })
    });
    u64::try_from(stream.as_raw_fd()).is_ok_and(|number| number >= *first)
}

/// The core with the fewest connections, if it has fewer than this one.
fn less_loaded_core<'a>(others: &'a mut Vec<CoreHandle>, own: &Load) -> Option<&'a CoreHandle> {
    // A core that has exited takes no more connections.
    others.retain(|share| !share.sender.is_closed());
    let least = others
        .iter()
        .min_by_key(|share| share.load.load(Ordering::Relaxed))?;
    (least.load.load(Ordering::Relaxed) < own.load(Ordering::Relaxed)).then_some(least)
}

impl CoreHandle {
    /// Hands the connection to this share's core, and waits while its queue is full. If that core is
    /// exiting, the connection is dropped and the peer sees it closed, as it would a moment later anyway.
    async fn hand(&self, stream: TcpStream, peer: SocketAddr) {
        let Ok(stream) = stream.into_std() else {
            return;
        };
        // Counted before that core accepts it: otherwise a burst would go to one core while it is
        // busy.
        self.load.fetch_add(1, Ordering::Relaxed);
        if self.sender.send((stream, peer)).await.is_err() {
            self.load.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Counts one connection of a core for as long as either half lives.
pub(crate) struct Counted(Load);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Errors of `accept` that concern one connection and not the port. Source: accept(2).
fn is_per_connection_error(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(
            libc::ECONNABORTED
                | libc::EINTR
                | libc::EPROTO
                | libc::ENETDOWN
                | libc::ENETUNREACH
                | libc::EHOSTUNREACH
                | libc::EHOSTDOWN
                | libc::ENOPROTOOPT
                | libc::EPERM
        )
    )
}

/// Converts a socket error into a [`NetError`].
pub(crate) fn net_error(error: &io::Error) -> NetError {
    // ENOSPC: the user's processes have reached the limit of sockets that epoll may watch.
    if let Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM | libc::ENOSPC) =
        error.raw_os_error()
    {
        return NetError::Exhausted;
    }
    match error.kind() {
        ErrorKind::AddrInUse => NetError::InUse,
        ErrorKind::PermissionDenied => NetError::PermissionDenied,
        ErrorKind::ConnectionRefused => NetError::Refused,
        ErrorKind::TimedOut => NetError::TimedOut,
        ErrorKind::ConnectionReset
        | ErrorKind::ConnectionAborted
        | ErrorKind::BrokenPipe
        | ErrorKind::NotConnected
        | ErrorKind::UnexpectedEof => NetError::Closed,
        _ => NetError::Failed(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn listening_on_a_name_fails_if_one_of_its_addresses_is_in_use() {
        let taken = RealNet::default()
            .bind("127.0.0.1:0")
            .await
            .expect("a free port");
        let port = taken.local_addr().port();
        let rejected = RealNet::default().bind(&format!("localhost:{port}")).await;
        assert_eq!(rejected.map(|_| ()), Err(NetError::InUse));
    }

    #[tokio::test]
    async fn every_address_of_a_name_accepts_connections() {
        let mut listener = RealNet::default()
            .bind("localhost:0")
            .await
            .expect("a free port");
        let port = listener.local_addr().port();
        let named = lookup(&format!("localhost:{port}"), STARTUP_LIMIT).await;
        for addr in named.expect("a known name").addresses {
            // `localhost` may resolve to an address that this machine does not have.
            let Ok(client) = TcpStream::connect(addr).await else {
                continue;
            };
            let (_, _, peer) = listener.accept().await.expect("it is there");
            assert_eq!(client.local_addr().ok(), Some(peer));
        }
    }

    #[tokio::test]
    async fn new_connections_go_to_the_least_loaded_core() {
        let listener = RealNet::default()
            .bind("127.0.0.1:0")
            .await
            .expect("a free port");
        let addr = listener.local_addr();
        let shares = listener.split(3);
        let loads: Vec<Load> = shares.iter().map(|share| Arc::clone(&share.load)).collect();
        let (tell, mut reported) = mpsc::unbounded_channel();
        let cores = tokio::task::LocalSet::new();
        for (core, mut share) in shares.into_iter().enumerate() {
            let tell = tell.clone();
            cores.spawn_local(async move {
                while let Ok((reader, writer, _)) = share.accept().await {
                    let _ = tell.send((core, reader, writer));
                }
            });
        }
        let now = || -> Vec<usize> {
            loads
                .iter()
                .map(|load| load.load(Ordering::Relaxed))
                .collect()
        };
        let check = async {
            let (mut clients, mut served) = (Vec::new(), Vec::new());
            for _ in 0..9 {
                clients.push(TcpStream::connect(addr).await.expect("the port is bound"));
                served.push(reported.recv().await.expect("the cores accept"));
            }
            assert_eq!(now(), [3, 3, 3]);
            served.retain(|(core, ..)| *core != 1);
            assert_eq!(now(), [3, 0, 3]);
            clients.push(TcpStream::connect(addr).await.expect("the port is bound"));
            let (core, ..) = reported.recv().await.expect("the cores accept");
            assert_eq!(core, 1, "the next one goes to the core with the fewest");
        };
        cores.run_until(check).await;
    }
}
