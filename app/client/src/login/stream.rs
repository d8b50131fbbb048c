//! A blocking connection to a broker, with or without TLS.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};

use super::{LoginError, Tls};

/// A connected socket whose TLS handshake, if any, is complete.
pub struct Stream(Inner);

enum Inner {
    Plain(BufReader<Socket>),
    Tls(Box<StreamOwned<ClientConnection, Socket>>),
}

/// A socket without vectored writes. `writev` raises SIGPIPE on a closed connection, which would
/// end a client command without a message; `send` does not.
struct Socket {
    tcp: TcpStream,
    /// Whether a write found the connection closed. Such a write appears to succeed, because rustls
    /// does not read while it has output left, and the peer's last message may say why it closed.
    is_closed: bool,
}

/// Why [`Stream::dial`] failed.
pub enum DialError {
    /// No TCP connection could be established.
    Connect(io::Error),
    /// The connection was closed, or timed out, during the TLS handshake.
    Handshake(io::Error),
    /// One side rejected the other.
    Login(LoginError),
}

impl Stream {
    /// Connects to the first reachable IP address of `addr`. `timeout` limits each attempt and each
    /// read and write, until the caller sets other timeouts on [`Stream::socket`].
    ///
    /// # Errors
    /// See [`DialError`].
    pub fn dial(addr: &str, tls: Option<&Tls>, timeout: Duration) -> Result<Self, DialError> {
        let tcp = connect(addr, timeout).map_err(DialError::Connect)?;
        Self::over(tcp, addr, tls)
    }

    /// Wraps a connection without TLS.
    #[must_use]
    pub fn plaintext(tcp: TcpStream) -> Self {
        let is_closed = false;
        Self(Inner::Plain(BufReader::new(Socket { tcp, is_closed })))
    }

    /// Completes the TLS handshake, if any, on `tcp`, which is connected to `addr`.
    ///
    /// # Errors
    /// See [`DialError`].
    pub fn over(tcp: TcpStream, addr: &str, tls: Option<&Tls>) -> Result<Self, DialError> {
        let Some(tls) = tls else {
            return Ok(Self::plaintext(tcp));
        };
        let mut socket = Socket {
            tcp,
            is_closed: false,
        };
        let mut session = tls.start(addr).map_err(DialError::Login)?;
        while session.is_handshaking() {
            let error = match session.complete_io(&mut socket) {
                Ok((0, 0)) => io::ErrorKind::TimedOut.into(),
                Ok(_) => continue,
                Err(error) => error,
            };
            let rejected = tls.explain(addr, &error);
            return Err(rejected.map_or(DialError::Handshake(error), DialError::Login));
        }
        let stream = StreamOwned::new(session, socket);
        Ok(Self(Inner::Tls(Box::new(stream))))
    }

    /// The socket, for setting timeouts.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        match &self.0 {
            Inner::Plain(reader) => &reader.get_ref().tcp,
            Inner::Tls(stream) => &stream.sock.tcp,
        }
    }

    /// The peer's certificate in DER; `None` without TLS.
    #[must_use]
    pub fn peer_certificate(&self) -> Option<&[u8]> {
        match &self.0 {
            Inner::Plain(_) => None,
            Inner::Tls(stream) => Some(stream.conn.peer_certificates()?.first()?),
        }
    }

    /// Blocks until there is data to read or the connection is closed, and consumes nothing.
    ///
    /// # Errors
    /// As for a read, including its timeout.
    pub fn wait_for_data(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Inner::Plain(reader) => reader.fill_buf().map(drop),
            Inner::Tls(stream) => stream.fill_buf().map(drop),
        }
    }

    /// Writes all of `bytes` to the socket.
    ///
    /// # Errors
    /// If the write times out or the connection is lost. Earlier input can still be read.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let socket = match &mut self.0 {
            Inner::Plain(reader) => reader
                .get_mut()
                .write_all(bytes)
                .map(|()| reader.get_ref())?,
            Inner::Tls(stream) => {
                stream.write_all(bytes)?;
                stream.flush().map(|()| &stream.sock)?
            }
        };
        if !socket.is_closed {
            return Ok(());
        }
        match self.wait_for_data() {
            // A TLS alert.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(error),
            _ => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let stream = match &mut self.0 {
            Inner::Plain(reader) => return reader.read(buffer),
            Inner::Tls(stream) => stream,
        };
        match stream.read(buffer) {
            // The peer sent no close_notify. Both protocols detect truncation by their framing.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
            read => read,
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // Best effort, and without blocking: the peer may be gone or hung.
        if let Inner::Tls(stream) = &mut self.0
            && stream.sock.tcp.set_nonblocking(true).is_ok()
        {
            stream.conn.send_close_notify();
            let _ = stream.conn.write_tls(&mut stream.sock);
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.tcp.read(buffer)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.tcp.write(bytes) {
            Err(error) if is_closed(&error) => {
                self.is_closed = true;
                Ok(bytes.len())
            }
            written => written,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn connect(addr: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut rejected = io::Error::new(io::ErrorKind::NotFound, "the name resolves to no address");
    for addr in addr.to_socket_addrs()? {
        match connect_socket(&addr, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => rejected = error,
        }
    }
    Err(rejected)
}

/// Connects to one IP address. `timeout` limits the attempt, and each later read and write.
///
/// # Errors
/// If the connection is refused or times out.
pub fn connect_socket(addr: &SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(addr, timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

/// Whether a write failed because the peer has closed the connection.
#[must_use]
pub fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
    )
}

/// Whether a read timed out.
#[must_use]
pub fn is_timeout(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
    )
}

/// The OS error message, without its error number and with a lowercase first letter.
#[must_use]
pub fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut letters = text.chars();
    match letters.next() {
        Some(first) => first.to_lowercase().chain(letters).collect(),
        None => text.to_owned(),
    }
}
