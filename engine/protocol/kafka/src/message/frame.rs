//! The 4-byte length prefix of every request and response.

use super::MessageError;

/// Size of a frame's length prefix, in bytes.
pub const FRAME_LEN_BYTES: usize = 4;

/// Returns the number of bytes that follow `prefix`, at most `max` (`socket.request.max.bytes`).
///
/// The length is untrusted: allocate as bytes arrive, never the whole length at once.
///
/// # Errors
/// [`MessageError::FrameSize`] if the length is 0, negative or above `max`: close the connection.
pub fn frame_len(prefix: [u8; FRAME_LEN_BYTES], max: usize) -> Result<usize, MessageError> {
    let size = i32::from_be_bytes(prefix);
    match usize::try_from(size) {
        Ok(len) if len > 0 && len <= max => Ok(len),
        _ => Err(MessageError::FrameSize { size, max }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_len_accepts_only_1_to_max() {
        assert_eq!(frame_len(1i32.to_be_bytes(), 100), Ok(1));
        assert_eq!(frame_len(100i32.to_be_bytes(), 100), Ok(100));
        for size in [0, -1, 101, i32::MIN, i32::MAX] {
            let rejected = Err(MessageError::FrameSize { size, max: 100 });
            assert_eq!(frame_len(size.to_be_bytes(), 100), rejected);
        }
    }
}
