//! The received bytes of a connection that are not handled yet.
//!
//! The connections of Kafka clients, MQTT clients and other brokers all size their reads with it. Memory
//! grows with the bytes received, never with a declared length, and an idle connection has no buffer.

use std::ops::Deref;

use bytes::{Buf, Bytes, BytesMut};

/// The bytes of a stream of frames. Invariant: `allocation_len` is at least the capacity of `bytes`.
#[derive(Debug, Default)]
pub struct ReadBuffer {
    bytes: BytesMut,
    /// The size of the allocation that `bytes` is a part of.
    allocation_len: u32,
    /// The next frame is likely the same size: a buffer of that size receives it in one read and holds
    /// nothing else, so large batches are not copied.
    last_frame_len: u32,
}

/// How much room a read gets before the bytes have arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadAhead {
    /// As much as the last frame had, up to 1 MiB.
    LikeLastFrame,
    /// [`ReadBuffer::READ_BYTES_MIN`], because memory is short.
    Minimal,
}

impl ReadBuffer {
    /// The room for one read: many small frames, or the start of a large one.
    pub const READ_BYTES_MIN: usize = 16 << 10;
    const READ_AHEAD_BYTES_MAX: usize = 1 << 20;
    const FIRST_BYTES_BEFORE_LOGIN: usize = 1 << 10;

    /// The memory that the buffer keeps allocated.
    #[inline]
    #[must_use]
    pub fn allocation_len(&self) -> usize {
        self.allocation_len as usize
    }

    /// Whether a frame was taken or consumed.
    #[inline]
    #[must_use]
    pub fn has_had_frame(&self) -> bool {
        self.last_frame_len > 0
    }

    /// Returns the buffer for one read towards `needed` bytes. It grows by at most what has arrived, or
    /// by what `ahead` allows.
    #[inline]
    pub fn room(&mut self, needed: usize, ahead: ReadAhead) -> &mut BytesMut {
        let (len, last_len) = (self.len(), self.last_frame_len as usize);
        let guess = match ahead {
            ReadAhead::LikeLastFrame => last_len.min(Self::READ_AHEAD_BYTES_MAX),
            ReadAhead::Minimal => 0,
        };
        let missing = needed.saturating_sub(len);
        let room = missing.min(len).max(guess).max(Self::READ_BYTES_MIN);
        if self.bytes.capacity() - len < room.min(missing.max(1)) {
            self.grow_to(len + room);
        }
        &mut self.bytes
    }

    /// Like [`ReadBuffer::room`], for a client that has not logged in. The buffer, which has fewer than
    /// `bytes_max`, never exceeds that.
    pub fn room_within(&mut self, bytes_max: usize) -> &mut BytesMut {
        if self.len() == self.bytes.capacity() {
            let doubled = (2 * self.len()).max(Self::FIRST_BYTES_BEFORE_LOGIN);
            self.grow_to(doubled.min(bytes_max));
        }
        &mut self.bytes
    }

    /// Like [`ReadBuffer::room`], for `len` more bytes of a stream whose frames are not parsed.
    pub fn room_for(&mut self, len: usize) -> &mut BytesMut {
        self.grow_to(self.len() + len);
        &mut self.bytes
    }

    /// Adds bytes that were read into a buffer that many connections share.
    #[inline]
    pub fn extend(&mut self, read: &[u8]) {
        if self.bytes.capacity() - self.len() < read.len() {
            self.grow_to(self.len() + read.len().max(self.len().min(Self::READ_BYTES_MIN)));
        }
        self.bytes.extend_from_slice(read);
    }

    /// Removes and returns the first frame, of `len` bytes. A small one is copied, so that it does not
    /// keep the buffer alive, unless the buffer has at most `pinned_max` bytes.
    #[inline]
    pub fn take_frame(&mut self, len: usize, pinned_max: usize) -> Bytes {
        let mut frame = self.bytes.split_to(len).freeze();
        if self.is_small(len) && self.allocation_len() > pinned_max {
            frame = Bytes::copy_from_slice(&frame);
        }
        self.last_frame_len = len as u32;
        self.shrink();
        frame
    }

    /// Drops the first frame, of `len` bytes. Call [`ReadBuffer::shrink`] after the last of several.
    #[inline]
    pub fn consume(&mut self, len: usize) {
        self.bytes.advance(len);
        self.last_frame_len = len as u32;
        if self.is_empty() || len > 4 * Self::READ_BYTES_MIN {
            self.shrink();
        }
    }

    /// Frees the buffer if little or nothing of it is in use.
    #[inline]
    pub fn shrink(&mut self) {
        if self.is_small(self.len()) {
            self.bytes = BytesMut::from(&self.bytes[..]);
            self.allocation_len = self.len() as u32;
        }
    }

    /// The memory of the first frame, of `frame_len` bytes, and of the rest, once that frame is taken. The
    /// end of a large buffer is not counted, because its pages are unused.
    #[inline]
    #[must_use]
    pub fn memory_with_frame(&self, frame_len: usize) -> usize {
        let len = self.len();
        if self.is_small(frame_len) && self.is_small(len - frame_len) {
            len
        } else {
            len.max(self.allocation_len().min(4 * Self::READ_BYTES_MIN))
        }
    }

    /// Whether a part of `len` bytes should not keep the allocation alive.
    #[inline]
    fn is_small(&self, len: usize) -> bool {
        self.allocation_len() > 4 * len
    }

    /// `BytesMut::reserve` would round up to twice the capacity.
    #[inline]
    fn grow_to(&mut self, capacity: usize) {
        self.bytes = if self.is_empty() {
            BytesMut::with_capacity(capacity)
        } else {
            // Neither conversion copies a buffer that shares nothing and begins at its allocation.
            let mut bytes = Vec::from(std::mem::take(&mut self.bytes));
            bytes.reserve_exact(capacity - bytes.len());
            bytes.shrink_to(capacity);
            Bytes::from(bytes).into()
        };
        assert_eq!(self.bytes.capacity(), capacity, "the account has this size");
        self.allocation_len = capacity as u32;
    }
}

impl Deref for ReadBuffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl From<&[u8]> for ReadBuffer {
    fn from(received: &[u8]) -> Self {
        let mut buffer = Self::default();
        buffer.extend(received);
        buffer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Fills all room that `buffer` makes for a frame of `len` bytes. Returns the number of reads.
    fn receive(buffer: &mut ReadBuffer, len: usize, ahead: ReadAhead) -> usize {
        let mut read_count = 0;
        while buffer.len() < len {
            let (arrived, room) = (buffer.len(), buffer.room(len, ahead));
            room.resize(room.capacity().min(len), 7);
            assert!(buffer.allocation_len() <= 2 * arrived + MIB);
            read_count += 1;
        }
        read_count
    }

    #[test]
    fn a_declared_length_alone_allocates_one_small_read() {
        let mut buffer = ReadBuffer::from(&[0; 4][..]);
        buffer.room(100 * MIB, ReadAhead::LikeLastFrame);
        assert_eq!(buffer.allocation_len(), 4 + ReadBuffer::READ_BYTES_MIN);
    }

    #[test]
    fn a_large_frame_takes_its_own_length_and_leaves_no_buffer() {
        let (mut buffer, len) = (ReadBuffer::default(), 18_000_000);
        receive(&mut buffer, len, ReadAhead::LikeLastFrame);
        assert_eq!(buffer.allocation_len(), len);
        assert_eq!(buffer.take_frame(len, 0), vec![7; len]);
        assert_eq!(buffer.allocation_len(), 0);
    }

    #[test]
    fn a_frame_like_the_last_one_takes_one_read_unless_memory_is_short() {
        let mut buffer = ReadBuffer::default();
        let counts = [
            ReadAhead::Minimal,
            ReadAhead::LikeLastFrame,
            ReadAhead::Minimal,
        ]
        .map(|ahead| {
            let count = receive(&mut buffer, MIB / 4, ahead);
            buffer.consume(MIB / 4);
            count
        });
        assert_eq!(counts, [5, 1, 5]);
    }

    #[test]
    fn neither_a_small_frame_nor_a_small_rest_keeps_a_large_buffer() {
        let mut buffer = ReadBuffer::default();
        let room = buffer.room(0, ReadAhead::Minimal);
        room.extend_from_slice(b"onetw");
        let allocation = room.as_ptr();
        assert_ne!(buffer.take_frame(3, 0).as_ptr(), allocation);
        assert_eq!((&buffer[..], buffer.allocation_len()), (&b"tw"[..], 2));
    }

    #[test]
    fn a_buffer_before_the_login_stays_within_its_limit() {
        let mut buffer = ReadBuffer::default();
        while buffer.len() < 3_000 {
            let room = buffer.room_within(3_000);
            room.resize(room.capacity(), 0);
        }
        assert_eq!(buffer.allocation_len(), 3_000);
    }
}
