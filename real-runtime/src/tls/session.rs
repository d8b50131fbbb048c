//! One TLS connection without I/O: ciphertext in, plaintext out, and the reverse.
//!
//! The large buffers belong to the caller. A session keeps only leftovers, and frees each buffer
//! when it is empty.

#[cfg(test)]
mod tests;

use bytes::{Buf, Bytes, BytesMut};
use highwater_runtime::NetError;
use highwater_truststore::{Certificate, Truststore};
use rustls::CertificateError;

/// The most plaintext that one record holds. Source: RFC 8446, 5.1.
pub(super) const RECORD_BYTES: usize = 16 << 10;

/// The most plaintext that one call of [`Session::encrypt`] takes.
pub(super) const BATCH_BYTES: usize = 16 * RECORD_BYTES;

/// The buffer that [`Session::encrypt`] needs: a batch, its records' headers and tags and a key
/// update, and one record in which small parts are joined.
pub(super) const BUFFER_BYTES: usize = BATCH_BYTES + 2_048 + RECORD_BYTES;

/// The most that rustls adds to the plaintext of a record: header, nonce and tag.
const RECORD_OVERHEAD_BYTES: usize = 29;

/// The most ciphertext that waits for the rest of its record or handshake message. It bounds the
/// memory of a connection in the handshake, and so the size of a certificate chain.
pub(super) const INCOMPLETE_BYTES_MAX: usize = 32 << 10;

/// A TLS library's state of one connection.
pub(super) trait Connection {
    fn is_handshaking(&self) -> bool;

    /// After the handshake: the chain from the peer's certificate to its entry in `truststore`;
    /// empty if it presented none. Certificates that are not part of that chain are left out.
    fn verified_chain(&self, truststore: &Truststore)
    -> Result<Vec<Certificate>, CertificateError>;

    /// The bytes that the library has allocated for a handshake or a record that is not complete.
    fn kept_len(&self) -> usize {
        0
    }

    /// The most plaintext in a record that [`Connection::seal`] writes to `out`.
    fn record_len(&self) -> usize {
        RECORD_BYTES
    }

    /// Processes `input` and returns the number of consumed bytes, or a clause for the log.
    fn receive(
        &mut self,
        input: &mut [u8],
        output: &mut Output,
        into: &mut BytesMut,
    ) -> Result<usize, String>;

    /// Encrypts `plaintext`, or with `None` a close_notify alert. Returns the number of bytes
    /// written to `out`; a library that cannot bound it appends to `unsent` instead.
    fn seal(
        &mut self,
        plaintext: Option<&[u8]>,
        incomplete: &mut [u8],
        out: &mut [u8],
        unsent: &mut BytesMut,
    ) -> Result<usize, NetError>;
}

/// The state of one TLS connection.
pub(super) struct Session {
    connection: Box<dyn Connection>,
    /// `ssl.max.record.bytes`.
    record_len: usize,
    /// The start of a record or of a handshake message. rustls holds offsets into it, so every call
    /// of `process_tls_records` must get these bytes first.
    incomplete: Vec<u8>,
    output: Output,
    /// After an error the session is unusable.
    failure: Option<NetError>,
}

/// The output of processed records that the connection has not consumed.
#[derive(Default)]
pub(super) struct Output {
    plaintext: BytesMut,
    pub(super) unsent: BytesMut,
    pub(super) is_peer_closed: bool,
}

impl Session {
    /// Starts the handshake. A client's first message is then in [`Session::unsent`].
    pub(super) fn new(
        connection: impl Connection + 'static,
        record_len: Option<usize>,
    ) -> Result<Self, NetError> {
        let mut session = Self {
            connection: Box::new(connection),
            record_len: record_len.unwrap_or(RECORD_BYTES),
            incomplete: Vec::new(),
            output: Output::default(),
            failure: None,
        };
        session.receive(&mut [], &mut BytesMut::new())?;
        Ok(session)
    }

    pub(super) fn is_handshaking(&self) -> bool {
        self.connection.is_handshaking()
    }

    /// See [`Connection::verified_chain`].
    pub(super) fn verified_chain(
        &self,
        truststore: &Truststore,
    ) -> Result<Vec<Certificate>, CertificateError> {
        self.connection.verified_chain(truststore)
    }

    /// The memory of what was received but not read, in bytes.
    pub(super) fn kept_len(&self) -> usize {
        self.incomplete.capacity() + self.output.plaintext.len() + self.connection.kept_len()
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
        let failure = match self.connection.receive(input, &mut self.output, into) {
            Ok(at) if input.len() - at <= INCOMPLETE_BYTES_MAX => {
                self.incomplete = input[at..].to_vec();
                return Ok(());
            }
            Ok(_) => "it sent a handshake message of more than 32 KiB".to_owned(),
            Err(why) => why,
        };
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
    /// share a record. With OpenSSL, the length is 0 and the ciphertext is in [`Session::unsent`].
    ///
    /// # Errors
    /// If the session has failed or is closed.
    pub(super) fn encrypt(
        &mut self,
        mut parts: &mut [Bytes],
        buffer: &mut [u8],
    ) -> Result<usize, NetError> {
        let (out, joined) = buffer.split_at_mut(BUFFER_BYTES - RECORD_BYTES);
        let record_len = self.record_len.min(self.connection.record_len());
        // The library splits a long plaintext into records of the full size only.
        let (batch_len, seal_len) = match record_len {
            RECORD_BYTES => (BATCH_BYTES, BATCH_BYTES),
            len => (BATCH_BYTES / (len + RECORD_OVERHEAD_BYTES) * len, len),
        };
        let (mut taken, mut written) = (0, 0);
        // `taken` is a multiple of a record until the last part ends.
        while taken < batch_len && !parts.is_empty() {
            let whole_len = match &*parts {
                [last] => last.len(),
                parts => parts[0].len() - parts[0].len() % record_len,
            };
            let plaintext = match whole_len.min(batch_len - taken).min(seal_len) {
                0 => join(parts, &mut joined[..record_len]),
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

    fn check(&self) -> Result<(), NetError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Encrypts `plaintext` into `out`, or with `None` a close_notify alert.
    fn seal(&mut self, plaintext: Option<&[u8]>, out: &mut [u8]) -> Result<usize, NetError> {
        self.check()?;
        self.connection.seal(
            plaintext,
            &mut self.incomplete,
            out,
            &mut self.output.unsent,
        )
    }
}

impl Output {
    /// Adds received `plaintext` to the spare capacity of `into`, and keeps the rest.
    pub(super) fn deliver(&mut self, plaintext: &[u8], into: &mut BytesMut) {
        let room = if self.plaintext.is_empty() {
            into.capacity() - into.len()
        } else {
            0
        };
        let (fits, rest) = plaintext.split_at(room.min(plaintext.len()));
        into.extend_from_slice(fits);
        self.plaintext.extend_from_slice(rest);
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
