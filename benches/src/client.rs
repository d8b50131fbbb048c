//! Blocking Kafka connections: one for kafka-protocol messages, and one for pre-encoded frames.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use highwater_client::kafka::{ClientError, Connection};
use kafka_protocol::error::ResponseError;

use crate::LoadError;

/// How long to wait for a broker before the load fails.
pub const SILENCE_LIMIT: Duration = Duration::from_secs(60);

/// Maximum response size in bytes; the fetch limits keep valid responses below it.
pub const ANSWER_BYTES_MAX: usize = 256 << 20;

/// The Java client's default `retry.backoff.ms`. Its exponential growth is omitted.
const BACKOFF: Duration = Duration::from_millis(100);

/// A connection that carries pre-encoded frames.
#[derive(Debug)]
pub struct FrameConnection {
    stream: TcpStream,
}

/// Resolves `host:port` to its first address.
///
/// # Errors
/// [`LoadError::Usage`] if it does not resolve.
pub fn resolve(address: &str) -> Result<SocketAddr, LoadError> {
    let mut found = address
        .to_socket_addrs()
        .map_err(LoadError::io("resolve the bootstrap"))?;
    found
        .next()
        .ok_or_else(|| LoadError::Usage(format!("{address} names no address")))
}

/// Opens a TCP connection with `TCP_NODELAY` whose reads and writes fail after [`SILENCE_LIMIT`].
pub(crate) fn open(address: SocketAddr) -> Result<TcpStream, LoadError> {
    let open = || {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(10))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(SILENCE_LIMIT))?;
        stream.set_write_timeout(Some(SILENCE_LIMIT))?;
        Ok(stream)
    };
    open().map_err(LoadError::io("connect"))
}

/// Connects to `address`, for requests that kafka-protocol encodes.
///
/// # Errors
/// If the connection fails.
pub fn connect(address: SocketAddr) -> Result<Connection, LoadError> {
    let socket = open(address)?;
    Ok(Connection::plaintext(
        address.to_string(),
        socket,
        SILENCE_LIMIT,
    )?)
}

/// Repeats `attempt`, which returns an error code and a response, while the coordinator is busy or
/// loading. Returns the response and the number of retries.
pub(crate) fn retry<T>(
    during: &'static str,
    mut attempt: impl FnMut() -> Result<(i16, T), LoadError>,
) -> Result<(T, u64), LoadError> {
    let (began, mut retries) = (Instant::now(), 0);
    loop {
        let (code, response) = attempt()?;
        let is_transient = matches!(
            ResponseError::try_from_code(code),
            Some(
                ResponseError::ConcurrentTransactions
                    | ResponseError::CoordinatorLoadInProgress
                    | ResponseError::CoordinatorNotAvailable
                    | ResponseError::NotCoordinator
            )
        );
        if !is_transient || began.elapsed() > SILENCE_LIMIT {
            ClientError::check(during, code, None)?;
            return Ok((response, retries));
        }
        retries += 1;
        std::thread::sleep(BACKOFF);
    }
}

impl FrameConnection {
    /// Connects to `address`.
    ///
    /// # Errors
    /// [`LoadError::Io`] if the connection fails.
    pub fn connect(address: SocketAddr) -> Result<Self, LoadError> {
        Ok(Self {
            stream: open(address)?,
        })
    }

    /// Returns a second handle to the connection, for reading and writing on separate threads.
    ///
    /// # Errors
    /// [`LoadError::Io`] when descriptors have run out.
    pub fn share(&self) -> Result<Self, LoadError> {
        let stream = self
            .stream
            .try_clone()
            .map_err(LoadError::io("share a connection"))?;
        Ok(Self { stream })
    }

    /// Sends one whole frame.
    ///
    /// # Errors
    /// [`LoadError::Io`].
    pub fn send(&mut self, frame: &[u8]) -> Result<(), LoadError> {
        self.stream
            .write_all(frame)
            .map_err(LoadError::io("send a request"))
    }

    /// Reads one frame, without its length prefix, into `into`, replacing the contents.
    ///
    /// # Errors
    /// [`LoadError::Io`], also after [`SILENCE_LIMIT`].
    pub fn receive(&mut self, into: &mut Vec<u8>) -> Result<(), LoadError> {
        let mut len = [0; 4];
        self.stream
            .read_exact(&mut len)
            .map_err(LoadError::io("receive a response"))?;
        into.resize(answer_len(len)?, 0);
        self.stream
            .read_exact(into)
            .map_err(LoadError::io("receive a response"))
    }
}

/// Decodes and validates the length prefix of a response.
///
/// # Errors
/// [`LoadError::Malformed`] when it is negative or past [`ANSWER_BYTES_MAX`].
pub fn answer_len(prefix: [u8; 4]) -> Result<usize, LoadError> {
    let len = usize::try_from(i32::from_be_bytes(prefix)).unwrap_or(usize::MAX);
    if len > ANSWER_BYTES_MAX {
        return Err(LoadError::Malformed {
            during: "response length",
            at: 0,
        });
    }
    Ok(len)
}
