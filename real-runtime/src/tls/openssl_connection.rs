//! One connection on OpenSSL, which reads and writes buffers instead of a socket.

use std::io::{self, ErrorKind, Read, Write};
use std::mem;

use bytes::{Buf, Bytes, BytesMut};
use highwater_runtime::NetError;
use highwater_truststore::{Certificate, Truststore};
use openssl::error::ErrorStack;
use openssl::ssl::{self, ErrorCode, Ssl, SslStream};
use openssl::x509::X509VerifyResult;
use rustls::CertificateError;

use super::openssl_context::parse_chain;
use super::session::{Connection, Output, RECORD_BYTES};

/// The buffers and keys of a handshake.
const HANDSHAKE_BYTES: usize = 48 << 10;
/// OpenSSL allocates four thirds of the length that a handshake message announces, which is at most
/// 128 KiB, before the message arrives.
const MESSAGE_BYTES_MAX: usize = 172 << 10;

/// Either end of a connection.
pub(super) struct OpenSslConnection {
    stream: SslStream<Buffers>,
    is_handshaking: bool,
    /// The bytes that reads have queued since the last write, such as alerts that refuse a
    /// renegotiation. Only a write sends them, so they need a bound.
    replies_len: usize,
    /// Whether the handshake has waited within a message that can be long.
    has_long_message: bool,
}

/// Ciphertext. Both buffers are empty between the calls of [`Connection`].
#[derive(Default)]
struct Buffers {
    received: Bytes,
    unsent: BytesMut,
}

impl OpenSslConnection {
    pub(super) fn new(ssl: Ssl) -> Result<Self, ErrorStack> {
        Ok(Self {
            stream: SslStream::new(ssl, Buffers::default())?,
            is_handshaking: true,
            replies_len: 0,
            has_long_message: false,
        })
    }

    /// Ends with `WANT_READ` once the input is consumed.
    fn process(&mut self, output: &mut Output, into: &mut BytesMut) -> Result<(), ssl::Error> {
        if self.is_handshaking() {
            self.stream.do_handshake()?;
            self.is_handshaking = false;
        }
        let mut plaintext = [0; RECORD_BYTES];
        loop {
            let len = self.stream.ssl_read(&mut plaintext)?;
            output.deliver(&plaintext[..len], into);
        }
    }

    /// The length of the complete records at the start of `input`. The session keeps the rest, where
    /// it is counted and takes no more than its length. Source: RFC 8446, 5.1.
    fn whole_records_len(input: &[u8]) -> usize {
        let mut len = 0;
        while let [kind, major, _, high, low, ..] = input[len..] {
            let body_len = usize::from(u16::from_be_bytes([high, low]));
            if !(20..=24).contains(&kind) || major != 3 || body_len > RECORD_BYTES + 2_048 {
                // It is no TLS record, and OpenSSL says why.
                return input.len();
            }
            if input.len() - len < 5 + body_len {
                break;
            }
            len += 5 + body_len;
        }
        len
    }

    fn explain(&self, error: &ssl::Error) -> String {
        let why = error.ssl_error().map_or_else(|| error.to_string(), reasons);
        match self.stream.ssl().verify_result() {
            X509VerifyResult::APPLICATION_VERIFICATION => {
                "a certificate of its chain is not valid \
                DER, or its issuer is not a CA; a CA needs CA:TRUE and the key usage keyCertSign"
                    .to_owned()
            }
            result if result != X509VerifyResult::OK && why.contains("verify failed") => {
                format!("OpenSSL rejects its certificate: {result}")
            }
            _ => format!("OpenSSL reports: {why}"),
        }
    }
}

impl Connection for OpenSslConnection {
    fn is_handshaking(&self) -> bool {
        self.is_handshaking
    }

    fn kept_len(&self) -> usize {
        let has_message = self.is_handshaking && self.has_long_message;
        usize::from(self.is_handshaking) * HANDSHAKE_BYTES
            + usize::from(has_message) * MESSAGE_BYTES_MAX
    }

    fn verified_chain(&self, _: &Truststore) -> Result<Vec<Certificate>, CertificateError> {
        parse_chain(self.stream.ssl().verified_chain()).ok_or(CertificateError::BadEncoding)
    }

    fn receive(
        &mut self,
        input: &mut [u8],
        output: &mut Output,
        into: &mut BytesMut,
    ) -> Result<usize, String> {
        // A server allocates no buffers until the client has sent something.
        if input.is_empty() && self.stream.ssl().is_server() {
            return Ok(0);
        }
        // The error queue belongs to the thread, and a stale entry would fail this connection.
        drop(ErrorStack::get());
        let is_established = !self.is_handshaking();
        let consumed = Self::whole_records_len(input);
        self.stream.get_mut().received = Bytes::copy_from_slice(&input[..consumed]);
        let result = self.process(output, into);
        // The states in which it reads a ClientHello and a client's Certificate.
        self.has_long_message |=
            !is_established && matches!(self.stream.ssl().state_string(), "TRCH" | "TRCC");
        let replies = mem::take(self.stream.get_mut()).unsent;
        if is_established {
            self.replies_len += replies.len();
        }
        output.unsent.unsplit(replies);
        match result {
            Err(error) if error.code() == ErrorCode::ZERO_RETURN && !self.is_handshaking() => {
                output.is_peer_closed = true
            }
            Err(error) if error.code() != ErrorCode::WANT_READ => return Err(self.explain(&error)),
            _ => {}
        }
        if self.replies_len > RECORD_BYTES {
            return Err("it keeps sending handshake messages after the handshake".to_owned());
        }
        Ok(consumed)
    }

    fn seal(
        &mut self,
        plaintext: Option<&[u8]>,
        _incomplete: &mut [u8],
        _out: &mut [u8],
        unsent: &mut BytesMut,
    ) -> Result<usize, NetError> {
        if self.is_handshaking() {
            return Err(NetError::Closed);
        }
        self.replies_len = 0;
        mem::swap(unsent, &mut self.stream.get_mut().unsent);
        // Without SSL_MODE_ENABLE_PARTIAL_WRITE, a write is complete or fails.
        let sealed = match plaintext {
            Some(plaintext) => self.stream.ssl_write(plaintext).map(drop),
            None => self.stream.shutdown().map(drop),
        };
        mem::swap(unsent, &mut self.stream.get_mut().unsent);
        sealed
            .map(|()| 0)
            .map_err(|error| NetError::Failed(self.explain(&error)))
    }
}

impl Read for Buffers {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.received.is_empty() {
            return Err(ErrorKind::WouldBlock.into());
        }
        (&mut self.received).reader().read(into)
    }
}

impl Write for Buffers {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unsent.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// OpenSSL's messages, without its error codes and source locations.
pub(super) fn reasons(stack: &ErrorStack) -> String {
    let all: Vec<_> = stack.errors().iter().filter_map(|it| it.reason()).collect();
    all.join(", ")
}
