//! A producer's or consumer's connection on an event loop, over TCP or TLS.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::task::Poll;

use highwater_truststore::Truststore;
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::LoadError;
use crate::client::{SILENCE_LIMIT, answer_len};

/// The most bytes of ciphertext that one read takes from the socket.
const TLS_READ_BYTES: usize = 256 << 10;

/// The buffer of a connection without TLS, which a larger response bypasses. One read then takes
/// all waiting Produce responses, after which the other connections have their turn.
const PLAINTEXT_READ_BYTES: usize = 16 << 10;

/// A broker's TLS listener.
///
/// Only TLS 1.3 with AES-256-GCM is offered, so that every broker does the same work. Java and
/// OpenSSL prefer this cipher suite.
#[derive(Clone, Debug)]
pub struct Tls {
    port: u16,
    config: Arc<ClientConfig>,
}

impl Tls {
    /// The listener on `port`, whose certificate was issued by a CA in the PEM file `ca`.
    ///
    /// # Errors
    /// [`LoadError::Io`] if the file cannot be read or holds an invalid certificate.
    pub fn new(port: u16, ca: &Path) -> Result<Self, LoadError> {
        let config = client_config(ca)
            .map_err(io::Error::other)
            .map_err(LoadError::io("read the CA certificate"))?;
        let config = Arc::new(config);
        Ok(Self { port, config })
    }
}

fn client_config(ca: &Path) -> Result<ClientConfig, Box<dyn std::error::Error + Send + Sync>> {
    let certificates: Vec<_> = CertificateDer::pem_file_iter(ca)?.collect::<Result<_, _>>()?;
    let truststore = Arc::new(Truststore::default().with(&certificates)?);
    #[allow(deprecated, reason = "the key exchange is not what is measured")]
    let mut provider = ring::default_provider();
    provider.cipher_suites = vec![ring::cipher_suite::TLS13_AES_256_GCM_SHA384];
    Ok(truststore
        .client_config(Arc::new(provider))
        .with_no_client_auth())
}

/// Runs `futures` on an event loop on this thread, until all finish or one fails. Returns their
/// results in the order in which they have finished.
pub fn run_all<T, F>(futures: impl Iterator<Item = F>) -> Result<Vec<T>, LoadError>
where
    F: Future<Output = Result<T, LoadError>>,
{
    let tokio = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(LoadError::io("start a thread's event loop"))?;
    // The futures share one task. With tokio's budget per task, the first would starve the others.
    let futures = futures.map(tokio::task::unconstrained);
    let mut running: Vec<_> = futures.map(Box::pin).collect();
    let mut results = Vec::new();
    tokio.block_on(std::future::poll_fn(|context| {
        let mut at = 0;
        while at < running.len() {
            if let Poll::Ready(result) = running[at].as_mut().poll(context)? {
                results.push(result);
                drop(running.swap_remove(at));
            } else {
                at += 1;
            }
        }
        if running.is_empty() {
            Poll::Ready(Ok(std::mem::take(&mut results)))
        } else {
            Poll::Pending
        }
    }))
}

/// A connection that carries pre-encoded frames.
pub(crate) struct Connection {
    stream: Stream,
    response: Vec<u8>,
}

impl Connection {
    /// Connects to `leader`, or with `tls` to that listener on the leader's host.
    pub(crate) async fn open(leader: SocketAddr, tls: Option<&Tls>) -> Result<Self, LoadError> {
        let stream = Stream::connect(leader, tls).await;
        Ok(Self {
            stream: stream.map_err(LoadError::io("connect"))?,
            response: Vec::new(),
        })
    }

    /// Sends one whole frame.
    pub(crate) async fn send(&mut self, frame: &[u8]) -> Result<(), LoadError> {
        let written = within_limit("a request", self.stream.write_all(frame)).await?;
        written.map_err(LoadError::io("send a request"))
    }

    /// Reads one response frame, without its length prefix.
    pub(crate) async fn receive(&mut self) -> Result<&[u8], LoadError> {
        let read = async {
            let mut len = [0; 4];
            let read = self.stream.read_exact(&mut len).await;
            read.map_err(LoadError::io("receive a response"))?;
            self.response.resize(answer_len(len)?, 0);
            let read = self.stream.read_exact(&mut self.response).await;
            read.map_err(LoadError::io("receive a response"))
        };
        within_limit("a response", read).await??;
        Ok(&self.response)
    }
}

async fn within_limit<T>(
    during: &'static str,
    step: impl Future<Output = T>,
) -> Result<T, LoadError> {
    let seconds = SILENCE_LIMIT.as_secs();
    let limited = tokio::time::timeout(SILENCE_LIMIT, step).await;
    limited.map_err(|_| LoadError::TooLate { during, seconds })
}

struct Stream {
    socket: BufReader<TcpStream>,
    session: Option<ClientConnection>,
    /// The output of `session` that is being sent.
    ciphertext: Vec<u8>,
}

impl Stream {
    async fn connect(leader: SocketAddr, tls: Option<&Tls>) -> io::Result<Self> {
        let port = tls.map_or(leader.port(), |tls| tls.port);
        let socket = TcpStream::connect((leader.ip(), port)).await?;
        socket.set_nodelay(true)?;
        let buffer_len = tls.map_or(PLAINTEXT_READ_BYTES, |_| TLS_READ_BYTES);
        let mut stream = Self {
            socket: BufReader::with_capacity(buffer_len, socket),
            session: None,
            ciphertext: Vec::new(),
        };
        if let Some(tls) = tls {
            let session = ClientConnection::new(Arc::clone(&tls.config), leader.ip().into());
            let mut session = session.map_err(io::Error::other)?;
            session.set_buffer_limit(None);
            // The client's last handshake message goes out with the first request.
            while session.is_handshaking() {
                flush(&mut session, &mut stream.ciphertext, &mut stream.socket).await?;
                decrypt(&mut session, &mut stream.socket).await?;
            }
            stream.session = Some(session);
        }
        Ok(stream)
    }

    async fn read_exact(&mut self, mut into: &mut [u8]) -> io::Result<()> {
        let Some(session) = &mut self.session else {
            return self.socket.read_exact(into).await.map(drop);
        };
        while !into.is_empty() {
            match session.reader().read(into) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(len) => into = &mut into[len..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    decrypt(session, &mut self.socket).await?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(session) = &mut self.session else {
            return self.socket.write_all(bytes).await;
        };
        session.writer().write_all(bytes)?;
        flush(session, &mut self.ciphertext, &mut self.socket).await
    }
}

/// Passes more ciphertext to `session`, and waits for the socket if none is buffered.
async fn decrypt(
    session: &mut ClientConnection,
    socket: &mut BufReader<TcpStream>,
) -> io::Result<()> {
    let mut ciphertext = socket.fill_buf().await?;
    if ciphertext.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let len = session.read_tls(&mut ciphertext)?;
    socket.consume(len);
    let processed = session.process_new_packets();
    processed.map(drop).map_err(io::Error::other)
}

/// Sends the output of `session`, through the buffer `ciphertext`.
async fn flush(
    session: &mut ClientConnection,
    ciphertext: &mut Vec<u8>,
    socket: &mut BufReader<TcpStream>,
) -> io::Result<()> {
    ciphertext.clear();
    while session.wants_write() {
        session.write_tls(ciphertext)?;
    }
    socket.write_all(ciphertext).await
}
