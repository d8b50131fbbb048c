//! The two halves of a producer's or consumer's connection, over TCP or TLS.

use std::cell::RefCell;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use highwater_truststore::Truststore;
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use crate::LoadError;
use crate::client::{SILENCE_LIMIT, answer_len};

/// The most bytes of ciphertext that one read takes from the socket.
const READ_BYTES: usize = 256 << 10;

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

/// Runs `futures` on an event loop on this thread, until all finish or one fails.
pub fn run_all<F>(futures: impl Iterator<Item = F>) -> Result<(), LoadError>
where
    F: Future<Output = Result<(), LoadError>>,
{
    let tokio = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(LoadError::io("start a thread's event loop"))?;
    // The futures share one task. With tokio's budget per task, the first would starve the others.
    let futures = futures.map(tokio::task::unconstrained);
    let mut running: Vec<_> = futures.map(Box::pin).collect();
    tokio.block_on(std::future::poll_fn(move |context| {
        let mut at = 0;
        while at < running.len() {
            match running[at].as_mut().poll(context) {
                std::task::Poll::Ready(Ok(())) => drop(running.swap_remove(at)),
                std::task::Poll::Ready(Err(error)) => return std::task::Poll::Ready(Err(error)),
                std::task::Poll::Pending => at += 1,
            }
        }
        if running.is_empty() {
            std::task::Poll::Ready(Ok(()))
        } else {
            std::task::Poll::Pending
        }
    }))
}

type Session = Rc<RefCell<ClientConnection>>;

/// The receiving half.
pub(crate) struct Reader {
    socket: OwnedReadHalf,
    session: Option<Session>,
    ciphertext: Vec<u8>,
    /// How much of `ciphertext` the session has taken.
    consumed: usize,
}

/// The sending half. Dropping it closes that direction of the connection.
pub(crate) struct Writer {
    socket: OwnedWriteHalf,
    session: Option<Session>,
    ciphertext: Vec<u8>,
}

/// Connects to `leader`, or with `tls` to that listener on the leader's host.
pub(crate) async fn connect(leader: SocketAddr, tls: Option<&Tls>) -> io::Result<(Reader, Writer)> {
    let port = tls.map_or(leader.port(), |tls| tls.port);
    let stream = TcpStream::connect((leader.ip(), port)).await?;
    stream.set_nodelay(true)?;
    let session = tls
        .map(|tls| ClientConnection::new(Arc::clone(&tls.config), leader.ip().into()))
        .transpose()
        .map_err(io::Error::other)?
        .map(|session| Rc::new(RefCell::new(session)));
    let (read_half, write_half) = stream.into_split();
    let mut reader = Reader {
        socket: read_half,
        session: session.clone(),
        ciphertext: Vec::new(),
        consumed: 0,
    };
    let mut writer = Writer {
        socket: write_half,
        session: session.clone(),
        ciphertext: Vec::new(),
    };
    if let Some(session) = session {
        session.borrow_mut().set_buffer_limit(None);
        // The client's last handshake message goes out with the first request.
        while session.borrow().is_handshaking() {
            writer.write_all(&[]).await?;
            reader.decrypt(&session).await?;
        }
    }
    Ok((reader, writer))
}

impl Reader {
    /// Reads one response frame, without its length prefix.
    pub(crate) async fn receive(&mut self, answer: &mut Vec<u8>) -> Result<(), LoadError> {
        let read = async {
            let mut len = [0; 4];
            self.read_exact(&mut len)
                .await
                .map_err(LoadError::io("receive a response"))?;
            answer.resize(answer_len(len)?, 0);
            self.read_exact(answer)
                .await
                .map_err(LoadError::io("receive a response"))?;
            Ok(())
        };
        let seconds = SILENCE_LIMIT.as_secs();
        let silent = LoadError::TooLate {
            during: "a response",
            seconds,
        };
        tokio::time::timeout(SILENCE_LIMIT, read)
            .await
            .map_err(|_| silent)?
    }

    /// Fills `into`.
    async fn read_exact(&mut self, mut into: &mut [u8]) -> io::Result<()> {
        let Some(session) = self.session.clone() else {
            return self.socket.read_exact(into).await.map(drop);
        };
        while !into.is_empty() {
            let read = session.borrow_mut().reader().read(into);
            match read {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(len) => into = &mut into[len..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.decrypt(&session).await?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Passes more ciphertext to `session`, and waits for the socket if none is buffered.
    async fn decrypt(&mut self, session: &Session) -> io::Result<()> {
        if self.consumed == self.ciphertext.len() {
            self.consumed = 0;
            self.ciphertext.clear();
            self.ciphertext.reserve(READ_BYTES);
            if self.socket.read_buf(&mut self.ciphertext).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let mut session = session.borrow_mut();
        self.consumed += session.read_tls(&mut &self.ciphertext[self.consumed..])?;
        let processed = session.process_new_packets();
        processed.map(drop).map_err(io::Error::other)
    }
}

impl Writer {
    /// Sends all of `bytes`.
    pub(crate) async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(session) = &self.session else {
            return self.socket.write_all(bytes).await;
        };
        self.ciphertext.clear();
        {
            let mut session = session.borrow_mut();
            session.writer().write_all(bytes)?;
            while session.wants_write() {
                session.write_tls(&mut self.ciphertext)?;
            }
        }
        self.socket.write_all(&self.ciphertext).await
    }
}
