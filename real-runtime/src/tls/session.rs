//! One TLS connection without I/O: ciphertext in, plaintext out, and the reverse.
//!
//! It uses rustls's unbuffered API, so the large buffers belong to the caller. A session keeps only
//! leftovers, and frees each buffer when it is empty.

#[cfg(test)]
mod tests;

use bytes::{Buf, Bytes, BytesMut};
use highwater_runtime::NetError;
use rustls::CommonState;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::CertificateDer;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};

use super::explain::explain;
use super::subject::subject_of;

/// The most plaintext that one record holds. Source: RFC 8446, 5.1.
pub(super) const RECORD_BYTES: usize = 16 << 10;

/// The most plaintext that one call of [`Session::encrypt`] takes.
pub(super) const BATCH_BYTES: usize = 16 * RECORD_BYTES;

/// The buffer that [`Session::encrypt`] needs: a batch, its records' headers and tags and a key
/// update, and one record in which small parts are joined.
pub(super) const BUFFER_BYTES: usize = BATCH_BYTES + 2_048 + RECORD_BYTES;

/// The most ciphertext that waits for the rest of its record or handshake message. It bounds the
/// memory of a connection in the handshake, and so the size of a certificate chain.
pub(super) const INCOMPLETE_BYTES_MAX: usize = 32 << 10;

/// rustls's state of either end.
pub(super) enum Side {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// Evaluates `$body` with `$connection` bound to either kind of connection.
macro_rules! either {
    ($side:expr, $connection:ident => $body:expr) => {
        match $side {
            Side::Server($connection) => $body,
            Side::Client($connection) => $body,
        }
    };
}

/// The state of one TLS connection.
pub(super) struct Session {
    side: Side,
    /// The start of a record or of a handshake message. rustls holds offsets into it, so every call
    /// of `process_tls_records` must get these bytes first.
    incomplete: Vec<u8>,
    output: Output,
    /// After an error the session is unusable.
    failure: Option<NetError>,
}

/// The output of processed records that the connection has not consumed.
#[derive(Default)]
struct Output {
    plaintext: BytesMut,
    unsent: BytesMut,
    is_peer_closed: bool,
}

impl Session {
    /// Starts the handshake. A client's first message is then in [`Session::unsent`].
    pub(super) fn new(side: Side) -> Result<Self, NetError> {
        let mut session = Self {
            side,
            incomplete: Vec::new(),
            output: Output::default(),
            failure: None,
        };
        session.receive(&mut [], &mut BytesMut::new())?;
        Ok(session)
    }

    pub(super) fn is_handshaking(&self) -> bool {
        self.common().is_handshaking()
    }

    /// The certificates that the peer presented, its own first.
    pub(super) fn peer_chain(&self) -> &[CertificateDer<'static>] {
        self.common().peer_certificates().unwrap_or_default()
    }

    /// The subject of the peer's certificate, if it presented one.
    pub(super) fn peer_subject(&self) -> Result<Option<String>, NetError> {
        let chain = self.peer_chain();
        let subject = chain.first().map(|own| subject_of(own)).transpose();
        subject.map_err(|error| NetError::Failed(format!("cannot parse its certificate: {error}")))
    }

    /// The bytes that the input of the next [`Session::receive`] must start with.
    pub(super) fn incomplete(&self) -> &[u8] {
        &self.incomplete
    }

    /// Processes all complete records of `input`, in place. Plaintext fills the spare capacity of
    /// `into`, and the rest waits for [`Session::read`].
    ///
    /// # Errors
    /// [`NetError::Failed`]. Send the alert in [`Session::unsent`], then close the connection.
    pub(super) fn receive(
        &mut self,
        input: &mut [u8],
        into: &mut BytesMut,
    ) -> Result<(), NetError> {
        self.check()?;
        let mut at = 0;
        let failure = loop {
            match self.step(input, &mut at, into) {
                Ok(true) => {}
                Ok(false) if input.len() - at <= INCOMPLETE_BYTES_MAX => {
                    self.incomplete = input[at..].to_vec();
                    return Ok(());
                }
                Ok(false) => break "it sent a handshake message of more than 32 KiB".to_owned(),
                Err(error) => break explain(&error),
            }
        };
        // rustls returns what it has queued, here the alert, before it looks at more input.
        while self.common().wants_write() && self.step(input, &mut at, into) == Ok(true) {}
        self.incomplete = Vec::new();
        self.failure = Some(NetError::Failed(failure));
        self.check()
    }

    /// Whether [`Session::read`] has a result.
    pub(super) fn is_readable(&self) -> bool {
        let output = &self.output;
        !output.plaintext.is_empty() || output.is_peer_closed || self.failure.is_some()
    }

    /// Moves waiting plaintext into the spare capacity of `into`, and returns its length. Returns 0
    /// at the end of the stream. Call it only if [`Session::is_readable`].
    pub(super) fn read(&mut self, into: &mut BytesMut) -> Result<usize, NetError> {
        let plaintext = &mut self.output.plaintext;
        if plaintext.is_empty() {
            return self.check().map(|()| 0);
        }
        let len = plaintext.len().min(into.capacity() - into.len());
        into.extend_from_slice(&plaintext[..len]);
        consume(plaintext, len);
        Ok(len)
    }

    /// Encrypts up to [`BATCH_BYTES`] from the front of `parts` into `buffer`, which has
    /// [`BUFFER_BYTES`], and returns the length of the ciphertext. Advances `parts`. Small parts
    /// share a record.
    ///
    /// # Errors
    /// If the session has failed or is closed.
    pub(super) fn encrypt(
        &mut self,
        mut parts: &mut [Bytes],
        buffer: &mut [u8],
    ) -> Result<usize, NetError> {
        let (out, joined) = buffer.split_at_mut(BUFFER_BYTES - RECORD_BYTES);
        let (mut taken, mut written) = (0, 0);
        // `taken` is a multiple of a record until the last part ends.
        while taken < BATCH_BYTES && !parts.is_empty() {
            let whole_len = match &*parts {
                [last] => last.len(),
                parts => parts[0].len() - parts[0].len() % RECORD_BYTES,
            };
            let plaintext = match whole_len.min(BATCH_BYTES - taken) {
                0 => join(parts, joined),
                len => &parts[0][..len],
            };
            let len = plaintext.len();
            written += self.seal(Some(plaintext), &mut out[written..])?;
            taken += len;
            let done = crate::net::advance(parts, len);
            parts = &mut parts[done..];
        }
        Ok(written)
    }

    /// Appends a close_notify alert to [`Session::unsent`], unless one was sent.
    pub(super) fn close(&mut self) -> Result<(), NetError> {
        let mut alert = [0; 128];
        let len = self.seal(None, &mut alert)?;
        self.keep_unsent(&alert[..len]);
        Ok(())
    }

    /// Ciphertext that must be sent before any other.
    pub(super) fn unsent(&self) -> &[u8] {
        &self.output.unsent
    }

    /// Appends to [`Session::unsent`].
    pub(super) fn keep_unsent(&mut self, ciphertext: &[u8]) {
        self.output.unsent.extend_from_slice(ciphertext);
    }

    /// Removes `len` bytes from the front of [`Session::unsent`].
    pub(super) fn mark_sent(&mut self, len: usize) {
        consume(&mut self.output.unsent, len);
    }

    fn common(&self) -> &CommonState {
        either!(&self.side, connection => connection)
    }

    fn check(&self) -> Result<(), NetError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Lets rustls take one step on `input[at..]`. Returns `false` if it needs more input.
    fn step(
        &mut self,
        input: &mut [u8],
        at: &mut usize,
        into: &mut BytesMut,
    ) -> Result<bool, rustls::Error> {
        either!(&mut self.side, connection => {
            let UnbufferedStatus { discard, state } = connection.process_tls_records(&mut input[*at..]);
            *at += discard;
            self.output.take(state?, at, into)
        })
    }

    /// Encrypts `plaintext` into `out`, or with `None` a close_notify alert.
    fn seal(&mut self, plaintext: Option<&[u8]>, out: &mut [u8]) -> Result<usize, NetError> {
        self.check()?;
        // `receive` has processed every complete record, so this call consumes no input.
        let sealed = either!(&mut self.side, connection => {
            match connection.process_tls_records(&mut self.incomplete).state {
                Ok(ConnectionState::WriteTraffic(mut traffic)) => match plaintext {
                    Some(plaintext) => traffic.encrypt(plaintext, out),
                    None => traffic.queue_close_notify(out),
                },
                _ => return Err(NetError::Closed),
            }
        });
        // TLS 1.2 cannot replace a key that has reached its limit of 2^24 records.
        sealed.map_err(|error| NetError::Failed(error.to_string()))
    }
}

impl Output {
    /// Takes what `state` offers. Returns `false` if it offers nothing.
    fn take<Data>(
        &mut self,
        state: ConnectionState<'_, '_, Data>,
        at: &mut usize,
        into: &mut BytesMut,
    ) -> Result<bool, rustls::Error> {
        match state {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let record = record?;
                    *at += record.discard;
                    let room = if self.plaintext.is_empty() {
                        into.capacity() - into.len()
                    } else {
                        0
                    };
                    let (fits, rest) = record.payload.split_at(room.min(record.payload.len()));
                    into.extend_from_slice(fits);
                    self.plaintext.extend_from_slice(rest);
                }
            }
            ConnectionState::EncodeTlsData(mut message) => {
                if let Err(EncodeError::InsufficientSize(size)) = message.encode(&mut []) {
                    let start = self.unsent.len();
                    self.unsent.resize(start + size.required_size, 0);
                    let encoded = message.encode(&mut self.unsent[start..]);
                    encoded.expect("the buffer has the required size");
                }
            }
            ConnectionState::TransmitTlsData(queued) => queued.done(),
            ConnectionState::PeerClosed => self.is_peer_closed = true,
            _ => return Ok(false),
        }
        Ok(true)
    }
}

/// Copies the front of `parts` into `record`, as much as fits.
fn join<'a>(parts: &[Bytes], record: &'a mut [u8]) -> &'a [u8] {
    let mut len = 0;
    for part in parts {
        let count = part.len().min(record.len() - len);
        record[len..len + count].copy_from_slice(&part[..count]);
        len += count;
        if len == record.len() {
            break;
        }
    }
    &record[..len]
}

/// Removes `len` bytes from the front of `buffer`, and frees it once it is empty.
fn consume(buffer: &mut BytesMut, len: usize) {
    if len == buffer.len() {
        *buffer = BytesMut::new()
    } else {
        buffer.advance(len)
    }
}
