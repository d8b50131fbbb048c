//! Reads frames from a peer connection. Memory grows with the bytes received, never with the
//! declared length.

use bytes::{Bytes, BytesMut};
use highwater_protocol_peer::{PEER_LEN_BYTES, peer_frame_len};
use highwater_runtime::{NetError, ReadAhead, ReadBuffer, Reader};

use super::CloseReason;

/// The most bytes that a relay passes on at once.
const CHUNK_BYTES: usize = 64 << 10;

/// The read half of a connection and its buffer of unconsumed bytes.
pub(super) struct Input {
    reader: Reader,
    bytes: ReadBuffer,
}

impl Input {
    pub(super) fn new(reader: Reader) -> Self {
        Self {
            reader,
            bytes: ReadBuffer::default(),
        }
    }

    /// The buffered bytes.
    pub(super) fn buffered(&self) -> &[u8] {
        &self.bytes
    }

    /// Removes and returns the first `N` bytes, if that many are buffered.
    pub(super) fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let taken = *self.bytes.first_chunk()?;
        self.bytes.consume(N);
        Some(taken)
    }

    /// Reads once, before the peer has authenticated. Fewer than `len` bytes must be buffered, and no
    /// more are afterwards.
    ///
    /// # Errors
    /// [`NetError::Closed`] at end of stream.
    pub(super) async fn read_to(&mut self, len: usize) -> Result<(), NetError> {
        self.read(|bytes| bytes.room_within(len)).await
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
                    return Ok(self.bytes.take_frame(needed, 0).slice(PEER_LEN_BYTES..));
                }
            }
            self.read(|bytes| bytes.room(needed, ReadAhead::LikeLastFrame))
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
            self.read(|bytes| bytes.room_for(CHUNK_BYTES)).await?;
        }
        Ok(self.bytes.take_frame(self.bytes.len(), usize::MAX))
    }

    /// Waits until the socket is readable, and only then makes `room` for one read.
    async fn read(
        &mut self,
        room: impl FnOnce(&mut ReadBuffer) -> &mut BytesMut,
    ) -> Result<(), NetError> {
        self.reader.readable().await?;
        match self.reader.read(room(&mut self.bytes)).await? {
            0 => Err(NetError::Closed),
            _ => Ok(()),
        }
    }
}
