//! Reads frames from a peer connection. Memory grows with the bytes received, never with the
//! declared length.

use bytes::{Buf, Bytes, BytesMut};
use highwater_protocol_peer::{PEER_LEN_BYTES, peer_frame_len};
use highwater_runtime::{NetError, Reader};

use super::CloseReason;

/// Minimum size of a socket read: many small frames, or the start of a large one.
const READ_BYTES_MIN: usize = 16 << 10;

/// Maximum capacity reserved before a frame's bytes arrive, for a peer whose last frame was that
/// large.
const READ_BYTES_MAX: usize = 1 << 20;

/// Shorter frames are copied, so that retaining one does not pin the whole buffer.
const OWN_BUFFER_BYTES_MIN: usize = 4 << 10;

/// The read half of a connection and its buffer of unconsumed bytes.
pub(super) struct Input {
    reader: Reader,
    bytes: BytesMut,
    /// The length of the last whole frame: the next one is likely to be as long.
    last_frame_len: usize,
}

impl Input {
    pub(super) fn new(reader: Reader) -> Self {
        Self {
            reader,
            bytes: BytesMut::new(),
            last_frame_len: 0,
        }
    }

    /// The buffered bytes.
    pub(super) fn buffered(&self) -> &[u8] {
        &self.bytes
    }

    /// Removes and returns the first `N` bytes, if that many are buffered.
    pub(super) fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let taken = *self.bytes.first_chunk()?;
        self.bytes.advance(N);
        self.release();
        Some(taken)
    }

    /// Reads once, with capacity for `len` buffered bytes. Fewer than `len` must be buffered.
    ///
    /// # Errors
    /// [`NetError::Closed`] at end of stream.
    pub(super) async fn read_to(&mut self, len: usize) -> Result<(), NetError> {
        let missing = len - self.bytes.len();
        self.read(missing, missing).await
    }

    /// Reads a whole frame and returns it without its length prefix. Calls the callback after each
    /// read.
    ///
    /// # Errors
    /// [`CloseReason`]: drop the connection.
    pub(super) async fn frame(&mut self, mut received: impl FnMut()) -> Result<Bytes, CloseReason> {
        loop {
            let mut needed = PEER_LEN_BYTES;
            if let Some(prefix) = self.bytes.first_chunk() {
                needed += peer_frame_len(*prefix).map_err(CloseReason::Malformed)?;
                if self.bytes.len() >= needed {
                    return Ok(self.take_frame(needed));
                }
            }
            // Reserve for the missing bytes, but no more than has arrived of this frame or the size
            // of the last one; always at least `READ_BYTES_MIN`.
            let missing = needed - self.bytes.len();
            let hint = self.last_frame_len.clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            let room = missing.min(self.bytes.len()).max(hint);
            self.read(missing, room)
                .await
                .map_err(|_| CloseReason::Closed)?;
            received();
        }
    }

    /// Returns the buffered bytes, or else those of one read.
    ///
    /// # Errors
    /// [`NetError::Closed`] at end of stream.
    pub(super) async fn chunk(&mut self) -> Result<Bytes, NetError> {
        if self.bytes.is_empty() {
            self.read(1, 4 * READ_BYTES_MIN).await?;
        }
        Ok(std::mem::take(&mut self.bytes).freeze())
    }

    fn take_frame(&mut self, len: usize) -> Bytes {
        self.last_frame_len = len;
        let frame = if len < OWN_BUFFER_BYTES_MIN {
            let frame = Bytes::copy_from_slice(&self.bytes[PEER_LEN_BYTES..len]);
            self.bytes.advance(len);
            frame
        } else {
            self.bytes.split_to(len).freeze().slice(PEER_LEN_BYTES..)
        };
        self.release();
        frame
    }

    /// Frees the buffer if it is empty, so that an idle connection holds none.
    fn release(&mut self) {
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
        }
    }

    /// Waits until the socket is readable, then reads once. Reserves `room` bytes if the buffer has
    /// too little space for the `missing` ones.
    async fn read(&mut self, missing: usize, room: usize) -> Result<(), NetError> {
        self.reader.readable().await?;
        if self.bytes.capacity() - self.bytes.len() < missing.min(room) {
            self.bytes.reserve(room);
        }
        match self.reader.read(&mut self.bytes).await? {
            0 => Err(NetError::Closed),
            _ => Ok(()),
        }
    }
}
