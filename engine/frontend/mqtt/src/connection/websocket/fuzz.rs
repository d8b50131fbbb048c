//! Fuzzes the WebSocket handshake and frames.

use highwater_metadata::settings::OriginPolicy;

use super::frame::FrameDecoder;
use super::handshake::{REQUEST_BYTES_MAX, accept};

/// Decodes a stream of frames. The result must not depend on how the stream is split into reads.
pub fn websocket_frames(input: &[u8]) -> bool {
    let decode = |read_len| {
        let (mut payload, mut decoder) = (Vec::new(), FrameDecoder::default());
        for read in input.to_vec().chunks_mut(read_len) {
            let len = decoder.decode(read);
            payload.extend_from_slice(&read[..len]);
        }
        (decoder.end, decoder.ping, payload)
    };
    let whole = decode(usize::MAX);
    assert_eq!(decode(1 + input.len() % 13), whole);
    !matches!(whole.0, Some(Err(_)))
}

/// Parses an upgrade request.
pub fn websocket_handshake(input: &[u8]) -> bool {
    let origins = OriginPolicy::DEFAULT;
    let Ok(Some((response, len))) = accept(input, REQUEST_BYTES_MAX, origins) else {
        return false;
    };
    assert_eq!(
        accept(&input[..len], REQUEST_BYTES_MAX, origins),
        Ok(Some((response, len)))
    );
    true
}
